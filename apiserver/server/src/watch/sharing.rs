//! Who makes the frame of a change: the first of the watchers that share it, or each for himself, as his user's work.

use std::sync::OnceLock;

use api::status::Status;
use apiserver_core::negotiate::Encoding;
use apiserver_core::render::View;
use apiserver_core::stored;
use bytes::Bytes;

use super::frames::{frame, straight};
use super::{Source, Watch, to_its_end};
use crate::app::App;
use crate::hub::{Change, Edition, State};
use crate::router::Target;
use crate::storage::Stored;
use crate::{conversion, large};

impl Watch {
    /// A frame is the same for every watcher that sees this kind of change in this form, and is made by the first.
    pub(super) async fn frame_of(
        &self,
        change: &Change,
        kind: &'static str,
        state: &State,
        is_between: bool,
    ) -> Result<Bytes, Status> {
        let (is_lean, is_usual) = (self.is_near && self.view.is_plain(), kind == usual_kind(change));
        let shared = match self.view.form.encoding {
            Encoding::Protobuf => &change.protobuf,
            _ if is_lean => &change.lean,
            _ => &change.frame,
        };
        // History is read for each watcher by himself, but plain JSON is little more than a copy.
        let is_live = matches!(self.source, Source::Live(_));
        let shared = Some(shared).filter(|_| self.shares_frames && is_usual && (is_live || self.view.is_plain()));
        let edition = self.edition().filter(|_| shared.is_none() && is_usual && !is_lean && is_live);
        let shown = || change.shown.get().filter(|(of, _)| Some(*of) == edition).map(|(_, frame)| frame);
        if let Some(known) = shared.map_or_else(shown, OnceLock::get) {
            return Ok(known.clone());
        }
        let value = if is_lean { stored::without_owners(&state.bytes) } else { state.bytes.clone() };
        let found = Stored { key: change.key.clone(), value, revision: change.revision, is_stale: false };
        // One that is there by now is another edition's.
        let is_own = shared.is_none() && (edition.is_none() || change.shown.get().is_some());
        if shared.is_none() && found.value.len() >= large::BYTES_MIN || is_own && large::is_in_debt(&self.account) {
            // What is read of history counts against its user too, and is only freed by going on.
            return Box::pin(self.large_frame(kind, found, is_between && (is_live || !self.shares_frames))).await;
        }
        if let Some(edition) = edition
            && conversion::needs_webhook(&self.target, &found.value)
            && let Some(frame) = self.converted(change, edition, kind, &found).await
        {
            return Ok(frame);
        }
        let making = own_frame(&self.app, &self.target, self.view, kind, &found);
        if is_own {
            return Box::pin(large::small_part(&self.account, making)).await;
        }
        let frame = making.await?;
        if let Some(edition) = edition {
            change.shown.get_or_init(|| (edition, frame.clone()));
        }
        Ok(shared.map_or(&frame, |shared| shared.get_or_init(|| frame.clone())).clone())
    }

    /// All are woken long before a webhook answers. It is asked once; `None` if that has failed, or was for another edition.
    async fn converted(&self, change: &Change, edition: Edition, kind: &'static str, found: &Stored) -> Option<Bytes> {
        let (of, coming) = change.converted.get_or_init(|| (edition, Default::default()));
        let (app, target, view, found) = (self.app.clone(), self.target.clone(), self.view, found.clone());
        let make = Box::pin(async move { own_frame(&app, &target, view, kind, &found).await.ok() });
        if *of == edition { coming.get(make).await } else { None }
    }

    fn edition(&self) -> Option<Edition> {
        let custom = self.target.custom.as_ref().filter(|_| self.view.is_plain())?;
        Some((custom.resource.version, custom.generation))
    }

    /// A large or costly frame that no other watcher shares is made in its user's turn. If he has no room for it the watch ends,
    /// but only where it can be taken up again: between two revisions.
    async fn large_frame(&self, kind: &'static str, found: Stored, is_between: bool) -> Result<Bytes, Status> {
        let (app, target, view, account) = (self.app.clone(), self.target.clone(), self.view, self.account.clone());
        to_its_end(async move {
            let making = async {
                if is_between {
                    account.check()?;
                }
                large::meet(found.value.len().max(large::BYTES_MIN)).await?;
                let frame = own_frame(&app, &target, view, kind, &found).await?;
                Ok(account.hold(frame.len()).along_with(frame))
            };
            large::part(&account, making).await
        })
        .await
    }
}

async fn own_frame(app: &App, target: &Target, view: View, kind: &str, found: &Stored) -> Result<Bytes, Status> {
    match straight(target, view, kind, found) {
        Some(frame) => Ok(frame),
        None => frame(target.resource, view, kind, conversion::decode(app, target, found).await?),
    }
}

/// How a change looks to a watcher without selectors.
fn usual_kind(change: &Change) -> &'static str {
    match (&change.before, &change.now) {
        (_, None) => "DELETED",
        (None, Some(_)) => "ADDED",
        (Some(_), Some(_)) => "MODIFIED",
    }
}
