//! What is wrong is said, and the rest goes on.

use expect_test::expect;

use super::check;

#[test]
fn negative_amounts_and_a_selector_that_is_none() {
    check(
        "0 node a -4
         0 node b 4
         0 pod p near=Like:1
         0 pod q cpu=-1
         0 pod r
         0 decide
         0 decide
         0 decide",
        expect![[r#"
            0 node a -4 → warn: node a can't be read; what was known of it stays: allocatable resource cpu: -4 is negative
            0 node b 4 → -
            0 pod p near=Like:1 → -
            0 pod q cpu=-1 → -
            0 pod r → -
            0 decide → tell ns/p condition event: SchedulerError: the pod can't be read: pod affinity: key "v": "Like" is no operator
            0 decide → tell ns/q condition event: SchedulerError: the pod can't be read: resource cpu: -1 is negative
            0 decide → bind ns/r to b
        "#]],
    );
}

#[test]
fn a_gang_whose_pods_each_wait_for_the_other() {
    check(
        "0 node a 4
         0 gang g 2
         0 pod p group=g v=p near=In:q
         0 pod q group=g v=q near=In:p
         0 pod r
         0 decide
         0 decide
         0 decide
         0 decide
         9000 decide",
        expect![[r#"
            0 node a 4 → -
            0 gang g 2 → -
            0 pod p group=g v=p near=In:q → -
            0 pod q group=g v=q near=In:p → -
            0 pod r → -
            0 decide → tell ns/p condition event: Unschedulable: 0/1 nodes are available: 1 node(s) didn't match pod affinity rules. no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            0 decide → tell ns/q condition event: Unschedulable: 0/1 nodes are available: 1 node(s) didn't match pod affinity rules. no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            0 decide → tell group ns/g: not scheduled: 0 pods can have nodes, and 2 are needed
            0 decide → bind ns/r to a
            9000 decide → -
        "#]],
    );
}
