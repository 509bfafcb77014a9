//! What each plugin listens to, and whom it lets try again: an event a line, in the words of [`crate::scenario`].

use std::sync::Arc;

use expect_test::{Expect, expect};

use super::*;
use crate::fast::Cluster;
use crate::scenario;
use crate::spread::SpreadDefaults;

fn wishes(options: &str) -> Arc<Wishes> {
    let words: Vec<&str> = ["p"].into_iter().chain(options.split_whitespace()).collect();
    Cluster::new().wishes(&scenario::pod(&words), &SpreadDefaults::default()).unwrap()
}

fn node(options: &str) -> Node {
    let words: Vec<&str> = ["n"].into_iter().chain(options.split_whitespace()).collect();
    Node::read(&scenario::node(&words)).unwrap()
}

fn resident(options: &str) -> Resident {
    let words: Vec<&str> = ["q"].into_iter().chain(options.split_whitespace()).collect();
    Cluster::new().add_pod(&scenario::pod(&words), "n").unwrap().after.unwrap()
}

/// `came`, `went` or `node BEFORE > AFTER`; `placed`, `left`, `made room` or `pod BEFORE > AFTER`; `itself AFTER`.
fn helps(plugin: Plugin, pod: &str, line: &str) -> bool {
    let wishes = wishes(pod);
    let ask = |event: &Event<'_>| event.concerns(plugin) && event.helps(plugin, &wishes, &Namespaces::default());
    let (what, options) = line.split_once(' ').unwrap_or((line, ""));
    let (before, after) = options.split_once('>').unwrap_or((options, options));
    match what {
        "came" => ask(&Event::NodeAdded(&node(options))),
        "went" => ask(&Event::NodeRemoved(&node(options))),
        "node" => ask(&Event::NodeChanged { before: &node(before), after: &node(after), repelling: &[] }),
        "placed" => ask(&Event::PodPlaced(&resident(options))),
        "left" => ask(&Event::PodRemoved(&resident(options))),
        "freed" => ask(&Event::RoomFreed(&resident(options))),
        "pod" => ask(&Event::PodChanged(&resident(before), &resident(after))),
        "itself" => changed_itself(plugin, &wishes, &super::tests::wishes(options)),
        other => panic!("{other}"),
    }
}

fn check(plugin: Plugin, pod: &str, events: &str, expected: Expect) {
    let lines = events.lines().map(str::trim).filter(|line| !line.is_empty());
    let answer = |line: &str| format!("{} {line}\n", if helps(plugin, pod, line) { "yes" } else { " no" });
    expected.assert_eq(&lines.map(answer).collect::<String>());
}

#[test]
fn resources_fit() {
    check(
        Plugin::NodeResourcesFit,
        "cpu=2 priority=3",
        "came cpu=2
         came cpu=1
         came cpu=4 pods=0
         node cpu=1 > cpu=3
         node cpu=3 > cpu=2
         node cpu=3 memory=1Gi > cpu=3 memory=2Gi
         node cpu=3 pods=1 > cpu=3 pods=2
         node cpu=3 taint=k:v:NoSchedule > cpu=3
         went
         placed cpu=1
         left cpu=1
         freed cpu=1 priority=3
         freed cpu=1 priority=2
         pod cpu=2 > cpu=1
         pod cpu=1 > cpu=2
         pod memory=2Gi > memory=1Gi
         itself cpu=1
         itself cpu=2 label.a=b",
        expect![[r#"
            yes came cpu=2
             no came cpu=1
             no came cpu=4 pods=0
            yes node cpu=1 > cpu=3
             no node cpu=3 > cpu=2
             no node cpu=3 memory=1Gi > cpu=3 memory=2Gi
            yes node cpu=3 pods=1 > cpu=3 pods=2
             no node cpu=3 taint=k:v:NoSchedule > cpu=3
             no went
             no placed cpu=1
            yes left cpu=1
            yes freed cpu=1 priority=3
             no freed cpu=1 priority=2
            yes pod cpu=2 > cpu=1
             no pod cpu=1 > cpu=2
             no pod memory=2Gi > memory=1Gi
            yes itself cpu=1
             no itself cpu=2 label.a=b
        "#]],
    );
}

#[test]
fn taints_and_closed_nodes() {
    let events = "came
         came closed
         came taint=k:v:NoSchedule
         came taint=k:v:PreferNoSchedule
         node closed >
         node > closed
         node taint=k:v:NoSchedule >
         node taint=k:v:NoSchedule > taint=k:v:NoExecute
         node cpu=1 > cpu=2
         left
         itself tolerate=k:Exists::
         itself tolerate=node.kubernetes.io/unschedulable:Exists::
         itself label.a=b";
    check(
        Plugin::TaintToleration,
        "",
        events,
        expect![[r#"
        yes came
        yes came closed
         no came taint=k:v:NoSchedule
        yes came taint=k:v:PreferNoSchedule
         no node closed >
         no node > closed
        yes node taint=k:v:NoSchedule >
         no node taint=k:v:NoSchedule > taint=k:v:NoExecute
         no node cpu=1 > cpu=2
         no left
        yes itself tolerate=k:Exists::
        yes itself tolerate=node.kubernetes.io/unschedulable:Exists::
         no itself label.a=b
    "#]],
    );
    check(
        Plugin::NodeUnschedulable,
        "",
        events,
        expect![[r#"
        yes came
         no came closed
        yes came taint=k:v:NoSchedule
        yes came taint=k:v:PreferNoSchedule
        yes node closed >
         no node > closed
         no node taint=k:v:NoSchedule >
         no node taint=k:v:NoSchedule > taint=k:v:NoExecute
         no node cpu=1 > cpu=2
         no left
         no itself tolerate=k:Exists::
        yes itself tolerate=node.kubernetes.io/unschedulable:Exists::
         no itself label.a=b
    "#]],
    );
}

#[test]
fn node_affinity() {
    check(
        Plugin::NodeAffinity,
        "select.zone=a",
        "came label.zone=a
         came label.zone=b
         node label.zone=b > label.zone=a
         node label.zone=a > label.zone=a label.rack=1
         node label.zone=a taint=k:v:NoSchedule > label.zone=a
         left",
        expect![[r#"
            yes came label.zone=a
             no came label.zone=b
            yes node label.zone=b > label.zone=a
             no node label.zone=a > label.zone=a label.rack=1
             no node label.zone=a taint=k:v:NoSchedule > label.zone=a
             no left
        "#]],
    );
}

#[test]
fn host_ports() {
    check(
        Plugin::NodePorts,
        "port=80 priority=1",
        "came
         node cpu=1 > cpu=2
         left port=80
         left port=81
         left
         freed port=80
         freed port=80 priority=1",
        expect![[r#"
            yes came
             no node cpu=1 > cpu=2
            yes left port=80
             no left port=81
             no left
             no freed port=80
            yes freed port=80 priority=1
        "#]],
    );
}

#[test]
fn topology_spread() {
    check(
        Plugin::PodTopologySpread,
        "spread=zone:1:hard:app=a label.app=a",
        "came label.zone=a
         came label.rack=a
         went label.zone=a
         went
         node label.zone=a > label.zone=b
         node label.zone=a > label.zone=a label.rack=a
         node label.zone=a taint=k:v:NoSchedule > label.zone=a
         node label.rack=a taint=k:v:NoSchedule > label.rack=a
         node label.zone=a >
         placed label.app=a
         placed label.app=b
         placed label.app=a ns=other
         left label.app=a
         left label.app=b
         pod label.app=a > label.app=b
         pod label.app=b > label.app=c
         itself spread=zone:1:hard:app=a label.app=b
         itself spread=zone:1:hard:app=a label.app=a label.x=y",
        expect![[r#"
            yes came label.zone=a
             no came label.rack=a
            yes went label.zone=a
             no went
            yes node label.zone=a > label.zone=b
             no node label.zone=a > label.zone=a label.rack=a
            yes node label.zone=a taint=k:v:NoSchedule > label.zone=a
             no node label.rack=a taint=k:v:NoSchedule > label.rack=a
            yes node label.zone=a >
            yes placed label.app=a
             no placed label.app=b
             no placed label.app=a ns=other
            yes left label.app=a
             no left label.app=b
            yes pod label.app=a > label.app=b
             no pod label.app=b > label.app=c
            yes itself spread=zone:1:hard:app=a label.app=b
             no itself spread=zone:1:hard:app=a label.app=a label.x=y
        "#]],
    );
}

#[test]
fn pod_affinity() {
    check(
        Plugin::InterPodAffinity,
        "near=zone:app=a far=rack:app=b label.app=c",
        "came label.zone=a
         came
         node label.zone=a > label.zone=b
         node > label.zone=a
         node label.zone=a >
         node label.rack=a >
         node > label.rack=a
         node label.zone=a label.x=a > label.zone=a
         went label.zone=a
         placed label.app=a
         placed label.app=b
         left label.app=a
         left label.app=b
         left far=zone:app=c
         left far=zone:app=d
         pod label.app=x > label.app=a
         pod label.app=b > label.app=x
         itself near=zone:app=a far=rack:app=b label.app=d",
        expect![[r#"
            yes came label.zone=a
            yes came
            yes node label.zone=a > label.zone=b
            yes node > label.zone=a
             no node label.zone=a >
            yes node label.rack=a >
             no node > label.rack=a
             no node label.zone=a label.x=a > label.zone=a
             no went label.zone=a
            yes placed label.app=a
             no placed label.app=b
             no left label.app=a
            yes left label.app=b
            yes left far=zone:app=c
             no left far=zone:app=d
            yes pod label.app=x > label.app=a
            yes pod label.app=b > label.app=x
            yes itself near=zone:app=a far=rack:app=b label.app=d
        "#]],
    );
    // One that others keep away may have any node, and the first of its kind as well.
    check(
        Plugin::InterPodAffinity,
        "near=zone:app=a label.app=a",
        "came
         left label.app=a
         node label.zone=a >",
        expect![[r#"
             no came
            yes left label.app=a
            yes node label.zone=a >
        "#]],
    );
    check(
        Plugin::InterPodAffinity,
        "label.app=a",
        "came",
        expect![[r#"
        yes came
    "#]],
    );
}

#[test]
fn volumes_and_what_nodes_can_do() {
    let events = "came can=x
         node label.zone=a > label.zone=b
         node cpu=1 > cpu=2
         node > can=x
         left claim=c
         left disk=d
         placed claim=c";
    check(
        Plugin::VolumeBinding,
        "claim=c",
        events,
        expect![[r#"
        yes came can=x
        yes node label.zone=a > label.zone=b
         no node cpu=1 > cpu=2
         no node > can=x
         no left claim=c
         no left disk=d
         no placed claim=c
    "#]],
    );
    check(
        Plugin::VolumeZone,
        "claim=c",
        events,
        expect![[r#"
        yes came can=x
        yes node label.zone=a > label.zone=b
         no node cpu=1 > cpu=2
         no node > can=x
         no left claim=c
         no left disk=d
         no placed claim=c
    "#]],
    );
    check(
        Plugin::NodeVolumeLimits,
        "claim=c",
        events,
        expect![[r#"
            yes came can=x
             no node label.zone=a > label.zone=b
             no node cpu=1 > cpu=2
             no node > can=x
            yes left claim=c
            yes left disk=d
             no placed claim=c
        "#]],
    );
    check(
        Plugin::VolumeRestrictions,
        "claim=c",
        events,
        expect![[r#"
        yes came can=x
         no node label.zone=a > label.zone=b
         no node cpu=1 > cpu=2
         no node > can=x
         no left claim=c
         no left disk=d
         no placed claim=c
    "#]],
    );
    check(
        Plugin::DynamicResources,
        "device=d",
        events,
        expect![[r#"
        yes came can=x
        yes node label.zone=a > label.zone=b
        yes node cpu=1 > cpu=2
         no node > can=x
         no left claim=c
         no left disk=d
         no placed claim=c
    "#]],
    );
    check(
        Plugin::NodeDeclaredFeatures,
        "users",
        events,
        expect![[r#"
        yes came can=x
         no node label.zone=a > label.zone=b
         no node cpu=1 > cpu=2
        yes node > can=x
         no left claim=c
         no left disk=d
         no placed claim=c
    "#]],
    );
}

/// Which news of storage each plugin listens to.
#[test]
fn storage() {
    use volumes::News;
    let all = [
        News::Useless,
        News::Claim { is_new: true },
        News::Claim { is_new: false },
        News::Volume { is_elsewhere: true },
        News::Volume { is_elsewhere: false },
        News::Class { waits: true },
        News::Class { waits: false },
        News::Reach,
        News::Node { is_new: true, takes_more: false },
        News::Node { is_new: false, takes_more: true },
        News::Node { is_new: false, takes_more: false },
        News::Room,
        News::Detached,
    ];
    let plugins = [Plugin::VolumeBinding, Plugin::VolumeZone, Plugin::NodeVolumeLimits, Plugin::VolumeRestrictions];
    let listeners = |news: &News| plugins.into_iter().filter(|plugin| news.concerns(*plugin)).collect::<Vec<_>>();
    let lines = all.iter().map(|news| format!("{news:?}: {:?}\n", listeners(news)));
    expect![[r#"
        Useless: []
        Claim { is_new: true }: [VolumeBinding, VolumeZone, NodeVolumeLimits, VolumeRestrictions]
        Claim { is_new: false }: [VolumeBinding, VolumeZone]
        Volume { is_elsewhere: true }: [VolumeBinding, VolumeZone]
        Volume { is_elsewhere: false }: [VolumeBinding]
        Class { waits: true }: [VolumeBinding, VolumeZone]
        Class { waits: false }: [VolumeBinding]
        Reach: [VolumeBinding]
        Node { is_new: true, takes_more: false }: [VolumeBinding]
        Node { is_new: false, takes_more: true }: [NodeVolumeLimits]
        Node { is_new: false, takes_more: false }: []
        Room: [VolumeBinding]
        Detached: [NodeVolumeLimits]
    "#]]
    .assert_eq(&lines.collect::<String>());
}
