//! Resizes that a pod's node could never carry out.
//!
//! Source: `plugin/pkg/admission/{podresize,nodedeclaredfeatures}`, KEP-5328.

use api::quantity::Quantity;
use api::status::Status;
use api::usage;
use serde_json::Value;

use crate::meta::{self, items};

fn refusal(pod: &Value, why: &str) -> Status {
    Status::forbidden("", "pods", meta::name(pod), why)
}

fn found<'a>(pod: &Value, node: Option<&'a Value>) -> Result<&'a Value, Status> {
    node.ok_or_else(|| refusal(pod, &format!("node {} not found", pod["spec"]["nodeName"])))
}

/// NodeDeclaredFeatureValidator: the pod as a whole, and containers that run before the others, are resized where agents say they can.
///
/// # Errors
/// 403 that names what the node lacks.
pub fn check_features(old: &Value, new: &Value, node: Option<&Value>) -> Result<(), Status> {
    let mut first = items(old, "/spec/initContainers").iter().zip(items(new, "/spec/initContainers"));
    let needs = [
        ("InPlacePodLevelResourcesVerticalScaling", old["spec"]["resources"] != new["spec"]["resources"]),
        (
            "InPlacePodVerticalScalingInitContainers",
            first.any(|(was, is)| is["restartPolicy"] != "Always" && was["resources"] != is["resources"]),
        ),
    ];
    let declared = node.map_or(&[][..], |node| items(node, "/status/declaredFeatures"));
    let lacking =
        needs.into_iter().filter(|(feature, is_needed)| *is_needed && declared.iter().all(|one| one != feature));
    match lacking.map(|(feature, _)| feature).collect::<Vec<_>>().join(", ").as_str() {
        "" => Ok(()),
        lacking => {
            let node = meta::name(found(new, node)?);
            Err(refusal(
                new,
                &format!("pod update requires features {lacking} which are not available on node {node:?}"),
            ))
        }
    }
}

/// PodResizeValidator: a pod asks for no more than all of its node, which runs Linux.
///
/// # Errors
/// 403, with the cause `UnsupportedPlatform` or `NodeCapacity`.
pub fn check_room(old: &Value, new: &Value, node: Option<&Value>) -> Result<(), Status> {
    let node = found(new, node)?;
    if let Some(system) = node["metadata"]["labels"]["kubernetes.io/os"].as_str().filter(|system| *system != "linux") {
        let why = format!("pod resize is only supported on linux nodes, node {:?} is {system:?}", meta::name(node));
        return Err(refusal(new, &why).because("UnsupportedPlatform", ""));
    }
    let (asked, there) = (usage::of_pod(new, "requests"), usage::amounts(node, "/status/allocatable"));
    let shortage = |name: &str| {
        let count = if name == "cpu" { Quantity::milli_value } else { Quantity::value };
        let [asked, there] = [&asked, &there].map(|amounts| amounts.get(name).map_or(0, count));
        (asked > there).then(|| format!("{name}, requested: {asked}, allocatable: {there}"))
    };
    let short = ["cpu", "memory"].into_iter().filter_map(shortage).collect::<Vec<_>>().join("; ");
    if short.is_empty() || asked == usage::of_pod(old, "requests") {
        return Ok(());
    }
    Err(refusal(new, &format!("node didn't have enough allocatable resources: {short}")).because("NodeCapacity", ""))
}
