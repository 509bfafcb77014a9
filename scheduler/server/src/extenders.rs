//! Extenders: programs that are asked about pods over HTTP, as kube-scheduler asks them.
//!
//! A request is an object with `Pod` and `Nodes` or `NodeNames`; names of fields count whatever their case, as for Go.
//! Source: scheduler `extender.go`, kube-scheduler `extender/v1/types.go`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures::future::join_all;
use http::{Method, Request};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Client;
use scheduler_core::extension::{Advice, Advisers, Proposal, Question};
use scheduler_core::preemption::Eviction;
use scheduler_core::state::{BindFailure, Seen, uid};
use serde_json::{Value, json};

use crate::config::{ConfigError, Extender};
use crate::write::Outcome;

/// Extenders score up to 10, plugins up to 100.
const SCORE_SCALE: i64 = 10;

/// One, and how it is reached.
#[derive(Clone)]
pub(crate) struct Asked {
    extender: Extender,
    client: Client,
}

/// All of them, in the order in which they are asked.
#[derive(Clone, Default)]
pub(crate) struct Extenders(Arc<[Asked]>);

type Nodes = HashMap<String, Arc<Node>>;

/// Nodes by name and pods by uid as they are stored, for those who don't know them.
#[derive(Default)]
pub(crate) struct Objects {
    nodes: Nodes,
    pods: HashMap<String, Arc<Pod>>,
}

impl Objects {
    /// Keeps what one of the extenders may have to be shown.
    pub(crate) fn see(&mut self, seen: &Seen, extenders: &Extenders) {
        let mut ignorant = extenders.0.iter().filter(|asked| !asked.extender.caches_nodes);
        match seen {
            Seen::Node(node) if ignorant.next().is_some() => {
                self.nodes.insert(node.metadata.name.clone().unwrap_or_default(), Arc::new(Node::clone(node)));
            }
            Seen::Pod(pod) if ignorant.any(|asked| asked.extender.preempt.is_some()) => {
                self.pods.insert(uid(pod).to_owned(), Arc::new(Pod::clone(pod)));
            }
            Seen::NodeGone(name) => drop(self.nodes.remove(name)),
            Seen::PodGone(uid) => drop(self.pods.remove(uid)),
            _ => {}
        }
    }

    /// Those that a question is about.
    pub(crate) fn of(&self, question: &Question) -> Self {
        match question {
            Question::Nodes(names) => {
                let nodes = names.iter().filter_map(|name| Some((name.clone(), self.nodes.get(name)?.clone())));
                Self { nodes: nodes.collect(), ..Self::default() }
            }
            Question::Victims(proposals) => {
                let victims = proposals.iter().flat_map(|proposal| &proposal.eviction.victims);
                let pods = victims.filter_map(|uid| Some((uid.clone(), self.pods.get(uid)?.clone())));
                Self { pods: pods.collect(), ..Self::default() }
            }
        }
    }
}

/// A field by its name, whatever its case.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let named = object.as_object().and_then(|fields| fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)));
    named.map_or(&Value::Null, |(_, value)| value)
}

fn text(object: &Value, name: &str) -> String {
    field(object, name).as_str().unwrap_or_default().to_owned()
}

impl Extenders {
    pub(crate) fn new(extenders: &[Extender]) -> Result<Self, ConfigError> {
        let asked = |(at, extender): (usize, &Extender)| {
            let client = extender.client().map_err(|error| error.within(&format!("extenders[{at}]")))?;
            Ok(Asked { extender: extender.clone(), client })
        };
        extenders.iter().enumerate().map(asked).collect::<Result<Vec<_>, _>>().map(|all| Self(all.into()))
    }

    /// Those who are asked before a decision.
    pub(crate) fn advisers(&self) -> Advisers {
        let those = |advises: fn(&Extender) -> bool| {
            self.0.iter().filter(|asked| advises(&asked.extender)).map(|asked| asked.extender.managed.clone()).collect()
        };
        Advisers {
            of_nodes: those(|extender| extender.filter.is_some() || extender.prioritize.is_some()),
            of_victims: those(|extender| extender.preempt.is_some()),
        }
    }

    /// Who binds a pod, if the scheduler doesn't.
    pub(crate) fn binder(&self, pod: &Pod) -> Option<Asked> {
        let binds = |asked: &&Asked| asked.extender.bind.is_some() && asked.extender.managed.concerns(pod);
        self.0.iter().find(binds).cloned()
    }

    /// What they say to a question about a pod.
    ///
    /// # Errors
    /// Why one that can't be passed over said nothing.
    pub(crate) async fn answer(&self, pod: &Pod, question: Question, objects: &Objects) -> Result<Advice, String> {
        let mut proposals = match question {
            Question::Nodes(names) => return self.advise(pod, names, &objects.nodes).await,
            Question::Victims(proposals) => proposals,
        };
        for asked in self.0.iter().filter(|asked| asked.extender.managed.concerns(pod)) {
            let Some(verb) = asked.extender.preempt.as_ref().filter(|_| !proposals.is_empty()) else { continue };
            match asked.preempt(verb, pod, &proposals, objects).await {
                Ok(left) => proposals = left,
                Err(why) => asked.pass_over(why)?,
            }
        }
        Ok(Advice { proposals, ..Advice::default() })
    }

    async fn advise(&self, pod: &Pod, mut names: Vec<String>, nodes: &Nodes) -> Result<Advice, String> {
        let mut advice = Advice::default();
        let interested: Vec<&Asked> = self.0.iter().filter(|asked| asked.extender.managed.concerns(pod)).collect();
        for asked in &interested {
            let Some(verb) = asked.extender.filter.as_ref().filter(|_| !names.is_empty()) else { continue };
            match asked.filter(verb, pod, &names, nodes).await {
                Ok((left, refused)) => {
                    names = left;
                    advice.refused.extend(refused);
                }
                Err(why) => asked.pass_over(why)?,
            }
        }
        let mut added: BTreeMap<String, i64> = names.iter().map(|name| (name.clone(), 0)).collect();
        if names.len() > 1 {
            let scores = interested.iter().map(|asked| asked.prioritize(pod, &names, nodes));
            for (name, score) in join_all(scores).await.into_iter().flatten() {
                if let Some(sum) = added.get_mut(&name) {
                    *sum = sum.saturating_add(score);
                }
            }
        }
        advice.nodes = added;
        Ok(advice)
    }
}

impl Asked {
    /// It didn't answer, which is a fault unless it may be ignored.
    fn pass_over(&self, why: String) -> Result<(), String> {
        if !self.extender.is_ignorable {
            return Err(why);
        }
        tracing::info!(extender = self.extender.url, why, "an extender doesn't answer and is passed over");
        Ok(())
    }

    async fn send(&self, verb: &str, body: &Value) -> Result<Value, String> {
        let Extender { url, timeout, .. } = &self.extender;
        let request = Request::builder().method(Method::POST).uri(format!("/{verb}"));
        let request =
            request.header(http::header::CONTENT_TYPE, "application/json").body(body.to_string().into_bytes());
        let asked = async {
            let answer = self.client.request_text(request.map_err(|error| error.to_string())?).await;
            serde_json::from_str(&answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
        };
        let answered = tokio::time::timeout(*timeout, asked).await;
        let answered = answered.unwrap_or_else(|_| Err(format!("no answer in {timeout:?}")));
        answered.map_err(|why| format!("extender {url}, {verb}: {why}"))
    }

    fn question(&self, pod: &Pod, names: &[String], nodes: &Nodes) -> Value {
        if self.extender.caches_nodes {
            return json!({"Pod": pod, "Nodes": null, "NodeNames": names});
        }
        let items: Vec<&Node> = names.iter().filter_map(|name| nodes.get(name).map(|node| &**node)).collect();
        json!({"Pod": pod, "Nodes": {"metadata": {}, "items": items}, "NodeNames": null})
    }

    /// Nodes that are left, and why others are out.
    async fn filter(
        &self,
        verb: &str,
        pod: &Pod,
        names: &[String],
        nodes: &Nodes,
    ) -> Result<(Vec<String>, BTreeMap<String, String>), String> {
        let answer = self.send(verb, &self.question(pod, names, nodes)).await?;
        let error = text(&answer, "Error");
        if !error.is_empty() {
            return Err(format!("extender {}, {verb}: {error}", self.extender.url));
        }
        let named = field(&answer, "NodeNames").as_array().filter(|_| self.extender.caches_nodes);
        let left: Vec<String> = match named {
            Some(named) => named.iter().filter_map(|name| name.as_str().map(str::to_owned)).collect(),
            None => {
                let items = field(field(&answer, "Nodes"), "items").as_array();
                items.into_iter().flatten().map(|node| text(&node["metadata"], "name")).collect()
            }
        };
        if let Some(stranger) = left.iter().find(|name| !names.contains(name)) {
            return Err(format!("extender {}, {verb}: node {stranger:?} wasn't asked about", self.extender.url));
        }
        let failed = ["FailedNodes", "FailedAndUnresolvableNodes"].map(|name| field(&answer, name).as_object());
        let why = |(node, why): (&String, &Value)| (node.clone(), why.as_str().unwrap_or_default().to_owned());
        Ok((left, failed.into_iter().flatten().flatten().map(why).collect()))
    }

    /// What is added to nodes' scores; nothing if that can't be had.
    async fn prioritize(&self, pod: &Pod, names: &[String], nodes: &Nodes) -> Vec<(String, i64)> {
        let Some(verb) = &self.extender.prioritize else { return Vec::new() };
        let answer = match self.send(verb, &self.question(pod, names, nodes)).await {
            Ok(answer) => answer,
            Err(why) => {
                tracing::debug!(why, "an extender gives no scores");
                return Vec::new();
            }
        };
        let weight = self.extender.weight.saturating_mul(SCORE_SCALE);
        let score = |one: &Value| (text(one, "Host"), field(one, "Score").as_i64().unwrap_or(0).saturating_mul(weight));
        answer.as_array().into_iter().flatten().map(score).collect()
    }

    /// The proposals that it leaves, with the victims that it names.
    async fn preempt(
        &self,
        verb: &str,
        pod: &Pod,
        proposals: &[Proposal],
        objects: &Objects,
    ) -> Result<Vec<Proposal>, String> {
        let victim = |uid: &String| match objects.pods.get(uid) {
            _ if self.extender.caches_nodes => json!({"UID": uid}),
            Some(pod) => json!(**pod),
            // One that an earlier extender added.
            None => json!({"metadata": {"uid": uid}}),
        };
        let by_node = proposals.iter().map(|Proposal { eviction, violations }| {
            let pods: Value = eviction.victims.iter().map(victim).collect();
            (eviction.node.clone(), json!({"Pods": pods, "NumPDBViolations": violations}))
        });
        let form = if self.extender.caches_nodes { "NodeNameToMetaVictims" } else { "NodeNameToVictims" };
        let answer = self.send(verb, &json!({"Pod": pod, form: by_node.collect::<Value>()})).await?;
        let left = |proposal: &Proposal| {
            let node = proposal.eviction.node.clone();
            let said = field(&answer, "NodeNameToMetaVictims").get(&node)?;
            let victims: BTreeSet<String> =
                field(said, "Pods").as_array()?.iter().map(|pod| text(pod, "UID")).collect();
            let violations = field(said, "NumPDBViolations").as_u64().unwrap_or(0).try_into().ok()?;
            Some(Proposal { eviction: Eviction { node, victims: victims.into_iter().collect() }, violations })
        };
        Ok(proposals.iter().filter_map(left).collect())
    }

    /// Binds a pod. What the node's fence says isn't asked: the extender writes what it likes.
    pub(crate) async fn bind(&self, pod: &Pod, node: &str) -> Outcome {
        let metadata = &pod.metadata;
        let binding =
            json!({"PodName": metadata.name, "PodNamespace": metadata.namespace, "PodUID": metadata.uid, "Node": node});
        let verb = self.extender.bind.as_deref().unwrap_or_default();
        let answer = self.send(verb, &binding).await.map_err(BindFailure::Unanswered)?;
        let error = text(&answer, "Error");
        if error.is_empty() { Ok(None) } else { Err(BindFailure::Failed(error)) }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::Response;
    use kube::client::Body;

    use super::*;

    /// One that refuses node `a`, likes `c` and binds to `c` alone; or doesn't answer.
    async fn answer(request: Request<Body>, is_there: bool) -> Result<Response<Body>, Infallible> {
        let asked = request.into_body().collect_bytes().await.expect("a body");
        let asked: Value = serde_json::from_slice(&asked).expect("JSON");
        let answer = match (&asked["NodeNames"], &asked["Node"]) {
            _ if !is_there => json!({"Error": "busy"}),
            _ if asked["NodeNameToMetaVictims"]["b"]["Pods"] == json!([{"UID": "y"}]) => {
                json!({"nodeNameToMetaVictims": {"b": {"pods": [{"uid": "y"}, {"uid": "z"}], "numPDBViolations": 1}}})
            }
            (_, Value::String(node)) => json!({"error": if node == "c" { "" } else { "elsewhere" }}),
            (Value::Array(names), _) if names.len() == 3 => {
                json!({"nodenames": ["b", "c"], "failedNodes": {"a": "too hot"}})
            }
            _ => json!([{"Host": "c", "Score": 7}, {"host": "b", "score": 1}, {"Host": "x", "Score": 9}]),
        };
        Ok(Response::new(Body::from(answer.to_string().into_bytes())))
    }

    fn extenders(is_there: bool, is_ignorable: bool) -> Extenders {
        let service = tower::service_fn(move |request| answer(request, is_there));
        let extender = Extender {
            url: "http://x".to_owned(),
            filter: Some("filter".to_owned()),
            prioritize: Some("prioritize".to_owned()),
            preempt: Some("preempt".to_owned()),
            bind: Some("bind".to_owned()),
            weight: 2,
            caches_nodes: true,
            is_ignorable,
            ..Extender::default()
        };
        Extenders([Asked { extender, client: Client::new(service, "default") }].into())
    }

    #[tokio::test]
    async fn one_refuses_prefers_and_binds() {
        let pod = Pod { spec: Some(k8s_openapi::api::core::v1::PodSpec::default()), ..Pod::default() };
        let (all, names) = (extenders(true, false), ["a", "b", "c"].map(str::to_owned).to_vec());
        let advice = all.advise(&pod, names, &Nodes::new()).await.expect("an answer");
        assert_eq!(advice.nodes, BTreeMap::from([("b".to_owned(), 20), ("c".to_owned(), 140)]));
        assert_eq!(advice.refused, BTreeMap::from([("a".to_owned(), "too hot".to_owned())]));
        let binder = all.binder(&pod).expect("it binds");
        assert_eq!(binder.bind(&pod, "c").await, Ok(None));
        assert_eq!(binder.bind(&pod, "b").await, Err(BindFailure::Failed("elsewhere".to_owned())));
    }

    #[tokio::test]
    async fn one_drops_a_proposal_and_adds_a_victim() {
        let pod = Pod { spec: Some(k8s_openapi::api::core::v1::PodSpec::default()), ..Pod::default() };
        let proposal = |node: &str, victims: &str, violations| {
            let victims = victims.split(' ').map(str::to_owned).collect();
            Proposal { eviction: Eviction { node: node.to_owned(), victims }, violations }
        };
        let question = Question::Victims(vec![proposal("a", "x", 0), proposal("b", "y", 0)]);
        let advice = extenders(true, false).answer(&pod, question, &Objects::default()).await.expect("an answer");
        assert_eq!(advice.proposals, [proposal("b", "y z", 1)]);
    }

    /// Over a real connection, with a path before the verb.
    #[tokio::test]
    async fn one_is_found_by_its_url() {
        let router = axum::Router::new().route(
            "/scheduler/filter",
            axum::routing::post(async || r#"{"Nodes": {"items": [{"metadata": {"name": "b"}}]}}"#),
        );
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/scheduler/", listener.local_addr().expect("bound"));
        tokio::spawn(axum::serve(listener, router).into_future());
        let (filter, timeout) = (Some("filter".to_owned()), std::time::Duration::from_secs(5));
        let all = Extenders::new(&[Extender { url, filter, timeout, ..Extender::default() }]).expect("a client");
        let pod = Pod { spec: Some(k8s_openapi::api::core::v1::PodSpec::default()), ..Pod::default() };
        let names = ["a", "b"].map(str::to_owned).to_vec();
        let advice = all.advise(&pod, names, &Nodes::new()).await.expect("an answer");
        assert_eq!(advice.nodes, BTreeMap::from([("b".to_owned(), 0)]));
    }

    #[tokio::test]
    async fn one_that_fails_is_passed_over_only_if_it_may() {
        let pod = Pod { spec: Some(k8s_openapi::api::core::v1::PodSpec::default()), ..Pod::default() };
        let advise =
            async |is_ignorable| extenders(false, is_ignorable).advise(&pod, vec!["a".to_owned()], &Nodes::new()).await;
        assert_eq!(advise(true).await.map(|advice| advice.nodes.len()), Ok(1));
        assert_eq!(advise(false).await.expect_err("it says so"), "extender http://x, filter: busy");
    }
}
