//! What a pod holds as a whole, if its spec only says what each container does.
//!
//! Source: KEP-5419; component-helpers `resource.PodRequests`, `PodLimits`.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::groups::together;
use crate::resources::{find, overhead};

type Amounts = BTreeMap<String, Quantity>;

/// `held`: what the containers hold that there are, by name.
pub(super) fn of(spec: &PodSpec, held: &BTreeMap<String, ResourceRequirements>) -> ResourceRequirements {
    let sums = |side: fn(&ResourceRequirements) -> Option<&Amounts>| -> Option<Amounts> {
        let amount = |one: &Container, name: &str| find(side(held.get(&one.name).or(one.resources.as_ref())?), name);
        let all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let names: BTreeSet<&String> =
            all.filter_map(|one| side(one.resources.as_ref()?)).flat_map(Amounts::keys).collect();
        let sum = |name: &String| {
            let sum = together(spec, |one| amount(one, name).unwrap_or(0)).saturating_add(overhead(spec, name));
            (name.clone(), quantity(name, sum))
        };
        (!names.is_empty()).then(|| names.into_iter().map(sum).collect())
    };
    ResourceRequirements {
        requests: sums(|it| it.requests.as_ref()),
        limits: sums(|it| it.limits.as_ref()),
        claims: None,
    }
}

/// In the largest unit that has it whole, as the API would write it.
fn quantity(name: &str, mut amount: i64) -> Quantity {
    let (step, suffixes) = match name {
        "cpu" => (1000, ["m", "", "k", "M", "G"]),
        _ if amount % 1000 != 0 || amount % (1 << 20) == 0 => (1024, ["", "Ki", "Mi", "Gi", "Ti"]),
        _ => (1000, ["", "k", "M", "G", "T"]),
    };
    if amount == 0 {
        return Quantity("0".to_owned());
    }
    let mut unit = 0;
    while unit + 1 < suffixes.len() && amount % step == 0 {
        (amount, unit) = (amount / step, unit + 1);
    }
    Quantity(format!("{amount}{}", suffixes[unit]))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_pod_holds_what_its_containers_do_at_the_most() {
        let asks = |cpu, memory| json!({"requests": {"cpu": cpu, "memory": memory}});
        let one = |name, asks| json!({"name": name, "resources": asks});
        let containers = [one("a", asks("9", "64Mi")), one("b", asks("500m", "64Mi"))];
        let spec = json!({"initContainers": [one("first", asks("100m", "500M"))], "containers": containers});
        let held = from_value(json!({"a": asks("1500m", "64Mi")})).expect("resources");
        assert_eq!(json!(of(&from_value(spec).expect("a spec"), &held)), asks("2", "500M"));
        assert_eq!(quantity("memory", 1000 << 20).0, "1000Mi");
    }
}
