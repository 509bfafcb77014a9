//! The fast scheduler against the oracle, on random histories in the words of [`crate::scenario`].

mod classes;
mod scarce;

use std::fmt::Write as _;

use k8s_openapi::api::resource::v1::ResourceClaim;

use super::*;
use crate::cluster::Cluster as Plain;
use crate::devices::{Allocation, Stored};
use crate::explain::explain;
use crate::failure::Failure;
use crate::oracle;
use crate::scenario::{budget, defaults, devices, namespace, node, pod, profiles, stored};

/// SplitMix64: a history is its seed.
pub(crate) struct Dice(pub(crate) u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// Once in so many times.
    pub(crate) fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    fn of<'a>(&mut self, words: &[&'a str]) -> &'a str {
        words[usize::try_from(self.below(words.len() as u64)).expect("an index")]
    }
}

const KEYS: [&str; 3] = ["zone", "rack", "kubernetes.io/hostname"];
const APPS: [&str; 4] = ["app=a", "app=b", "app=c", "tier=x"];

fn node_line(dice: &mut Dice, name: u64) -> String {
    let mut line =
        format!("node n{name} cpu={} memory={}Gi pods={}", 1 + dice.below(8), 1 + dice.below(16), 2 + dice.below(12));
    if !dice.one_in(8) {
        write!(line, " label.topology.kubernetes.io/zone=z{0} label.zone=z{0}", dice.below(3)).expect("text");
    }
    if !dice.one_in(6) {
        write!(line, " label.rack=r{}", dice.below(5)).expect("text");
    }
    if !dice.one_in(10) {
        write!(line, " label.kubernetes.io/hostname=n{name}").expect("text");
    }
    if dice.one_in(6) {
        write!(line, " taint=k:v:{}", dice.of(&["NoSchedule", "PreferNoSchedule", "NoExecute"])).expect("text");
    }
    if dice.one_in(4) {
        write!(line, " image=i{}:latest:{}", dice.below(3), 400_000_000 + dice.below(900_000_000)).expect("text");
    }
    if dice.one_in(3) {
        line.push_str(" resource.example.com/gpu=2");
    }
    if dice.one_in(2) {
        line.push_str(" can=UserNamespacesHostNetworkSupport");
    }
    if dice.one_in(15) {
        line.push_str(" closed");
    }
    line
}

/// What a kind of pods wants. There are few kinds, so that classes are met again.
fn kind(dice: &mut Dice) -> String {
    let mut kind = format!("cpu={}m priority={}", dice.below(16) * 100, dice.below(4));
    let mut add = |text: String| write!(kind, " {text}").expect("text");
    for _ in 0..dice.below(3) {
        add(format!("label.{}", dice.of(&APPS)));
    }
    if dice.one_in(3) {
        add(format!("memory={}Gi", dice.below(6)));
    }
    let namespaces = ["", "", "", ":other", ":*", ":team=a"];
    for (name, often) in [("near", 5), ("far", 4)] {
        if dice.one_in(often) {
            add(format!("{name}={}:{}{}", dice.of(&KEYS), dice.of(&APPS), dice.of(&namespaces)));
        }
    }
    if dice.one_in(4) {
        let weight = i64::try_from(dice.below(40)).expect("small") - 20;
        add(format!(
            "prefer={}:{}:{}{}",
            dice.of(&KEYS),
            if weight == 0 { 7 } else { weight },
            dice.of(&APPS),
            dice.of(&namespaces)
        ));
    }
    for _ in 0..dice.below(5).saturating_sub(2) {
        add(format!(
            "spread={}:{}:{}:{}",
            dice.of(&KEYS),
            1 + dice.below(3),
            dice.of(&["hard", "soft"]),
            dice.of(&APPS)
        ));
    }
    let rare = [
        (6, "default.app=a"),
        (8, "tolerate=k:Exists::"),
        (8, "image=i1"),
        (10, "select.zone=z1"),
        (12, "port=80"),
        (15, "preempts=Never"),
        (20, "ns=other"),
        (25, "only=n1,n2"),
        (40, "node=n1"),
        (60, "like=zone:z2:5"),
        (9, "resource.example.com/gpu=1"),
        (12, "claim=c0"),
        (12, "claim=c1"),
        (20, "claim=c2"),
        (20, "disk=d"),
        (30, "disk=d:ro"),
        (40, "own=v"),
        (10, "device=r0"),
        (10, "device=r1"),
        (15, "device=r2"),
        // Needs a node whose agent can do that.
        (15, "users"),
    ];
    rare.iter().filter(|(often, _)| dice.one_in(*often)).for_each(|(_, text)| add((*text).to_owned()));
    kind
}

/// Something about storage. There is little of it, so that pods meet.
fn storage_line(dice: &mut Dice, nodes: u64, step: u64) -> String {
    let (node, size) = (dice.below(nodes), 1 + dice.below(3));
    let mut some = |name: &str, end: u64| format!("{name}{}", dice.below(end));
    let (class, claim, volume, zone) = (some("s", 3), some("c", 3), some("v", 6), some("z", 3));
    match dice.below(16) {
        0 => format!("class {class} {} in=zone:{zone}", dice.of(&["now", "by=x", "by=x"])),
        1 => format!("class {class} {}", dice.of(&["now", "by=x", "by=y"])),
        2 => format!("class {class}"),
        3..7 => {
            let at =
                dice.of(&["", " at=kubernetes.io/hostname:n1", " at=zone:z1", " label.topology.kubernetes.io/zone=z1"]);
            let more = dice.of(&["", "", " driver=x:1", " driver=x:2", " for=default/c1", " taken"]);
            format!("volume {volume} size={size} class={class}{at}{more}")
        }
        7..11 => {
            let bound = dice.of(&["", "", " volume=v1", " volume=v2", " wants=v3", " on=n1", " lost", " going"]);
            let mode = dice.of(&["", "", " mode=ReadWriteOncePod"]);
            format!("claim {claim} size={size} class={class}{bound}{mode}")
        }
        11 => format!("claim p{step}-v size=1 class={class} pod=p{step}"),
        12 => format!("limits n{node} x={} y=1", dice.below(3)),
        13 => format!("capacity k{} class={class} size={size} at=zone:{zone}", dice.below(2)),
        14 => format!("attached a{} n{node} x {volume}", dice.below(3)),
        _ => dice.of(&["driver x", "gone driver x", "gone claim c1", "gone volume v1", "gone attached a1"]).to_owned(),
    }
}

/// Something about devices.
fn device_line(dice: &mut Dice, nodes: u64) -> String {
    let (node, kind, claim) = (dice.below(nodes), dice.below(3), dice.below(3));
    match dice.below(12) {
        0..4 => {
            let place = dice.of(&["node", "node", "node", "zone"]);
            let place = if place == "zone" { format!("at=zone:z{}", node % 3) } else { format!("node=n{node}") };
            let more =
                dice.of(&["", " e=aa", " e=aa f=b", " parts=1 e=aa", " shared= e=aaaa", " shared=2 parts=1 e=aaaa"]);
            format!("slice s{} {place} d={}{more}", dice.below(5), dice.of(&["a", "aa", "b"]))
        }
        4..6 => format!("kind k{kind} {}", dice.of(&["", "model=a", "model=aa", "least=2", "model=b"])),
        6..11 => {
            let count = dice.of(&["", "", ":2", ":all"]);
            let more = dice.of(&["", "", " same=model", " with=k0", " take=1", " take=2"]);
            let other = if dice.one_in(3) { format!(",k{}", dice.below(3)) } else { String::new() };
            format!("devices r{claim} k{kind}{count}{other}{more}")
        }
        _ => dice.of(&["gone slice s1", "gone kind k1", "gone devices r1"]).to_owned(),
    }
}

/// How pods are scheduled, mostly otherwise than by default.
fn profile_line(dice: &mut Dice) -> String {
    let mut line = "profile".to_owned();
    for _ in 0..dice.below(4) {
        let weight = dice.below(5);
        let name = dice.of(&["taints", "affinity", "fit", "spread", "company", "balance", "images"]);
        write!(line, " weight.{name}={weight}").expect("text");
    }
    let rare = [
        (3, "score=most"),
        (4, "score=ratio"),
        (5, "by=memory:3"),
        (6, "by=cpu:1 by=example.com/gpu:5"),
        (6, "balance=cpu balance=memory balance=example.com/gpu"),
        (6, "ignore=example.com/gpu"),
        (4, "share=80"),
        (8, "need=zone:z1"),
        (6, "like=zone:z2:9"),
        (6, "spread=zone:1:hard"),
        (6, "spread=rack:2:soft"),
        (5, "company=7"),
        (5, "company=0:selfish"),
        (6, "candidates=1:1"),
        (9, "candidates=none"),
        (12, "off=NodeUnschedulable off=NodeName"),
        (12, "off=TaintToleration"),
        (12, "off=NodeAffinity"),
        (12, "off=NodePorts"),
        (15, "off=NodeResourcesFit"),
        (12, "off=VolumeRestrictions"),
        (12, "off=VolumeBinding"),
        (12, "off=NodeVolumeLimits off=VolumeZone"),
        (9, "off=PodTopologySpread"),
        (9, "off=InterPodAffinity"),
        (5, "racks=2"),
        (12, "off=DynamicResources"),
        (15, "off=NodeDeclaredFeatures"),
        (9, "weight.devices=0"),
    ];
    for (_, text) in rare.iter().filter(|(often, _)| dice.one_in(*often)) {
        write!(line, " {text}").expect("text");
    }
    line
}

/// A history of so many lines on about so many nodes.
pub(crate) fn history(seed: u64, nodes: u64, steps: u64) -> Vec<String> {
    let dice = &mut Dice(seed);
    let kinds: Vec<String> = (0..1 + dice.below(8)).map(|_| kind(dice)).collect();
    let kinds: Vec<&str> = kinds.iter().map(String::as_str).collect();
    let mut lines: Vec<String> = if dice.one_in(2) { vec![profile_line(dice)] } else { Vec::new() };
    lines.extend((0..nodes).map(|name| node_line(dice, name)));
    let mounts = kinds.iter().any(|kind| kind.contains("claim=") || kind.contains("own="));
    lines.extend((0..if mounts { 12 } else { 0 }).map(|_| storage_line(dice, nodes, 0)));
    let claims_devices = kinds.iter().any(|kind| kind.contains("device="));
    lines.extend((0..if claims_devices { 16 } else { 0 }).map(|_| device_line(dice, nodes)));
    for step in 0..steps {
        let line = match dice.below(100) {
            0..3 => node_line(dice, dice.0 % (nodes + 2)),
            3 => format!("remove n{}", dice.below(nodes)),
            4..12 => format!("delete p{}", dice.below(step + 1)),
            12 => format!("namespace {} team={}", dice.of(&["default", "other"]), dice.of(&["a", "b"])),
            13 => format!("budget b{} {} {}", dice.below(2), dice.below(3), dice.of(&APPS)),
            14..20 => format!("pod p{step} n{} started={} {}", dice.below(nodes + 1), dice.below(60), dice.of(&kinds)),
            20 => format!("schedule p{step} nominated=n{} {}", dice.below(nodes), dice.of(&kinds)),
            21 => format!("schedule p{} {}", dice.below(step + 1), dice.of(&kinds)),
            22..30 if mounts => storage_line(dice, nodes, step + 1),
            30..40 if claims_devices => device_line(dice, nodes),
            // Kin of others.
            90.. => format!("schedule p{step} cpu={}m {}", dice.below(12) * 250, dice.of(&kinds)),
            _ => format!("schedule p{step} {}", dice.of(&kinds)),
        };
        lines.push(line);
    }
    lines
}

#[derive(Default)]
struct Both {
    plain: Plain,
    fast: Cluster,
    decisions: usize,
    /// Claims of devices as they are stored.
    claims: BTreeMap<String, ResourceClaim>,
    /// What the fast one isn't told of.
    deaf_to: Option<&'static str>,
}

impl Both {
    fn place(&mut self, wire: &wire::Pod, node: &str) {
        self.plain.add_pod(wire, node).expect("a pod");
        self.fast.add_pod(wire, node).expect("a pod");
    }

    fn remove(&mut self, uid: &str) {
        let was_there = self.plain.remove_pod(uid);
        if self.deaf_to != Some("delete") {
            assert_eq!(was_there, self.fast.remove_pod(uid).is_some(), "{uid}");
        }
    }

    /// Does the same to both.
    ///
    /// # Errors
    /// What each of them decided, if that isn't the same.
    fn take(&mut self, line: &str) -> Result<(), String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let hears = self.deaf_to != Some(words[0]);
        match words[0] {
            "profile" => {
                self.plain = Plain::with_profiles(profiles(&words));
                self.fast = Cluster::with_profiles(profiles(&words));
            }
            "node" => {
                self.plain.upsert_node(&node(&words[1..])).expect("a node");
                // A node that it didn't know would be noticed at once.
                if hears || self.fast.node(words[1]).is_none() {
                    self.fast.upsert_node(&node(&words[1..])).expect("a node");
                }
            }
            "remove" => {
                self.plain.remove_node(words[1]);
                self.fast.remove_node(words[1]);
            }
            "delete" => self.remove(words[1]),
            "pod" => self.place(&pod(&[&words[1..2], &words[3..]].concat()), words[2]),
            "namespace" => {
                self.plain.set_namespace(words[1], Some(namespace(&words[2..])));
                if hears {
                    self.fast.set_namespace(words[1], Some(namespace(&words[2..])));
                }
            }
            "budget" => {
                self.plain.set_budget(words[1], Some(budget(&words[1..])));
                if hears {
                    self.fast.set_budget(words[1], Some(budget(&words[1..])));
                }
            }
            "schedule" => return self.schedule(&words[1..]),
            "slice" | "kind" | "devices" => self.take_devices(&words, hears),
            "gone" if ["slice", "kind", "devices"].contains(&words[1]) => self.take_devices(&words, hears),
            _ => {
                self.plain.set_storage(stored(&words)).expect("an object");
                if hears {
                    self.fast.set_storage(stored(&words)).expect("an object");
                }
            }
        }
        Ok(())
    }

    fn take_devices(&mut self, words: &[&str], hears: bool) {
        if let Stored::Claim(place, claim) = devices(words) {
            self.claims.remove(&place);
            self.claims.extend(claim.map(|claim| (place, *claim)));
        }
        self.plain.set_devices(devices(words)).expect("an object");
        if hears {
            self.fast.set_devices(devices(words)).expect("an object");
        }
    }

    /// A claim has what it was promised.
    fn write(&mut self, allocation: &Allocation) {
        let place = &allocation.claim.place;
        let Some(claim) = self.claims.get_mut(place) else { return };
        let status = claim.status.get_or_insert_default();
        status.allocation = allocation.result.as_deref().cloned().or(status.allocation.take());
        status.reserved_for = Some(allocation.reserved_for.clone());
        let claim = || Stored::Claim(place.clone(), Some(Box::new(claim.clone())));
        self.plain.set_devices(claim()).expect("an object");
        self.fast.set_devices(claim()).expect("an object");
    }

    fn schedule(&mut self, words: &[&str]) -> Result<(), String> {
        self.decisions += 1;
        let (wire, defaults) = (pod(words), defaults(words));
        if self.decisions.is_multiple_of(8) {
            let expected = explain(&mut self.plain.clone(), &wire, &defaults);
            let explained = self.fast.fork().explain(&wire, &defaults);
            if expected != explained {
                return Err(format!("the oracle explains {expected:?}\nand the fast one {explained:?}"));
            }
        }
        // Who is scheduled has no node.
        self.remove(words[0]);
        let expected = oracle::schedule(&mut self.plain, &wire, &defaults);
        let decided = self.fast.score(&wire, &defaults);
        if expected != decided || self.plain.next_start() != self.fast.next_start {
            return Err(format!("the oracle: {expected:?}\nand the fast one: {decided:?}"));
        }
        let eviction = expected.as_ref().err().and_then(Failure::eviction).cloned();
        let nominated = eviction.as_ref().map(|eviction| eviction.node.as_str());
        self.plain.nominate(&wire, nominated).expect("a pod");
        self.fast.nominate(&wire, nominated).expect("a pod");
        if let Ok(decision) = expected {
            self.place(&wire, &decision.node);
            let (plan, other) = (self.plain.reserve(&wire, &decision.node), self.fast.reserve(&wire, &decision.node));
            if plan != other {
                return Err(format!("the oracle promises {plan:?}\nand the fast one {other:?}"));
            }
            // Some promises are soon over.
            for plan in plan.iter() {
                if self.decisions.is_multiple_of(3) {
                    self.plain.release(plan);
                    self.fast.release(plan);
                } else {
                    plan.devices.iter().for_each(|allocation| self.write(allocation));
                }
            }
        }
        // Some victims go at once.
        for victim in eviction.iter().flat_map(|eviction| &eviction.victims).skip(self.decisions % 2) {
            self.remove(victim);
        }
        Ok(())
    }
}

/// How many decisions a history has, or where the two differ.
fn run(lines: &[String], deaf_to: Option<&'static str>) -> Outcome {
    let mut both = Both { deaf_to, ..Both::default() };
    for (at, line) in lines.iter().enumerate() {
        both.take(line).map_err(|why| (at, why))?;
    }
    Ok(both.decisions)
}

/// What a history came to, or the line where that was wrong, and how.
type Outcome = Result<usize, (usize, String)>;

/// Leaves out what isn't needed for what is wrong.
pub(crate) fn shrink(mut lines: Vec<String>, run: &dyn Fn(&[String]) -> Outcome) -> String {
    let mut size = lines.len();
    while size > 0 {
        let mut at = 0;
        while at < lines.len() {
            let mut fewer = lines.clone();
            fewer.drain(at..(at + size).min(lines.len()));
            if let Err((end, _)) = run(&fewer) {
                fewer.truncate(end + 1);
                lines = fewer;
            } else {
                at += size;
            }
        }
        size /= 2;
    }
    let why = run(&lines).expect_err("a difference").1;
    format!("{}\n{why}", lines.join("\n"))
}

/// Decides so often in histories of this shape, from the seed on that `KEELSON_SEED` says.
fn compare(decisions: usize, nodes: u64, steps: u64) {
    let first: u64 = std::env::var("KEELSON_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut done = 0;
    for seed in first.. {
        let lines = history(seed, nodes, steps);
        match run(&lines, None) {
            Ok(more) => done += more,
            Err((at, _)) => panic!(
                "KEELSON_SEED={seed}, {nodes} nodes, {steps} steps:\n{}",
                shrink(lines[..=at].to_vec(), &|lines| run(lines, None))
            ),
        }
        if done >= decisions {
            return;
        }
    }
}

/// F1.
#[test]
fn decides_as_the_oracle_on_few_nodes() {
    compare(90_000, 7, 120);
}

/// F1, where not all nodes are looked at.
#[test]
fn decides_as_the_oracle_on_many_nodes() {
    compare(12_000, 160, 400);
}

/// A class that missed a pod decides nothing.
#[test]
#[should_panic(expected = "C1: of a")]
fn an_audit_notices_a_stale_verdict() {
    let mut both = Both::default();
    ["node a", "node b", "schedule p cpu=1"].iter().for_each(|line| both.take(line).expect("the same decision"));
    both.fast.ledger.journal = super::journal::Journal::default();
    let _ = both.take("schedule q cpu=1");
}

/// One that misses some kind of change decides otherwise before long.
#[test]
fn a_deaf_one_is_noticed() {
    for deaf_to in
        ["node", "delete", "namespace", "budget", "claim", "volume", "class", "limits", "slice", "kind", "devices"]
    {
        let is_noticed = |seed: u64| run(&history(seed, 7, 120), Some(deaf_to)).is_err();
        assert!((1..400).any(is_noticed), "{deaf_to}");
    }
}
