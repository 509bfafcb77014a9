//! Room for connections: when there is none, who has most loses his oldest.
//!
//! Problem. Connections cost their client nothing and need no credentials. If further ones had to wait, whoever opens them all
//!          would keep everybody else out. A bound for each address would hit all who come through one balancer.
//! Idea.    A connection is of the first user who proves himself on it; those on which none has are all nobody's. A newcomer
//!          is always let in, at the cost of who has most. Nobody has a bound while there is room.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use transport::paced::Turns;

use super::turnstile::Turnstile;

/// What begins in a round of the runtime, for each holder. A handshake takes ten times as long as a request, and a thousand of
/// these may follow it.
const REQUESTS_A_ROUND: usize = 16;
const HANDSHAKES_A_ROUND: usize = 2;
/// Of those who wait for a handshake, so many may be of one origin; its others wait before that.
const HANDSHAKES_AN_ORIGIN: usize = 4;

/// A user's name; `None` is nobody.
type Holder = Option<Arc<str>>;

/// The connections of a server.
pub(super) struct Crowd {
    max: usize,
    present: Mutex<Present>,
    handshakes: Turnstile,
    /// For connections that are nobody's.
    strangers: Turnstiles,
}

/// Those of one holder.
struct Turnstiles {
    requests: Turnstile,
    reads: Turns,
}

impl Default for Turnstiles {
    fn default() -> Self {
        Self { requests: Turnstile::new(REQUESTS_A_ROUND), reads: Turns::default() }
    }
}

/// Whom an address is taken to be of: a host may have all of a /64.
fn origin(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[derive(Default)]
struct Present {
    /// Of each holder what ends his connections, by their numbers; none of these is empty.
    held: HashMap<Holder, BTreeMap<u64, CancellationToken>>,
    /// Of each user who holds any.
    turnstiles: HashMap<Arc<str>, Arc<Turnstiles>>,
    /// Of each origin that has any places: how many, and the lane of its handshakes.
    origins: HashMap<IpAddr, (usize, Arc<Semaphore>)>,
    count: usize,
    last_number: u64,
    evictions: u64,
}

/// A connection's room; it is free again when this is dropped.
pub(crate) struct Place {
    crowd: Arc<Crowd>,
    number: u64,
    origin: IpAddr,
    lane: Arc<Semaphore>,
    user: OnceLock<(Arc<str>, Arc<Turnstiles>)>,
    /// Cancelled when the room is needed.
    pub(super) evicted: CancellationToken,
    /// Cancelled when a request on it has proven nobody, or found no room to wait in.
    pub(super) refused: CancellationToken,
}

impl Present {
    fn insert(&mut self, holder: Holder, number: u64, evicted: CancellationToken) {
        self.held.entry(holder).or_default().insert(number, evicted);
        self.count += 1;
    }

    fn remove(&mut self, holder: &Holder, number: u64) -> Option<CancellationToken> {
        let his = self.held.get_mut(holder)?;
        let evicted = his.remove(&number)?;
        if his.is_empty() {
            self.held.remove(holder);
            holder.iter().for_each(|user| drop(self.turnstiles.remove(user)));
        }
        self.count -= 1;
        Some(evicted)
    }

    fn evict(&mut self) -> Option<()> {
        let (holder, his) = self.held.iter().max_by_key(|(holder, his)| (his.len(), holder.is_none()))?;
        let (holder, oldest) = (holder.clone(), *his.keys().next()?);
        self.evictions += 1;
        // Ever more seldom, for anybody can bring it about.
        if self.evictions.is_power_of_two() {
            let (user, his, so_far) = (holder.as_deref().unwrap_or("(nobody)"), his.len(), self.evictions);
            tracing::warn!(user, his, so_far, "there is no room for a connection: closing one of who has most");
        }
        self.remove(&holder, oldest).map(|evicted| evicted.cancel())
    }
}

impl Crowd {
    pub(super) fn new(max: usize) -> Arc<Self> {
        let handshakes = Turnstile::new(HANDSHAKES_A_ROUND);
        Arc::new(Self { max, present: Mutex::default(), handshakes, strangers: Turnstiles::default() })
    }

    /// Room for a newcomer.
    pub(super) fn admit(self: &Arc<Self>, peer: IpAddr) -> Arc<Place> {
        let mut present = self.present.lock();
        if present.count >= self.max {
            present.evict();
        }
        present.last_number += 1;
        let (number, evicted) = (present.last_number, CancellationToken::new());
        present.insert(None, number, evicted.clone());
        let origin = origin(peer);
        let (places, lane) =
            present.origins.entry(origin).or_insert_with(|| (0, Arc::new(Semaphore::new(HANDSHAKES_AN_ORIGIN))));
        *places += 1;
        Arc::new(Place {
            crowd: self.clone(),
            number,
            origin,
            lane: lane.clone(),
            user: OnceLock::new(),
            evicted,
            refused: CancellationToken::new(),
        })
    }

    /// The process has no descriptor left, though there would be room.
    pub(super) fn make_room(&self) {
        self.present.lock().evict();
    }
}

impl Place {
    /// A request on it has proven this user, or nobody.
    pub(crate) fn note(&self, user: Option<&str>) {
        let Some(user) = user else { return self.refused.cancel() };
        self.user.get_or_init(|| {
            let (user, mut present) = (Arc::<str>::from(user), self.crowd.present.lock());
            let Some(evicted) = present.remove(&None, self.number) else { return (user, Arc::default()) };
            present.insert(Some(user.clone()), self.number, evicted);
            let turnstiles = present.turnstiles.entry(user.clone()).or_default().clone();
            (user, turnstiles)
        });
    }

    /// Whether no request on it has proven anybody.
    pub(super) fn is_strangers(&self) -> bool {
        self.user.get().is_none()
    }

    /// Waits until its handshake may be answered. Nobody has a name yet, so origins take turns.
    pub(super) async fn await_handshake(&self) {
        // It is never closed.
        let _lane = self.lane.acquire().await;
        self.crowd.handshakes.pass().await;
    }

    /// That of its holder's requests.
    pub(super) fn requests(&self) -> &Turnstile {
        &self.turnstiles().requests
    }

    /// Those in which his connections are read.
    pub(super) fn reads(&self) -> Turns {
        self.turnstiles().reads.clone()
    }

    fn turnstiles(&self) -> &Turnstiles {
        self.user.get().map_or(&self.crowd.strangers, |(_, turnstiles)| turnstiles)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut present = self.crowd.present.lock();
        present.remove(&self.user.take().map(|(user, _)| user), self.number);
        match present.origins.get_mut(&self.origin) {
            Some((places @ 2.., _)) => *places -= 1,
            _ => drop(present.origins.remove(&self.origin)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn open(crowd: &Arc<Crowd>, user: Option<&str>, count: usize) -> Vec<Arc<Place>> {
        (0..count).map(|_| crowd.admit(HERE)).inspect(|place| place.note(user)).collect()
    }

    fn stay(places: &[Arc<Place>]) -> Vec<bool> {
        places.iter().map(|place| !place.evicted.is_cancelled()).collect()
    }

    #[test]
    fn who_has_most_makes_room_with_his_oldest() {
        let crowd = Crowd::new(6);
        let (bob, eve) = (open(&crowd, Some("bob"), 1), open(&crowd, Some("eve"), 6));
        assert_eq!((stay(&bob), stay(&eve)), (vec![true], vec![false, true, true, true, true, true]));
        let strangers = open(&crowd, None, 1000);
        let left = [&bob, &eve, &strangers].map(|places| stay(places).into_iter().filter(|stays| *stays).count());
        assert_eq!(left, [1, 2, 3]);
        drop((bob, eve, strangers));
        let present = crowd.present.lock();
        assert_eq!((present.count, present.held.len(), present.turnstiles.len(), present.origins.len()), (0, 0, 0, 0));
    }

    /// On one thread, so that the order is always the same.
    #[tokio::test]
    async fn a_newcomer_does_not_wait_for_all_handshakes_of_another_origin() {
        let (crowd, answered) = (Crowd::new(2000), Arc::new(AtomicUsize::new(0)));
        let greet = |address: &str| {
            let (place, answered) = (crowd.admit(address.parse().expect("an address")), answered.clone());
            tokio::spawn(async move {
                place.await_handshake().await;
                answered.fetch_add(1, Ordering::Relaxed)
            })
        };
        let flood: Vec<_> = (0..1000).map(|host| greet(&format!("2001:db8::{host}"))).collect();
        let before_his = greet("2001:db8:0:1::1").await.expect("no panic");
        assert!(before_his <= 2 * HANDSHAKES_AN_ORIGIN, "{before_his}");
        assert_eq!(futures::future::join_all(flood).await.into_iter().flatten().count(), 1000);
    }

    #[test]
    fn one_that_was_evicted_does_not_come_back_by_proving_somebody() {
        let crowd = Crowd::new(1);
        let (first, _second) = (crowd.admit(HERE), crowd.admit(HERE));
        first.note(Some("bob"));
        assert_eq!(crowd.present.lock().count, 1);
    }
}
