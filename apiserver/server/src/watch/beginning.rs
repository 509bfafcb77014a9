//! What was there when a watch began, told as additions, a page at a time (W4).
//!
//! While its user has room to spare, one page is sent, the next is encoded and a third is read, all at once.

use std::collections::VecDeque;
use std::sync::Arc;

use api::status::Status;
use apiserver_core::options::ListOptions;
use apiserver_core::render::View;
use bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

use super::frames::{bookmark, frame, joined, straight};
use crate::app::App;
use crate::conversion::Shown;
use crate::held::{Account, Held};
use crate::http::Call;
use crate::read::{self, Pages, selects};
use crate::router::Target;
use crate::storage::Stored;
use crate::{conversion, large, websocket};

/// What a page is to take.
const PAGE_BYTES: usize = 1 << 20;

/// The events of one page, and where the next is.
pub(super) struct Beginning {
    revision: i64,
    frames: VecDeque<Bytes>,
    /// Unless this page is the last, or the next is being made.
    rest: Option<Box<Rest>>,
    /// In a task of its own, for the reason of [`super::to_its_end`].
    next: Option<AbortOnDropHandle<Result<Self, Status>>>,
    /// Room for a page is taken from the start: a watch can't be taken up again from the middle of these.
    held: Held,
}

/// The pages that are yet to be encoded.
struct Rest {
    app: Arc<App>,
    account: Account,
    pages: Pages,
    view: View,
    /// Whether a bookmark is to stand behind the last event.
    is_marked: bool,
    /// Whether several events may come as one piece: a WebSocket has a message for each.
    may_join: bool,
    /// Whether a page may be read before it is needed: not the larger ones of a selector, nor by who waits for a webhook.
    may_read_ahead: bool,
    /// Of such a page.
    ahead: Held,
}

impl Beginning {
    /// Reads the first page.
    ///
    /// # Errors
    /// 429 if the user has no room for it.
    pub(super) async fn read(
        app: &Arc<App>,
        call: &Call,
        target: &Target,
        options: &ListOptions,
        view: View,
    ) -> Result<Self, Status> {
        // Of what selectors are shown little is kept as a rule, and each page costs the store a count of the rest.
        let page_bytes = if selects(options) { read::PAGE_BYTES } else { PAGE_BYTES };
        let options = ListOptions { limit: 0, continue_token: None, ..options.clone() };
        let rest = Rest {
            app: app.clone(),
            account: call.account.clone(),
            pages: Pages::in_turn(target, &options, page_bytes).await?,
            view,
            // Also for who didn't ask for these events in so many words.
            is_marked: options.bookmarks,
            may_join: websocket::asked(call).is_none(),
            may_read_ahead: !selects(&options) && !conversion::has_webhook(target),
            ahead: call.account.hold(0),
        };
        let mut first = Box::new(rest).encode_page().await?;
        first.held.grow_alone(0)?;
        Ok(first)
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// The next events; `None` behind the last.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(rest) = self.rest.take_if(|rest| self.frames.is_empty() || rest.account.has_room_to_spare()) {
                let making = async move { large::part(&rest.account.clone(), rest.encode_page()).await };
                self.next = Some(AbortOnDropHandle::new(tokio::spawn(making)));
            }
            if let Some(frame) = self.frames.pop_front() {
                return Ok(Some(frame));
            }
            let Some(next) = self.next.take() else { return Ok(None) };
            *self = next.await.map_err(Status::internal)??;
        }
    }
}

impl Rest {
    async fn encode_page(mut self: Box<Self>) -> Result<Beginning, Status> {
        let items = self.pages.next(&self.app).await?.unwrap_or_default();
        let (revision, is_last) = (self.pages.revision(), self.pages.is_done());
        self.ahead.set(0);
        if !is_last && self.may_read_ahead && self.account.has_room_to_spare() {
            self.ahead.set(read::PAGE_EXCESS_MAX * PAGE_BYTES);
            self.pages.read_ahead(&self.app);
        }
        let (target, view) = (&self.pages.target, self.view);
        let (mut frames, left) =
            if self.may_join { joined(target, view, &items) } else { (VecDeque::new(), &items[..]) };
        let straight = |item: &Stored| straight(target, view, "ADDED", item);
        for shown in conversion::straight_or_decoded(&self.app, target, left, straight).await? {
            frames.push_back(match shown {
                Shown::Straight(frame) => frame,
                Shown::Decoded(decoded) => frame(target.resource, view, "ADDED", decoded.object()?)?,
            });
        }
        if is_last && self.is_marked {
            frames.push_back(bookmark(target.resource, view, revision, true)?);
        }
        let bytes: usize = frames.iter().map(Bytes::len).sum();
        let held = self.account.hold(if is_last { bytes } else { bytes.max(PAGE_BYTES) });
        Ok(Beginning { revision, frames, rest: (!is_last).then_some(self), next: None, held })
    }
}
