//! The filter and scores of resources for the usual pod under the usual profile, written out: CPU and memory, least allocated.
//!
//! The general rules walk lists of resources, and take a hundred nanoseconds a node. That is what a pod costs that asks for other
//! amounts than any before it, or whose nodes have all changed.
//!
//! Invariants
//!   U1  Where this has a score, the node fits and [`crate::fit`] and [`crate::balanced`] have the same.
//! Checked by: fast/tests.rs.

use crate::fit::{Resource, Scoring};
use crate::pod::Incoming;
use crate::resources::{Allocatable, Load};

/// Amounts below two to this power can be added, and taken a hundred times.
const BITS: u32 = 55;

/// Whether [`score`] is for this pod.
pub(super) fn is_usual(pod: &Incoming) -> bool {
    let wants = &pod.pod.requests.exact;
    pod.profile.scoring == Scoring::default()
        && pod.profile.balanced == [Resource::Cpu, Resource::Memory]
        && (wants.cpu_milli != 0 || wants.memory != 0)
        && wants.ephemeral_storage == 0
        && wants.scalars.is_empty()
}

/// What one resource comes to.
struct Share {
    /// Hundredths that would be left.
    left: i64,
    /// What part is taken without the pod, and with it.
    without: f64,
    with: f64,
}

/// Amounts are of the node's pods and of this one: as they are, and as the score counts them.
fn share(has: i64, (used, wants): (i64, i64), (counted, counts): (i64, i64)) -> Option<Share> {
    let are_small = (has | used | wants | counted | counts) >> BITS == 0;
    (are_small && has > 0 && used + wants <= has).then(|| Share {
        left: (has - counted - counts).max(0) * 100 / has,
        without: used as f64 / has as f64,
        with: (used + wants) as f64 / has as f64,
    })
}

/// Both scores, weighted and added; `None` if the general rules have to be asked, as of a node that lacks something.
pub(super) fn score(pod: &Incoming, offered: &Allocatable, load: &Load) -> Option<i64> {
    let (has, used, counted) = (&offered.resources, &load.exact, load.non_zero);
    let (wants, counts, weights) = (&pod.pod.requests.exact, pod.pod.requests.scored, &pod.profile.weights);
    let cpu = share(has.cpu_milli, (used.cpu_milli, wants.cpu_milli), (counted.cpu_milli, counts.cpu_milli))?;
    let memory = share(has.memory, (used.memory, wants.memory), (counted.memory, counts.memory))?;
    let balance = |a: f64, b: f64| ((1.0 - ((a - b) / 2.0).abs()) * 100.0) as i64;
    let balanced = 50 + (50 + balance(cpu.with, memory.with) - balance(cpu.without, memory.without)) / 2;
    let fit = (cpu.left + memory.left) / 2;
    (load.pods < offered.pods).then_some(weights.resources_fit * fit + weights.balanced_allocation * balanced)
}
