//! Pod rows: readiness, the status word, restarts. Source: printers `printPod`.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::cells::{flag, number, or, since};
use crate::meta::{self, at, items, text};
use crate::sparse::Fields;

/// All that a pod's row looks at.
pub(super) static SHOWN: LazyLock<Fields> = LazyLock::new(|| {
    Fields::at(&[
        "/metadata/name",
        "/metadata/creationTimestamp",
        "/metadata/deletionTimestamp",
        "/spec/nodeName",
        "/spec/readinessGates",
        "/spec/containers/name",
        "/spec/initContainers/name",
        "/spec/initContainers/restartPolicy",
        "/status",
    ])
});

pub(super) fn cell(column: &str, pod: &Value, now: i64) -> Value {
    match column {
        "Ready" => Summary::of(pod).ready(pod).into(),
        "Status" => Summary::of(pod).status(pod).into(),
        "Restarts" => Summary::of(pod).restarts(now).into(),
        "IP" => or(text(pod, "/status/podIP"), "<none>"),
        "Node" => or(text(pod, "/spec/nodeName"), "<none>"),
        "Nominated Node" => or(text(pod, "/status/nominatedNodeName"), "<none>"),
        "Readiness Gates" => readiness_gates(pod),
        _ => "<unknown>".into(),
    }
}

/// Init containers that go on running beside the main ones.
fn sidecars(pod: &Value) -> impl Iterator<Item = &str> {
    let all = items(pod, "/spec/initContainers").iter();
    all.filter(|one| text(one, "/restartPolicy") == "Always").map(|one| text(one, "/name"))
}

/// What `status.initContainerStatuses` and `status.containerStatuses` come to.
#[derive(Default)]
struct Summary<'a> {
    /// The word of the init container that the others wait for.
    initializing: Option<String>,
    /// Sidecars before that.
    sidecars: Vec<&'a Value>,
    /// All init containers up to it.
    begun: Vec<&'a Value>,
    /// The main containers, unless they have never begun.
    main: Option<&'a [Value]>,
}

impl<'a> Summary<'a> {
    fn of(pod: &'a Value) -> Self {
        let (mut summary, total) = (Self::default(), items(pod, "/spec/initContainers").len());
        let sidecars: BTreeSet<&str> = sidecars(pod).collect();
        for (index, status) in items(pod, "/status/initContainerStatuses").iter().enumerate() {
            let is_sidecar = sidecars.contains(text(status, "/name"));
            summary.begun.push(status);
            summary.sidecars.extend(is_sidecar.then_some(status));
            summary.initializing =
                Some(match (at(status, "/state/terminated"), text(status, "/state/waiting/reason")) {
                    (Some(state), _) if number(state, "/exitCode") == 0 => continue,
                    _ if is_sidecar && flag(status, "/started") => continue,
                    (Some(state), _) => format!("Init:{}", ended(state)),
                    (None, "" | "PodInitializing") => format!("Init:{index}/{total}"),
                    (None, waiting) => format!("Init:{waiting}"),
                });
            break;
        }
        // A sidecar that fails later doesn't hide them.
        let have_begun = summary.initializing.is_none() || meta::has_condition(pod, "Initialized");
        Self { main: have_begun.then(|| items(pod, "/status/containerStatuses")), ..summary }
    }

    fn ready(&self, pod: &Value) -> String {
        let ready = self.sidecars.iter().filter(|status| flag(status, "/started") && flag(status, "/ready")).count()
            + self.main.into_iter().flatten().filter(|status| runs(status)).count();
        format!("{ready}/{}", items(pod, "/spec/containers").len() + sidecars(pod).count())
    }

    /// The word in the STATUS column.
    fn status(self, pod: &Value) -> String {
        let (phase, reason) = (text(pod, "/status/phase"), text(pod, "/status/reason"));
        let is_gated = |one: &Value| text(one, "/type") == "PodScheduled" && text(one, "/reason") == "SchedulingGated";
        let word = match reason {
            "NodeLost" if meta::is_deleting(pod) => return "Unknown".to_owned(),
            _ if meta::is_deleting(pod) && !matches!(phase, "Succeeded" | "Failed") => return "Terminating".to_owned(),
            _ if items(pod, "/status/conditions").iter().any(is_gated) => "SchedulingGated",
            "" => phase,
            reason => reason,
        };
        let word = self.initializing.unwrap_or_else(|| word.to_owned());
        self.main.into_iter().fold(word, |word, main| container_word(pod, main, word))
    }

    /// Those of the init containers while these are at work; then of all that go on running.
    fn restarts(&self, now: i64) -> String {
        let counted = if self.main.is_some() { &self.sidecars } else { &self.begun };
        let counted = || counted.iter().copied().chain(self.main.into_iter().flatten());
        let count: i64 = counted().map(|status| number(status, "/restartCount")).sum();
        // RFC 3339 times in UTC order as text.
        match counted().map(|status| text(status, "/lastState/terminated/finishedAt")).max() {
            Some(last) if count != 0 && !last.is_empty() => format!("{count} ({} ago)", since(last, now)),
            _ => count.to_string(),
        }
    }
}

fn runs(status: &Value) -> bool {
    flag(status, "/ready") && at(status, "/state/running").is_some()
}

/// What a terminated container is called.
fn ended(state: &Value) -> String {
    let reason = text(state, "/reason");
    if !reason.is_empty() {
        return reason.to_owned();
    }
    match number(state, "/signal") {
        0 => format!("ExitCode:{}", number(state, "/exitCode")),
        signal => format!("Signal:{signal}"),
    }
}

/// The word of the first container that has one. That it has completed says little of a pod with others that run.
fn container_word(pod: &Value, main: &[Value], otherwise: String) -> String {
    let word = |status: &Value| match text(status, "/state/waiting/reason") {
        "" => at(status, "/state/terminated").map(ended),
        waiting => Some(waiting.to_owned()),
    };
    let first = main.iter().find_map(word).unwrap_or(otherwise);
    if first != "Completed" || !main.iter().any(runs) {
        return first;
    }
    if meta::has_condition(pod, "Ready") { "Running" } else { "NotReady" }.to_owned()
}

/// The conditions of its row, if it has ended.
pub(super) fn conditions(pod: &Value) -> Option<Value> {
    let (reason, message) = match text(pod, "/status/phase") {
        "Succeeded" => ("Succeeded", "The pod has completed successfully."),
        "Failed" => ("Failed", "The pod failed."),
        _ => return None,
    };
    Some(json!([{"type": "Completed", "status": "True", "reason": reason, "message": message}]))
}

fn readiness_gates(pod: &Value) -> Value {
    let gates = items(pod, "/spec/readinessGates");
    if gates.is_empty() {
        return "<none>".into();
    }
    let conditions = items(pod, "/status/conditions").iter().filter(|one| text(one, "/status") == "True");
    let holding: BTreeSet<&str> = conditions.map(|one| text(one, "/type")).collect();
    let met = |gate: &&Value| holding.contains(text(gate, "/conditionType"));
    format!("{}/{}", gates.iter().filter(met).count(), gates.len()).into()
}
