use std::collections::{BTreeMap, HashMap};

use proptest::prelude::*;

use super::*;

fn turn(level: &str, flow: &str) -> Turn {
    Turn { level: level.to_owned(), flow: flow.to_owned() }
}

fn limits(seats: u32, lends: u32) -> Limits {
    Limits { seats: Some(seats), lends, borrows: None, waits_of_flow: 50, waits: 100 }
}

/// Ten seats: four for `low`, which lends all of them, six for `high`, which lends two.
fn seats() -> Seats {
    let mut seats = Seats::default();
    seats.set(10, BTreeMap::from([("low".to_owned(), limits(4, 4)), ("high".to_owned(), limits(6, 2))]));
    seats
}

#[test]
fn a_storm_shows_with_whose_it_is() {
    let mut seats = seats();
    for ticket in 0..9 {
        seats.arrive(&turn("low", "default/eve\n"), 1, ticket);
    }
    seats.arrive(&turn("low", "default/bob"), 1, 9);
    let all = seats.census();
    expect_test::expect![[r#"
        PriorityLevelName, ActiveQueues, IsIdle, WaitingRequests, ExecutingRequests, SeatsInUse, NominalSeats
        high,              0,            true,   0,               0,                 0,          6
        low,               2,            false,  4,               6,                 6,          4
        PriorityLevelName, FlowSchemaName, FlowDistinguisher, PendingRequests, ExecutingRequests
        low,               default,        bob,               1,               0
        low,               default,        eve\n,             3,               6
    "#]]
    .assert_eq(&(census::levels(&all) + &census::queues(&all)));
}

/// P2.
#[test]
fn nobody_takes_what_a_level_keeps_for_itself() {
    let mut seats = seats();
    let storm: Vec<Verdict> = (0..9).map(|ticket| seats.arrive(&turn("low", "lister"), 1, ticket)).collect();
    assert_eq!(storm.iter().filter(|verdict| **verdict == Verdict::Run).count(), 6, "its own and what is lent");
    for ticket in 10..14 {
        assert_eq!(seats.arrive(&turn("high", "node"), 1, ticket), Verdict::Run);
    }
    assert_eq!(seats.arrive(&turn("high", "node"), 1, 14), Verdict::Wait);
    // The level that has less of its share comes first.
    assert_eq!(seats.leave(&turn("low", "lister"), 1), [14]);
}

/// P3.
#[test]
fn flows_take_turns() {
    let mut seats = seats();
    for ticket in 0..40 {
        seats.arrive(&turn("low", "greedy"), 1, ticket);
    }
    for ticket in 100..103 {
        assert_eq!(seats.arrive(&turn("low", "modest"), 1, ticket), Verdict::Wait);
    }
    let served: Vec<u64> = (0..6).flat_map(|_| seats.leave(&turn("low", "greedy"), 1)).collect();
    assert_eq!(served.iter().filter(|ticket| **ticket >= 100).count(), 3, "{served:?}");
}

/// P4.
#[test]
fn who_finds_the_queue_full_is_refused() {
    let mut seats = seats();
    let verdicts: Vec<Verdict> = (0..60).map(|ticket| seats.arrive(&turn("low", "greedy"), 1, ticket)).collect();
    assert_eq!(verdicts.iter().filter(|verdict| **verdict == Verdict::Refuse).count(), 4);
    assert_eq!(seats.give_up(&turn("low", "greedy"), 20), Some(Vec::new()));
    assert_eq!(seats.give_up(&turn("low", "greedy"), 20), None);
    assert_eq!(seats.arrive(&turn("low", "greedy"), 1, 99), Verdict::Wait);
}

#[test]
fn a_wide_request_is_not_passed_by_for_ever() {
    let mut seats = seats();
    for ticket in 0..8 {
        assert_eq!(seats.arrive(&turn("high", "node"), 1, ticket), Verdict::Run, "low lends all it has");
    }
    let wide = seats.width("low", 50);
    assert_eq!((wide, seats.arrive(&turn("low", "lister"), wide, 8)), (4, Verdict::Wait));
    assert_eq!(seats.arrive(&turn("high", "node"), 1, 9), Verdict::Wait, "two are free, and wanted by another");
    assert_eq!(seats.leave(&turn("high", "node"), 1), [0; 0]);
    assert_eq!(seats.leave(&turn("high", "node"), 1), [8]);
}

#[derive(Debug, Clone)]
enum Event {
    Arrive(usize, usize, u32),
    Leave(usize),
    GiveUp(usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => (0..2usize, 0..3usize, 1..4u32).prop_map(|(level, flow, seats)| Event::Arrive(level, flow, seats)),
        2 => (0..50usize).prop_map(Event::Leave),
        1 => (0..50usize).prop_map(Event::GiveUp),
    ]
}

proptest! {
    /// P1, and that nobody waits while there is room for him.
    #[test]
    fn seats_are_neither_invented_nor_lost(events in prop::collection::vec(event(), 1..200)) {
        let mut seats = seats();
        let (mut running, mut waiting) = (Vec::<(Turn, u32)>::new(), HashMap::<u64, (Turn, u32)>::new());
        for (ticket, event) in events.into_iter().enumerate() {
            let ticket = ticket as u64;
            let admitted = match event {
                Event::Arrive(level, flow, wants) => {
                    let turn = turn(["low", "high"][level], ["a", "b", "c"][flow]);
                    match seats.arrive(&turn, wants, ticket) {
                        Verdict::Run => running.push((turn, wants)),
                        Verdict::Wait => drop(waiting.insert(ticket, (turn, wants))),
                        Verdict::Refuse => {}
                    }
                    Vec::new()
                }
                Event::Leave(which) if !running.is_empty() => {
                    let (turn, wants) = running.swap_remove(which % running.len());
                    seats.leave(&turn, wants)
                }
                Event::GiveUp(which) if !waiting.is_empty() => {
                    let ticket = *waiting.keys().nth(which % waiting.len()).expect("one waits");
                    let (turn, _) = waiting.remove(&ticket).expect("it waits");
                    seats.give_up(&turn, ticket).expect("it waited")
                }
                _ => Vec::new(),
            };
            for ticket in admitted {
                running.push(waiting.remove(&ticket).expect("who is admitted waited"));
            }
            prop_assert!(running.iter().map(|(_, wants)| wants).sum::<u32>() <= 10);
            prop_assert!(waiting.is_empty() || !running.is_empty());
        }
        while let Some((turn, wants)) = running.pop() {
            for ticket in seats.leave(&turn, wants) {
                running.push(waiting.remove(&ticket).expect("who is admitted waited"));
            }
        }
        prop_assert!(waiting.is_empty(), "{:?} wait for ever", waiting);
        prop_assert!(seats.levels.values().all(|level| level.flows.is_empty() && level.running == 0));
    }
}

/// P1.
#[test]
fn a_level_borrows_no_more_than_it_may_and_keeps_nobody_from_the_rest() {
    let mut seats = Seats::default();
    let levels =
        [("capped", Limits { borrows: Some(1), ..limits(1, 0) }), ("free", limits(1, 0)), ("idle", limits(8, 8))];
    seats.set(10, levels.map(|(name, limits)| (name.to_owned(), limits)).into());
    let mut running = |level: &str, first: u64| {
        let turn = Turn { level: level.to_owned(), flow: String::new() };
        (first..first + 10).filter(|ticket| seats.arrive(&turn, 1, *ticket) == Verdict::Run).count()
    };
    assert_eq!((running("capped", 0), running("free", 10)), (2, 8));
}

fn one_level(all: u32) -> Seats {
    let mut seats = Seats::default();
    seats.set(all, BTreeMap::from([("low".to_owned(), limits(all, 0))]));
    seats
}

/// P3.
#[test]
fn those_who_ask_one_thing_after_another_take_turns_whatever_their_names() {
    let (mut seats, mut asked, mut served) = (one_level(1), vec!["z", "z", "a", "b", "c"], String::new());
    for (ticket, flow) in (0..).zip(&asked) {
        seats.arrive(&turn("low", flow), 1, ticket);
    }
    let mut running = "z";
    for ticket in 5..17 {
        let called = seats.leave(&turn("low", running), 1);
        seats.arrive(&turn("low", running), 1, ticket);
        asked.push(running);
        running = asked[usize::try_from(called[0]).expect("small")];
        served.push_str(running);
    }
    assert!("abcz".chars().all(|flow| served.matches(flow).count() >= 2), "{served}");
}

/// P3.
#[test]
fn a_slow_request_saves_up_no_claim() {
    let (mut seats, eve, bob) = (one_level(2), turn("low", "eve"), turn("low", "bob"));
    seats.arrive(&eve, 1, 0);
    seats.arrive(&bob, 1, 1);
    for ticket in 2..50 {
        seats.arrive(&bob, 1, ticket);
        assert_eq!(seats.leave(&bob, 1), [ticket]);
    }
    for ticket in 50..60 {
        seats.arrive(&eve, 1, ticket);
    }
    seats.arrive(&bob, 1, 60);
    assert_eq!([seats.leave(&eve, 1), seats.leave(&eve, 1)], [[50], [60]]);
}

#[test]
fn seats_that_a_level_gains_go_to_those_who_wait() {
    let mut seats = one_level(1);
    for ticket in 0..4 {
        seats.arrive(&turn("low", "eve"), 1, ticket);
    }
    assert_eq!(seats.set(3, BTreeMap::from([("low".to_owned(), limits(3, 0))])), [1, 2]);
}

#[test]
fn a_level_that_is_deleted_while_in_use_keeps_no_seats() {
    let mut seats = one_level(10);
    seats.arrive(&turn("low", "last"), 1, 0);
    seats.set(10, BTreeMap::from([("high".to_owned(), limits(10, 0))]));
    seats.leave(&turn("low", "last"), 1);
    assert_eq!(seats.arrive(&turn("high", "node"), 10, 1), Verdict::Run);
}

#[test]
fn nobody_stands_further_back_for_anothers_wide_request() {
    let (mut seats, [first, lister, flood, modest]) = (one_level(10), ["a", "b", "c", "d"].map(|it| turn("low", it)));
    seats.arrive(&first, 10, 0);
    seats.arrive(&lister, 10, 1);
    (2..12).for_each(|ticket| _ = seats.arrive(&flood, 1, ticket));
    assert_eq!(seats.leave(&first, 10), [1]);
    seats.arrive(&modest, 1, 12);
    assert_eq!(seats.leave(&lister, 10)[..3], [2, 3, 12]);
}

/// P2. Shares are rounded up, and a level lends nothing unless it says so.
#[test]
fn on_an_idle_server_each_level_has_its_share_however_many_there_are() {
    let mut schemas = schema::Schemas::default();
    for (resource, object) in schema::defaults() {
        schemas.set(resource, crate::meta::name(&object), Some(object.clone()));
    }
    for tenants in 1..=60 {
        let level = serde_json::json!({"spec": {"type": "Limited", "limited": {}}});
        schemas.set("prioritylevelconfigurations", &format!("tenant-{tenants}"), Some(level));
        let mut seats = Seats::default();
        seats.set(600, schemas.limits(600));
        for level in ["leader-election", "workload-low", "tenant-1"] {
            let (turn, share) = (turn(level, "only"), seats.width(level, u32::MAX));
            assert_eq!(seats.arrive(&turn, share, 0), Verdict::Run, "{level} with {tenants} tenants");
            seats.leave(&turn, share);
        }
    }
}
