//! Running a probe once: exec, HTTP, TCP, gRPC.
//!
//! Source: kubelet `prober/prober.go`, `k8s.io/kubernetes/pkg/probe`.

mod grpc;
pub(crate) mod http;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_core::env::{Taken, expand};
use agent_core::probe;
use agent_core::runtime::ProbeKind;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use parking_lot::Mutex;
use tokio::net::{TcpStream, lookup_host};

use crate::cri::{Cri, in_full};
use crate::events::as_go_says;

/// Bytes of an output that are shown in an event. Source: `maxReadLength`.
const SHOWN_BYTES_MAX: usize = 10 << 10;

/// A container's probe: the pod's UID, namespace and name, the container and the kind.
pub(crate) type Probe = (String, String, String, String, ProbeKind);

/// How often each probe failed and succeeded since the agent's start, of pods that are there; clones share it.
#[derive(Clone, Default)]
pub(crate) struct Probed(Arc<Mutex<BTreeMap<Probe, [u64; 2]>>>);

impl Probed {
    /// Takes one result in.
    pub(crate) fn count(&self, pod: &Pod, container: &str, kind: ProbeKind, succeeded: bool) {
        let [uid, namespace, name] = [&pod.metadata.uid, &pod.metadata.namespace, &pod.metadata.name];
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let probe = (text(uid), text(namespace), text(name), container.to_owned(), kind);
        self.0.lock().entry(probe).or_default()[usize::from(succeeded)] += 1;
    }

    /// A pod is gone.
    pub(crate) fn forget(&self, uid: &str) {
        self.0.lock().retain(|(of, ..), _| of != uid);
    }

    /// All probes that ran, and how often each failed and succeeded.
    pub(crate) fn all(&self) -> BTreeMap<Probe, [u64; 2]> {
        self.0.lock().clone()
    }
}

/// Why a probe didn't succeed.
#[derive(Debug)]
pub(crate) enum Miss {
    /// The container's fault.
    Failed(String),
    /// It couldn't be asked. A runtime that is away must not get healthy containers killed.
    Errored(String),
}

/// Runs the container's probe of this kind. One that succeeds may have a warning.
pub(crate) async fn run(
    cri: &Cri,
    container: &Container,
    id: &str,
    kind: ProbeKind,
    ip: &str,
) -> Result<Option<String>, Miss> {
    let Some(spec) = probe::spec(container, kind) else { return Ok(None) };
    let most = Duration::from_secs(probe::timeout_seconds(spec).unsigned_abs().into());
    if let Some(exec) = &spec.exec {
        let lookup = |name: &str| {
            container
                .env
                .iter()
                .flatten()
                .rfind(|one| one.name == name)
                .map(|one| one.value.as_deref().unwrap_or_default())
        };
        let mut taken = Taken::default();
        exec.command.iter().flatten().try_for_each(|word| taken.add_expanded(word, lookup)).map_err(Miss::Failed)?;
        let command: Vec<_> = exec.command.iter().flatten().map(|word| expand(word, lookup)).collect();
        return self::exec(cri, id, &command, most).await.map(|()| None);
    }
    if let Some(get) = &spec.http_get {
        return match http::get(container, get, ip, "kube-probe/1.36", most).await? {
            (200..300, _) => Ok(None),
            (300..400, body) => {
                Ok(Some(format!("Probe terminated redirects, Response body: {}", String::from_utf8_lossy(&body))))
            }
            (code, _) => Err(Miss::Failed(format!("HTTP probe failed with statuscode: {code}"))),
        };
    }
    if let Some(tcp) = &spec.tcp_socket {
        let host = tcp.host.as_deref().filter(|h| !h.is_empty()).unwrap_or(ip);
        return connect(&place(host, port(container, &tcp.port)?), most).await.map(|_| None).map_err(Miss::Failed);
    }
    let grpc = spec.grpc.as_ref().ok_or_else(|| Miss::Errored("the probe says nothing to do".to_owned()))?;
    let port = port(container, &IntOrString::Int(grpc.port))?;
    grpc::check(&place(ip, port), grpc.service.as_deref().unwrap_or_default(), most)
        .await
        .map(|()| None)
        .map_err(Miss::Failed)
}

/// Runs a command in the container; its exit code 0 is success.
pub(crate) async fn exec(cri: &Cri, id: &str, command: &[String], most: Duration) -> Result<(), Miss> {
    let timeout = i64::try_from(most.as_secs()).unwrap_or(i64::MAX);
    let mut request =
        tonic::Request::new(cri::ExecSyncRequest { container_id: id.to_owned(), cmd: command.to_vec(), timeout });
    // The runtime ends the command in time, unless it hangs itself.
    request.set_timeout(most.min(Duration::from_secs(u32::MAX.into())) + crate::cri::CALL_MAX);
    let answer = cri.patient().runtime().exec_sync(request).await;
    let answer = answer
        .map_err(|status| match status.code() {
            tonic::Code::DeadlineExceeded => {
                Miss::Failed(format!("command timed out: {:?} timed out after {timeout}s", command.join(" ")))
            }
            _ => Miss::Errored(in_full(&status)),
        })?
        .into_inner();
    if answer.exit_code == 0 {
        return Ok(());
    }
    let output = [answer.stdout, answer.stderr].concat();
    Err(Miss::Failed(shown(&output)))
}

fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_BYTES_MAX)]).into_owned()
}

fn port(container: &Container, port: &IntOrString) -> Result<u16, Miss> {
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => {
            let named = container.ports.iter().flatten().find(|p| p.name.as_deref() == Some(name));
            // In kubelet's words, which people search for.
            let unknown = |_| Miss::Errored(format!("strconv.Atoi: parsing {name:?}: invalid syntax"));
            Some(named.map_or_else(|| name.parse().map_err(unknown), |p| Ok(p.container_port))?)
        }
    };
    number
        .and_then(|n| u16::try_from(n).ok())
        .filter(|n| *n > 0)
        .ok_or_else(|| Miss::Errored(format!("the container has no port {}", serde_json::json!(port))))
}

/// As URLs have it: an address of IPv6 in brackets.
fn place(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Fails in Go's words, which people search for.
async fn connect(place: &str, most: Duration) -> Result<TcpStream, String> {
    let dial = async {
        let host = place.rsplit_once(':').map_or(place, |(host, _)| host);
        let found = lookup_host(place).await.map_err(|_| format!("dial tcp: lookup {host}: no such host"))?;
        let connected = TcpStream::connect(found.collect::<Vec<_>>().as_slice()).await;
        connected.map_err(|error| format!("dial tcp {place}: connect: {}", as_go_says(&error)))
    };
    tokio::time::timeout(most, dial).await.unwrap_or_else(|_| Err(format!("dial tcp {place}: i/o timeout")))
}
