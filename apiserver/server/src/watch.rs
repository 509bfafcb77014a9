//! Watches: a stream of changes, from a revision on.
//!
//! Invariants
//!   W1  Each matching change after the start is sent once, in revision order.
//!   W2  A bookmark's revision is not ahead of what was sent.
//!   W3  A watch that can't go on ends with an ERROR event (410), never with a gap.
//!   W4  Whoever doesn't read holds a page of what was there, or three while he holds little, and a place among what happens since.

mod beginning;
mod frames;
mod history;
mod selection;
mod sharing;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_core::negotiate::{Encoding, Shape};
use apiserver_core::options::ListOptions;
use apiserver_core::render::View;
use apiserver_core::{fieldset, storage_form};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::OptionFuture;
use futures::stream::BoxStream;
use http::{Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::beginning::Beginning;
use self::frames::{bookmark, columns_once, frame, gathered, plain_json};
use self::history::History;
use crate::app::App;
use crate::held::{Account, Held};
use crate::http::{Body, BoxError, Call};
use crate::hub::{Change, Interest, Next, Start, Subscription};
use crate::metrics::Watching;
use crate::read::{self, collection_prefix};
use crate::router::{Target, view};
use crate::websocket;

/// A bookmark a minute, and one shortly before the end, from which the next watch starts. Source: `cacheWatcher.nextBookmarkTime`.
const BOOKMARK_EVERY: Duration = Duration::from_secs(60);
const BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);
/// A byte of a selector takes up to so many when it is parsed; those of a query of the usual length are within what any answer counts as.
const SELECTOR_GROWTH: usize = 48;
const QUERY_BYTES_USUAL: usize = 256;

/// Where changes come from.
enum Source {
    Live(Subscription),
    History(Box<History>),
}

/// Marks requests from within the process.
#[derive(Clone, Copy)]
pub(crate) struct Near;

/// A watch being served.
struct Watch {
    app: Arc<App>,
    account: Account,
    target: Target,
    options: Arc<ListOptions>,
    _selectors: Held,
    _counted: Watching,
    view: View,
    prefix: String,
    source: Source,
    /// What goes out before the source is asked.
    beginning: Option<Box<Beginning>>,
    /// Whether it is from within the process.
    is_near: bool,
    /// Whether it shows objects as they are stored, so that others' frames are its own.
    shares_frames: bool,
    /// Revision up to which everything was sent.
    sent: i64,
    /// Revision that the client would come again with.
    told: i64,
    /// When `sent` is next brought up to date, and told to who takes bookmarks: a watch that nothing concerns isn't woken otherwise.
    bookmark_at: Option<Instant>,
    /// A custom resource's watch ends when its definition, which has this name, changes or goes.
    redefined: Option<(CancellationToken, String)>,
    deadline: Instant,
    ended: bool,
}

/// `GET …?watch=true`.
pub(crate) async fn watch(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let view = view(call, target, "watch")?;
    let options = ListOptions::parse(&call.query, true)?;
    read::check_fields(target.resource, &options)?;
    if let Some(name) = target.name.as_deref().filter(|_| !options.fields.is_everything())
        && options.fields.required("metadata.name") != Some(name)
    {
        return Err(Status::bad_request("fieldSelector metadata.name doesn't match requested name"));
    }
    let mut selectors = call.account.hold(0);
    selectors.grow(SELECTOR_GROWTH * call.raw_query.len().saturating_sub(QUERY_BYTES_USUAL))?;
    let frames = match open(app.clone(), call, target, (options, selectors), view).await {
        Ok(watch) => frames(watch),
        // A version that is still to come: kube-apiserver finds that out when the watch has begun. Told so by a code with
        // `Retry-After`, client-go would ask ten times more before it starts over. So is one that is too old.
        Err(status) if matches!(status.code(), 410 | 504) => {
            futures::stream::iter([frame(target.resource, plain_json(view), "ERROR", status.to_json())?]).boxed()
        }
        Err(status) => return Err(status),
    };
    if let Some(upgrade) = websocket::asked(call) {
        return websocket::watch(call, upgrade, frames);
    }
    let frames = gathered(frames).map(|bytes| Ok::<_, BoxError>(Frame::data(bytes)));
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    let content_type = match view.form.encoding {
        Encoding::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        _ => "application/json",
    };
    response.headers_mut().insert(header::CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    *response.status_mut() = StatusCode::OK;
    Ok(response)
}

fn frames(watch: Watch) -> BoxStream<'static, Bytes> {
    let is_table = matches!(watch.view.form.shape, Shape::Table(_));
    let frames = futures::stream::unfold(Box::new(watch), async |mut watch| Some((watch.next().await?, watch)));
    if is_table { columns_once(frames).boxed() } else { frames.boxed() }
}

async fn open(
    app: Arc<App>,
    call: &Call,
    target: &Target,
    (options, selectors): (ListOptions, Held),
    view: View,
) -> Result<Watch, Status> {
    let redefined = target.custom.as_ref().map(|custom| app.definitions.write().until_changed(custom));
    let redefined = redefined.map(|over| (over, crate::definitions::name_of(target.resource)));
    let mut prefix = collection_prefix(target);
    if let Some(name) = read::only_name(target, &options) {
        prefix.push_str(name);
    }
    let from_state = options.initial_events.unwrap_or(matches!(options.resource_version, None | Some(0)));
    let mut beginning = None;
    let sent = if from_state {
        beginning.insert(Box::new(Beginning::read(&app, call, target, &options, view).await?)).revision()
    } else if let Some(version @ 1..) = options.resource_version {
        let since = app.definitions.read().since(target.resource);
        if version < since {
            return Err(Status::expired(format!("too old resource version: {version} ({since})")));
        }
        version
    } else {
        app.storage.revision().await.map_err(read::storage_status)?
    };
    let source = source(&app, &call.account, subscribe(&app, target, &options, &prefix, sent), &prefix, sent);
    let deadline = Instant::now() + lifetime(options.timeout_seconds, app.config.watch_seconds_min, rand::random());
    let bookmark_at = next_bookmark(deadline);
    let counted = app.metrics.requests.watch(target);
    Ok(Watch {
        app,
        account: call.account.clone(),
        redefined,
        target: target.clone(),
        options: Arc::new(options),
        _selectors: selectors,
        _counted: counted,
        view,
        prefix,
        source,
        beginning,
        is_near: call.extensions.get::<Near>().is_some(),
        shares_frames: view.form.shape == Shape::Object && read::is_native(target.resource),
        sent,
        told: sent,
        bookmark_at,
        deadline,
        ended: false,
    })
}

fn next_bookmark(deadline: Instant) -> Option<Instant> {
    let now = Instant::now();
    deadline.checked_sub(BOOKMARK_BEFORE_END).filter(|last| *last > now).map(|last| last.min(now + BOOKMARK_EVERY))
}

/// Asks the hub for as little as has all that a watch wants behind a revision.
fn subscribe(app: &App, target: &Target, options: &ListOptions, prefix: &str, after: i64) -> Start {
    let interest = fieldset::node_asked(target.resource, options).map_or(Interest::Keys(prefix), Interest::Node);
    app.hub.subscribe_to(&storage_form::prefix(target.resource), interest, after)
}

fn source(app: &App, account: &Account, start: Start, prefix: &str, after: i64) -> Source {
    match start {
        Start::Live(subscription) => Source::Live(subscription),
        Start::History => Source::History(Box::new(History::open(app, account.clone(), prefix.to_owned(), after))),
    }
}

/// Does something in a task of its own. A watch stands still wherever it is once its client takes no more; that must not be
/// in the middle of an answer of the store's, nor with a turn of its user's.
async fn to_its_end<T: Send + 'static>(
    work: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Result<T, Status> {
    AbortOnDropHandle::new(tokio::spawn(work)).await.map_err(Status::internal)?
}

/// What a step of a watch waits for.
enum Step {
    Change(Arc<Change>),
    Progress(i64),
    Bookmark,
    /// The source has lost what comes next; it is elsewhere.
    Behind,
    Expired,
    Failed(Status),
    End,
}

impl Watch {
    /// The next bytes to send; `None` ends the stream.
    async fn next(&mut self) -> Option<Bytes> {
        if self.beginning.is_some() && self.is_superseded() {
            self.beginning = None;
            return self.fail(&Status::expired("the definition of this resource has changed"));
        }
        if let Some(beginning) = &mut self.beginning {
            let next = beginning.next().await;
            self.beginning.take_if(|_| !matches!(next, Ok(Some(_))));
            if let Some(next) = next.transpose() {
                return next.map_or_else(|status| self.fail(&status), Some);
            }
        }
        while !self.ended {
            self.rejoin();
            let sent = match self.step().await {
                Step::Change(_) if self.is_superseded() => return None,
                // Who is always behind comes to his end too.
                Step::Change(change) if change.revision > self.sent && Instant::now() >= self.deadline => return None,
                Step::Change(change) => self.change(&change).await,
                Step::Progress(revision) => {
                    self.sent = self.sent.max(revision);
                    None
                }
                Step::Bookmark => {
                    self.bookmark_at = next_bookmark(self.deadline);
                    self.bookmark()
                }
                Step::Expired => {
                    return self.fail(&Status::expired("The resourceVersion for the provided watch is too old."));
                }
                // The store has what the hub couldn't keep for so slow a reader.
                Step::Behind => {
                    self.source = source(&self.app, &self.account, self.subscribe(self.sent), &self.prefix, self.sent);
                    None
                }
                Step::Failed(status) => return self.fail(&status),
                Step::End => return self.last_bookmark(),
            };
            if sent.is_some() {
                self.told = self.sent;
                return sent;
            }
        }
        None
    }

    /// Whether what has just been read may have fields that this watch would prune.
    fn is_superseded(&self) -> bool {
        let Some(((over, name), custom)) = self.redefined.as_ref().zip(self.target.custom.as_ref()) else {
            return false;
        };
        self.app.hub.breaks.is_beyond(name, custom.generation)
            || over.is_cancelled() && self.app.definitions.read().supersedes(custom)
    }

    fn subscribe(&self, after: i64) -> Start {
        subscribe(&self.app, &self.target, &self.options, &self.prefix, after)
    }

    /// Gives up a watch of its own on the store, between two revisions, as soon as the hub has what comes next.
    fn rejoin(&mut self) {
        if matches!(&self.source, Source::History(history) if history.is_between())
            && let Start::Live(subscription) = self.subscribe(self.sent)
        {
            self.source = Source::Live(subscription);
        }
    }

    /// W3: the last that the client hears.
    fn fail(&mut self, status: &Status) -> Option<Bytes> {
        self.ended = true;
        if status.code() == 500 {
            self.app.hub.breaks.note_unshown(self.target.resource, self.app.hub.progress().max(self.sent));
        }
        frame(self.target.resource, plain_json(self.view), "ERROR", status.to_json()).ok()
    }

    /// W2: progress is read before the queue is found empty: whatever the hub
    /// published up to it has then been sent.
    fn bookmark(&mut self) -> Option<Bytes> {
        if let Source::Live(subscription) = &self.source {
            let progress = self.app.hub.progress();
            if subscription.is_idle() {
                self.sent = self.sent.max(progress);
            }
        }
        // It would let him resume behind his definition's change.
        (self.options.bookmarks && !self.is_superseded())
            .then(|| bookmark(self.target.resource, self.view, self.sent, false).ok())?
    }

    /// Ends the watch. The hub keeps far less than kube-apiserver's cache, on a busy resource not even the seconds since the last
    /// bookmark; and each node that came again from before that would have the store send it the changes of all pods.
    fn last_bookmark(&mut self) -> Option<Bytes> {
        self.ended = true;
        let is_between = matches!(&self.source, Source::Live(subscription) if !subscription.is_torn());
        (is_between && matches!(self.subscribe(self.told), Start::History)).then(|| self.bookmark())?
    }

    async fn step(&mut self) -> Step {
        let (at, then) = self.bookmark_at.map_or((self.deadline, Step::End), |at| (at, Step::Bookmark));
        // W3: who resumes does so behind the revision that he has last heard of.
        let is_between = match &self.source {
            Source::Live(subscription) => !subscription.is_torn(),
            Source::History(history) => history.is_between(),
        };
        // Changes first: a bookmark must not overtake them.
        tokio::select! {
            biased;
            () = self.app.shutdown.cancelled(), if is_between => Step::End,
            step = from_source(&mut self.source) => step,
            () = tokio::time::sleep_until(at) => then,
            Some(()) = OptionFuture::from(self.redefined.as_ref().map(|(over, _)| over.cancelled())) => Step::End,
        }
    }

    /// Encodes a change as this watcher sees it; `None` if it doesn't.
    async fn change(&mut self, change: &Arc<Change>) -> Option<Bytes> {
        let is_between = change.revision > self.sent;
        self.sent = self.sent.max(change.revision);
        if !self.covers(&change.key) {
            return None;
        }
        let [was, is] = match self.picks(change).await {
            Ok(picked) => picked,
            Err(status) => return self.fail(&status),
        };
        let (before, now) = (change.before.as_ref().filter(|_| was), change.now.as_ref().filter(|_| is));
        let (kind, state) = match (before, now) {
            (None, None) => return None,
            (None, Some(now)) => ("ADDED", now),
            (Some(_), Some(now)) => ("MODIFIED", now),
            (Some(before), None) => ("DELETED", before),
        };
        // What can't be shown isn't left out.
        self.frame_of(change, kind, state, is_between).await.map_or_else(|status| self.fail(&status), Some)
    }

    fn covers(&self, key: &str) -> bool {
        // A prefix without its slash names one object.
        if self.prefix.ends_with('/') { key.starts_with(&self.prefix) } else { key == self.prefix }
    }
}

async fn from_source(source: &mut Source) -> Step {
    match source {
        Source::Live(subscription) => match subscription.next().await {
            Next::Change(change) => Step::Change(change),
            // Half a transaction can't be asked for again.
            Next::Lagged if subscription.is_torn() => Step::Expired,
            Next::Lagged => Step::Behind,
            Next::Closed => Step::Expired,
        },
        Source::History(history) => history.next().await,
    }
}

/// How long a watch lasts. By `chance`, those that began together don't all come again together.
fn lifetime(asked_seconds: Option<u64>, seconds_min: NonZeroU32, chance: u32) -> Duration {
    let usual = u64::from(seconds_min.get()) + u64::from(chance % seconds_min);
    Duration::from_secs(asked_seconds.unwrap_or(usual).min(24 * 3600))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_lasts_as_long_as_asked_or_up_to_twice_the_least() {
        let least = NonZeroU32::new(1800).expect("not zero");
        let minutes: std::collections::BTreeSet<_> =
            (0..10_000).map(|chance| lifetime(None, least, chance).as_secs() / 60).collect();
        assert_eq!(minutes, (30..60).collect());
        assert_eq!([5, u64::MAX].map(|asked| lifetime(Some(asked), least, 7).as_secs()), [5, 86_400]);
    }

    #[test]
    fn a_bookmark_comes_each_minute_and_before_the_end() {
        let before = Instant::now();
        let next = next_bookmark(before + Duration::from_secs(1800)).expect("one");
        assert!((before..=Instant::now()).contains(&(next - Duration::from_secs(60))));
        let end = Instant::now() + Duration::from_secs(50);
        assert_eq!((next_bookmark(end), next_bookmark(before)), (Some(end - BOOKMARK_BEFORE_END), None));
    }
}
