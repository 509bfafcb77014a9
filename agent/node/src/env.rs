//! A container's environment: services, `envFrom`, `env`, in the order in which later ones win.
//!
//! Source: kubelet `kubelet_pods.go` makeEnvironmentVariables, `envvars/envvars.go`.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::{Duration, Instant};

use agent_core::amounts::Amounts;
use agent_core::env::{Taken, expand, of_file, quoted};
use agent_core::resources;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, EnvVarSource, FileKeySelector, ObjectFieldSelector, Pod, ResourceFieldSelector, Secret,
    Service,
};
use kube::{Api, Client};
use lru::LruCache;
use parking_lot::Mutex;

use crate::events::in_brief;
use crate::named;

/// How long the API may take to say what a container's variables are.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The same for a file's pod, which goes on without the answer: less, so that it still has its turn.
const OWN_WITHIN: Duration = Duration::from_secs(2);
/// Containers whose variables are kept for when the API is away.
const KEPT_MAX: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");
/// Pods whose services are known ahead, and for how long that is good enough.
const AHEAD_MAX: NonZeroUsize = NonZeroUsize::new(8).expect("not zero");
const AHEAD_FRESH: Duration = Duration::from_secs(1);
/// Bytes of variables that are kept: no kernel starts a program with many more.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Why an environment can't be made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EnvError {
    #[error("{0}")]
    Wrong(String),
    #[error("asking the API: {}", in_brief(.0))]
    Api(Box<kube::Error>),
    #[error("the API didn't answer within {} s", ANSWER_WITHIN.as_secs())]
    Silent,
}

impl EnvError {
    /// Whether the API said nothing, rather than no.
    fn is_away(&self) -> bool {
        match self {
            Self::Wrong(_) => false,
            Self::Api(error) => !matches!(&**error, kube::Error::Api(status) if status.code < 500),
            Self::Silent => true,
        }
    }
}

impl From<kube::Error> for EnvError {
    fn from(error: kube::Error) -> Self {
        Self::Api(Box::new(error))
    }
}

/// What fields of the pod may say beyond the object itself.
pub(crate) struct Facts<'a> {
    /// The first is the primary one, as below.
    pub(crate) host_ips: &'a [String],
    pub(crate) pod_ips: &'a [String],
    /// What the node has for pods: the limit of a container without one.
    pub(crate) allocatable: Amounts,
    pub(crate) data_dir: &'a Path,
}

type Variables = BTreeMap<String, String>;

/// What is known of containers' variables without asking the API.
pub(crate) struct Environments {
    /// Those that they had last, by pod and name: one that ends while the API is away starts again with them.
    last: Mutex<LruCache<(String, String), Variables>>,
    /// Those of services, for a pod's first container, and when they were asked for.
    ahead: Mutex<LruCache<String, (Instant, Variables)>>,
}

impl Default for Environments {
    fn default() -> Self {
        Self { last: Mutex::new(LruCache::new(KEPT_MAX)), ahead: Mutex::new(LruCache::new(AHEAD_MAX)) }
    }
}

impl Environments {
    /// Asks for what the pod's first container will need. If that fails it asks itself, and hears why.
    pub(crate) async fn foresee(&self, client: &Client, pod: &Pod) {
        let asked = Instant::now();
        if let Ok(found) = services(client, pod).await {
            self.ahead.lock().put(pod.metadata.uid.clone().unwrap_or_default(), (asked, found));
        }
    }

    /// The variables of `container`, sorted by name.
    pub(crate) async fn resolve(
        &self,
        client: &Client,
        pod: &Pod,
        container: &Container,
        facts: &Facts<'_>,
    ) -> Result<Variables, EnvError> {
        let key = (pod.metadata.uid.clone().unwrap_or_default(), container.name.clone());
        let known = self.ahead.lock().pop(&key.0).filter(|(at, _)| at.elapsed() < AHEAD_FRESH).map(|(_, known)| known);
        let asked = tokio::time::timeout(ANSWER_WITHIN, resolve(client, pod, container, facts, known)).await;
        match asked.unwrap_or(Err(EnvError::Silent)) {
            Ok(env) => {
                if bytes(&env) <= KEPT_BYTES_MAX {
                    self.last.lock().put(key, env.clone());
                }
                Ok(env)
            }
            Err(error) if error.is_away() => self.last.lock().get(&key).cloned().ok_or(error),
            Err(error) => Err(error),
        }
    }
}

fn bytes(variables: &Variables) -> usize {
    variables.iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// `known`: the variables of services, if they were asked for before.
async fn resolve(
    client: &Client,
    pod: &Pod,
    container: &Container,
    facts: &Facts<'_>,
    known: Option<Variables>,
) -> Result<Variables, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let services = match known {
        Some(known) => known,
        // A file's pod runs without the API, and then without these.
        None if agent_core::manifest::is_own(pod) => {
            tokio::time::timeout(OWN_WITHIN, services(client, pod)).await.ok().and_then(Result::ok).unwrap_or_default()
        }
        None => services(client, pod).await?,
    };
    let (mut env, mut taken) = (Variables::new(), Taken::default());
    taken.add(bytes(&services)).map_err(EnvError::Wrong)?;
    for source in container.env_from.iter().flatten() {
        let mut found = Variables::new();
        if let Some(reference) = &source.config_map_ref {
            let map = config_map(client, namespace, &reference.name, reference.optional).await?;
            found.extend(map.and_then(|m| m.data).unwrap_or_default());
        }
        if let Some(reference) = &source.secret_ref {
            let data = secret(client, namespace, &reference.name, reference.optional).await?.and_then(|s| s.data);
            found
                .extend(data.into_iter().flatten().map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into())));
        }
        for (key, value) in found {
            let name = format!("{}{key}", source.prefix.as_deref().unwrap_or_default());
            taken.add(name.len() + value.len()).map_err(EnvError::Wrong)?;
            env.insert(name, value);
        }
    }
    for variable in container.env.iter().flatten() {
        let value = match (&variable.value, &variable.value_from) {
            (Some(text), _) if !text.is_empty() => {
                let lookup = |name: &str| env.get(name).or_else(|| services.get(name)).map(String::as_str);
                taken.add_expanded(text, lookup).map_err(EnvError::Wrong)?;
                Some(expand(text, lookup))
            }
            (_, Some(source)) => {
                let value = value_from(client, pod, container, source, facts).await?;
                taken.add(value.as_ref().map_or(0, String::len)).map_err(EnvError::Wrong)?;
                value
            }
            _ => Some(String::new()),
        };
        if let Some(value) = value {
            env.insert(variable.name.clone(), value);
        }
    }
    for (name, value) in services {
        env.entry(name).or_insert(value);
    }
    // These are expanded when the container is made.
    let paths = container.volume_mounts.iter().flatten().filter_map(|mount| mount.sub_path_expr.as_ref());
    for text in container.command.iter().chain(&container.args).flatten().chain(paths) {
        taken.add_expanded(text, |name| env.get(name).map(String::as_str)).map_err(EnvError::Wrong)?;
    }
    Ok(env)
}

async fn value_from(
    client: &Client,
    pod: &Pod,
    container: &Container,
    source: &EnvVarSource,
    facts: &Facts<'_>,
) -> Result<Option<String>, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    if let Some(field) = &source.field_ref {
        return pod_field(pod, field, facts).map(Some);
    }
    if let Some(field) = &source.resource_field_ref {
        return resource_field(pod, container, field, facts.allocatable).map(Some);
    }
    if let Some(key) = &source.config_map_key_ref {
        let map = config_map(client, namespace, &key.name, key.optional).await?;
        let value = map.and_then(|m| m.data).and_then(|mut d| d.remove(&key.key));
        return present(value, key.optional, &key.key, "ConfigMap", namespace, &key.name);
    }
    if let Some(key) = &source.secret_key_ref {
        let secret = secret(client, namespace, &key.name, key.optional).await?;
        let value = secret.and_then(|s| s.data).and_then(|mut d| d.remove(&key.key));
        let value = value.map(|v| String::from_utf8_lossy(&v.0).into_owned());
        return present(value, key.optional, &key.key, "Secret", namespace, &key.name);
    }
    if let Some(key) = &source.file_key_ref {
        return from_file(facts.data_dir, pod, key).map_err(EnvError::Wrong);
    }
    Err(EnvError::Wrong("a variable's valueFrom names a source that this node doesn't know".to_owned()))
}

/// Kubelet's words for a failure come first, and then the cause, which it only logs.
fn from_file(data_dir: &Path, pod: &Pod, key: &FileKeySelector) -> Result<Option<String>, String> {
    let (unread, is_optional) = (|why: String| format!("couldn't parse env file: {why}"), key.optional == Some(true));
    let text = crate::volumes::read(data_dir, pod, &key.volume_name, &key.path);
    let Some(text) = text.map_err(|error| unread(format!("reading {:?}: {error}", key.path)))? else {
        let missing = || unread(format!("the volume {:?} has no file {:?}", key.volume_name, key.path));
        return if is_optional { Ok(None) } else { Err(missing()) };
    };
    match of_file(&text, &key.key).map_err(|why| unread(why.to_string()))? {
        None if !is_optional => {
            let file =
                crate::volumes::paths(data_dir, pod).remove(&key.volume_name).unwrap_or_default().join(&key.path);
            Err(format!("environment variable key {:?} not found in file {file:?}", key.key))
        }
        value => Ok(value.map(str::to_owned)),
    }
}

fn present(
    value: Option<String>,
    optional: Option<bool>,
    key: &str,
    kind: &str,
    namespace: &str,
    name: &str,
) -> Result<Option<String>, EnvError> {
    match value {
        None if optional != Some(true) => {
            Err(EnvError::Wrong(format!("couldn't find key {key} in {kind} {namespace}/{name}")))
        }
        value => Ok(value),
    }
}

/// A ConfigMap; `None` if it isn't there and needn't be.
pub(crate) async fn config_map(
    client: &Client,
    namespace: &str,
    name: &str,
    optional: Option<bool>,
) -> Result<Option<ConfigMap>, EnvError> {
    let found = named::find(&Api::<ConfigMap>::namespaced(client.clone(), namespace), name).await?;
    match found {
        None if optional != Some(true) => Err(EnvError::Wrong(format!("configmap {name:?} not found"))),
        found => Ok(found),
    }
}

/// A Secret; `None` if it isn't there and needn't be.
pub(crate) async fn secret(
    client: &Client,
    namespace: &str,
    name: &str,
    optional: Option<bool>,
) -> Result<Option<Secret>, EnvError> {
    let found = named::find(&Api::<Secret>::namespaced(client.clone(), namespace), name).await?;
    match found {
        None if optional != Some(true) => Err(EnvError::Wrong(format!("secret {name:?} not found"))),
        found => Ok(found),
    }
}

/// A field of the pod, as the downward API names it.
pub(crate) fn pod_field(pod: &Pod, field: &ObjectFieldSelector, facts: &Facts<'_>) -> Result<String, EnvError> {
    let meta = &pod.metadata;
    let spec = pod.spec.as_ref();
    let text = |value: Option<&String>| value.cloned().unwrap_or_default();
    let path = field.field_path.as_str();
    if let Some((map, key)) = path.strip_suffix("']").and_then(|p| p.split_once("['")) {
        return match map {
            "metadata.labels" => Ok(text(meta.labels.as_ref().and_then(|labels| labels.get(key)))),
            "metadata.annotations" => Ok(agent_core::manifest::annotation(pod, key).unwrap_or_default()),
            _ => Err(EnvError::Wrong(format!("fieldPath {path:?} is not supported"))),
        };
    }
    Ok(match path {
        "metadata.name" => text(meta.name.as_ref()),
        "metadata.namespace" => text(meta.namespace.as_ref()),
        "metadata.uid" => text(meta.uid.as_ref()),
        "metadata.labels" => lines(meta.labels.as_ref()),
        "metadata.annotations" => lines(Some(&agent_core::manifest::annotations(pod))),
        "spec.nodeName" => text(spec.and_then(|s| s.node_name.as_ref())),
        "spec.serviceAccountName" => text(spec.and_then(|s| s.service_account_name.as_ref())),
        "status.hostIP" => text(facts.host_ips.first()),
        "status.hostIPs" => facts.host_ips.join(","),
        "status.podIP" => text(facts.pod_ips.first()),
        "status.podIPs" => facts.pod_ips.join(","),
        _ => return Err(EnvError::Wrong(format!("fieldPath {path:?} is not supported"))),
    })
}

/// `key="value"` lines, as in a downward API file.
fn lines(map: Option<&BTreeMap<String, String>>) -> String {
    let lines: Vec<String> = map.into_iter().flatten().map(|(key, value)| format!("{key}={}", quoted(value))).collect();
    lines.join("\n")
}

/// A container's request or limit, divided and rounded up.
pub(crate) fn resource_field(
    pod: &Pod,
    container: &Container,
    field: &ResourceFieldSelector,
    allocatable: Amounts,
) -> Result<String, EnvError> {
    let wrong = |what: String| EnvError::Wrong(what);
    let named = field.container_name.as_deref().filter(|n| !n.is_empty());
    let all = || pod.spec.iter().flat_map(|s| s.init_containers.iter().flatten().chain(&s.containers));
    let container = match named {
        None => container,
        Some(name) => all().find(|c| c.name == name).ok_or_else(|| wrong(format!("container {name} not found")))?,
    };
    let (kind, name) = field.resource.split_once('.').unwrap_or(("", ""));
    let whole = match name {
        "cpu" => allocatable.milli_cpus,
        "memory" => allocatable.memory,
        "ephemeral-storage" => allocatable.disk,
        _ => 0,
    };
    let value = match kind {
        "limits" => resources::bound(pod, container, name).unwrap_or(whole),
        "requests" => resources::request(container, name).unwrap_or(0),
        _ => return Err(wrong(format!("resource {:?} is not supported", field.resource))),
    };
    let divisor = field.divisor.as_ref().filter(|d| d.0 != "0" && !d.0.is_empty());
    let thousandths = |default: i128| divisor.map_or(Some(default), resources::milli);
    let divisor =
        thousandths(1000).filter(|d| *d > 0).ok_or_else(|| wrong("the divisor is not a quantity".to_owned()))?;
    // CPU counts in thousandths already.
    let value = if name == "cpu" { i128::from(value) } else { i128::from(value) * 1000 };
    Ok((value.div_euclid(divisor) + i128::from(value.rem_euclid(divisor) != 0)).to_string())
}

/// Variables that lead to services: those of the namespace if linked, and always the API's own.
async fn services(client: &Client, pod: &Pod) -> Result<Variables, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let links = pod.spec.as_ref().and_then(|s| s.enable_service_links).unwrap_or(true);
    let [default, own] = ["default", namespace].map(|namespace| Api::<Service>::namespaced(client.clone(), namespace));
    let linked =
        async { if links { own.list(&Default::default()).await.map(|all| all.items) } else { Ok(Vec::new()) } };
    let (api, linked) = tokio::try_join!(default.get_opt("kubernetes"), linked)?;
    let (mut found, mut taken) = (Variables::new(), Taken::default());
    let too_many =
        |why| EnvError::Wrong(format!("{why} by links to services; `enableServiceLinks: false` leaves them out"));
    // Counted as they come: each port makes five, with its service's name in each.
    for (name, value) in api.iter().chain(&linked).flat_map(service_variables) {
        taken.add(name.len() + value.len()).map_err(too_many)?;
        found.insert(name, value);
    }
    Ok(found)
}

fn service_variables(service: &Service) -> Vec<(String, String)> {
    let name = service.metadata.name.as_deref().unwrap_or_default().to_uppercase().replace('-', "_");
    let spec = service.spec.as_ref();
    let ip = spec.and_then(|s| s.cluster_ip.as_deref()).filter(|ip| !ip.is_empty() && *ip != "None");
    let ports = spec.and_then(|s| s.ports.as_deref()).unwrap_or_default();
    let (Some(ip), Some(first)) = (ip, ports.first()) else { return Vec::new() };
    let mut env =
        vec![(format!("{name}_SERVICE_HOST"), ip.to_owned()), (format!("{name}_SERVICE_PORT"), first.port.to_string())];
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    let url = |protocol: &str, port: i32| format!("{}://{host}:{port}", protocol.to_lowercase());
    env.push((format!("{name}_PORT"), url(first.protocol.as_deref().unwrap_or("TCP"), first.port)));
    for port in ports {
        if let Some(named) = port.name.as_deref().filter(|n| !n.is_empty()) {
            let named = named.to_uppercase().replace('-', "_");
            env.push((format!("{name}_SERVICE_PORT_{named}"), port.port.to_string()));
        }
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let prefix = format!("{name}_PORT_{}_{}", port.port, protocol.to_uppercase());
        env.push((prefix.clone(), url(protocol, port.port)));
        env.push((format!("{prefix}_PROTO"), protocol.to_lowercase()));
        env.push((format!("{prefix}_PORT"), port.port.to_string()));
        env.push((format!("{prefix}_ADDR"), ip.to_owned()));
    }
    env
}

#[cfg(test)]
mod tests;
