//! Pods about which others are asked.

use expect_test::expect;

use super::check;

/// A1, A2.
#[test]
fn a_pod_goes_where_nobody_refuses_it() {
    check(
        "0 advisers cpu
         0 node a 4
         0 node b 4
         0 node c 4
         0 pod p
         0 pod q
         0 decide
         0 decide
         1 advised p a:0 b:50 c=hot
         1 decide
         2 advised q a=hot b=hot c=hot
         2 decide
         3 node a 8
         2000 decide",
        expect![[r#"
            0 advisers cpu → -
            0 node a 4 → -
            0 node b 4 → -
            0 node c 4 → -
            0 pod p → -
            0 pod q → -
            0 decide → ask about ns/p on a b c
            0 decide → -
            1 advised p a:0 b:50 c=hot → bind ns/p to b
            1 decide → ask about ns/q on a b c
            2 advised q a=hot b=hot c=hot → tell ns/q condition event: Unschedulable: 0/3 nodes are available: 3 hot. no new claims to deallocate, preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling.
            2 decide → -
            3 node a 8 → -
            2000 decide → ask about ns/q on a b c
        "#]],
    );
}

#[test]
fn an_answer_may_fail_come_late_or_for_nobody() {
    check(
        "0 advisers cpu
         0 node a 4
         0 node b 4
         0 pod p
         0 pod q
         0 decide
         1 not-advised p
         1 decide
         2 gone q
         2000 decide
         2001 node-gone a
         2002 advised p a:9
         2003 advised p b:0",
        expect![[r#"
            0 advisers cpu → -
            0 node a 4 → -
            0 node b 4 → -
            0 pod p → -
            0 pod q → -
            0 decide → ask about ns/p on a b
            1 not-advised p → tell ns/p condition event: SchedulerError: no answer
            1 decide → ask about ns/q on a b
            2 gone q → -
            2000 decide → ask about ns/p on a b
            2001 node-gone a → -
            2002 advised p a:9 → ask about ns/p on b
            2003 advised p b:0 → bind ns/p to b
        "#]],
    );
}

#[test]
fn pods_that_ask_for_nothing_managed_are_nobody_elses_business() {
    check(
        "0 advisers example.com/gpu
         0 node a 4
         0 pod p
         0 decide",
        expect![[r#"
            0 advisers example.com/gpu → -
            0 node a 4 → -
            0 pod p → -
            0 decide → bind ns/p to a
        "#]],
    );
}

/// A3: `x` would be the least loss but is spared, and `z` is too important whoever names it.
#[test]
fn others_have_a_say_in_who_is_evicted() {
    check(
        "0 advisers cpu
         0 node a 1
         0 node b 1
         0 node c 1
         0 pod x node=a
         0 pod y node=b priority=1
         0 pod z node=c priority=9
         0 pod p priority=5
         0 pod q priority=5
         0 decide
         1 advised p c-z
         1 decide
         2 advised q b-y
         2 decide",
        expect![[r#"
            0 advisers cpu → -
            0 node a 1 → -
            0 node b 1 → -
            0 node c 1 → -
            0 pod x node=a → -
            0 pod y node=b priority=1 → -
            0 pod z node=c priority=9 → -
            0 pod p priority=5 → -
            0 pod q priority=5 → -
            0 decide → ask about ns/p on a-x b-y
            1 advised p c-z → tell ns/p condition event: Unschedulable: 0/3 nodes are available: 3 Insufficient cpu. no new claims to deallocate, preemption: no candidate node for preemption
            1 decide → ask about ns/q on a-x b-y
            2 advised q b-y → tell ns/q condition event: Unschedulable: 0/3 nodes are available: 3 Insufficient cpu. preemption: found a potential placement for pod on node b, preempting 1 victims (room on b)
            2 decide → evict y from b for ns/q
        "#]],
    );
}

#[test]
fn a_pod_that_is_refused_where_it_was_to_have_room_looks_elsewhere() {
    check(
        "0 advisers cpu
         0 node a 1
         0 node b 1
         0 pod p nominated=a
         0 decide
         1 advised p a=hot
         2 advised p a=hot b:0",
        expect![[r#"
            0 advisers cpu → -
            0 node a 1 → -
            0 node b 1 → -
            0 pod p nominated=a → -
            0 decide → ask about ns/p on a
            1 advised p a=hot → ask about ns/p on a b
            2 advised p a=hot b:0 → bind ns/p to b
        "#]],
    );
}

/// A2, G1: each is asked about as if those before it had their nodes, and one that is refused keeps all from theirs.
#[test]
fn each_pod_of_a_gang_is_asked_about() {
    check(
        "0 advisers cpu
         0 node a 1
         0 node b 1
         0 node c 1
         0 gang g 2
         0 pod p group=g
         0 pod q group=g
         0 decide
         1 advised p c:0
         2 advised q a=hot b=hot
         2 decide
         2 decide
         3 node d 1
         9000 decide
         9001 advised p c:0
         9002 advised q d:0
         9002 decide
         9002 decide",
        expect![[r#"
            0 advisers cpu → -
            0 node a 1 → -
            0 node b 1 → -
            0 node c 1 → -
            0 gang g 2 → -
            0 pod p group=g → -
            0 pod q group=g → -
            0 decide → ask about ns/p on a b c
            1 advised p c:0 → ask about ns/q on a b
            2 advised q a=hot b=hot → tell ns/p condition event: Unschedulable: pod group is unschedulable, waiting for minCount pods from a gang to be scheduled
            2 decide → tell ns/q condition event: Unschedulable: 0/3 nodes are available: 2 hot. no new claims to deallocate, preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling.
            2 decide → tell group ns/g: not scheduled: 1 pods can have nodes, and 2 are needed
            3 node d 1 → -
            9000 decide → ask about ns/p on a b c d
            9001 advised p c:0 → ask about ns/q on a b d
            9002 advised q d:0 → tell group ns/g: scheduled: enough pods have nodes
            9002 decide → bind ns/p to c
            9002 decide → bind ns/q to d
        "#]],
    );
}

/// `p` is being bound and `q` asked about: the fork waits for neither.
#[test]
fn a_fork_has_nothing_on_its_way() {
    check(
        "0 advisers cpu
         0 node a 2
         0 pod p
         0 pod q
         0 pod r
         0 decide
         0 advised p a:0
         0 decide
         0 fork
         0 decide
         0 decide",
        expect![[r#"
            0 advisers cpu → -
            0 node a 2 → -
            0 pod p → -
            0 pod q → -
            0 pod r → -
            0 decide → ask about ns/p on a
            0 advised p a:0 → bind ns/p to a
            0 decide → ask about ns/q on a
            0 fork → -
            0 decide → bind ns/q to a
            0 decide → tell ns/r condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
        "#]],
    );
}
