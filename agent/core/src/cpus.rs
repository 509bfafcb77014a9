//! Processors of one's own: a container that asks for whole ones, and for no more than its limits, shares them with nobody.
//!
//! All others have what is left. Source: kubelet `pkg/kubelet/cm/cpumanager` (policy `static`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Pod};

use crate::resources::{qos_class, request};
use crate::topology::Near;

/// Processors by number.
pub type Set = BTreeSet<u32>;

/// A processor, as the kernel counts them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cpu {
    /// Its number.
    pub id: u32,
    /// The socket and the core that it is a thread of.
    pub core: (u32, u32),
    /// The memory node that it is near to.
    pub near: Near,
}

/// The processors of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cpus {
    all: BTreeMap<u32, Cpu>,
    /// Nobody gets these alone.
    reserved: Set,
}

/// How many processors a container has for itself.
pub fn wanted(pod: &Pod, container: &Container) -> usize {
    let is_guaranteed = pod.spec.as_ref().is_some_and(|spec| qos_class(spec) == "Guaranteed");
    let asked = request(container, "cpu").filter(|asked| is_guaranteed && asked % 1000 == 0).unwrap_or(0);
    usize::try_from(asked / 1000).unwrap_or(0)
}

impl Cpus {
    /// `reserved`: millicores that aren't for pods.
    ///
    /// # Errors
    /// There must be some: otherwise pods might have all, and nobody else any.
    pub fn new(all: Vec<Cpu>, reserved: i64) -> Result<Self, String> {
        let count = usize::try_from(reserved.max(0)).unwrap_or(0).div_ceil(1000);
        if count == 0 || count > all.len() {
            return Err(format!(
                "some of the {} processors must be reserved, by --system-reserved cpu=… or --kube-reserved",
                all.len()
            ));
        }
        let mut cpus = Self { all: all.into_iter().map(|cpu| (cpu.id, cpu)).collect(), reserved: Set::new() };
        cpus.reserved = cpus.pick(&cpus.all.keys().copied().collect(), count, &Near::new());
        Ok(cpus)
    }

    /// Those that somebody may have alone.
    pub(crate) fn assignable(&self) -> impl Iterator<Item = &Cpu> {
        self.all.values().filter(|cpu| !self.reserved.contains(&cpu.id))
    }

    /// What is left for everybody.
    pub(crate) fn without(&self, taken: &Set) -> Set {
        self.all.keys().filter(|id| !taken.contains(id)).copied().collect()
    }

    /// Chooses `count` of those that are free: whole cores as long as they are needed whole, then threads of cores that are in
    /// use already; all from these nodes if they can be.
    pub(crate) fn pick(&self, free: &Set, count: usize, near: &Near) -> Set {
        let mut cores: BTreeMap<(u32, u32), (usize, Vec<&Cpu>)> = BTreeMap::new();
        for cpu in self.all.values() {
            let (threads, left) = cores.entry(cpu.core).or_default();
            *threads += 1;
            left.extend(free.contains(&cpu.id).then_some(cpu));
        }
        let is_far = |cpu: &Cpu| !near.is_empty() && near.is_disjoint(&cpu.near);
        let mut cores: Vec<(usize, Vec<&Cpu>)> = cores.into_values().filter(|(_, left)| !left.is_empty()).collect();
        cores.sort_by_key(|(_, left)| left.iter().any(|cpu| is_far(cpu)));
        let (mut picked, mut rest) = (Set::new(), Vec::new());
        for (threads, left) in cores {
            if left.len() == threads && picked.len() + threads <= count {
                picked.extend(left.iter().map(|cpu| cpu.id));
            } else {
                rest.push(left);
            }
        }
        rest.sort_by_key(|left| (left.iter().any(|cpu| is_far(cpu)), left.len()));
        let missing = count - picked.len();
        picked.extend(rest.into_iter().flatten().map(|cpu| cpu.id).take(missing));
        picked
    }
}

/// As the kernel writes them: `0-2,7`.
pub fn to_list(cpus: &Set) -> String {
    let mut runs: Vec<(u32, u32)> = Vec::new();
    for id in cpus {
        match runs.last_mut().filter(|(_, last)| last + 1 == *id) {
            Some((_, last)) => *last = *id,
            None => runs.push((*id, *id)),
        }
    }
    let run = |(first, last): &(u32, u32)| if first == last { first.to_string() } else { format!("{first}-{last}") };
    runs.iter().map(run).collect::<Vec<_>>().join(",")
}

/// Reads such a list; what isn't one is left out.
pub fn from_list(text: &str) -> Set {
    let run = |one: &str| {
        let (first, last) = one.split_once('-').unwrap_or((one, one));
        Some(first.trim().parse::<u32>().ok()?..=last.trim().parse::<u32>().ok()?)
    };
    text.split(',').filter_map(run).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two sockets, each near a node of its own, of two cores of two threads, as Linux counts them: 0 and 4 are one core.
    fn machine() -> Vec<Cpu> {
        let cpu = |id: u32| Cpu { id, core: (id % 4 / 2, id % 4), near: [id % 4 / 2].into() };
        (0..8).map(cpu).collect()
    }

    #[test]
    fn whole_cores_are_taken_as_long_as_they_are_needed_whole() {
        let cpus = Cpus::new(machine(), 1500).expect("some are reserved");
        assert_eq!(to_list(&cpus.reserved), "0,4");
        let free: Set = cpus.assignable().map(|cpu| cpu.id).collect();
        let pick = |count, near: &[u32]| to_list(&cpus.pick(&free, count, &near.iter().copied().collect()));
        assert_eq!([pick(2, &[]), pick(3, &[]), pick(1, &[1])], ["1,5", "1-2,5", "2"]);
        assert_eq!([pick(2, &[1]), pick(4, &[1]), pick(5, &[1])], ["2,6", "2-3,6-7", "1-3,6-7"]);
        // A core that is in use already, before another is begun.
        assert_eq!(to_list(&cpus.pick(&from_list("2,3,5-7"), 1, &Near::new())), "5");
        assert!(Cpus::new(machine(), 0).is_err());
    }

    #[test]
    fn lists_are_the_kernels() {
        assert_eq!(to_list(&from_list("0-2,7\n")), "0-2,7");
        assert_eq!(from_list(""), Set::new());
    }
}
