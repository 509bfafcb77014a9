//! PodNodeSelector: a namespace's pods keep to the nodes that are meant for it.
//!
//! Source: `plugin/pkg/admission/podnodeselector`.

use std::collections::BTreeMap;

use api::names;
use api::status::Status;
use serde::Deserialize;
use serde_json::Value;

use crate::{meta, strict};

/// Of a namespace.
const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
/// Stands among the namespaces, for those without that annotation.
const DEFAULT: &str = "clusterDefaultNodeSelector";

type Labels = BTreeMap<String, String>;

/// By namespace the labels that its pods may select by; of one that isn't here, any.
#[derive(Debug, Default, PartialEq)]
pub struct NodeSelectors(BTreeMap<String, Labels>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Configuration {
    pod_node_selector_plugin_config: BTreeMap<String, String>,
}

impl NodeSelectors {
    pub(super) fn read(told: &Value) -> Result<Self, String> {
        let Configuration { pod_node_selector_plugin_config: all } = strict::read_kindless(told)?;
        let read = |(name, text): (String, String)| match labels(&text) {
            Ok(labels) => Ok((name, labels)),
            Err(why) => Err(format!("{name}: {why}")),
        };
        all.into_iter().map(read).collect::<Result<_, _>>().map(Self)
    }

    /// Adds its namespace's labels to what a new pod selects nodes by.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn admit(&self, pod: &mut Value, namespace: &Value) -> Result<(), Status> {
        for (key, value) in self.demanded(namespace)? {
            if pod["spec"]["nodeSelector"][&key].is_null() {
                pod["spec"]["nodeSelector"][key] = value.into();
            }
        }
        self.check(pod, namespace)
    }

    /// Refuses a new pod that selects other nodes. Unlike in Kubernetes also one from which a webhook has taken a label again.
    ///
    /// # Errors
    /// 403; 500 if the namespace's annotation can't be read.
    pub fn check(&self, pod: &Value, namespace: &Value) -> Result<(), Status> {
        let refuse = |why| Err(Status::forbidden("", "pods", meta::name(pod), why));
        if self.demanded(namespace)?.iter().any(|(key, value)| pod["spec"]["nodeSelector"][key] != *value) {
            return refuse("pod node label selector conflicts with its namespace node label selector");
        }
        let Some(allowed) = self.0.get(meta::name(namespace)).filter(|allowed| !allowed.is_empty()) else {
            return Ok(());
        };
        if meta::string_map(pod, "/spec/nodeSelector").any(|(key, value)| allowed.get(key).is_none_or(|it| it != value))
        {
            return refuse("pod node label selector labels conflict with its namespace whitelist");
        }
        Ok(())
    }

    fn demanded(&self, namespace: &Value) -> Result<Labels, Status> {
        let Some(text) = namespace["metadata"]["annotations"][ANNOTATION].as_str() else {
            return Ok(self.0.get(DEFAULT).cloned().unwrap_or_default());
        };
        let name = meta::name(namespace);
        labels(text)
            .map_err(|why| Status::untyped(format!("the annotation {ANNOTATION} of the namespace {name:?}: {why}")))
    }
}

/// Of `a=b,c=d`. Source: apimachinery `labels.ConvertSelectorToLabelsMap`.
fn labels(text: &str) -> Result<Labels, String> {
    let label = |pair: &str| {
        let (key, value) = pair.split_once('=').ok_or_else(|| format!("{pair:?} is not KEY=VALUE"))?;
        let (key, value) = (key.trim(), value.trim());
        let fault = names::qualified_name(key).into_iter().chain(names::label_value(value)).next();
        fault.map_or_else(|| Ok((key.to_owned(), value.to_owned())), |why| Err(format!("{pair:?}: {why}")))
    };
    if text.is_empty() { Ok(Labels::new()) } else { text.split(',').map(label).collect() }
}
