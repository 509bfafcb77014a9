//! Endpoints: what EndpointSlices were before, kept for clients that still read them.
//!
//! Source: `pkg/controller/endpoint/endpoints_controller.go`; deprecated by Kubernetes 1.33, and still made.

use std::collections::BTreeMap;

use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::{Endpoints, Pod, Service};
use serde_json::{Value, json};

use crate::endpoint_slice::{Observed, by_ports, selected};
use crate::families::{address_of, of_service};
use crate::owner::is_deleting;
use crate::pods::{has_ended, ready_since};
use crate::write::{Propagation, Target, Write, json};

/// Addresses of one object; what is beyond goes by slices alone.
pub const ADDRESSES_MAX: usize = 1000;
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";

/// Whether this controller made the object, rather than a person or a program that keeps a Service's addresses itself.
fn is_ours(endpoints: &Endpoints) -> bool {
    endpoints.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(MANAGED_BY))
}

/// Ends what this controller made for a Service that is gone.
pub fn left(endpoints: &Endpoints) -> Option<Write> {
    let metadata = &endpoints.metadata;
    let is_left = is_ours(endpoints) && !is_deleting(metadata);
    let uid = metadata.uid.clone().unwrap_or_default();
    is_left.then(|| Write::Delete(Target::of::<Endpoints>(metadata), uid, Propagation::Background))
}

/// The pod's address of the Service's first family: an object of this kind has no others.
fn address(pod: &Pod, service: &Service) -> Option<Value> {
    let ip = address_of(pod, *of_service(service).first()?)?;
    let (metadata, spec) = (&pod.metadata, pod.spec.as_ref()?);
    let of = json!({"kind": "Pod", "namespace": metadata.namespace, "name": metadata.name, "uid": metadata.uid});
    let mut address = json!({"ip": ip, "targetRef": of});
    if let Some(node) = &spec.node_name {
        address["nodeName"] = node.as_str().into();
    }
    if let (Some(hostname), true) = (&spec.hostname, spec.subdomain.as_ref() == service.metadata.name.as_ref()) {
        address["hostname"] = hostname.as_str().into();
    }
    Some(address)
}

/// The addresses by the ports that they have: those that are ready, and the others.
fn subsets<'a>(observed: &'a Observed, selector: &BTreeMap<String, String>) -> (Vec<Value>, bool) {
    let service = &observed.service;
    let publish = service.spec.as_ref().is_some_and(|spec| spec.publish_not_ready_addresses == Some(true));
    let living = |pod: &&std::sync::Arc<Pod>| {
        (publish || !is_deleting(&pod.metadata)) && !has_ended(pod) && selected(selector, pod)
    };
    let is_ready = |pod: &Pod| publish || ready_since(pod).is_some();
    let listed = |pod: &'a std::sync::Arc<Pod>| Some((!is_ready(pod), &pod.metadata.name, pod, address(pod, service)?));
    let mut all: Vec<_> = observed.pods.iter().filter(living).filter_map(listed).collect();
    // Of too many, those that are ready stay, and always the same.
    all.sort_by_key(|(is_unready, name, ..)| (*is_unready, *name));
    let count = all.len();
    let kept = all.into_iter().take(ADDRESSES_MAX).map(|(is_unready, _, pod, address)| (&**pod, (is_unready, address)));
    let subset = |(ports, addresses): (String, Vec<(bool, Value)>)| {
        let (mut ready, mut others) = (BTreeMap::new(), BTreeMap::new());
        for (is_unready, address) in addresses {
            // Pods on a node's network share an address.
            let identity = format!("{} {}", address["ip"], address["targetRef"]["name"]);
            if is_unready { &mut others } else { &mut ready }.insert(identity, address);
        }
        // It was written a moment ago.
        let mut ports: Value = serde_json::from_str(&ports).unwrap_or_default();
        for port in ports.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
            port.retain(|_, value| value != "");
        }
        let mut subset = json!({"ports": ports});
        for (field, list) in [("addresses", ready), ("notReadyAddresses", others)] {
            if !list.is_empty() {
                subset[field] = list.into_values().collect();
            }
        }
        subset
    };
    (by_ports(service, kept).into_iter().map(subset).collect(), count > ADDRESSES_MAX)
}

/// Decides what to write for a Service's Endpoints. Those of a Service without selector are somebody else's.
pub fn reconcile(observed: &Observed) -> Option<Write> {
    let service = &observed.service;
    let spec = service.spec.as_ref().filter(|_| !is_deleting(&service.metadata))?;
    let selector = spec.selector.as_ref().filter(|selector| !selector.is_empty())?;
    let (subsets, is_cut) = subsets(observed, selector);
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.insert(MANAGED_BY.to_owned(), "endpoint-controller".to_owned());
    if spec.cluster_ip.as_deref() == Some("None") {
        labels.insert("service.kubernetes.io/headless".to_owned(), String::new());
    }
    let mut annotations =
        observed.endpoints.as_ref().and_then(|known| known.metadata.annotations.clone()).unwrap_or_default();
    annotations.remove(OVER_CAPACITY);
    annotations.extend(is_cut.then(|| (OVER_CAPACITY.to_owned(), "truncated".to_owned())));
    let annotations = Some(annotations).filter(|all| !all.is_empty());
    let metadata = json!({"name": service.metadata.name, "namespace": service.metadata.namespace, "labels": labels,
        "annotations": annotations});
    let wanted = json!({"apiVersion": Endpoints::API_VERSION, "kind": Endpoints::KIND, "metadata": metadata,
        "subsets": subsets});
    let Some(known) = &observed.endpoints else { return Some(Write::Create(wanted)) };
    // As the typed object has it, in which nothing is the same as an empty list.
    let wanted: Endpoints = serde_json::from_value(wanted).ok()?;
    let subsets = |endpoints: &Endpoints| endpoints.subsets.clone().unwrap_or_default();
    let marks = |endpoints: &Endpoints| {
        (endpoints.metadata.labels.clone(), endpoints.metadata.annotations.clone().unwrap_or_default())
    };
    if subsets(known) == subsets(&wanted) && marks(known) == marks(&wanted) {
        return None;
    }
    let mut changed = Endpoints::clone(known);
    changed.metadata.labels = wanted.metadata.labels;
    changed.metadata.annotations = wanted.metadata.annotations;
    changed.subsets = wanted.subsets;
    Some(Write::Update(json(&changed)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::from_value;

    use super::*;

    fn observed(pods: Value, endpoints: Option<Value>) -> Observed {
        let service = json!({"metadata": {"name": "web", "namespace": "a", "labels": {"tier": "front"}},
            "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080, "protocol": "TCP"}]}});
        let pod = |one: &Value| {
            let ready = json!([{"type": "Ready", "status": one[1]}]);
            from_value(json!({"metadata": {"name": one[0], "namespace": "a", "labels": {"app": "web"}}, "spec": {"containers": []},
                "status": {"phase": "Running", "podIP": one[0], "conditions": ready}}))
            .expect("a pod")
        };
        Observed {
            service: from_value(service).expect("a service"),
            pods: pods.as_array().expect("pods").iter().map(pod).collect(),
            slices: Vec::new(),
            endpoints: endpoints.map(|endpoints| Arc::new(from_value(endpoints).expect("endpoints"))),
            ..Observed::default()
        }
    }

    /// Members of a database find each other by such a Service, also while one hands over.
    #[test]
    fn a_pod_that_is_ending_stays_only_where_unready_ones_are_published() {
        let mut seen = observed(json!([["10.0.0.2", "True"]]), None);
        Arc::make_mut(&mut seen.pods[0]).metadata.deletion_timestamp = from_value(json!("2026-01-01T00:00:00Z")).ok();
        let selector = BTreeMap::from([("app".to_owned(), "web".to_owned())]);
        assert_eq!(subsets(&seen, &selector).0.len(), 0);
        Arc::make_mut(&mut seen.service).spec.as_mut().expect("a spec").publish_not_ready_addresses = Some(true);
        assert_eq!(subsets(&seen, &selector).0.len(), 1);
    }

    #[test]
    fn of_too_many_the_ready_ones_stay_and_it_is_said_for_as_long_as_it_is_so() {
        let ready = (0..ADDRESSES_MAX).map(|n| json!([format!("10.1.{}.{}", n / 256, n % 256), "True"]));
        let all: Value = [json!(["10.0.0.1", "False"])].into_iter().chain(ready.clone()).collect();
        let Some(Write::Create(mut made)) = reconcile(&observed(all, None)) else { panic!("it is made") };
        assert_eq!(made["subsets"][0]["addresses"].as_array().map(Vec::len), Some(ADDRESSES_MAX));
        assert_eq!(made["metadata"]["annotations"], json!({OVER_CAPACITY: "truncated"}));
        made["metadata"]["annotations"]["note"] = "somebody's".into();
        let Some(Write::Update(changed)) = reconcile(&observed(ready.collect(), Some(made))) else {
            panic!("it changes")
        };
        assert_eq!(changed["metadata"]["annotations"], json!({"note": "somebody's"}));
    }

    #[test]
    fn a_service_has_the_addresses_of_its_pods() {
        let pods = json!([["10.0.0.2", "True"], ["10.0.0.1", "False"]]);
        let Some(Write::Create(made)) = reconcile(&observed(pods.clone(), None)) else { panic!("it is made") };
        let subset = &made["subsets"][0];
        assert_eq!(subset["ports"], json!([{"port": 8080, "protocol": "TCP"}]));
        assert_eq!(
            (&subset["addresses"][0]["ip"], &subset["notReadyAddresses"][0]["ip"]),
            (&json!("10.0.0.2"), &json!("10.0.0.1"))
        );
        assert_eq!(made["metadata"]["labels"]["tier"], "front");
        assert_eq!(reconcile(&observed(pods, Some(made.clone()))), None);
        let Some(Write::Update(changed)) = reconcile(&observed(json!([]), Some(made))) else { panic!("it changes") };
        assert_eq!(changed["subsets"], json!([]));
    }
}
