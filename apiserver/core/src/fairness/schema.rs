//! FlowSchemas and priority levels: which requests count alike, and what each level may do.
//!
//! Source: apiserver `pkg/util/flowcontrol/{rule,apf_controller}.go`, `pkg/apis/flowcontrol/bootstrap/default.go`.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde_json::{Value, json};

use super::{Limits, Turn};
use crate::authorization::Attributes;
use crate::meta;
use crate::user::User;

/// The API group of both kinds.
pub const GROUP: &str = "flowcontrol.apiserver.k8s.io";
const API_VERSION: &str = "flowcontrol.apiserver.k8s.io/v1";
/// Where requests go that no schema means.
const REST: &str = "catch-all";

/// What sorts requests.
#[derive(Debug, Default)]
pub struct Schemas {
    /// FlowSchemas by name.
    schemas: BTreeMap<String, Value>,
    /// PriorityLevelConfigurations by name.
    levels: BTreeMap<String, Value>,
    /// Names of schemas, the first that means a request counts.
    order: Vec<(i64, String)>,
    version: u64,
}

fn number(object: &Value, path: &str, default: i64) -> i64 {
    meta::at(object, path).and_then(Value::as_i64).unwrap_or(default)
}

fn lists(rule: &Value, field: &str, wanted: &str) -> bool {
    rule[field].as_array().into_iter().flatten().any(|one| one == "*" || one == wanted)
}

fn is_subject(subject: &Value, user: &User) -> bool {
    let name = |path: &str| meta::text(subject, path);
    match name("/kind") {
        "User" => matches!(name("/user/name"), all if all == "*" || all == user.name),
        "Group" => name("/group/name") == "*" || user.groups.iter().any(|group| group == name("/group/name")),
        "ServiceAccount" => {
            let account = user.name.strip_prefix("system:serviceaccount:").and_then(|account| account.split_once(':'));
            let (namespace, account_name) = (name("/serviceAccount/namespace"), name("/serviceAccount/name"));
            account.is_some_and(|(ns, account)| ns == namespace && (account_name == "*" || account_name == account))
        }
        _ => false,
    }
}

fn is_meant(rules: &Value, user: &User, wanted: &Attributes<'_>) -> bool {
    let of_resource = |rule: &Value| {
        let is_placed = match wanted.namespace {
            "" => rule["clusterScope"] == true,
            namespace => lists(rule, "namespaces", namespace),
        };
        is_placed
            && lists(rule, "verbs", wanted.verb)
            && lists(rule, "apiGroups", wanted.group)
            && lists(rule, "resources", &wanted.qualified_resource())
    };
    let of_path = |rule: &Value| {
        // Unlike in a role, one without a star means all below it too.
        let is_url = |url: &str| {
            let start = url.strip_suffix('*').unwrap_or(url);
            let rest = wanted.path.strip_prefix(start);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || start.ends_with('/'))
        };
        let urls = rule["nonResourceURLs"].as_array().into_iter().flatten().filter_map(Value::as_str);
        lists(rule, "verbs", wanted.verb) && urls.into_iter().any(is_url)
    };
    meta::items(rules, "/subjects").iter().any(|subject| is_subject(subject, user))
        && if wanted.path.is_empty() {
            meta::items(rules, "/resourceRules").iter().any(of_resource)
        } else {
            meta::items(rules, "/nonResourceRules").iter().any(of_path)
        }
}

impl Schemas {
    /// Takes in an object, or that it is gone.
    pub fn set(&mut self, resource: &str, name: &str, object: Option<Value>) {
        let kind = if resource == "flowschemas" { &mut self.schemas } else { &mut self.levels };
        match object {
            Some(object) => kind.insert(name.to_owned(), object),
            None => kind.remove(name),
        };
        let precedence = |schema: &Value| number(schema, "/spec/matchingPrecedence", 1000);
        self.order = self.schemas.iter().map(|(name, schema)| (precedence(schema), name.clone())).collect();
        self.order.sort();
        self.version = BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.levels);
    }

    /// Changes with the levels. It is made of them, not counted: after a gap in their changes all are taken in anew.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whose turn a request is.
    pub fn turn(&self, user: &User, wanted: &Attributes<'_>) -> Turn {
        let schemas = self.order.iter().filter_map(|(_, name)| Some((name, self.schemas.get(name)?)));
        // One whose level isn't there would bound nobody.
        let means = |schema: &Value| {
            meta::items(schema, "/spec/rules").iter().any(|rules| is_meant(rules, user, wanted))
                && self.levels.contains_key(meta::text(schema, "/spec/priorityLevelConfiguration/name"))
        };
        let Some((name, schema)) = schemas.into_iter().find(|(_, schema)| means(schema)) else {
            return Turn { level: REST.to_owned(), flow: String::new() };
        };
        let apart = match meta::text(schema, "/spec/distinguisherMethod/type") {
            "ByUser" => user.name.as_str(),
            "ByNamespace" => wanted.namespace,
            _ => "",
        };
        let level = meta::text(schema, "/spec/priorityLevelConfiguration/name").to_owned();
        Turn { level, flow: format!("{name}/{apart}") }
    }

    /// The uids of a turn's schema and level, by which a client is told of them.
    pub fn uids(&self, turn: &Turn) -> [&str; 2] {
        [self.schemas.get(turn.schema()), self.levels.get(&turn.level)].map(|object| object.map_or("", meta::uid))
    }

    /// Whether there are a schema and a level of these names.
    pub fn has(&self, schema: &str, level: &str) -> bool {
        self.schemas.contains_key(schema) && self.levels.contains_key(level)
    }

    /// What each level may do if there are so many seats: each has its shares of them.
    pub fn limits(&self, seats: u32) -> BTreeMap<String, Limits> {
        let shares = |level: &Value| number(level, "/spec/limited/nominalConcurrencyShares", 30).max(0);
        let is_exempt = |level: &Value| meta::text(level, "/spec/type") == "Exempt";
        let all: i64 = self.levels.values().filter(|level| !is_exempt(level)).map(shares).sum::<i64>().max(1);
        let part = |whole: i64, part: i64, of: i64| u32::try_from((whole * part + of - 1) / of.max(1)).unwrap_or(0);
        let limits = |level: &Value| {
            if is_exempt(level) {
                return Limits::default();
            }
            let own = part(i64::from(seats), shares(level), all);
            let queuing = meta::at(level, "/spec/limited/limitResponse/queuing");
            let of = |path: &str, default: i64| {
                let number = queuing.map_or(0, |queuing| number(queuing, path, default)).clamp(0, 10_000);
                usize::try_from(number).unwrap_or(0)
            };
            let length = of("/queueLengthLimit", 50);
            Limits {
                seats: Some(own),
                lends: part(own.into(), number(level, "/spec/limited/lendablePercent", 0).clamp(0, 100), 100).min(own),
                borrows: level["spec"]["limited"]["borrowingLimitPercent"]
                    .as_i64()
                    .map(|percent| part(own.into(), percent, 100)),
                waits_of_flow: length * of("/handSize", 8),
                waits: length * of("/queues", 64),
            }
        };
        self.levels.iter().map(|(name, level)| (name.clone(), limits(level))).collect()
    }
}

/// Name, shares, percentage that is lent, queues, hand size.
const LEVELS: [(&str, i64, i64, i64, i64); 7] = [
    ("catch-all", 5, 0, 0, 0),
    ("global-default", 20, 50, 128, 6),
    ("leader-election", 10, 0, 16, 4),
    ("node-high", 40, 25, 64, 6),
    ("system", 30, 33, 64, 6),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
];

/// Everything a new cluster has, as (resource, object).
pub fn defaults() -> Vec<(&'static str, Value)> {
    let level = |name: &str, spec: Value| {
        let metadata = json!({"name": name});
        let kind = "PriorityLevelConfiguration";
        (
            "prioritylevelconfigurations",
            json!({"kind": kind, "apiVersion": API_VERSION, "metadata": metadata, "spec": spec}),
        )
    };
    let limited = |&(name, shares, lent, queues, hand): &(&str, i64, i64, i64, i64)| {
        let response = match queues {
            0 => json!({"type": "Reject"}),
            _ => json!({"type": "Queue", "queuing": {"queues": queues, "handSize": hand, "queueLengthLimit": 50}}),
        };
        let limits = json!({"nominalConcurrencyShares": shares, "lendablePercent": lent, "limitResponse": response});
        level(name, json!({"type": "Limited", "limited": limits}))
    };
    let exempt = json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}});
    let mut all = vec![level("exempt", exempt)];
    all.extend(LEVELS.iter().map(limited));
    all.extend(schemas());
    all
}

fn schemas() -> Vec<(&'static str, Value)> {
    let group = |name: &str| json!({"kind": "Group", "group": {"name": name}});
    let user = |name: &str| json!({"kind": "User", "user": {"name": name}});
    let account =
        |name: &str| json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": "kube-system", "name": name}});
    let anything =
        || json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true, "namespaces": ["*"]}]);
    let any_path = || json!([{"verbs": ["*"], "nonResourceURLs": ["*"]}]);
    let on = |verbs: Value, group: &str, resources: Value, is_cluster: bool| {
        let mut rule = json!({"verbs": verbs, "apiGroups": [group], "resources": resources});
        if is_cluster {
            rule["clusterScope"] = true.into();
        }
        rule["namespaces"] = json!(["*"]);
        rule
    };
    let keep = || json!(["get", "create", "update"]);
    let leases = || json!([on(keep(), "coordination.k8s.io", json!(["leases"]), false)]);
    let everyone = || vec![group("system:unauthenticated"), group("system:authenticated")];
    let schema = |name: &str,
                  precedence: i64,
                  level: &str,
                  by: &str,
                  subjects: Vec<Value>,
                  resources: Value,
                  paths: Value| {
        let mut rules = json!({"subjects": subjects});
        for (field, list) in [("resourceRules", resources), ("nonResourceRules", paths)] {
            if !list.is_null() {
                rules[field] = list;
            }
        }
        let mut spec =
            json!({"priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence, "rules": [rules]});
        if !by.is_empty() {
            spec["distinguisherMethod"] = json!({"type": by});
        }
        (
            "flowschemas",
            json!({"kind": "FlowSchema", "apiVersion": API_VERSION, "metadata": {"name": name}, "spec": spec}),
        )
    };
    let managers = || vec![user("system:kube-controller-manager"), user("system:kube-scheduler"), account("*")];
    let nodes = json!([
        on(json!(["*"]), "", json!(["nodes", "nodes/status"]), true),
        on(json!(["*"]), "coordination.k8s.io", json!(["leases"]), false)
    ]);
    let health = json!([{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}]);
    let endpoints = json!([on(keep(), "", json!(["endpoints"]), false)]);
    let none = || Value::Null;
    vec![
        schema("exempt", 1, "exempt", "", vec![group("system:masters")], anything(), any_path()),
        schema("probes", 2, "exempt", "", everyone(), none(), health),
        schema("system-leader-election", 100, "leader-election", "ByUser", managers(), leases(), none()),
        schema(
            "endpoint-controller",
            150,
            "workload-high",
            "ByUser",
            vec![
                user("system:kube-controller-manager"),
                account("endpoint-controller"),
                account("endpointslicemirroring-controller"),
            ],
            endpoints,
            none(),
        ),
        schema("workload-leader-election", 200, "leader-election", "ByUser", vec![account("*")], leases(), none()),
        schema("system-node-high", 400, "node-high", "ByUser", vec![group("system:nodes")], nodes, none()),
        schema("system-nodes", 500, "system", "ByUser", vec![group("system:nodes")], anything(), any_path()),
        schema(
            "kube-controller-manager",
            800,
            "workload-high",
            "ByNamespace",
            vec![user("system:kube-controller-manager")],
            anything(),
            any_path(),
        ),
        schema(
            "kube-scheduler",
            800,
            "workload-high",
            "ByNamespace",
            vec![user("system:kube-scheduler")],
            anything(),
            any_path(),
        ),
        schema(
            "kube-system-service-accounts",
            900,
            "workload-high",
            "ByNamespace",
            vec![account("*")],
            anything(),
            any_path(),
        ),
        schema(
            "service-accounts",
            9000,
            "workload-low",
            "ByUser",
            vec![group("system:serviceaccounts")],
            anything(),
            any_path(),
        ),
        schema("global-default", 9900, "global-default", "ByUser", everyone(), anything(), any_path()),
        schema("catch-all", 10_000, "catch-all", "ByUser", everyone(), anything(), any_path()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Query;
    use crate::request;

    fn defaults_taken() -> Schemas {
        let mut schemas = Schemas::default();
        for (resource, object) in defaults() {
            schemas.set(resource, meta::name(&object), Some(object.clone()));
        }
        schemas
    }

    #[test]
    fn requests_are_sorted_as_upstream_sorts_them() {
        let schemas = defaults_taken();
        let turn = |user: &User, method: &str, path: &str| {
            let place = request::parse(path);
            let query = Query::default();
            let wanted = place.as_ref().map_or_else(
                || Attributes::of_path("get", path),
                |place| Attributes::of_request(method, place, &query),
            );
            let turn = schemas.turn(user, &wanted);
            format!("{} {}", turn.level, turn.flow)
        };
        let node = User::authenticated("system:node:a", ["system:nodes".to_owned()]);
        let pods = "/api/v1/namespaces/n/pods";
        assert_eq!(turn(&node, "GET", pods), "system system-nodes/system:node:a");
        assert_eq!(turn(&node, "PATCH", "/api/v1/nodes/a/status"), "node-high system-node-high/system:node:a");
        let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/a";
        assert_eq!(turn(&node, "PUT", lease), "node-high system-node-high/system:node:a");
        let account = User::of_service_account("kube-system", "dns", "");
        assert_eq!(turn(&account, "GET", pods), "workload-high kube-system-service-accounts/n");
        let account = User::of_service_account("shop", "web", "");
        assert_eq!(turn(&account, "GET", pods), "workload-low service-accounts/system:serviceaccount:shop:web");
        assert_eq!(turn(&User::authenticated("eve", []), "GET", pods), "global-default global-default/eve");
        assert_eq!(turn(&User::authenticated("eve", []), "GET", "/livez"), "exempt probes/");
    }

    #[test]
    fn levels_have_their_shares() {
        let limits = defaults_taken().limits(600);
        assert_eq!(limits["exempt"], Limits::default());
        // 100 of 245 shares.
        let low = Limits { seats: Some(245), lends: 221, borrows: None, waits_of_flow: 300, waits: 6400 };
        assert_eq!(limits["workload-low"], low);
        assert_eq!((limits["catch-all"].seats, limits["catch-all"].waits), (Some(13), 0));
    }

    #[test]
    fn levels_that_were_read_anew_are_told_from_as_many_others() {
        let version = |shares: i64| {
            let (mut schemas, level) =
                (Schemas::default(), json!({"spec": {"limited": {"nominalConcurrencyShares": shares}}}));
            schemas.set("prioritylevelconfigurations", "a", Some(level));
            schemas.version()
        };
        assert_ne!(version(1), version(2));
    }

    #[test]
    fn a_schema_means_what_is_below_its_paths_if_its_level_is_there() {
        let level = |of_schema: &str, path: &str| {
            let rules = json!([{"subjects": [{"kind": "User", "user": {"name": "eve"}}],
                "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["/apis"]}]}]);
            let spec =
                json!({"matchingPrecedence": 3, "priorityLevelConfiguration": {"name": of_schema}, "rules": rules});
            let mut schemas = defaults_taken();
            schemas.set("flowschemas", "eve", Some(json!({"spec": spec})));
            schemas.turn(&User::authenticated("eve", []), &Attributes::of_path("get", path)).level
        };
        assert_eq!(["/apis", "/apis/apps", "/apisx"].map(|path| level(REST, path)), [REST, REST, "global-default"]);
        assert_eq!(level("typo", "/apis"), "global-default");
    }
}
