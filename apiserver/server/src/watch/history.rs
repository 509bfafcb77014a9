//! Changes that the hub no longer has, from a watch of one's own on the store.
//!
//! Problem. All requests share a connection to the store, and what one of its streams leaves unread counts against all of them
//!          (RFC 9113 §5.2): three watchers who don't read would stop every write, and the hub.
//! Idea.    A task reads the stream as fast as it comes. Once too much waits for the watcher, it gives the stream up; he takes
//!          what there is, and asks anew from there.
//!
//! Invariants
//!   Y1  The stream is read or closed, whatever its watcher does.
//!   Y2  A watcher whose keys are quiet comes as far as the hub all the same: the store is asked how far he is. Else his bookmarks
//!       would stand still until compaction has passed them. An older etcd says that by itself, every ten minutes.
//!   Y3  While the store is away he waits, as the hub's watchers do; and he leaves a member that stands still when the hub does.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use etcd_client::WatchResponse;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::Step;
use crate::app::App;
use crate::held::{Account, Held};
use crate::hub;
use crate::read::storage_status;
use crate::storage::{Storage, StorageError};
use crate::vault::Vault;

/// What may wait for one watcher, but for the store's last answer.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// What an answer counts as beside its changes.
const ANSWER_BYTES: usize = 256;
/// For so long a new stream is expected to bring much. Thousands that were opened at once would, before any of it is counted.
const EXPECTED_WITHIN: Duration = Duration::from_millis(250);
/// Between questions to a stream that is silent (Y2), and between tries to open one (Y3).
const AGAIN: Duration = Duration::from_secs(1);

/// A watch on the store.
pub(super) struct History {
    /// Bounded by [`WAITING_BYTES_MAX`].
    answers: mpsc::UnboundedReceiver<Answer>,
    begun: Option<Answer>,
    _reader: AbortOnDropHandle<()>,
}

/// What an answer of the store means for the watcher; it is of whole revisions, and has a step at least.
struct Answer {
    steps: VecDeque<Step>,
    _counted: (Held, Option<OwnedSemaphorePermit>),
}

impl History {
    /// Watches the keys under `prefix` behind a revision, on a user's account.
    pub(super) fn open(app: &App, account: Account, prefix: String, after: i64) -> Self {
        let (sender, answers) = mpsc::unbounded_channel();
        let (storage, hub) = (app.storage.clone(), app.hub.clone());
        let reader = tokio::spawn(async move {
            let ended = tokio::select! {
                ended = read(&storage, &account, &prefix, after, &sender) => ended,
                () = hub.moving.notified() => Ok(()), // Y3
            };
            if let Err(status) = ended {
                // He may have gone.
                let _ = sender.send(Answer { steps: [Step::Failed(status)].into(), _counted: (account.hold(0), None) });
            }
        });
        Self { answers, begun: None, _reader: AbortOnDropHandle::new(reader) }
    }

    /// Whether the watcher stands between two revisions.
    pub(super) fn is_between(&self) -> bool {
        self.begun.is_none()
    }

    /// Waits for what is next. Cancel-safe.
    pub(super) async fn next(&mut self) -> Step {
        if self.begun.is_none() {
            self.begun = self.answers.recv().await;
        }
        let step = self.begun.as_mut().and_then(|answer| answer.steps.pop_front());
        self.begun.take_if(|answer| answer.steps.is_empty());
        // Without one, the stream was given up.
        step.unwrap_or(Step::Behind)
    }
}

/// Y1. It says at least one thing, or pauses, so that who asks anew doesn't spin.
///
/// # Errors
/// 429 if the user holds too much; what the store refuses.
async fn read(
    storage: &Storage,
    account: &Account,
    prefix: &str,
    after: i64,
    answers: &mpsc::UnboundedSender<Answer>,
) -> Result<(), Status> {
    let mut expected = account.expect().await;
    account.check()?;
    let (mut stream, may_be_asked) = match storage.watch(prefix, after + 1).await {
        Err(StorageError::Unavailable(_)) => return pause(expected).await,
        opened => opened.map_err(storage_status)?,
    };
    let (room, mut silent_at) = (Arc::new(Semaphore::new(WAITING_BYTES_MAX)), Instant::now() + EXPECTED_WITHIN);
    loop {
        let Ok(message) = timeout_at(silent_at, stream.message()).await else {
            (expected, silent_at) = (None, Instant::now() + AGAIN);
            if may_be_asked {
                // If the stream is broken, reading it says so.
                let _ = stream.request_progress().await;
            }
            continue;
        };
        let steps = match message {
            Ok(Some(response)) if response.created() && !response.canceled() => continue,
            Ok(Some(response)) => steps(&response, &storage.vault).await,
            Ok(None) | Err(_) => return pause(expected).await,
        };
        expected = None;
        let size = |step: &Step| if let Step::Change(change) = step { change.size(1) } else { 0 };
        let bytes = ANSWER_BYTES + steps.iter().map(size).sum::<usize>();
        let place = u32::try_from(bytes).ok().and_then(|bytes| room.clone().try_acquire_many_owned(bytes).ok());
        let held = account.hold(bytes);
        let is_full = place.is_none() || account.check().is_err();
        let is_last = matches!(steps.back(), Some(Step::End | Step::Expired | Step::Failed(_)));
        if answers.send(Answer { steps, _counted: (held, place) }).is_err() || is_last || is_full {
            return Ok(());
        }
    }
}

/// Y3. Others may expect something meanwhile.
async fn pause(expected: impl Send) -> Result<(), Status> {
    drop(expected);
    sleep(AGAIN).await;
    Ok(())
}

async fn steps(response: &WatchResponse, vault: &Vault) -> VecDeque<Step> {
    match hub::check(response) {
        Err(StorageError::Compacted) => return [Step::Expired].into(),
        Err(_) => return [Step::End].into(),
        Ok(()) => {}
    }
    let read = hub::learn(response.events(), vault).await.and_then(|()| hub::changes(response.events(), vault));
    match read {
        Err(StorageError::Compacted) => [Step::Expired].into(),
        Err(error) => [Step::Failed(storage_status(error))].into(),
        Ok(changes) if changes.is_empty() => [Step::Progress(response.header().map_or(0, |it| it.revision()))].into(),
        Ok(changes) => changes.into_iter().map(Arc::new).map(Step::Change).collect(),
    }
}
