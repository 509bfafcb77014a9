//! Parts of a machine that lie near each other: a container's processors and devices are best on one memory node (NUMA).
//!
//! Source: kubelet `pkg/kubelet/cm/topologymanager`, KEP-693. Instead of merging what each provider hints, all sets of nodes are
//! tried, the smallest first: there are at most [`NODES_MAX`].

use std::collections::BTreeSet;

/// What is said of a container whose parts aren't near enough.
pub(crate) const REFUSAL: &str = "Resources cannot be allocated with Topology locality";

/// Machines with more nodes aren't looked at: there would be too many sets of them.
pub const NODES_MAX: usize = 8;

/// What is done about parts that aren't near each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Policy {
    /// Nothing.
    #[default]
    None,
    /// They are chosen near each other if they can be.
    BestEffort,
    /// A container that could have them on fewer nodes, were they free, isn't made.
    Restricted,
    /// A container that can't have them on one node isn't made.
    SingleNode,
}

impl std::str::FromStr for Policy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "none" => Ok(Self::None),
            "best-effort" => Ok(Self::BestEffort),
            "restricted" => Ok(Self::Restricted),
            "single-numa-node" => Ok(Self::SingleNode),
            _ => Err(format!("{text:?} is none of none, best-effort, restricted and single-numa-node")),
        }
    }
}

/// The nodes that something is near to; none: it doesn't matter.
pub type Near = BTreeSet<u32>;

/// Things of one kind that a container wants.
#[derive(Debug, Default)]
pub struct Part<'a> {
    /// How many.
    pub count: usize,
    /// Where each lies that it may have.
    pub free: Vec<&'a Near>,
    /// Where each lies that there is.
    pub all: Vec<&'a Near>,
}

fn has(found: &[&Near], nodes: &Near, count: usize) -> bool {
    found.iter().filter(|near| near.is_empty() || !near.is_disjoint(nodes)).count() >= count
}

/// The nodes to take all parts from; nothing: from wherever they are.
///
/// # Errors
/// That the policy forbids it.
pub fn choose(policy: Policy, parts: &[Part<'_>]) -> Result<Near, String> {
    let nodes: Vec<u32> =
        parts.iter().flat_map(|part| &part.all).copied().flatten().copied().collect::<Near>().into_iter().collect();
    if policy == Policy::None || nodes.len() < 2 || nodes.len() > NODES_MAX {
        return Ok(Near::new());
    }
    let set =
        |mask: u32| nodes.iter().enumerate().filter(|(at, _)| mask & (1 << at) != 0).map(|(_, node)| *node).collect();
    let mut sets: Vec<Near> = (1..1_u32 << nodes.len()).map(set).collect();
    sets.sort_by_key(Near::len);
    let mut fitting = sets.iter().filter(|nodes| parts.iter().all(|part| has(&part.free, nodes, part.count)));
    // Where there isn't enough at all, that is what is said.
    let Some(chosen) = fitting.next() else { return Ok(Near::new()) };
    let possible = sets.iter().find(|nodes| parts.iter().all(|part| has(&part.all, nodes, part.count)));
    let is_best = possible.is_none_or(|possible| possible.len() == chosen.len());
    match policy {
        Policy::Restricted if !is_best => Err(REFUSAL.to_owned()),
        Policy::SingleNode if chosen.len() > 1 => Err(REFUSAL.to_owned()),
        _ => Ok(chosen.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Things that are near to one node each, of which those at `free` are free and `count` are wanted.
    struct Things(&'static [u32], &'static [usize], usize);

    fn chosen(policy: Policy, wanted: &[Things]) -> Result<Vec<u32>, String> {
        let near: Vec<Vec<Near>> =
            wanted.iter().map(|Things(nodes, ..)| nodes.iter().map(|node| Near::from([*node])).collect()).collect();
        let parts = wanted.iter().zip(&near).map(|(Things(_, free, count), near)| {
            let free = free.iter().map(|at| &near[*at]).collect();
            Part { count: *count, free, all: near.iter().collect() }
        });
        choose(policy, &parts.collect::<Vec<_>>()).map(|nodes| nodes.into_iter().collect())
    }

    #[test]
    fn parts_are_taken_from_as_few_nodes_as_can_be() {
        const CPUS: &[u32] = &[0, 0, 1, 1];
        let all = |policy| chosen(policy, &[Things(CPUS, &[0, 1, 2, 3], 2), Things(&[0, 1], &[1], 1)]);
        assert_eq!(all(Policy::BestEffort), Ok(vec![1]), "where the card is");
        assert_eq!(all(Policy::None), Ok(vec![]));
        // One processor of each node is left.
        let apart = |policy| chosen(policy, &[Things(CPUS, &[0, 2], 2)]);
        assert_eq!(apart(Policy::BestEffort), Ok(vec![0, 1]));
        assert!(apart(Policy::Restricted).is_err() && apart(Policy::SingleNode).is_err());
        // No node ever had three.
        let many = |policy| chosen(policy, &[Things(CPUS, &[0, 1, 2], 3)]);
        assert_eq!(many(Policy::Restricted), Ok(vec![0, 1]));
        assert!(many(Policy::SingleNode).is_err());
    }
}
