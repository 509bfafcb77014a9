//! Memory in large pages: what a node has of each size, and what of it containers may use.
//!
//! Source: kubelet `kuberuntime_container_linux.go` (`GetHugepageLimitsFromResources`), `pkg/volume/emptydir/empty_dir.go`;
//! Linux `hugetlbpage.rst`.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::resources::units;

/// What resources of this kind are called, before their size.
const PREFIX: &str = "hugepages-";

/// Large pages of one size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HugePages {
    /// Bytes of one.
    pub size: i64,
    /// Bytes of all that the node has.
    pub bytes: i64,
}

/// A size as people write it: its number and its unit's letter.
fn short(bytes: i64) -> (i64, &'static str) {
    let units = [(40, "T"), (30, "G"), (20, "M"), (10, "K")];
    let unit = units.into_iter().find(|(power, _)| bytes != 0 && bytes % (1 << power) == 0);
    unit.map_or((bytes, ""), |(power, letter)| (bytes >> power, letter))
}

/// A quantity of so many bytes, in Kubernetes' words, such as `4Mi`.
fn quantity(bytes: i64) -> String {
    let (number, unit) = short(bytes);
    if unit.is_empty() { number.to_string() } else { format!("{number}{unit}i") }
}

impl HugePages {
    /// Reads what the kernel shows: a folder such as `hugepages-2048kB`, and how many pages it says that there are.
    pub fn parse(folder: &str, count: &str) -> Option<Self> {
        let kibibytes: i64 = folder.strip_prefix(PREFIX)?.strip_suffix("kB")?.parse().ok()?;
        let size = kibibytes.checked_mul(1024).filter(|size| *size > 0)?;
        Some(Self { size, bytes: count.trim().parse::<i64>().ok()?.checked_mul(size)? })
    }

    /// What pods ask for, such as `hugepages-2Mi`.
    pub fn resource(&self) -> String {
        format!("{PREFIX}{}", quantity(self.size))
    }

    /// How many there are, as the node's status says it.
    pub fn amount(&self) -> String {
        quantity(self.bytes)
    }

    /// What the kernel calls the size, such as `2MB`.
    pub fn of_kernel(&self) -> String {
        let (number, unit) = short(self.size);
        format!("{number}{unit}B")
    }
}

/// The resources of this kind that a pod names.
pub(crate) fn asked(spec: &PodSpec) -> BTreeSet<&str> {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let lists =
        containers.flat_map(|one| &one.resources).chain(&spec.resources).flat_map(|all| [&all.requests, &all.limits]);
    lists.flatten().flat_map(|list| list.keys()).map(String::as_str).filter(|name| name.starts_with(PREFIX)).collect()
}

/// The bytes of a page of an `emptyDir` that is made of large ones; `None`: its medium is another.
///
/// # Errors
/// The pod doesn't say which size, or asks for no pages of the medium's.
pub fn page_of(medium: &str, spec: &PodSpec) -> Result<Option<i64>, String> {
    let Some(named) = medium.strip_prefix("HugePages") else { return Ok(None) };
    let size = |text: &str| units(&Quantity(text.to_owned())).filter(|size| *size > 0);
    let mut asked: Vec<i64> = asked(spec).into_iter().filter_map(|name| size(name.strip_prefix(PREFIX)?)).collect();
    if let Some(text) = named.strip_prefix('-') {
        asked.retain(|page| Some(*page) == size(text));
    }
    match asked.as_slice() {
        [one] => Ok(Some(*one)),
        [] => Err(format!(
            "medium {medium}: hugePages storage requested, but there is no resource request for huge pages"
        )),
        _ => Err(format!("medium: {medium} can't be used if container requests multiple huge page sizes")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn pages_have_a_name_for_pods_and_one_for_the_kernel() {
        let small = HugePages::parse("hugepages-2048kB", "3\n").expect("pages");
        assert_eq!(
            (small.resource(), small.amount(), small.of_kernel()),
            ("hugepages-2Mi".into(), "6Mi".into(), "2MB".into())
        );
        let large = HugePages::parse("hugepages-1048576kB", "0").expect("pages");
        assert_eq!(
            (large.resource(), large.amount(), large.of_kernel()),
            ("hugepages-1Gi".into(), "0".into(), "1GB".into())
        );
        assert_eq!(HugePages::parse("hugepages-0kB", "1"), None);
        assert_eq!(HugePages::parse("other", "1"), None);
    }

    #[test]
    fn a_volume_of_large_pages_has_the_size_that_containers_ask_for() {
        let spec = |names: &[&str]| -> PodSpec {
            let one = |name: &&str| json!({"name": "c", "resources": {"limits": {*name: "4Mi"}}});
            from_value(json!({"containers": names.iter().map(one).collect::<Vec<_>>()})).expect("a spec")
        };
        let one = spec(&["hugepages-2Mi", "memory", "hugepages-2Mi"]);
        assert_eq!(page_of("HugePages", &one), Ok(Some(2 << 20)));
        assert_eq!(page_of("HugePages-1Gi", &spec(&["hugepages-2Mi", "hugepages-1Gi"])), Ok(Some(1 << 30)));
        assert!(page_of("HugePages-1Gi", &one).is_err());
        assert_eq!(page_of("Memory", &one), Ok(None));
        assert!(page_of("HugePages", &spec(&["memory"])).is_err());
        assert!(page_of("HugePages", &spec(&["hugepages-2Mi", "hugepages-1Gi"])).is_err());
        assert!(page_of("HugePages-x", &one).is_err());
    }
}
