//! Text cases of pods with volumes, in the words of [`crate::scenario`].

use expect_test::{Expect, expect};

use crate::cluster::Cluster;
use crate::scenario::run;

fn check(text: &str, expected: Expect) {
    expected.assert_eq(&run(&mut Cluster::new(), text));
}

#[test]
fn claims_that_keep_a_pod_from_all_nodes() {
    check(
        "node a
         class soon now
         claim unbound class=soon
         claim lost lost volume=x
         claim going going
         claim orphan volume=x
         claim q-e pod=other
         schedule p claim=none
         schedule q own=e
         schedule r own=e
         schedule s claim=unbound
         schedule t claim=lost
         schedule u claim=going
         schedule v claim=orphan",
        expect![[r#"
            p: 0/1 nodes are available: persistentvolumeclaim "none" not found. no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            q: 0/1 nodes are available: PVC default/q-e was not created for pod default/q (pod is not owner). no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            r: 0/1 nodes are available: waiting for ephemeral volume controller to create the persistentvolumeclaim "r-e". no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            s: 0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims. no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            t: 0/1 nodes are available: persistentvolumeclaim "lost" bound to non-existent persistentvolume "x". no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            u: 0/1 nodes are available: persistentvolumeclaim "going" is being deleted. no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
            v: 0/1 nodes are available: persistentvolume "x" not found. no new claims to deallocate, preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling.
        "#]],
    );
}

/// The smallest volume that is near and large enough; two claims don't get the same one.
#[test]
fn claims_get_the_smallest_volume_that_fits() {
    check(
        "class local
         node a label.host=a
         node b label.host=b
         volume large size=9 class=local at=host:a
         volume small size=2 class=local at=host:a
         volume tiny size=1 class=local at=host:a
         volume far size=2 class=local at=host:b
         claim one size=2 class=local
         claim two size=2 class=local
         claim three size=2 class=local
         claim four size=2 class=local
         schedule p claim=one claim=two
         schedule q claim=three
         schedule r claim=four",
        expect![[r#"
            p: a of 2 () promised default/one:small default/two:large
            q: b of 2 () promised default/three:far
            r: 0/2 nodes are available: 2 node(s) didn't find available persistent volumes to bind. no new claims to deallocate, preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling.
        "#]],
    );
}

#[test]
fn volumes_are_made_where_a_class_and_room_allow() {
    check(
        "class made by=csi in=zone:z1
         driver csi
         node a label.zone=z1 label.host=a
         node b label.zone=z1 label.host=b
         node c label.zone=z2 label.host=c
         capacity near class=made size=5 at=host:b
         claim one size=4 class=made
         claim two size=6 class=made
         claim three size=1 class=made on=a
         schedule p claim=one
         schedule q claim=two
         schedule r claim=three",
        expect![[r#"
            p: b of 3 () promised default/one:new
            q: 0/3 nodes are available: 1 node(s) didn't find available persistent volumes to bind, 2 node(s) did not have enough free storage. no new claims to deallocate, preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling.
            r: 0/3 nodes are available: 1 node(s) did not have enough free storage, 2 node(s) didn't find available persistent volumes to bind. no new claims to deallocate, preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling.
        "#]],
    );
}

#[test]
fn bound_volumes_say_where() {
    check(
        "node a label.host=a label.topology.kubernetes.io/zone=z1
         node b label.host=b label.topology.kubernetes.io/zone=z2
         volume local at=host:a
         volume zonal label.topology.kubernetes.io/zone=z1__z3
         volume strange at=host:c
         claim one volume=local
         claim two volume=zonal
         claim three volume=strange
         schedule p claim=one
         schedule q claim=two
         schedule r claim=three",
        expect![[r#"
            p: a of 2 ()
            q: a of 2 ()
            r: 0/2 nodes are available: 2 node(s) had volume node affinity conflict. no new claims to deallocate, preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling.
        "#]],
    );
}

/// Of disks and exclusive claims, evicting whoever has them helps.
#[test]
fn what_others_have() {
    check(
        "node a
         volume v
         claim mine volume=v mode=ReadWriteOncePod
         schedule p claim=mine disk=d:ro
         schedule q claim=mine
         schedule r claim=mine priority=5
         schedule s disk=d:ro
         schedule t disk=d
         schedule u disk=d priority=5",
        expect![[r#"
            p: a of 1 ()
            q: 0/1 nodes are available: 1 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
            r: 0/1 nodes are available: 1 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod. preemption: found a potential placement for pod on node a, preempting 1 victims Evicted: p.
            s: a of 1 ()
            t: 0/1 nodes are available: 1 node(s) had no available disk. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
            u: 0/1 nodes are available: 1 node(s) had no available disk. preemption: found a potential placement for pod on node a, preempting 2 victims Evicted: p, s.
        "#]],
    );
}

/// What is attached and what pods use counts once; a volume that is there already isn't new.
#[test]
fn a_node_takes_so_many_volumes() {
    check(
        "node a
         limits a csi=2
         volume v1 driver=csi:1
         volume v2 driver=csi:2
         volume v3 driver=csi:3
         claim one volume=v1
         claim two volume=v2
         claim three volume=v3
         schedule p claim=one
         attached x a csi v1
         schedule q claim=one claim=two
         schedule r claim=three
         gone attached x
         delete p
         schedule s claim=three
         delete q
         schedule t claim=three",
        expect![[r#"
            p: a of 1 ()
            q: a of 1 ()
            r: 0/1 nodes are available: 1 node(s) exceed max volume count. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
            s: 0/1 nodes are available: 1 node(s) exceed max volume count. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
            t: a of 1 ()
        "#]],
    );
}

#[test]
fn disks_of_older_kinds_count_as_their_drivers() {
    check(
        "node a
         limits a pd.csi.storage.gke.io=2
         class old by=kubernetes.io/gce-pd
         claim one class=old
         schedule p claim=one
         schedule q disk=d
         schedule r disk=e",
        expect![[r#"
            p: a of 1 () promised default/one:new
            q: a of 1 ()
            r: 0/1 nodes are available: 1 node(s) exceed max volume count. no new claims to deallocate, preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.
        "#]],
    );
}
