//! Pods that others are evicted for.

use super::*;

/// S6: the pod waits until all were told to go; their going gives it the room that nobody less important gets.
#[test]
fn others_are_evicted_for_a_pod() {
    check(
        "0 node a 2
         0 pod p node=a priority=1
         0 pod q node=a priority=1
         1 pod high cpu=2 priority=5
         1 decide
         1 decide
         1 decide
         1 decide
         2 pod high cpu=2 priority=5 nominated=a
         2 evicted p
         2 gone p
         2 decide
         3 pod low priority=1
         3 decide
         4 evicted q
         5 gone q
         5 decide
         5 decide",
        expect![[r#"
            0 node a 2 → -
            0 pod p node=a priority=1 → -
            0 pod q node=a priority=1 → -
            1 pod high cpu=2 priority=5 → -
            1 decide → tell ns/high condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. preemption: found a potential placement for pod on node a, preempting 2 victims (room on a)
            1 decide → evict p from a for ns/high
            1 decide → evict q from a for ns/high
            1 decide → -
            2 pod high cpu=2 priority=5 nominated=a → -
            2 evicted p → -
            2 gone p → -
            2 decide → -
            3 pod low priority=1 → -
            3 decide → tell ns/low condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
            4 evicted q → -
            5 gone q → -
            5 decide → bind ns/high to a
            5 decide → tell ns/low event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
        "#]],
    );
}

/// S7: a pod needn't wait until all have gone that go for others.
#[test]
fn others_have_their_turn_between_evictions() {
    check(
        "0 node a 3
         0 pod p node=a
         0 pod q node=a
         0 pod r node=a
         1 pod high cpu=3 priority=5
         1 decide
         1 node b 1
         1 pod low
         1 decide
         1 decide
         1 decide
         1 decide",
        expect![[r#"
            0 node a 3 → -
            0 pod p node=a → -
            0 pod q node=a → -
            0 pod r node=a → -
            1 pod high cpu=3 priority=5 → -
            1 decide → tell ns/high condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. preemption: found a potential placement for pod on node a, preempting 3 victims (room on a)
            1 node b 1 → -
            1 pod low → -
            1 decide → evict p from a for ns/high
            1 decide → bind ns/low to b
            1 decide → evict q from a for ns/high
            1 decide → evict r from a for ns/high
        "#]],
    );
}

/// Who couldn't be evicted is tried again, perhaps elsewhere, after a pause.
#[test]
fn an_eviction_that_was_not_made() {
    check(
        "0 node a 1
         0 pod p node=a
         1 pod high priority=5
         1 decide
         1 decide
         2 not-evicted p
         2 decide
         2002 decide
         2002 decide
         1003 gone high
         1003 evicted p
         1003 decide",
        expect![[r#"
            0 node a 1 → -
            0 pod p node=a → -
            1 pod high priority=5 → -
            1 decide → tell ns/high condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. preemption: found a potential placement for pod on node a, preempting 1 victims (room on a)
            1 decide → evict p from a for ns/high
            2 not-evicted p → -
            2 decide → -
            2002 decide → tell ns/high event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. preemption: found a potential placement for pod on node a, preempting 1 victims (room on a)
            2002 decide → evict p from a for ns/high
            1003 gone high → -
            1003 evicted p → -
            1003 decide → -
        "#]],
    );
}

/// Who is to have room but isn't as important looks elsewhere; after a restart the API says who is to have room.
#[test]
fn the_more_important_take_the_room() {
    check(
        "0 node a 1
         0 pod p priority=5 nominated=a
         0 pod q priority=4
         0 pod x node=a
         0 decide
         0 decide
         0 evicted x
         0 decide
         1 pod top priority=9
         1 decide
         1 decide
         1 decide
         1 decide
         2 gone x
         2 evicted x
         2 decide
         2 decide",
        expect![[r#"
            0 node a 1 → -
            0 pod p priority=5 nominated=a → -
            0 pod q priority=4 → -
            0 pod x node=a → -
            0 decide → tell ns/p condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. preemption: found a potential placement for pod on node a, preempting 1 victims (room on a)
            0 decide → evict x from a for ns/p
            0 evicted x → -
            0 decide → tell ns/q condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. no new claims to deallocate, preemption: 0/1 nodes are available: 1 Insufficient cpu.
            1 pod top priority=9 → -
            1 decide → tell ns/top condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. preemption: found a potential placement for pod on node a, preempting 1 victims (room on a)
            1 decide → evict x from a for ns/top
            1 decide → tell ns/p condition: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. preemption: found a potential placement for pod on node a, preempting 1 victims
            1 decide → tell ns/p condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. no new claims to deallocate, preemption: 0/1 nodes are available: 1 Insufficient cpu.
            2 gone x → -
            2 evicted x → -
            2 decide → bind ns/top to a
            2 decide → tell ns/q condition event: Unschedulable: 0/1 nodes are available: 1 Insufficient cpu. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
        "#]],
    );
}
