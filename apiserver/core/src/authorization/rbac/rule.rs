//! One rule of a role: what it allows, and whether it covers another.

use std::fmt;

use serde_json::{Map, Value, json};

use crate::authorization::Attributes;
use crate::meta;

/// What a role allows: verbs on resources, or on paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rule {
    /// Such as `get`; `*` for all.
    pub verbs: Vec<String>,
    /// API groups; the core group is the empty string, `*` all.
    pub groups: Vec<String>,
    /// Such as `pods`, `pods/log`, `*/scale`; `*` for all.
    pub resources: Vec<String>,
    /// Names of objects; none: all.
    pub names: Vec<String>,
    /// Paths; `*` at the end stands for the rest.
    pub urls: Vec<String>,
}

fn has(list: &[String], one: &str) -> bool {
    list.iter().any(|known| known == one)
}

fn has_all(list: &[String], wanted: &[String]) -> bool {
    has(list, "*") || wanted.iter().all(|one| has(list, one))
}

/// Whether a resource such as `pods/log` is among those listed.
fn has_resource(list: &[String], wanted: &str) -> bool {
    let subresource = wanted.split_once('/').map(|(_, sub)| sub);
    list.iter().any(|known| {
        known == "*" || known == wanted || subresource.is_some_and(|sub| known.strip_prefix("*/") == Some(sub))
    })
}

/// The same of one that is wanted. It costs no more than `known` is long: the parts of a review may have megabytes.
fn is_resource(known: &str, wanted: &Attributes<'_>) -> bool {
    if known == "*" || wanted.subresource.is_empty() {
        return known == "*" || known == wanted.resource;
    }
    let resource = known.strip_suffix(wanted.subresource).and_then(|rest| rest.strip_suffix('/'));
    resource.is_some_and(|resource| resource == "*" || resource == wanted.resource)
}

fn has_url(list: &[String], wanted: &str) -> bool {
    list.iter().any(|known| known == wanted || known.ends_with('*') && wanted.starts_with(known.trim_end_matches('*')))
}

impl Rule {
    /// The rules of a Role or ClusterRole.
    pub fn all_of(role: &Value) -> Vec<Self> {
        meta::items(role, "/rules").iter().map(Self::of).collect()
    }

    fn of(rule: &Value) -> Self {
        let list = |field: &str| {
            let items = rule.get(field).and_then(Value::as_array).into_iter().flatten();
            items.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        Self {
            verbs: list("verbs"),
            groups: list("apiGroups"),
            resources: list("resources"),
            names: list("resourceNames"),
            urls: list("nonResourceURLs"),
        }
    }

    /// As the API has it; lists without elements are left out.
    pub fn to_json(&self) -> Value {
        let mut out = Map::new();
        out.insert("verbs".to_owned(), json!(self.verbs));
        let lists = [
            ("apiGroups", &self.groups),
            ("resources", &self.resources),
            ("resourceNames", &self.names),
            ("nonResourceURLs", &self.urls),
        ];
        for (field, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
            out.insert(field.to_owned(), json!(list));
        }
        out.into()
    }

    /// Whether it is about paths.
    pub fn is_of_paths(&self) -> bool {
        !self.urls.is_empty()
    }

    /// Whether it allows what is wanted.
    pub fn allows(&self, wanted: &Attributes<'_>) -> bool {
        let verb = has(&self.verbs, "*") || has(&self.verbs, wanted.verb);
        if !wanted.path.is_empty() {
            return verb && has_url(&self.urls, wanted.path);
        }
        verb && (has(&self.groups, "*") || has(&self.groups, wanted.group))
            && self.resources.iter().any(|known| is_resource(known, wanted))
            && (self.names.is_empty() || has(&self.names, &wanted.name))
    }

    /// Elements of all its lists.
    pub(super) fn words(&self) -> impl Iterator<Item = &String> {
        [&self.verbs, &self.groups, &self.resources, &self.names, &self.urls].into_iter().flatten()
    }

    /// What it takes in memory, about.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.words().map(|word| size_of::<String>() + word.len()).sum::<usize>()
    }

    /// How many rules its [breakdown](Self::breakdown) has.
    pub(super) fn singles(&self) -> usize {
        let objects = [self.groups.len(), self.resources.len(), self.names.len().max(1)];
        objects
            .into_iter()
            .fold(1, usize::saturating_mul)
            .saturating_add(self.urls.len())
            .saturating_mul(self.verbs.len())
    }

    /// The same in rules of one verb, group, resource and name, or of one verb and path each.
    pub fn breakdown(&self) -> impl Iterator<Item = Rule> {
        // One at a time: a rule of a few KiB has billions.
        self.verbs.iter().flat_map(move |verb| {
            let of_verb = move || Rule { verbs: vec![verb.clone()], ..Rule::default() };
            let of_paths = self.urls.iter().map(move |url| Rule { urls: vec![url.clone()], ..of_verb() });
            let kinds =
                self.groups.iter().flat_map(|group| self.resources.iter().map(move |resource| (group, resource)));
            of_paths.chain(kinds.flat_map(move |(group, resource)| {
                let names = self.names.chunks(1).chain(self.names.is_empty().then_some(&[][..]));
                names.map(move |names| Rule {
                    groups: vec![group.clone()],
                    resources: vec![resource.clone()],
                    names: names.to_vec(),
                    ..of_verb()
                })
            }))
        })
    }

    /// Whether whoever has this rule has all that another gives.
    pub(in crate::authorization) fn covers(&self, other: &Rule) -> bool {
        // Among names `*` is a name like any other.
        let has_names = !other.names.is_empty() && other.names.iter().all(|name| has(&self.names, name));
        has_all(&self.verbs, &other.verbs)
            && has_all(&self.groups, &other.groups)
            && other.resources.iter().all(|resource| has_resource(&self.resources, resource))
            && other.urls.iter().all(|url| has_url(&self.urls, url))
            && (self.names.is_empty() || has_names)
    }
}

/// Single rules that differ in their verbs alone, put together.
pub(super) fn compact(single: impl Iterator<Item = Rule>) -> Vec<Rule> {
    let mut out: Vec<Rule> = Vec::new();
    for rule in single {
        let same = |known: &&mut Rule| {
            (&known.groups, &known.resources, &known.names, &known.urls)
                == (&rule.groups, &rule.resources, &rule.names, &rule.urls)
        };
        match out.iter_mut().find(same) {
            Some(known) => known.verbs.extend(rule.verbs),
            None => out.push(rule),
        }
    }
    out
}

/// As Kubernetes' refusals show it: `{APIGroups:[""], Resources:["pods"], Verbs:["get" "list"]}`.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [
            ("APIGroups", &self.groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.urls),
            ("ResourceNames", &self.names),
            ("Verbs", &self.verbs),
        ];
        let shown = |list: &Vec<String>| list.iter().map(|one| format!("{one:?}")).collect::<Vec<_>>().join(" ");
        let parts: Vec<String> = lists
            .into_iter()
            .filter(|(_, list)| !list.is_empty())
            .map(|(name, list)| format!("{name}:[{}]", shown(list)))
            .collect();
        write!(f, "{{{}}}", parts.join(", "))
    }
}
