//! Which pods are of one class, and what a class has to notice.

use super::Both;
use crate::scenario::pod;
use crate::spread::SpreadDefaults;

/// O1: labels part pods into classes only once somebody selects by them.
#[test]
fn pods_that_differ_in_a_label_that_nobody_heeds_are_one_class() {
    let mut both = Both::default();
    let mut classes_after = |lines: &[&str]| {
        lines.iter().for_each(|line| both.take(line).expect("the same decision"));
        both.fast.classes.all.len()
    };
    classes_after(&["node a label.host=a", "node b label.host=b"]);
    assert_eq!(classes_after(&["schedule p label.index=0", "schedule q label.index=1"]), 1);
    classes_after(&["pod shy a far=host:index=1"]);
    assert_eq!(classes_after(&["schedule r label.index=1", "schedule s label.index=0"]), 3);
}

#[test]
fn amounts_that_are_asked_for_once_share_a_class_and_those_that_come_again_get_their_own() {
    let mut both = Both::default();
    ["node a cpu=1", "node b cpu=100"].iter().for_each(|line| both.take(line).expect("a node"));
    let mut classes_after = |amounts: &[u32]| {
        amounts.iter().for_each(|cpu| both.take(&format!("schedule p cpu={cpu}")).expect("the same decision"));
        both.fast.classes.all.len()
    };
    assert_eq!(classes_after(&[1, 2, 3, 4]), 1);
    assert_eq!(classes_after(&[1, 2, 1, 2]), 3);
}

#[test]
fn a_term_counts_once_a_node_has_its_key() {
    let mut both = Both::default();
    let lines = [
        "node a cpu=100",
        "node b cpu=1",
        "pod shy a far=rack:app=x",
        "schedule p cpu=1 label.app=x",
        "node a cpu=100 label.rack=r",
        "schedule q cpu=1 label.app=x",
    ];
    lines.iter().for_each(|line| both.take(line).expect("the same decision"));
    assert_eq!([both.fast.residents("a").len(), both.fast.residents("b").len()], [2, 1]);
}

#[test]
fn a_fork_does_not_take_its_first_class_for_that_of_the_original() {
    let mut both = Both::default();
    ["node a cpu=1", "schedule small cpu=100m"].iter().for_each(|line| both.take(line).expect("the same decision"));
    let mut fork = both.fast.fork();
    let fits = |words: [&str; 2]| fork.schedule(&pod(&words), &SpreadDefaults::default()).is_ok();
    assert_eq!([["large", "cpu=2"], ["other", "cpu=100m"]].map(fits), [false, true]);
}

/// K1. Four nodes take all steps of an attempt, and on the fifth the first device is given to the wrong claim at first.
#[test]
fn a_node_whose_search_was_cut_short_is_searched_by_the_next_attempt() {
    let mut both = Both::default();
    let usual = |count| (0..count).map(|number| format!(" d{number}=m")).collect::<String>();
    let mut lines = ["kind any", "kind rare model=x", "devices last rare"].map(str::to_owned).to_vec();
    lines.extend((0..5).map(|number| format!("devices c{number} any")));
    for (node, devices) in
        ["a", "b", "c", "d"].map(|node| (node, usual(16))).into_iter().chain([("e", format!(" a=x{}", usual(5)))])
    {
        lines.extend([format!("node {node}"), format!("slice {node} node={node}{devices}")]);
    }
    lines.iter().for_each(|line| both.take(line).expect("an object"));
    let pod = pod(&["p", "device=c0", "device=c1", "device=c2", "device=c3", "device=c4", "device=last"]);
    let attempts = [(); 3].map(|()| both.fast.schedule(&pod, &SpreadDefaults::default()).is_ok());
    assert_eq!([attempts[0], attempts[2]], [false, true]);
}
