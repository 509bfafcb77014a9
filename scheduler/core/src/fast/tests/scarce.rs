//! Histories in which volumes and devices run out, as they seldom do in those that are about everything.

use super::{Dice, device_line, node_line, run, shrink};

#[test]
fn nodes_reach_their_limits_of_volumes_as_for_the_oracle() {
    for seed in 0..50 {
        let dice = &mut Dice(seed);
        let mut lines: Vec<String> = (0..3).map(|node| format!("node n{node}")).collect();
        lines.extend((0..12).map(|at| format!("volume v{at} driver={}:{at}", dice.of(&["x", "x", "y"]))));
        lines.extend((0..12).map(|at| format!("claim c{at} volume=v{at}")));
        lines.extend((0..60).map(|_| match (dice.below(8), dice.below(3), dice.below(12)) {
            (0, node, _) => format!("limits n{node} x={} y=3", dice.below(5)),
            (1, node, volume) => format!("attached a{} n{node} x v{volume}", dice.below(3)),
            (2, _, pod) => format!("delete p{pod}"),
            (_, _, pod) => format!("schedule p{pod} claim=c{}", dice.below(12)),
        }));
        assert!(run(&lines, None).is_ok(), "{}", shrink(lines, &|lines| run(lines, None)));
    }
}

/// K1.
#[test]
fn devices_run_out_and_come_back_as_for_the_oracle() {
    for seed in 0..50 {
        let dice = &mut Dice(seed);
        let mut lines: Vec<String> = (0..4).map(|node| format!("node n{node} label.zone=z{}", node % 3)).collect();
        lines.extend((0..4).map(|node| format!("slice s{node} node=n{node} d=a e=b")));
        lines.extend(["kind k0", "kind k1 model=a"].map(str::to_owned));
        for step in 0..40 {
            let claim = dice.below(12);
            lines.push(format!("devices r{claim} {}", dice.of(&["k0", "k0", "k1", "k0:2"])));
            lines.push(format!("schedule p{step} device=r{claim}"));
            lines.extend(dice.one_in(8).then(|| device_line(dice, 4)));
            lines.extend(dice.one_in(8).then(|| node_line(dice, step % 4)));
        }
        assert!(run(&lines, None).is_ok(), "{}", shrink(lines, &|lines| run(lines, None)));
    }
}
