//! Autoscalers: what their targets want and what pods use has to be asked for.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use api::selector::labels::Selector;
use controllers_core::Write;
use controllers_core::autoscaler::{self, EVERY, Memory, Observed, Question, Scale};
use controllers_core::queue::Key;
use http::Request;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use serde_json::Value;

use crate::cache::Cache;
use crate::execute::{ExecuteError, Writer, execute, has_code};
use crate::kinds::Kinds;
use crate::names::{self, escaped};
use crate::owner::Worked;

/// An autoscaler may name thousands.
const METRICS_AT_ONCE: usize = 8;

/// What is remembered of autoscalers, by their UIDs. One is looked at once at a time.
#[derive(Clone, Default)]
pub(crate) struct Memories {
    decisions: Arc<Mutex<HashMap<String, Memory>>>,
    claims: Arc<Mutex<HashMap<String, Claim>>>,
}

/// Which pods an autoscaler's target had when it was last looked at.
struct Claim {
    namespace: String,
    name: String,
    selector: Selector,
}

impl Memories {
    /// Forgets those that are gone.
    pub(crate) fn keep(&self, autoscalers: &[Arc<HorizontalPodAutoscaler>]) {
        let there = HashSet::<&String>::from_iter(autoscalers.iter().filter_map(|one| one.metadata.uid.as_ref()));
        self.decisions.lock().retain(|uid, _| there.contains(uid));
        self.claims.lock().retain(|uid, _| there.contains(uid));
    }

    /// Notes by what an autoscaler selects these pods, and names the others that select any of them.
    fn claim(&self, by: &ObjectMeta, selector: Option<Selector>, pods: &[Arc<Pod>]) -> Vec<String> {
        let [uid, namespace, name] = [&by.uid, &by.namespace, &by.name].map(|text| text.clone().unwrap_or_default());
        let mut claims = self.claims.lock();
        claims.remove(&uid);
        let mut labels = Vec::from_iter(pods.iter().filter_map(|pod| pod.metadata.labels.as_ref()));
        labels.dedup();
        let is_rival = |other: &&Claim| {
            other.namespace == namespace && other.name != name && labels.iter().any(|one| other.selector.matches(one))
        };
        let mut rivals = Vec::from_iter(claims.values().filter(is_rival).map(|other| other.name.clone()));
        rivals.sort();
        claims.extend(selector.map(|selector| (uid, Claim { namespace, name, selector })));
        rivals
    }
}

/// The labels that a selector wants to be so, which has requirements of other kinds as well.
fn labels(selector: &str) -> BTreeMap<String, String> {
    let parts = selector.split(',').filter_map(|part| part.split_once('='));
    let parts = parts.filter(|(key, _)| !key.ends_with('!'));
    parts.map(|(key, value)| (key.trim().to_owned(), value.trim_start_matches('=').trim().to_owned())).collect()
}

/// Looks at an autoscaler.
pub(crate) async fn keep(
    writer: Writer,
    key: Key,
    autoscaler: Arc<HorizontalPodAutoscaler>,
    pods: Cache<Pod>,
    memories: Memories,
) -> Worked {
    let namespace = autoscaler.metadata.namespace.clone().unwrap_or_default();
    let scale = scale(&writer, &autoscaler, &namespace).await.map_err(|error| error.to_string());
    let selector = scale.as_ref().map_or("", |(_, selector)| selector.as_str());
    let selects = api::selector::labels::parse(selector).ok().filter(|selector| !selector.is_everything());
    let exact = labels(selector);
    let mut pods = if exact.is_empty() { pods.of_namespace(&namespace) } else { pods.selected(&namespace, &exact) };
    let of = |pod: &Pod| pod.metadata.labels.clone().unwrap_or_default();
    pods.retain(|pod| selects.as_ref().is_some_and(|selector| selector.matches(&of(pod))));
    let rivals = memories.claim(&autoscaler.metadata, selects, &pods);
    let mut answers = BTreeMap::new();
    for some in autoscaler::questions(&autoscaler).chunks(METRICS_AT_ONCE) {
        let asked = some.iter().map(async |question| {
            let path = path(&writer.kinds, question, &namespace, selector)?;
            items(&writer, &path).await.map_err(|error| error.to_string())
        });
        answers.extend(some.iter().cloned().zip(futures::future::join_all(asked).await));
    }
    let now = jiff::Timestamp::now().as_second();
    let uid = autoscaler.metadata.uid.clone().unwrap_or_default();
    let observed = Observed { autoscaler, scale: scale.map(|(scale, _)| scale), pods, rivals, answers, now };
    let writes = autoscaler::reconcile(&observed, memories.decisions.lock().entry(uid.clone()).or_default());
    let (scaling, rest) = writes.split_at(usize::from(matches!(writes.first(), Some(Write::PatchScale(..)))));
    let (_, scaled) = execute(&writer, scaling).await;
    let instead = scaled.as_ref().err().map(|error| {
        autoscaler::not_rescaled(&observed, memories.decisions.lock().entry(uid).or_default(), &error.to_string())
    });
    let (made, result) = execute(&writer, instead.as_deref().unwrap_or(rest)).await;
    Worked { key, made, result: scaled.and(result), again: u64::try_from(EVERY * 1000).ok() }
}

/// The scale of the target, and the selector of its pods.
async fn scale(
    writer: &Writer,
    autoscaler: &HorizontalPodAutoscaler,
    namespace: &str,
) -> Result<(Scale, String), ExecuteError> {
    let target = &autoscaler.spec.scale_target_ref;
    let version = target.api_version.as_deref().unwrap_or_default();
    let collection = writer.kinds.collection(version, &target.kind, namespace)?;
    let request = Request::get(format!("{}/scale", names::below(&collection, &target.name)?)).body(Vec::new())?;
    let found: Value = writer.client.request(request).await?;
    let text = |place: &str| found.pointer(place).and_then(Value::as_str).unwrap_or("").to_owned();
    let replicas = found.pointer("/spec/replicas").and_then(Value::as_i64).unwrap_or(0);
    let selector = text("/status/selector");
    let scale = Scale {
        replicas: i32::try_from(replicas).unwrap_or(i32::MAX),
        version: text("/metadata/resourceVersion"),
        has_selector: !selector.is_empty(),
    };
    Ok((scale, selector))
}

/// Where a question is answered; `pods` selects the target's.
fn path(kinds: &Kinds, question: &Question, namespace: &str, pods: &str) -> Result<String, String> {
    let (custom, pods) = (format!("/apis/custom.metrics.k8s.io/v1beta2/namespaces/{namespace}"), escaped(pods));
    let (place, series, query) = match question {
        Question::Pods(series) => {
            (format!("{custom}/pods/*"), series, format!("labelSelector={pods}&metricLabelSelector"))
        }
        Question::Object(version, kind, name, series) => {
            let place = match kinds.qualified(version, kind).map_err(|error| error.to_string())?.as_str() {
                "namespaces" => format!("{custom}/metrics"),
                resource => format!("{custom}/{resource}/{}", escaped(name)),
            };
            (place, series, "metricLabelSelector".to_owned())
        }
        Question::External(series) => (
            format!("/apis/external.metrics.k8s.io/v1beta1/namespaces/{namespace}"),
            series,
            "labelSelector".to_owned(),
        ),
        Question::Usage => {
            return Ok(format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods?labelSelector={pods}"));
        }
    };
    Ok(format!("{place}/{}?{query}={}", escaped(&series.name), escaped(series.selector.as_ref()?)))
}

async fn items(writer: &Writer, path: &str) -> Result<Vec<Value>, ExecuteError> {
    let ask = async |path: &str| Ok(writer.client.request::<Value>(Request::get(path).body(Vec::new())?).await?);
    let mut list = match ask(path).await {
        // Many adapters serve only the older version, whose values read the same.
        Err(error) if has_code(&error, 404) && path.contains("/v1beta2/") => {
            ask(&path.replacen("/v1beta2/", "/v1beta1/", 1)).await
        }
        answer => answer,
    }?;
    Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_must_be_so_is_looked_for() {
        let labels = |selector: &str| {
            labels(selector).into_iter().map(|(k, v)| format!("{k}:{v}")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(labels("app=web,tier==front,zone!=a,size in (big,huge),!old"), "app:web tier:front");
        assert_eq!(labels(""), "");
    }

    #[test]
    fn adapters_are_asked_where_they_answer() {
        let ingress = serde_json::json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "front"});
        let source = serde_json::json!({"metric": {"name": "hits", "selector": {"matchLabels": {"verb": "GET"}}},
            "target": {"type": "Value"}, "describedObject": ingress});
        let paths = ["pods", "object", "external"].map(|kind| {
            let metric = serde_json::from_value(serde_json::json!({"type": kind, kind: source})).expect("a metric");
            path(&Kinds::default(), &Question::of(&metric), "a", "app=web").expect("a path")
        });
        let expected = [
            "/apis/custom.metrics.k8s.io/v1beta2/namespaces/a/pods/*/hits?labelSelector=app%3Dweb&metricLabelSelector=verb%3DGET",
            "/apis/custom.metrics.k8s.io/v1beta2/namespaces/a/ingresses.networking.k8s.io/front/hits?metricLabelSelector=verb%3DGET",
            "/apis/external.metrics.k8s.io/v1beta1/namespaces/a/hits?labelSelector=verb%3DGET",
        ];
        assert_eq!(paths, expected);
    }

    #[test]
    fn autoscalers_of_the_same_pods_know_of_each_other_while_they_are_there() {
        let labels = Some([("app".to_owned(), "web".to_owned())].into());
        let pods = [Arc::new(Pod { metadata: ObjectMeta { labels, ..ObjectMeta::default() }, ..Pod::default() })];
        let memories = Memories::default();
        let claim = |namespace: &str, name: &str, selector| {
            let [uid, namespace, name] = [name, namespace, name].map(|text| Some(text.to_owned()));
            let by = ObjectMeta { uid, namespace, name, ..ObjectMeta::default() };
            memories.claim(&by, api::selector::labels::parse(selector).ok(), &pods).join(" ")
        };
        assert_eq!([claim("a", "one", "app=web"), claim("b", "far", "app=web")], ["", ""]);
        assert_eq!([claim("a", "two", "app"), claim("a", "one", "app=web")], ["one", "two"]);
        memories.keep(&[]);
        assert_eq!(claim("a", "one", "app=web"), "");
    }
}
