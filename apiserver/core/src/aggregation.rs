//! Aggregated APIs: group versions that another server answers, behind this one.
//!
//! An APIService says which, and where that server is. Asking it is the shell's work.
//! Source: `kube-aggregator` `pkg/{apis/apiregistration,controllers/status}`.

use std::collections::hash_map::{Entry, HashMap};

use api::resources::{self, Resource};
use serde_json::{Value, json};

use crate::meta;
use crate::user::User;

/// The group of APIServices.
pub const GROUP: &str = "apiregistration.k8s.io";

/// Of one group version; more are not shown.
const RESOURCES_MAX: usize = 1000;
/// Of all that were ever listed for one.
pub const LISTED_BYTES_MAX: usize = 8 << 20;

/// Group and version that an APIService stands for, if another server answers them.
pub fn remote(service: &Value) -> Option<(&str, &str)> {
    meta::at(service, "/spec/service").filter(|service| service.is_object())?;
    Some((meta::text(service, "/spec/group"), meta::text(service, "/spec/version")))
}

/// How groups are ordered in discovery, by what they stand for: those of Kubernetes, the first first.
/// Source: `DefaultGenericAPIServicePriorities` and `apiVersionPriorities`.
const GROUPS: [(&str, i64); 21] = [
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("admissionregistration.k8s.io", 16_700),
    ("apiextensions.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("resource.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
    ("internal.apiserver.k8s.io", 16_000),
];
/// Groups that came later.
const LATER: i64 = 15_800;
/// Custom resources.
pub(crate) const CUSTOM: (i64, i64) = (1000, 100);

/// A group version of another server, and where it stands in discovery.
#[derive(Debug, Hash)]
pub struct Ranked {
    /// Group and version.
    pub place: (&'static str, &'static str),
    /// Of its group, and of the version in it.
    pub(crate) priorities: (i64, i64),
}

impl Ranked {
    /// `None` if this server answers the APIService itself.
    pub fn of(service: &Value) -> Option<Self> {
        let (group, version) = remote(service)?;
        let priority = |field: &str| service["spec"][field].as_i64().unwrap_or(0);
        let priorities = (priority("groupPriorityMinimum"), priority("versionPriority"));
        Some(Self { place: (resources::intern(group), resources::intern(version)), priorities })
    }
}

/// The label of APIServices that this server makes: for as long as it runs, or as long as a definition says so.
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

/// The name of the APIService that stands for a group version.
pub fn name(group: &str, version: &str) -> String {
    format!("{version}.{group}")
}

/// The APIService of a group version that this server answers itself.
pub fn local(group: &str, version: &str, is_custom: bool) -> Value {
    let of_group = GROUPS.iter().find(|(name, _)| *name == group).map_or(LATER, |(_, priority)| *priority);
    let of_version = match version {
        _ if version.contains("alpha") || group.is_empty() => 1,
        _ if version.contains("beta") => 9,
        "v1" => 15,
        _ => 30,
    };
    let (of_group, of_version) = if is_custom { CUSTOM } else { (of_group, of_version) };
    json!({"metadata": {"name": name(group, version), "labels": {MANAGED: if is_custom { "true" } else { "onstart" }}},
        "spec": {"group": group, "version": version, "groupPriorityMinimum": of_group, "versionPriority": of_version}})
}

/// Whether the APIService was made for a definition of custom resources, and goes with it.
pub fn goes_with_definition(service: &Value) -> bool {
    remote(service).is_none() && service["metadata"]["labels"][MANAGED] == "true"
}

/// Whether one that the server made, and that was pointed elsewhere, is to be its own again. Source: `autoregister_controller.go`.
pub fn is_taken_back(service: &Value, is_start: bool) -> bool {
    let managed = &service["metadata"]["labels"][MANAGED];
    managed == "true" || is_start && managed == "onstart"
}

/// The status of a new APIService: what this server answers itself is there at once.
pub fn first_status(service: &Value) -> Value {
    if remote(service).is_some() {
        return json!({});
    }
    let now = meta::field(service, "creationTimestamp");
    json!({"conditions": [{"type": "Available", "status": "True", "reason": "Local", "lastTransitionTime": now,
        "message": "Local APIServices are always available"}]})
}

/// The resources that another server has ever listed for a group version. They stay for as long as the process runs, so one that
/// lists ever new ones is heard only up to [`LISTED_BYTES_MAX`].
#[derive(Debug, Default)]
pub struct Listed {
    /// By their entries, as JSON.
    known: HashMap<String, &'static Resource>,
    bytes: usize,
}

impl Listed {
    /// What its APIResourceList says is there now.
    pub fn resources(&mut self, group: &str, version: &str, list: &Value) -> Vec<&'static Resource> {
        let found = |one: &Value| match self.known.entry(one.to_string()) {
            Entry::Occupied(known) => Some(*known.get()),
            Entry::Vacant(new) => {
                let bytes = self.bytes + new.key().len() + size_of::<Resource>();
                self.bytes = Some(bytes).filter(|bytes| *bytes <= LISTED_BYTES_MAX)?;
                Some(*new.insert(resource(group, version, one)))
            }
        };
        meta::items(list, "/resources").iter().take(RESOURCES_MAX).filter_map(found).collect()
    }
}

fn resource(group: &str, version: &str, one: &Value) -> &'static Resource {
    let text = |field: &str| resources::intern(meta::text(one, field));
    let texts = |field: &str| meta::items(one, field).iter().filter_map(Value::as_str).map(resources::intern).collect();
    let (name, subresource) = match text("/name").split_once('/') {
        Some((name, sub)) => (name, Some(sub)),
        None => (text("/name"), None),
    };
    let other = |field: &str| Some(text(field)).filter(|text| !text.is_empty());
    resources::add(Resource {
        group: resources::intern(group),
        version: resources::intern(version),
        name,
        singular: text("/singularName"),
        kind: text("/kind"),
        namespaced: one["namespaced"] == true,
        verbs: texts("/verbs"),
        short_names: texts("/shortNames"),
        categories: texts("/categories"),
        storage_version_hash: text("/storageVersionHash"),
        subresource,
        kind_group: other("/group"),
        kind_version: other("/version"),
        ty: None,
        custom: None,
    })
}

/// The headers that tell the other server who is asking, as this server's flags name them by default.
pub fn identity(user: &User) -> Vec<(String, String)> {
    let mut headers = vec![("x-remote-user".to_owned(), user.name.clone())];
    if !user.uid.is_empty() {
        headers.push(("x-remote-uid".to_owned(), user.uid.clone()));
    }
    headers.extend(user.groups.iter().map(|group| ("x-remote-group".to_owned(), group.clone())));
    for (key, values) in &user.extra {
        let key = percent_encoding::utf8_percent_encode(key, percent_encoding::NON_ALPHANUMERIC);
        headers.extend(values.iter().map(|value| (format!("x-remote-extra-{key}").to_lowercase(), value.clone())));
    }
    headers
}

/// Why nothing answers behind an APIService's Service, if that or its EndpointSlices tell: a reason and what is amiss.
pub fn unbacked(reference: &Value, service: Option<&Value>, slices: &[Value]) -> Option<(&'static str, String)> {
    let told = format!("service/{} in {}", meta::text(reference, "/name"), reference["namespace"]);
    let Some(service) = service else { return Some(("ServiceNotFound", format!("{told} is not present"))) };
    if service["spec"]["type"] != "ClusterIP" {
        return None;
    }
    let Some(port) = meta::items(service, "/spec/ports").iter().find(|port| port["port"] == reference["port"]) else {
        return Some(("ServicePortError", format!("{told} is not listening on port {}", reference["port"])));
    };
    if slices.is_empty() {
        return Some(("EndpointsNotFound", format!("cannot find endpointslices for {told}")));
    }
    let name = meta::text(port, "/name");
    let is_ready = |slice: &Value| {
        meta::items(slice, "/ports").iter().any(|port| meta::text(port, "/name") == name)
            && meta::items(slice, "/endpoints").iter().any(|one| one["conditions"]["ready"] != false)
    };
    let why = format!("endpointslices for {told} have no addresses with port name {name:?}");
    (!slices.iter().any(is_ready)).then_some(("MissingEndpoints", why))
}

/// The status of an APIService that does its work, or why not: a reason and what happened. `None` if it says so already.
pub fn status(service: &Value, judged: Result<(), (&str, String)>, now: &str) -> Option<Value> {
    let (status, reason, message) = match judged {
        Ok(()) => ("True", "Passed", "all checks passed".to_owned()),
        Err((reason, message)) => ("False", reason, message),
    };
    let conditions = meta::items(service, "/status/conditions");
    let old = conditions.iter().find(|one| one["type"] == "Available");
    if old.is_some_and(|old| old["status"] == status && old["reason"] == reason && old["message"] == message) {
        return None;
    }
    let since = old.filter(|old| old["status"] == status).map_or(now, |old| meta::text(old, "/lastTransitionTime"));
    let mut all: Vec<Value> = conditions.iter().filter(|one| one["type"] != "Available").cloned().collect();
    all.push(json!({"type": "Available", "status": status, "reason": reason, "message": message, "lastTransitionTime": since}));
    Some(json!({"conditions": all}))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As all of `custom.metrics.k8s.io` are.
    #[test]
    fn subresources_without_their_resource_are_discovered() {
        use crate::discovery::{self, Offer};
        let one = |name: &str| json!({"name": name, "namespaced": true, "kind": "MetricValueList", "verbs": ["get"]});
        let list = json!({"resources": [one("pods/knots"), one("pods/depth")]});
        let found = Listed::default().resources("sea.example", "v1", &list);
        let all = discovery::aggregated(false, "v2", Offer { customs: &found, ..Offer::built_in(&Default::default()) });
        let sea = meta::items(&all, "/items").last().expect("a group");
        let [pods] = meta::items(&sea["versions"][0], "/resources") else { panic!("{sea}") };
        assert_eq!(json!([pods["resource"], pods["responseKind"]["kind"]]), json!(["pods", ""]));
        assert_eq!(meta::items(pods, "/subresources").len(), 2);
    }

    #[test]
    fn another_servers_resources_are_listed_as_it_lists_them() {
        let list = json!({"resources": [
            {"name": "boats", "singularName": "boat", "namespaced": true, "kind": "Boat", "verbs": ["get", "list"], "shortNames": ["bt"]},
            {"name": "boats/scale", "singularName": "", "namespaced": true, "group": "autoscaling", "version": "v1", "kind": "Scale", "verbs": ["get"]}]});
        let found = Listed::default().resources("sea.example", "v1", &list);
        assert_eq!((found[0].name, found[0].singular, found[0].short_names.as_slice()), ("boats", "boat", &["bt"][..]));
        assert_eq!((found[1].subresource, found[1].kind_group), (Some("scale"), Some("autoscaling")));
        let offer = crate::discovery::Offer { config: &Default::default(), customs: &found, remote: &[] };
        let shown = crate::discovery::resource_list("sea.example", "v1", offer).expect("served");
        assert_eq!(shown["resources"][0]["shortNames"], json!(["bt"]));
        assert!(std::ptr::eq(found[0], Listed::default().resources("sea.example", "v1", &list)[0]), "once for all");
    }

    #[test]
    fn what_is_answered_here_stands_beside_the_others() {
        let service = local("autoscaling", "v2", false);
        assert_eq!((meta::name(&service), &service["spec"]["versionPriority"]), ("v2.autoscaling", &json!(30)));
        assert_eq!(first_status(&service)["conditions"][0]["reason"], "Local");
        assert!(!goes_with_definition(&service) && goes_with_definition(&local("example.com", "v1", true)));
        assert_eq!(meta::name(&local("", "v1", false)), "v1.");
    }

    #[test]
    fn the_other_server_is_told_who_asks() {
        let mut user = User::authenticated("ann", ["ops".to_owned()]);
        user.extra.insert("Example.com/scope".to_owned(), vec!["read".to_owned()]);
        let told = identity(&user);
        let told: Vec<(&str, &str)> = told.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let groups = [("x-remote-group", "ops"), ("x-remote-group", "system:authenticated")];
        assert_eq!(told[0], ("x-remote-user", "ann"));
        assert_eq!(told[1..3], groups);
        assert_eq!(told[3], ("x-remote-extra-example%2ecom%2fscope", "read"));
    }

    #[test]
    fn a_service_says_since_when_it_is_there() {
        let mut service = json!({"status": {}});
        let down = || Err(("ServiceNotFound", "no".to_owned()));
        service["status"] = status(&service, down(), "t1").expect("changed");
        assert_eq!(status(&service, down(), "t2"), None);
        service["status"] = status(&service, Ok(()), "t3").expect("changed");
        let condition = &service["status"]["conditions"][0];
        assert_eq!((&condition["status"], &condition["lastTransitionTime"]), (&json!("True"), &json!("t3")));
    }

    #[test]
    fn a_server_that_lists_ever_new_resources_is_heard_only_so_long() {
        let (mut listed, long) = (Listed::default(), "x".repeat(LISTED_BYTES_MAX / 3));
        let mut is_shown = |name: &str| {
            let list = json!({"resources": [{"name": name, "kind": long}]});
            !listed.resources("lake.example", "v1", &list).is_empty()
        };
        assert_eq!(["a", "a", "b", "c", "a"].map(&mut is_shown), [true, true, true, false, true]);
    }
}
