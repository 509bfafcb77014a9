//! The roles and bindings of a new cluster: each right that they give, and to whom.

use apiserver_core::authorization::rbac::Rule;
use apiserver_core::meta;
use serde_json::Value;

use super::answer::Facts;
use super::{Answers, Server};

pub(super) async fn answers(server: &Server) -> Answers {
    let mut answers = Answers::new();
    for resource in ["clusterroles", "clusterrolebindings", "roles", "rolebindings"] {
        let list = server.json("GET", &format!("/apis/rbac.authorization.k8s.io/v1/{resource}"), &Value::Null).await;
        for object in meta::items(&list.body, "/items") {
            let rights = Rule::all_of(object).iter().flat_map(Rule::breakdown).collect::<Vec<_>>();
            let mut facts: Facts = rights.iter().map(ToString::to_string).collect();
            facts.extend(meta::items(object, "/subjects").iter().map(Value::to_string));
            facts.extend(
                ["/roleRef", "/aggregationRule", "/metadata/labels"]
                    .iter()
                    .filter_map(|at| object.pointer(at))
                    .map(Value::to_string),
            );
            answers.insert(format!("{resource} {}/{}", meta::namespace(object), meta::name(object)), facts);
        }
    }
    answers
}
