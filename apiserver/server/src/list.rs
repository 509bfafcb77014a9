//! Lists, read and encoded page by page. In JSON and without a limit each page is sent while the next one is read; all
//! others begin with what is known only at their end, and wait as the bytes that will be sent, which count against their user.
//! Of these a few pages are written side by side, as far as he has turns free.
//!
//! Invariant: all pages are of one revision. If one can't be read, or isn't taken in time, the answer breaks off: it doesn't end early.
//! A slow reader of JSON holds two pages, however long the list is.

mod writer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, ready};

use api::status::Status;
use apiserver_core::kinds;
use apiserver_core::negotiate::Encoding;
use apiserver_core::options::{ListOptions, VersionMatch};
use apiserver_core::render::{List, Rope, View};
use bytes::Bytes;
use http::Response;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::writer::Writer;
use crate::app::App;
use crate::held::{Account, Held};
use crate::http::{Body, Call, accepts_gzip, mark_zipped, reply};
use crate::read::{PAGE_BYTES, Pages};
use crate::router::{Target, view};
use crate::{conversion, large, read};

/// A page of a store in this process, which costs little to ask: less of it leaves the processor's cache on its way.
const NEAR_PAGE_BYTES: usize = 2 << 20;
/// Pages that are written side by side: so many keep up with the one thread that reads them.
const FORKS_MAX: usize = 3;
/// Of a list that is [whole unasked](is_whole_unasked); beyond it the limit counts after all. It waits in memory and counts against its
/// user, whose informers all begin so, and at once.
const WHOLE_BYTES_MAX: usize = 16 << 20;

/// `None` says that the list is complete. If its sender goes without saying so, for whatever reason, the answer breaks off.
type Piece = Option<Rope>;

/// Where an answer's bytes go.
struct Reader {
    sender: mpsc::Sender<Piece>,
    account: Account,
    /// The page that the connection hasn't taken yet counts from the beginning: by the time that he stops reading, many
    /// more of his lists could have been let in.
    _held: Held,
}

impl Reader {
    /// Sends bytes, and waits until the connection has taken them; whether anybody still reads.
    async fn send(&self, rope: Rope) -> bool {
        (rope.bytes() == 0 || self.sender.send(Some(rope)).await.is_ok()) && self.sender.reserve().await.is_ok()
    }
}

/// A list that is being read.
struct Listing {
    app: Arc<App>,
    pages: Pages,
    writer: Writer,
    is_streamed: bool,
    account: Account,
    /// Pages that are being written, in their order. There are none behind the last.
    forks: VecDeque<JoinHandle<Result<Forked, Status>>>,
}

/// A page that another thread has written.
struct Forked {
    writer: Writer,
    page: Rope,
    /// Bounds such pages until they are counted.
    _turn: OwnedSemaphorePermit,
}

impl Listing {
    /// Reads a page. Gives what is to be sent of it, or of earlier ones; with the last, all that is left.
    async fn next(&mut self) -> Result<Rope, Status> {
        let mut items = self.pages.next(&self.app).await?.unwrap_or_default();
        self.writer.list.order(&mut items, |item| &item.value[..]);
        // Turns are what bounds such pages, and nobody may keep one while he waits for his client or a webhook.
        let may_go_ahead = !self.is_streamed && !conversion::has_webhook(&self.pages.target) && !self.pages.is_done();
        if may_go_ahead {
            self.pages.read_ahead(&self.app);
        }
        let shown = {
            let (target, served) = (&self.pages.target, conversion::serving(&self.pages.target));
            conversion::straight_or_decoded(&self.app, target, &items, |item| served(&item.value)).await?
        };
        if may_go_ahead
            && let Some(mut writer) = self.writer.fork()
            && let Some(turn) = self.account.free_turns(1)
        {
            let hub = self.app.hub.clone();
            let write =
                move || writer.page(&items, shown, &hub.stretches).map(|page| Forked { writer, page, _turn: turn });
            self.forks.push_back(tokio::task::spawn_blocking(write));
            return self.join(FORKS_MAX - 1).await;
        }
        let mut pages = self.join(0).await?;
        pages.append(self.writer.page(&items, shown, &self.app.hub.stretches)?);
        Ok(pages)
    }

    /// Waits for the oldest forks, until so many are left.
    async fn join(&mut self, left: usize) -> Result<Rope, Status> {
        let mut pages = Rope::default();
        while self.forks.len() > left
            && let Some(fork) = self.forks.pop_front()
        {
            let forked = fork.await.map_err(Status::internal)??;
            self.writer.join(&forked.writer);
            pages.append(forked.page);
        }
        Ok(pages)
    }
}

/// A short list as an answer.
pub(crate) fn whole(mut list: List, view: View, metadata: Value) -> Result<Response<Body>, Status> {
    let [head, tail] = list.frame(metadata)?;
    let body = Vec::from_iter([head].into_iter().chain(list.take()).chain([tail])).concat();
    Ok(reply(http::StatusCode::OK, view.form.encoding.media_type(), body))
}

/// Kubernetes' own rule: a page of a given revision without a match is exact, unless it names one object. Nor is it here if nobody
/// could watch from there: an informer that once was given pages lists so, and would until the next compaction.
fn is_exact_unasked(app: &App, target: &Target, options: &ListOptions) -> bool {
    let since = || app.definitions.read().since(target.resource).max(app.hub.breaks.shown_since(target.resource));
    options.limit > 0
        && options.version_match.is_none()
        && options.resource_version.is_some_and(|version| version > 0 && version >= since())
        && read::only_name(target, options).is_none()
}

/// Kubernetes gives a list of any version from its cache, which has all but events, and ignores its limit. Programs rely on that, and
/// don't go on. Source: `computeListLimit` of apiserver's `cacher`.
fn is_whole_unasked(target: &Target, options: &ListOptions) -> bool {
    options.resource_version == Some(0) && !kinds::is_event(target.resource)
}

/// `GET` of a collection.
pub(crate) async fn list(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let (view, mut options) = (view(call, target, "list")?, ListOptions::parse(&call.query, false)?);
    read::check_fields(target.resource, &options)?;
    let is_streamed = options.limit == 0 && view.form.encoding == Encoding::Json;
    let is_exact = is_exact_unasked(app, target, &options);
    if is_exact {
        options.version_match = Some(VersionMatch::Exact);
    }
    let is_of_the_past = is_exact || options.continue_token.is_some();
    let note = |status: &Status| {
        if is_of_the_past && status.code() == 500 {
            app.hub.breaks.note_unshown(target.resource, app.hub.progress());
        }
    };
    let is_all_near = options.limit == 0 && app.storage.is_near() && !read::selects(&options);
    let page_bytes = if is_all_near { NEAR_PAGE_BYTES } else { PAGE_BYTES };
    let mut pages = Pages::in_turn(target, &options, page_bytes).await?;
    if is_whole_unasked(target, &options) {
        pages.outgrow_limit(WHOLE_BYTES_MAX);
    }
    let is_zipped = accepts_gzip(&call.headers);
    let writer = Writer::new(target.resource, view, is_zipped);
    let mut listing =
        Listing { app: app.clone(), pages, writer, is_streamed, account: call.account.clone(), forks: VecDeque::new() };
    let (mut pieces, mut held) = (Vec::new(), call.account.hold(0));
    while !listing.pages.is_done() && (listing.writer.is_short() || !is_streamed) {
        let page = listing.next().await.inspect_err(note)?;
        held.grow_alone(page.bytes())?;
        pieces.push(page);
    }
    held.grow_alone(listing.writer.list.pending())?;
    if listing.writer.is_short() {
        return whole(listing.writer.list, view, listing.pages.metadata());
    }
    pieces.insert(0, listing.writer.head(listing.pages.metadata())?);
    let rest = if listing.pages.is_done() {
        pieces.push(listing.writer.end());
        None
    } else {
        held.grow(page_bytes.saturating_sub(pieces.iter().map(Rope::bytes).sum()))?;
        Some(listing)
    };
    let (sender, receiver) = mpsc::channel(1);
    let sending = send(pieces, rest, Reader { sender, account: call.account.clone(), _held: held });
    let mut response = reply(http::StatusCode::OK, view.form.encoding.media_type(), Bytes::new());
    *response.body_mut() = in_time(sending, receiver, &call.account, call.deadline);
    if is_zipped {
        mark_zipped(response.headers_mut());
    }
    Ok(response)
}

/// A body of what is sent until the deadline. Then all is let go, also the piece that waits for a connection that takes none.
fn in_time(
    sending: impl Future<Output = ()> + Send + 'static,
    pieces: mpsc::Receiver<Piece>,
    account: &Account,
    deadline: Option<Instant>,
) -> Body {
    let pieces = Arc::new(Mutex::new(Some((Rope::default(), account.hold(0), pieces))));
    let waiting = Arc::downgrade(&pieces);
    tokio::spawn(async move {
        let Some(deadline) = deadline else { return sending.await };
        if tokio::time::timeout_at(deadline, sending).await.is_err()
            && let Some(pieces) = waiting.upgrade()
        {
            pieces.lock().take();
        }
    });
    let pieces = futures::stream::poll_fn(move |context| {
        let mut pieces = pieces.lock();
        while let Some((begun, held, further)) = &mut *pieces {
            if let Some(chunk) = begun.next() {
                held.set(begun.bytes());
                return Poll::Ready(Some(Ok(Frame::data(chunk))));
            }
            match ready!(further.poll_recv(context)) {
                Some(Some(piece)) => *begun = piece,
                Some(None) => return Poll::Ready(None),
                None => break,
            }
        }
        Poll::Ready(Some(Err("the list broke off".into())))
    });
    StreamBody::new(futures::StreamExt::fuse(pieces)).boxed_unsync()
}

async fn send(pieces: Vec<Rope>, rest: Option<Listing>, reader: Reader) {
    for piece in pieces {
        if !reader.send(piece).await {
            return;
        }
    }
    if let Some(mut listing) = rest {
        let resource = listing.pages.target.resource.name;
        while !listing.pages.is_done() {
            let page = large::part(&reader.account, listing.next()).await;
            let Ok(page) = page.inspect_err(|error| tracing::warn!(%error, resource, "a list broke off")) else {
                return;
            };
            if !reader.send(page).await {
                return;
            }
        }
        reader.send(listing.writer.end()).await;
    }
    // He may have gone.
    let _ = reader.sender.send(None).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account() -> Account {
        crate::held::Accounts::new(1 << 20).of("reader").expect("he holds nothing")
    }

    #[tokio::test]
    async fn a_list_whose_sender_panics_does_not_look_complete() {
        let (sender, pieces) = mpsc::channel(1);
        let sending = async move {
            sender.send(Some(Bytes::from("a page").into())).await.expect("read");
            panic!("a bug");
        };
        assert!(in_time(sending, pieces, &account(), None).collect().await.is_err());
    }

    #[tokio::test]
    async fn what_is_left_of_a_page_counts_against_its_reader() {
        let (account, (sender, pieces), mut page) = (account(), mpsc::channel(1), Rope::default());
        (0..2048).for_each(|_| page.push(Bytes::from_static(&[0; 1024])));
        sender.send(Some(page)).await.expect("room");
        let mut body = in_time(async {}, pieces, &account, None);
        assert!(body.frame().await.is_some() && account.check().is_err());
        drop(body);
        assert!(account.check().is_ok());
    }
}
