//! How watchers are given what was published.
//!
//! Problem. To read for each watcher what there is for it costs as much for those for whom there is nothing, and for many
//!          who want the same it is done as often.
//! Idea.    Most watchers of a stream stand at the same place: what came since is read once, each change finds those who
//!          want it, and nobody else is looked at. Whoever stands apart, or needs the disk or has to be cut into fragments, is read for alone.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use store_core::errors::RequestError;
use store_core::watch::{Heard, Slice, Told};

use super::answer::{Answer, Counted, Gone, Parcel, Room, SLICE_BYTES_MAX};
use super::{Kinds, Serving, Watcher, decided, reason};
use crate::engine::Engine;
use crate::grpc::fragment::fragments;
use crate::grpc::status;

/// Watchers whose client has taken nothing for so long count as slow.
const SLOW_AFTER: Duration = Duration::from_millis(50);

/// Events, encoded, and up to which revision they are all; `None` if compaction took what was before one (W8).
type Encoded = Option<(Vec<Bytes>, i64)>;

/// A slice's events, of those above a revision with what was before them; fewer if they become too large by it, but
/// whole revisions.
fn encoded(engine: &Engine, slice: Slice, prev_kv_above: Option<i64>) -> Encoded {
    let (mut events, mut bytes, mut reached) = (Vec::with_capacity(slice.events.len()), 0, 0);
    for told in &slice.events {
        if bytes >= SLICE_BYTES_MAX && told.at.main > reached {
            return Some((events, reached));
        }
        let event = if !told.creates && prev_kv_above.is_some_and(|above| told.at.main > above) {
            match told.with_before(|| engine.state.before(told.key(), told.at.main)) {
                Some(event) => event,
                None if told.at.main <= engine.state.read().compacted() => return None,
                None => told.encoded().clone(),
            }
        } else {
            told.encoded().clone()
        };
        bytes += event.len();
        reached = told.at.main;
        events.push(event);
    }
    Some((events, slice.reached))
}

/// Events with what was before them, if that is in memory and they have at most so many bytes.
fn at_hand<'a>(engine: &Engine, events: impl Iterator<Item = &'a Arc<Told>>, bytes_max: usize) -> Option<Vec<Bytes>> {
    let mut bytes = 0;
    let each = events.map(|told| {
        let event = match told.creates {
            true => told.encoded().clone(),
            false => told.with_before(|| engine.state.before_at_once(told.key(), told.at.main))?,
        };
        bytes += event.len();
        (bytes <= bytes_max).then_some(event)
    });
    each.collect()
}

/// Whether what was before a slice's events is little and in memory: then a thread that may block would cost more than all else.
fn is_at_hand(engine: &Engine, slice: &Slice) -> bool {
    at_hand(engine, slice.events.iter().filter(|told| !told.creates), 3 * SLICE_BYTES_MAX).is_some()
}

impl Serving {
    /// Gives every watcher what is published now, and no more (W6); returns up to where that is.
    pub(super) async fn feed(&mut self) -> Result<i64, Gone> {
        let (quiet, to) = self.bell.ask();
        self.cursors.pass(quiet);
        if !self.is_decided() {
            self.scatter();
        }
        self.cursors.gather(|id| self.watchers.get(&id).is_some_and(|watcher| watcher.decided == self.decided));
        loop {
            // Who waits for something to come behind everything else seldom stands apart, so that these come first.
            for id in self.cursors.behind(to).collect::<Vec<_>>() {
                self.feed_one(id, to).await?;
            }
            if self.cursors.apart() == self.watchers.len() || !self.cursors.together().is_behind(to) {
                self.cursors.given_together(to);
                return Ok(to);
            }
            tokio::task::coop::consume_budget().await;
            // First room, then events (W7).
            let room = self.room().await?;
            match self.tell_together(to) {
                Some(parcel) => self.out.send_parcel(parcel, room).await?,
                None => self.scatter(),
            }
        }
    }

    /// Whether users and roles are those by which the watchers may read who go along (W4).
    fn is_decided(&self) -> bool {
        self.decided == decided(&self.service.engine.state.auth())
    }

    /// Each is read for alone, and looked at whether he still may (W4).
    fn scatter(&mut self) {
        for id in self.watchers.keys() {
            self.cursors.set_apart(*id);
        }
        self.decided = decided(&self.service.engine.state.auth());
    }

    /// What is next for those who go along; whom it doesn't suit is set apart. `None` if they can't be told together: users
    /// or roles have changed, the ring doesn't hold it, or one revision is too much.
    fn tell_together(&mut self, to: i64) -> Option<Parcel> {
        let together = self.cursors.together();
        // It ends with a revision beyond this, for which a parcel should have room, and for what was before.
        let mut heard = Heard::new(together.next(), SLICE_BYTES_MAX / if self.particular.is_empty() { 2 } else { 4 });
        self.service.engine.each_recent(together.next(), to, |told| heard.take(&self.audience, told))?;
        let reached = heard.reached(to);
        // Compacted while it was read: what was read may have holes (W2).
        let is_whole = reached >= together.next() && !together.is_overtaken(self.compacted());
        if !is_whole || !self.is_decided() {
            return None;
        }
        let (mut parcel, mut is_anyone_first) = (Parcel::new(self.service.header(to)), false);
        let overlaps = heard.overlaps();
        for (ids, events) in heard.by_range() {
            let (mut plain, mut by_kinds) = (Vec::with_capacity(ids.len()), BTreeMap::<Kinds, Vec<i64>>::new());
            let (engine, room, mut comparing) = (&self.service.engine, parcel.room(), Vec::new());
            let with_before = LazyCell::new(|| at_hand(engine, events.clone(), room));
            // Less than that is never cut.
            let is_large =
                LazyCell::new(|| events.clone().map(|told| told.encoded_len()).sum::<usize>() >= SLICE_BYTES_MAX);
            let needs_more = |watcher: &Watcher| match watcher.prev_kv_above {
                _ if watcher.fragment && *is_large => true,
                Some(above) => above >= together.next() || watcher.wanted.kinds != Kinds::ALL || with_before.is_none(),
                None => false,
            };
            for &id in ids {
                match self.particular.get(&id).and_then(|id| self.watchers.get(id)) {
                    _ if !self.cursors.goes_along(id) => {}
                    Some(watcher) if needs_more(watcher) => {
                        self.cursors.set_apart(id);
                        is_anyone_first = true;
                    }
                    // Ranges that share no event have one revision together (O1).
                    _ if room == 0 && overlaps => _ = self.cursors.set_apart(id),
                    Some(watcher) if watcher.prev_kv_above.is_some() => comparing.push(id),
                    Some(watcher) => by_kinds.entry(watcher.wanted.kinds).or_default().push(id),
                    None => plain.push(id),
                }
            }
            if !comparing.is_empty() {
                parcel.add(comparing, with_before.iter().flatten());
            }
            for (kinds, ids) in by_kinds.into_iter().chain([(Kinds::ALL, plain)]) {
                parcel.add(ids, events.clone().filter(|told| kinds.take(told.is_deletion)).map(|told| told.encoded()));
            }
        }
        if is_anyone_first {
            return Some(Parcel::default());
        }
        self.cursors.given_together(reached);
        Some(parcel)
    }

    /// Gives a watcher everything up to a published revision, slice by slice.
    pub(super) async fn feed_one(&mut self, id: i64, to: i64) -> Result<(), Gone> {
        loop {
            // Who watches much that nothing happens to never waits below.
            tokio::task::coop::consume_budget().await;
            let cursor = self.cursors.of(id);
            if !cursor.is_behind(to) {
                return Ok(());
            }
            // First room, then events (W7).
            let room = self.room().await?;
            if let Err(error) = self.check_again(id) {
                return self.cancel(id, reason(error)).await;
            }
            let Some(watcher) = self.watchers.get(&id) else { return Ok(()) };
            let fragment = watcher.fragment;
            let compacted = self.compacted();
            if cursor.is_overtaken(compacted) {
                return self.cancel_compacted(id, compacted).await;
            }
            let read = self.slice(watcher, cursor.next(), to).await;
            // Compacted while it was read: what was read may have holes (W2).
            let compacted = self.compacted();
            if cursor.is_overtaken(compacted) {
                continue;
            }
            let (events, reached) = match read {
                Ok(Some(read)) => read,
                Ok(None) => return self.cancel_compacted(id, compacted).await,
                Err(_) => {
                    let _ = self.out.send(Err(status(RequestError::Disk))).await;
                    return Err(Gone);
                }
            };
            self.cursors.set_apart(id).given(reached);
            if !events.is_empty() {
                let header = self.service.header(to);
                let answer = Answer { header, watch_id: id, events, ..Answer::default() };
                self.send_events(answer, fragment, room).await?;
            }
        }
    }

    /// Waits until the client has taken enough; watchers that could be told something count as slow meanwhile.
    async fn room(&self) -> Result<Room, Gone> {
        if let Some(room) = self.out.room_now() {
            return Ok(room);
        }
        let counting = async {
            // A busy stream waits a moment for each answer, and this looks at all its watchers.
            tokio::time::sleep(SLOW_AFTER).await;
            let published = self.published();
            let behind = self.watchers.keys().filter(|id| self.cursors.of(**id).is_behind(published)).count();
            let _slow = Counted::new(&self.service.engine.metrics.watching.slow, behind);
            std::future::pending().await
        };
        let mut ended = self.service.engine.ended.subscribe();
        tokio::select! {
            room = self.out.room() => room,
            never = counting => never,
            // Nobody reads why.
            _ = ended.wait_for(Option::is_some) => Err(Gone),
        }
    }

    /// A watcher's next events.
    async fn slice(&self, watcher: &Watcher, from: i64, to: i64) -> Result<Encoded, RequestError> {
        let (engine, wanted) = (&self.service.engine, watcher.wanted.clone());
        let recent = engine.recent(from, to, SLICE_BYTES_MAX, |key, is_deletion| wanted.matches(key, is_deletion));
        let prev_kv_above = watcher.prev_kv_above;
        match recent {
            Some(slice) if prev_kv_above.is_none() || is_at_hand(engine, &slice) => {
                Ok(encoded(engine, slice, prev_kv_above))
            }
            recent => {
                let engine = engine.clone();
                // Old changes and older values come from disk.
                let read = tokio::task::spawn_blocking(move || {
                    let slice = match recent {
                        Some(slice) => slice,
                        None => {
                            let range = [&*wanted.key, &*wanted.range_end];
                            engine
                                .past(range, from, to, SLICE_BYTES_MAX, |key, deletion| wanted.matches(key, deletion))?
                        }
                    };
                    Ok(encoded(&engine, slice, prev_kv_above))
                });
                read.await.map_err(|_| RequestError::Stopped)?
            }
        }
    }

    /// Sends events, in fragments if the watcher takes them.
    async fn send_events(&self, answer: Answer, fragment: bool, room: Room) -> Result<(), Gone> {
        if !fragment {
            return self.out.send_events(&answer, room).await;
        }
        let mut room = Some(room);
        for part in fragments(answer, self.service.config.max_message_bytes()) {
            let room = match room.take() {
                Some(room) => room,
                None => self.room().await?,
            };
            self.out.send_events(&part, room).await?;
        }
        Ok(())
    }
}
