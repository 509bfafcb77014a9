//! Seats for requests: who is answered now, who waits, who is told to come back (`apiserver_core::fairness`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::resources;
use api::status::Status;
use apiserver_core::authorization::Attributes;
use apiserver_core::fairness::census::Census;
use apiserver_core::fairness::schema::{self, Schemas};
use apiserver_core::fairness::{Turn, Verdict};
use apiserver_core::meta;
use apiserver_core::user::User;
use http::{HeaderName, HeaderValue};
use parking_lot::{Mutex, MutexGuard, RwLock};
use prometheus_client::metrics::counter::Counter;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::app::{App, moment};
use crate::follow::{Follower, Seen};
use crate::metrics::{Labels, Transient, labels};
use crate::router::{Target, unknown_path};
use crate::storage::StorageError;
use crate::{definitions, write};

/// The patience of requests, as in Kubernetes.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(15);
/// A list takes a seat for as many objects, and no more than so many seats. Source: `request/width.go`, `list_work_estimator.go`.
const OBJECTS_A_SEAT: i64 = 100;
const WIDTH_MAX: i64 = 10;
/// Collections whose sizes are known; namespaces come and go. All are forgotten for the next, and learned from their next lists.
const SIZES_MAX: usize = 4096;

/// The headers that tell a client as what his request was taken, whatever the answer is: the uids of its schema and its level.
pub(crate) type Sorted = [Option<(HeaderName, HeaderValue)>; 2];
const SCHEMA: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const LEVEL: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

#[derive(Default)]
struct Hall {
    seats: apiserver_core::fairness::Seats,
    /// Of the schemas by which the levels are set.
    version: u64,
    ticket: u64,
    waiting: HashMap<u64, oneshot::Sender<()>>,
}

impl Hall {
    fn call(&mut self, tickets: Vec<u64>) {
        for ticket in tickets {
            // Whoever doesn't hear it any more gives his seat back himself.
            if let Some(waiting) = self.waiting.remove(&ticket) {
                let _ = waiting.send(());
            }
        }
    }
}

/// The seats of a server. Clones share them.
#[derive(Clone)]
pub(crate) struct Seats {
    all: u32,
    /// How long a request waits at most.
    patience: Duration,
    schemas: Arc<RwLock<Schemas>>,
    hall: Arc<Mutex<Hall>>,
    /// Objects of large collections, as lists found them.
    sizes: Arc<RwLock<HashMap<String, i64>>>,
    pub(crate) rejected: Transient<Labels, Counter>,
}

/// A request's seat; it is free again when this is dropped.
pub(crate) struct Seat {
    hall: Arc<Mutex<Hall>>,
    turn: Turn,
    /// `None` once it is vacated.
    width: Option<u32>,
}

impl Seat {
    /// Whether it is of a level for what must not be late: the leases of who leads, and of nodes.
    pub(crate) fn is_urgent(&self) -> bool {
        matches!(self.turn.level.as_str(), "leader-election" | "node-high")
    }

    /// Frees it, though its request goes on.
    pub(crate) fn vacate(&mut self) {
        if let Some(width) = self.width.take() {
            let mut hall = self.hall.lock();
            let called = hall.seats.leave(&self.turn, width);
            hall.call(called);
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.vacate();
    }
}

/// A request that waits; it leaves the queue when this is dropped.
struct Waiting<'a> {
    hall: &'a Arc<Mutex<Hall>>,
    turn: &'a Turn,
    width: u32,
    ticket: u64,
    is_called: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if self.is_called {
            return;
        }
        let mut hall = self.hall.lock();
        hall.waiting.remove(&self.ticket);
        let called = match hall.seats.give_up(self.turn, self.ticket) {
            Some(called) => called,
            // It was called a moment ago.
            None => hall.seats.leave(self.turn, self.width),
        };
        hall.call(called);
    }
}

/// Whether a list is known to read a single key, as by [`crate::read::only_name`].
fn is_of_one(wanted: &Attributes<'_>) -> bool {
    let is_of_cluster =
        || resources::find(wanted.group, wanted.version, wanted.resource).is_some_and(|found| !found.namespaced);
    !wanted.name.is_empty() && !wanted.name.contains('/') && (!wanted.namespace.is_empty() || is_of_cluster())
}

fn take_schema(schemas: &mut Schemas, seen: &Seen<'_>) {
    let object = seen.now.and_then(|bytes| serde_json::from_slice(bytes).ok());
    schemas.set(seen.resource.name, seen.name, object);
}

impl Seats {
    /// Reads how requests are sorted; it is kept up to date from then on.
    pub(crate) async fn follow(all: u32, follower: Follower) -> Result<Self, StorageError> {
        let kinds = ["flowschemas", "prioritylevelconfigurations"].into_iter();
        let kinds = kinds.filter_map(|name| resources::find(schema::GROUP, "v1", name)).collect();
        Ok(Self::new(all, WAIT_MAX, follower.follow(kinds, take_schema).await?))
    }

    fn new(all: u32, patience: Duration, schemas: Arc<RwLock<Schemas>>) -> Self {
        Self {
            all,
            patience,
            schemas,
            hall: Arc::default(),
            sizes: Arc::default(),
            rejected: Transient::new(Counter::default),
        }
    }

    /// Notes how many objects a collection has.
    pub(crate) fn note_size(&self, group: &str, resource: &str, namespace: &str, objects: i64) {
        let place = format!("{group}/{resource}/{namespace}");
        let known = self.sizes.read().get(&place).copied().unwrap_or(0);
        if objects > OBJECTS_A_SEAT {
            if objects != known {
                let mut sizes = self.sizes.write();
                if known == 0 && sizes.len() >= SIZES_MAX {
                    sizes.clear();
                }
                sizes.insert(place, objects);
            }
        } else if known > 0 {
            self.sizes.write().remove(&place);
        }
    }

    fn wants(&self, wanted: &Attributes<'_>, limit: i64) -> u32 {
        if wanted.verb != "list" || is_of_one(wanted) {
            return 1;
        }
        let place = format!("{}/{}/{}", wanted.group, wanted.resource, wanted.namespace);
        let objects = self.sizes.read().get(&place).copied().unwrap_or(0);
        let objects = if limit > 0 { objects.min(limit) } else { objects };
        u32::try_from((objects / OBJECTS_A_SEAT).clamp(1, WIDTH_MAX)).unwrap_or(1)
    }

    /// Whose turn a request is; `None` if it takes no seat.
    pub(crate) fn sort(&self, user: &User, wanted: &Attributes<'_>, told: &mut Sorted) -> Option<Turn> {
        let schemas = self.schemas.read();
        let turn = schemas.turn(user, wanted);
        let [schema, level] = schemas.uids(&turn);
        *told = [(SCHEMA, schema), (LEVEL, level)].map(|(name, uid)| Some((name, uid.parse().ok()?)));
        // The schema `exempt` says so too, once it is there.
        (!user.is_master()).then_some(turn)
    }

    /// A seat for a request; `limit` is that of a list, 0 for none. Waits if others come first.
    pub(crate) async fn take(&self, turn: Turn, wanted: &Attributes<'_>, limit: i64) -> Result<Seat, Status> {
        let (verdict, width, ticket, called) = self.arrive(&turn, self.wants(wanted, limit));
        match verdict {
            Verdict::Run => {}
            Verdict::Refuse => return Err(self.reject(&turn, "queue-full")),
            Verdict::Wait => {
                let mut waiting = Waiting { hall: &self.hall, turn: &turn, width, ticket, is_called: false };
                waiting.is_called = matches!(tokio::time::timeout(self.patience, called).await, Ok(Ok(())));
                if !waiting.is_called {
                    return Err(self.reject(&turn, "time-out"));
                }
            }
        }
        Ok(Seat { hall: self.hall.clone(), turn, width: Some(width) })
    }

    fn reject(&self, turn: &Turn, reason: &str) -> Status {
        let pairs = [("flow_schema", turn.schema()), ("priority_level", &turn.level), ("reason", reason)];
        self.rejected.of(&labels(&pairs)).inc();
        too_many()
    }

    /// Whether there are a flow schema and a priority level of these names.
    pub(crate) fn has(&self, schema: &str, level: &str) -> bool {
        self.schemas.read().has(schema, level)
    }

    /// Who has seats, and who waits.
    pub(crate) fn census(&self) -> Vec<Census> {
        self.hall().seats.census()
    }

    /// With the levels as they are now.
    fn hall(&self) -> MutexGuard<'_, Hall> {
        let mut hall = self.hall.lock();
        let version = self.schemas.read().version();
        if hall.version != version {
            let called = hall.seats.set(self.all, self.schemas.read().limits(self.all));
            hall.call(called);
            hall.version = version;
        }
        hall
    }

    fn arrive(&self, turn: &Turn, wants: u32) -> (Verdict, u32, u64, oneshot::Receiver<()>) {
        let mut hall = self.hall();
        let width = hall.seats.width(&turn.level, wants);
        hall.ticket += 1;
        let (ticket, (call, called)) = (hall.ticket, oneshot::channel());
        let verdict = hall.seats.arrive(turn, width, ticket);
        if verdict == Verdict::Wait {
            hall.waiting.insert(ticket, call);
        }
        (verdict, width, ticket, called)
    }
}

/// Says of each flow schema whether its priority level is there; clients wait for that before they count on one.
pub(crate) async fn note_dangling(app: &Arc<App>) -> Result<(), Status> {
    let all = async |kind: &str| {
        definitions::objects(
            app,
            &json!({"apiVersion": format!("{}/v1", schema::GROUP), "kind": kind}),
            "",
            &Value::Null,
        )
        .await
    };
    let (levels, resource) = (
        all("PriorityLevelConfiguration").await?,
        resources::find(schema::GROUP, "v1", "flowschemas").ok_or_else(unknown_path)?,
    );
    let noted = |old: &Value| {
        let (mut new, level) = (old.clone(), meta::text(old, "/spec/priorityLevelConfiguration/name"));
        let is_dangling = levels.iter().all(|known| meta::name(known) != level);
        let (reason, how) =
            if is_dangling { ("NotFound", "but there is no such object") } else { ("Found", "and it exists") };
        let message = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {how}");
        meta::set_condition(&mut new, ("Dangling", is_dangling), reason, &message, &moment().now);
        new
    };
    for outdated in all("FlowSchema").await?.iter().filter(|schema| noted(schema) != **schema) {
        let target = Target::of(resource, "", meta::name(outdated));
        // One may have gone, or be too large for the condition. That stops neither the others nor the server's start.
        if let Err(error) = write::overwrite(app, &target, write::Terms::default(), |old| Ok(noted(old))).await {
            tracing::warn!(%error, name = target.name(), "noting whether a flow schema has its level");
        }
    }
    Ok(())
}

pub(crate) fn too_many() -> Status {
    Status::too_many_requests("Too many requests, please try again later.", 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use apiserver_core::meta;

    /// Two seats for everybody: one for eve's level, one for that of leases.
    fn seats(patience: Duration) -> Seats {
        let mut schemas = Schemas::default();
        for (resource, mut object) in schema::defaults() {
            let name = meta::name(&object).to_owned();
            if resource == "prioritylevelconfigurations" && object["spec"]["type"] == "Limited" {
                let shares = i32::from(matches!(name.as_str(), "global-default" | "leader-election"));
                object["spec"]["limited"]["nominalConcurrencyShares"] = shares.into();
                object["spec"]["limited"]["lendablePercent"] = 0.into();
                object["spec"]["limited"]["limitResponse"]["queuing"]["queueLengthLimit"] = 1.into();
            }
            schemas.set(resource, &name, Some(object));
        }
        Seats::new(2, patience, Arc::new(RwLock::new(schemas)))
    }

    const LIST: Attributes<'static> = Attributes {
        verb: "list",
        group: "",
        version: "v1",
        resource: "pods",
        subresource: "",
        namespace: "n",
        name: std::borrow::Cow::Borrowed(""),
        of_node: std::borrow::Cow::Borrowed(""),
        fields: apiserver_core::authorization::Selector::Requirements(&[]),
        labels: apiserver_core::authorization::Selector::Requirements(&[]),
        path: "",
    };

    async fn take(seats: &Seats, user: &User, wanted: &Attributes<'_>) -> Result<Seat, Status> {
        let turn = seats.sort(user, wanted, &mut Sorted::default()).expect("counted");
        seats.take(turn, wanted, 0).await
    }

    #[tokio::test]
    async fn a_storm_keeps_others_waiting_for_one_request_at_most() {
        let seats = seats(WAIT_MAX);
        let (eve, bob) = (User::authenticated("eve", []), User::authenticated("bob", []));
        let first = take(&seats, &eve, &LIST).await.expect("a seat");
        let storm: Vec<_> = (0..20)
            .map(|_| {
                let (seats, eve) = (seats.clone(), eve.clone());
                tokio::spawn(async move { take(&seats, &eve, &LIST).await.map(drop) })
            })
            .collect();
        tokio::task::yield_now().await;
        let waits = tokio::spawn({
            let seats = seats.clone();
            async move { take(&seats, &bob, &LIST).await.map(|seat| (seat, tokio::time::Instant::now())) }
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        drop(first);
        assert!(waits.await.expect("no panic").is_ok());
        let mut refused = 0;
        for one in storm {
            refused += usize::from(one.await.expect("no panic").is_err_and(|status| status.code() == 429));
        }
        assert_eq!(refused, 14, "six may wait");
        assert!(seats.hall.lock().waiting.is_empty());
    }

    #[tokio::test]
    async fn who_waits_too_long_is_told_to_come_back() {
        let seats = seats(Duration::from_millis(50));
        let eve = User::authenticated("eve", []);
        let _held = take(&seats, &eve, &LIST).await.expect("a seat");
        let refused = take(&seats, &eve, &LIST).await.err().expect("nobody leaves");
        assert_eq!((refused.code(), refused.retry_after_seconds()), (429, Some(1)));
        let whose = [("flow_schema", "global-default"), ("priority_level", "global-default"), ("reason", "time-out")];
        assert_eq!(seats.rejected.of(&labels(&whose)).get(), 1);
        // Those who lead don't notice.
        let scheduler = User::authenticated("system:kube-scheduler", []);
        let lease = Attributes { verb: "update", group: "coordination.k8s.io", resource: "leases", ..LIST };
        assert!(take(&seats, &scheduler, &lease).await.is_ok());
    }

    #[test]
    fn a_list_of_one_object_takes_one_seat() {
        let seats = seats(WAIT_MAX);
        let wants = |resource: &'static str, namespace: &'static str, name: &'static str| {
            seats.note_size("", resource, namespace, 5000);
            seats.wants(&Attributes { resource, namespace, name: name.into(), ..LIST }, 0)
        };
        assert_eq!([wants("secrets", "n", "a"), wants("nodes", "", "a")], [1, 1]);
        assert_eq!([wants("secrets", "", "a"), wants("secrets", "n", "a/")], [10, 10], "all are searched");
    }

    #[test]
    fn a_list_takes_seats_by_what_it_reads() {
        let seats = seats(WAIT_MAX);
        seats.note_size("", "pods", "n", 730);
        assert_eq!((seats.wants(&LIST, 0), seats.wants(&LIST, 500), seats.wants(&LIST, 5)), (7, 5, 1));
        seats.note_size("", "pods", "n", 20_000);
        assert_eq!(seats.wants(&LIST, 0), 10);
        seats.note_size("", "pods", "n", 3);
        assert!(seats.sizes.read().is_empty());
        (0..2 * SIZES_MAX).for_each(|namespace| seats.note_size("", "pods", &namespace.to_string(), 730));
        assert!(seats.sizes.read().len() <= SIZES_MAX);
    }
}
