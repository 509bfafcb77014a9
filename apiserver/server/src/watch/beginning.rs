//! What was there when a watch began, told as additions, a page at a time (W4).

use std::collections::VecDeque;
use std::sync::Arc;

use api::protobuf::Transcoder;
use api::status::Status;
use apiserver_core::options::ListOptions;
use apiserver_core::render::View;
use bytes::Bytes;

use super::frames::{bookmark, frame, straight};
use crate::app::App;
use crate::conversion::Shown;
use crate::held::{Account, Held};
use crate::read::{self, Pages, selects};
use crate::router::Target;
use crate::storage::Stored;
use crate::{conversion, large};

/// What a page is to take.
const PAGE_BYTES: usize = 1 << 20;

/// The events of one page, and where the next is.
pub(super) struct Beginning {
    pages: Pages,
    view: View,
    frames: VecDeque<Bytes>,
    /// Whether a bookmark is to stand behind the last one.
    is_marked: bool,
    /// Room for a page is taken from the start: a watch can't be taken up again from the middle of these.
    held: Held,
}

impl Beginning {
    /// Reads the first page.
    ///
    /// # Errors
    /// 429 if the user has no room for it.
    pub(super) async fn read(
        app: &App,
        account: &Account,
        target: &Target,
        options: &ListOptions,
        view: View,
    ) -> Result<Box<Self>, Status> {
        // Of what selectors are shown little is kept as a rule, and each page costs the store a count of the rest.
        let page_bytes = if selects(options) { read::PAGE_BYTES } else { PAGE_BYTES };
        let options = ListOptions { limit: 0, continue_token: None, ..options.clone() };
        let pages = Pages::in_turn(target, &options, page_bytes).await?;
        // Also for who didn't ask for these events in so many words.
        let is_marked = options.bookmarks;
        let mut this = Box::new(Self { pages, view, frames: VecDeque::new(), is_marked, held: account.hold(0) });
        this.encode_page(app).await?;
        this.held.grow_alone(this.bytes())?;
        Ok(this)
    }

    /// Reads the next page.
    pub(super) async fn read_on(mut self: Box<Self>, app: Arc<App>, account: Account) -> Result<Box<Self>, Status> {
        large::part(&account, self.encode_page(&app)).await?;
        self.held.set(self.bytes());
        Ok(self)
    }

    pub(super) fn revision(&self) -> i64 {
        self.pages.revision()
    }

    /// The next event of the page.
    pub(super) fn next(&mut self) -> Option<Bytes> {
        self.frames.pop_front()
    }

    /// Whether this page is the last.
    pub(super) fn is_done(&self) -> bool {
        self.pages.is_done()
    }

    /// What it counts as.
    fn bytes(&self) -> usize {
        self.frames.iter().map(Bytes::len).sum::<usize>().max(if self.is_done() { 0 } else { PAGE_BYTES })
    }

    async fn encode_page(&mut self, app: &App) -> Result<(), Status> {
        let items = self.pages.next(app).await?.unwrap_or_default();
        let (target, view) = (&self.pages.target, self.view);
        let mut transcoder = Transcoder::default();
        let straight = |item: &Stored| straight(target, view, "ADDED", &item.value, item.revision, &mut transcoder);
        for shown in conversion::straight_or_decoded(app, target, &items, straight).await? {
            self.frames.push_back(match shown {
                Shown::Straight(frame) => frame,
                Shown::Decoded(object) => frame(target.resource, view, "ADDED", object)?,
            });
        }
        if self.is_done() && self.is_marked {
            self.frames.push_back(bookmark(target.resource, view, self.revision(), true)?);
        }
        Ok(())
    }
}
