//! What a request path names: a resource, an object, a subresource.
//!
//! Kubernetes' paths have one shape, `/{api/v1|apis/GROUP/VERSION}[/namespaces/NS]/RESOURCE[/NAME[/SUB[/REST]]]`,
//! with one irregularity: `/api/v1/namespaces/NAME[/SUB]` names a namespace itself.
//! Source: apiserver `pkg/endpoints/request/requestinfo.go`.

use crate::options::Query;

/// A path that names API resources. Strings are percent-decoded by the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourcePath {
    /// API group; empty for core.
    pub group: String,
    /// API version, such as `v1`.
    pub version: String,
    /// Namespace, if the path has a place for one. That may be empty, which is all of them for who lists or watches.
    pub namespace: Option<String>,
    /// Plural resource name.
    pub resource: String,
    /// Object name; absent for collections.
    pub name: Option<String>,
    /// Subresource, such as `status`.
    pub subresource: Option<String>,
    /// What follows `proxy/`: the path to ask there. In a named group, what follows any subresource.
    pub rest: String,
    /// Whether it begins with `watch/`, the older way to ask for one.
    pub is_watch: bool,
}

impl ResourcePath {
    /// The verb of a request for it, as discovery, authorization and metrics call it.
    pub fn verb(&self, method: &str, query: &Query) -> &'static str {
        match (method, self.name.is_some()) {
            ("GET", _) if self.is_watch => "watch",
            _ if self.is_watch => "unknown",
            ("GET" | "HEAD", true) => "get",
            ("GET" | "HEAD", false) if query.flag("watch") => "watch",
            ("GET" | "HEAD", false) => "list",
            ("POST", _) => "create",
            ("PUT", true) => "update",
            ("PATCH", true) => "patch",
            ("DELETE", true) => "delete",
            ("DELETE", false) => "deletecollection",
            _ => "unknown",
        }
    }
}

/// Subresources that stand directly under `/namespaces/NAME`.
const NAMESPACE_SUBRESOURCES: [&str; 2] = ["status", "finalize"];

/// Reads a path; `None` if it doesn't name a resource.
pub fn parse(path: &str) -> Option<ResourcePath> {
    let mut parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let (group, version) = match *parts.first()? {
        "api" if parts.len() >= 3 => {
            let version = parts[1];
            parts.drain(..2);
            (String::new(), version.to_owned())
        }
        "apis" if parts.len() >= 4 && !parts[1].is_empty() => {
            let (group, version) = (parts[1].to_owned(), parts[2].to_owned());
            parts.drain(..3);
            (group, version)
        }
        _ => return None,
    };
    let is_watch = parts[0] == "watch" && parts.len() > 1;
    parts.drain(..usize::from(is_watch));
    let mut namespace = None;
    // A namespace's own path may end with a slash, as any other.
    let is_below = |part: &&str| !part.is_empty() && !NAMESPACE_SUBRESOURCES.contains(part);
    if parts[0] == "namespaces" && parts.get(2).is_some_and(is_below) {
        namespace = Some(parts[1].to_owned());
        parts.drain(..2);
    }
    let mut rest = String::new();
    // An aggregated server may have more behind any subresource.
    if parts.get(2).is_some_and(|sub| *sub == "proxy" || !(group.is_empty() || sub.is_empty())) {
        rest = parts.split_off(3).join("/");
    }
    if parts.last() == Some(&"") {
        parts.pop();
    }
    let is_nameless = version.is_empty() || parts.contains(&"");
    if is_nameless || !(1..=3 - usize::from(is_watch)).contains(&parts.len()) {
        return None;
    }
    Some(ResourcePath {
        group,
        version,
        namespace,
        resource: parts[0].to_owned(),
        name: parts.get(1).map(|s| (*s).to_owned()),
        subresource: parts.get(2).map(|s| (*s).to_owned()),
        rest,
        is_watch,
    })
}

#[cfg(test)]
mod tests {
    use super::parse;
    use expect_test::expect;

    #[test]
    fn paths_name_what_kubernetes_says() {
        let mut out = String::new();
        for path in [
            "/api/v1/pods",
            "/api/v1/namespaces",
            "/api/v1/namespaces/a",
            "/api/v1/namespaces/a/finalize",
            "/api/v1/namespaces/a/pods",
            "/api/v1/namespaces/a/pods/p",
            "/api/v1/namespaces/a/pods/p/log",
            "/apis/apps/v1/namespaces/a/deployments/d/scale",
            "/apis/rbac.authorization.k8s.io/v1/clusterroles/x",
            "/api/v1",
            "/apis/apps/v1",
            "/api/v1//pods",
            "/api/v1/namespaces//pods",
            "/api/v1/namespaces//status",
            "/api/v1/namespaces/a/pods/p/exec/more",
            "/api/v1/nodes/n/",
            "/apis//v1/things",
            "/api/v1/namespaces/a/services/https:web:/proxy/x//y/",
        ] {
            let shown = match parse(path) {
                None => "-".to_owned(),
                Some(p) => format!(
                    "{}/{} ns={} {} {} {} {}",
                    p.group,
                    p.version,
                    p.namespace.unwrap_or_default(),
                    p.resource,
                    p.name.unwrap_or_default(),
                    p.subresource.unwrap_or_default(),
                    p.rest
                ),
            };
            out.push_str(&format!("{path}: {}\n", shown.trim_end()));
        }
        expect![[r#"
            /api/v1/pods: /v1 ns= pods
            /api/v1/namespaces: /v1 ns= namespaces
            /api/v1/namespaces/a: /v1 ns= namespaces a
            /api/v1/namespaces/a/finalize: /v1 ns= namespaces a finalize
            /api/v1/namespaces/a/pods: /v1 ns=a pods
            /api/v1/namespaces/a/pods/p: /v1 ns=a pods p
            /api/v1/namespaces/a/pods/p/log: /v1 ns=a pods p log
            /apis/apps/v1/namespaces/a/deployments/d/scale: apps/v1 ns=a deployments d scale
            /apis/rbac.authorization.k8s.io/v1/clusterroles/x: rbac.authorization.k8s.io/v1 ns= clusterroles x
            /api/v1: -
            /apis/apps/v1: -
            /api/v1//pods: -
            /api/v1/namespaces//pods: /v1 ns= pods
            /api/v1/namespaces//status: -
            /api/v1/namespaces/a/pods/p/exec/more: -
            /api/v1/nodes/n/: /v1 ns= nodes n
            /apis//v1/things: -
            /api/v1/namespaces/a/services/https:web:/proxy/x//y/: /v1 ns=a services https:web: proxy x//y/
        "#]]
        .assert_eq(&out);
    }
}
