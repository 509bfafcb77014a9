//! How watchers are given what was published.
//!
//! Problem. To read for each watcher what there is for it costs as much for those for whom there is nothing, and for many
//!          who want the same it is done as often.
//! Idea.    Most watchers of a stream stand at the same place: what came since is read once, each change finds those who
//!          want it, and nobody else is looked at. Whoever stands apart, or needs the disk or has to be cut into fragments, is read for by his
//!          range, with those who want just what he does.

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

/// What is read at once ends with the revision that goes beyond this. So it is less than a slice as a rule, and one packet's worth.
const READ_BYTES: usize = SLICE_BYTES_MAX / 8 * 7;
/// Longer ranges aren't compared with each other: they may have megabytes.
const COMPARED_BYTES_MAX: usize = 512;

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
            for alike in self.behind(to) {
                self.feed_alike(alike, to).await?;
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

    /// Each stands apart, and is looked at whether he still may (W4).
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
        // A parcel should have room for the watchers' numbers too, and for what was before.
        let plain_bytes = READ_BYTES.saturating_sub(self.watchers.len() * size_of::<i64>()).max(SLICE_BYTES_MAX / 2);
        let mut heard =
            Heard::new(together.next(), if self.particular.is_empty() { plain_bytes } else { SLICE_BYTES_MAX / 4 });
        self.service.engine.each_recent(together.next(), to, |told| heard.take(&self.audience, told))?;
        let reached = heard.reached(to);
        // Compacted while it was read: what was read may have holes (W2).
        let is_whole = reached >= together.next() && !together.is_overtaken(self.compacted());
        if !is_whole || !self.is_decided() {
            return None;
        }
        let (mut parcel, mut is_anyone_first) = (Parcel::new(self.service.header(reached)), false);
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

    /// Those who stand apart and lack something; together, if they want all changes of the same range from the same place on.
    fn behind(&self, to: i64) -> Vec<Vec<i64>> {
        let mut groups = BTreeMap::<_, Vec<i64>>::new();
        for id in self.cursors.behind(to) {
            let range = self.watchers.get(&id).map(|watcher| (&watcher.wanted.key, &watcher.wanted.range_end));
            let shared = range
                .filter(|(key, end)| key.len() + end.len() <= COMPARED_BYTES_MAX && !self.particular.contains(&id));
            groups.entry((self.cursors.of(id).next(), shared.ok_or(id))).or_default().push(id);
        }
        let mut groups = Vec::from_iter(groups.into_values());
        groups.sort_unstable();
        groups
    }

    /// Gives such watchers everything up to a published revision, slice by slice.
    async fn feed_alike(&mut self, mut ids: Vec<i64>, to: i64) -> Result<(), Gone> {
        while let Some(cursor) = ids.first().map(|id| self.cursors.of(*id)).filter(|cursor| cursor.is_behind(to)) {
            // Who watches much that nothing happens to never waits below.
            tokio::task::coop::consume_budget().await;
            // First room, then events (W7).
            let room = self.room().await?;
            self.keep_allowed(&mut ids).await?;
            let Some(watcher) = ids.first().and_then(|id| self.watchers.get(id)) else { break };
            let fragment = watcher.fragment;
            let is_gone = cursor.is_overtaken(self.compacted());
            let read = if is_gone { Ok(None) } else { self.slice(watcher, cursor.next(), to).await };
            let compacted = self.compacted();
            // Compacted while it was read: what was read may have holes (W2).
            if cursor.is_overtaken(compacted) {
                drop(read); // W7
                return self.cancel_compacted(ids, compacted).await;
            }
            let (events, reached) = match read {
                Ok(Some(read)) => read,
                Ok(None) => return self.cancel_compacted(ids, compacted).await,
                Err(_) => {
                    let _ = self.out.send(Err(status(RequestError::Disk))).await;
                    return Err(Gone);
                }
            };
            ids.iter().for_each(|id| self.cursors.set_apart(*id).given(reached));
            let header = self.service.header(reached); // W9
            if fragment && !events.is_empty() {
                self.send_fragments(Answer { header, watch_id: ids[0], events, ..Answer::default() }, room).await?;
            } else {
                let mut parcel = Parcel::new(header);
                parcel.add(ids.clone(), events.iter());
                drop(events); // W7
                self.out.send_parcel(parcel, room).await?;
            }
        }
        Ok(())
    }

    /// Cancels those whose user may no longer read (W4).
    async fn keep_allowed(&mut self, ids: &mut Vec<i64>) -> Result<(), Gone> {
        // To cancel may wait for the client, and meanwhile roles may change again.
        loop {
            let mut refused = Vec::new();
            ids.retain(|&id| self.check_again(id).map_err(|error| refused.push((id, error))).is_ok());
            if refused.is_empty() {
                return Ok(());
            }
            for (id, error) in refused {
                self.cancel(id, reason(error)).await?;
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
        let recent = engine.recent(from, to, READ_BYTES, |key, is_deletion| wanted.matches(key, is_deletion));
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
                            engine.past(range, from, to, READ_BYTES, |key, deletion| wanted.matches(key, deletion))?
                        }
                    };
                    Ok(encoded(&engine, slice, prev_kv_above))
                });
                read.await.map_err(|_| RequestError::Stopped)?
            }
        }
    }

    /// Sends events, cut if they are too many for a message.
    async fn send_fragments(&self, answer: Answer, room: Room) -> Result<(), Gone> {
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
