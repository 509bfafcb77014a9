//! Pods whose claims get their devices first.

use expect_test::expect;

use super::check;

/// W1, W2: nobody else gets a device that is promised; the pod is bound once its claim shows it.
#[test]
fn a_claim_gets_its_device_before_the_pod_its_node() {
    check(
        "0 node a 4
         0 node b 4
         0 kind k
         0 slice s node=b x=m
         0 devices c k
         0 devices d k
         0 pod p device=c
         0 pod q device=d
         0 decide
         0 decide
         1 promised p
         1 decide
         2 devices c k has=s/x on=b for=p
         2 decide
         3 bound p
         4 devices c k
         2000 decide",
        expect![[r#"
            0 node a 4 → -
            0 node b 4 → -
            0 kind k → -
            0 slice s node=b x=m → -
            0 devices c k → -
            0 devices d k → -
            0 pod p device=c → -
            0 pod q device=d → -
            0 decide → promise ns/p on b: ns/c:s/x
            0 decide → tell ns/q condition event: Unschedulable: 0/2 nodes are available: 2 cannot allocate all claims. still not schedulable, preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling.
            1 promised p → -
            1 decide → -
            2 devices c k has=s/x on=b for=p → -
            2 decide → bind ns/p to b
            3 bound p → -
            4 devices c k → -
            2000 decide → promise ns/q on b: ns/d:s/x
        "#]],
    );
}

/// What wasn't written is free again; what may yet be written isn't, even if its pod is gone.
#[test]
fn a_device_is_free_once_nobody_can_get_it_any_more() {
    check(
        "0 node a 4
         0 kind k
         0 slice s node=a x=m
         0 devices c k
         0 devices d k
         0 pod p device=c
         0 pod q device=d
         0 decide
         1 unpromised p
         1 decide
         2000 decide
         2001 gone q
         2001 decide
         3000 decide
         5000 decide",
        expect![[r#"
            0 node a 4 → -
            0 kind k → -
            0 slice s node=a x=m → -
            0 devices c k → -
            0 devices d k → -
            0 pod p device=c → -
            0 pod q device=d → -
            0 decide → promise ns/p on a: ns/c:s/x
            1 unpromised p → -
            1 decide → tell ns/p event: SchedulerError: running PreBind plugin "DynamicResources": conflict
            2000 decide → promise ns/q on a: ns/d:s/x
            2001 gone q → -
            2001 decide → tell ns/p condition event: Unschedulable: 0/1 nodes are available: 1 cannot allocate all claims. still not schedulable, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            3000 decide → -
            5000 decide → -
        "#]],
    );
}

/// D1: the first of a pod's claims was written, the second refused, and the watch has shown neither.
#[test]
fn a_device_that_a_claim_has_got_stays_taken_though_its_pod_fails() {
    check(
        "0 node a 4
         0 kind k
         0 slice s node=a x=m y=m
         0 devices c k
         0 devices d k
         0 devices e k
         0 pod p device=c,d
         0 pod q device=e
         0 decide
         1 unpromised p ns/c=2
         1 decide
         1 decide",
        expect![[r#"
            0 node a 4 → -
            0 kind k → -
            0 slice s node=a x=m y=m → -
            0 devices c k → -
            0 devices d k → -
            0 devices e k → -
            0 pod p device=c,d → -
            0 pod q device=e → -
            0 decide → promise ns/p on a: ns/c:s/x ns/d:s/y
            1 unpromised p ns/c=2 → -
            1 decide → tell ns/p event: SchedulerError: running PreBind plugin "DynamicResources": conflict
            1 decide → promise ns/q on a: ns/e:s/y
        "#]],
    );
}

/// D3: a driver makes a device ready, or says that it can't: then the claim gets another one.
#[test]
fn a_pod_is_bound_once_its_devices_are_ready() {
    check(
        "0 node a 4
         0 node b 4
         0 kind k
         0 slice s node=a wait= x=m y=m
         0 devices c k
         0 pod p device=c
         0 decide
         1 promised p
         2 devices c k has=s/x on=a for=p is=Prepared
         2 decide
         3 devices c k has=s/x on=a for=p is=Broken
         3 decide
         2000 decide
         2000 decide
         2001 slice s node=a wait= y=m
         2001 devices c k
         4000 decide
         4001 promised p
         4002 devices c k has=s/y on=a for=p is=Ready
         4002 decide",
        expect![[r#"
            0 node a 4 → -
            0 node b 4 → -
            0 kind k → -
            0 slice s node=a wait= x=m y=m → -
            0 devices c k → -
            0 pod p device=c → -
            0 decide → promise ns/p on a: ns/c:s/x
            1 promised p → -
            2 devices c k has=s/x on=a for=p is=Prepared → -
            2 decide → -
            3 devices c k has=s/x on=a for=p is=Broken → -
            3 decide → tell ns/p event: SchedulerError: running PreBind plugin "DynamicResources": claim c binding failed: reason=Told, message=""
            2000 decide → tell ns/p condition event: Unschedulable: 0/2 nodes are available: 2 resourceclaim not available on the node. still not schedulable, preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling.
            2000 decide → free ns/c
            2001 slice s node=a wait= y=m → -
            2001 devices c k → -
            4000 decide → promise ns/p on a: ns/c:s/y
            4001 promised p → -
            4002 devices c k has=s/y on=a for=p is=Ready → -
            4002 decide → bind ns/p to a
        "#]],
    );
}

/// A driver that never answers keeps a pod for ten minutes.
#[test]
fn devices_that_never_get_ready_are_given_back() {
    check(
        "0 node a 4
         0 kind k
         0 slice s node=a wait= x=m
         0 devices c k
         0 pod p device=c
         0 decide
         1 promised p
         2 devices c k has=s/x on=a for=p is=Prepared
         599999 decide
         600000 decide
         602000 decide
         602000 decide
         602001 devices c k
         605000 decide",
        expect![[r#"
            0 node a 4 → -
            0 kind k → -
            0 slice s node=a wait= x=m → -
            0 devices c k → -
            0 pod p device=c → -
            0 decide → promise ns/p on a: ns/c:s/x
            1 promised p → -
            2 devices c k has=s/x on=a for=p is=Prepared → -
            599999 decide → -
            600000 decide → tell ns/p event: SchedulerError: running PreBind plugin "DynamicResources": context deadline exceeded
            602000 decide → tell ns/p condition event: Unschedulable: 0/1 nodes are available: 1 resourceclaim not available on the node. still not schedulable, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            602000 decide → free ns/c
            602001 devices c k → -
            605000 decide → promise ns/p on a: ns/c:s/x
        "#]],
    );
}

/// A claim whose devices are where its pod can't go gives them back.
#[test]
fn a_claim_with_devices_elsewhere_gets_others() {
    check(
        "0 node a 4
         0 kind k
         0 slice s node=a x=m
         0 devices c k has=t/y on=gone for=p
         0 pod p device=c
         0 decide
         0 decide
         1 devices c k
         2000 decide",
        expect![[r#"
            0 node a 4 → -
            0 kind k → -
            0 slice s node=a x=m → -
            0 devices c k has=t/y on=gone for=p → -
            0 pod p device=c → -
            0 decide → tell ns/p condition event: Unschedulable: 0/1 nodes are available: 1 resourceclaim not available on the node. still not schedulable, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            0 decide → free ns/c
            1 devices c k → -
            2000 decide → promise ns/p on a: ns/c:s/x
        "#]],
    );
}
