//! Containers that get more or less of the machine while they run.
//!
//! ```text
//!   spec changed ──► no room? PodResizePending ──► PodResizeInProgress ──► status.resources says the same as the spec
//!                          (Deferred, Infeasible)     each container: told, or restarted if its policy says so
//! ```
//! What a container holds is known from what it was told last, else from the pod's status, which outlives the agent, else
//! from the container itself, which carries what it was made with.
//!
//! Source: kubelet `allocation/allocation_manager.go`, `kuberuntime_manager.go` (`computePodResizeAction`), KEP-1287.

use std::borrow::Cow;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container as ContainerSpec, ContainerStatus, Pod, PodSpec, ResourceRequirements};
use serde_json::{Value, json};

use super::{Note, Plan, PodMachine, View, containers, removal};
use crate::groups::request_of;
use crate::resources::{self, limit, request};
use crate::runtime::{Action, Container, ContainerState};
use crate::status::{ended, told};

/// A resize that has no room is looked at again after this: other pods may have gone.
const LOOK_AGAIN: SignedDuration = SignedDuration::from_secs(10);
/// Stands for the pod among the ids of containers.
pub(super) const POD: &str = "";
/// What can change while a container runs.
const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// What a node has of something, in millicores or bytes, and what its other pods ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// All that it gives to pods.
    pub capacity: i64,
    /// What others ask for.
    pub taken: i64,
}

/// The room for one pod on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    /// Millicores.
    pub cpu: Share,
    /// Bytes.
    pub memory: Share,
    /// Whether containers of guaranteed pods have processors to themselves, which stay as they are.
    pub has_own_cpus: bool,
}

/// How a resize stands, as the pod's conditions tell it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resizing {
    /// `PodResizePending` or `PodResizeInProgress`.
    pub condition: &'static str,
    /// One word, or nothing.
    pub reason: &'static str,
    /// For a person.
    pub message: String,
}

/// The resources that differ between two containers of one name.
fn changed(one: &ContainerSpec, other: &ContainerSpec) -> Vec<&'static str> {
    let differs =
        |name: &&'static str| (request(one, name), limit(one, name)) != (request(other, name), limit(other, name));
    RESIZABLE.into_iter().filter(differs).collect()
}

fn takes_restart(spec: &ContainerSpec, changed: &[&str]) -> bool {
    let mut policies = spec.resize_policy.iter().flatten();
    policies
        .any(|policy| policy.restart_policy == "RestartContainer" && changed.contains(&policy.resource_name.as_str()))
}

fn holding(resources: ResourceRequirements) -> ContainerSpec {
    ContainerSpec { resources: Some(resources), ..ContainerSpec::default() }
}

/// What was published of this very container, not of an earlier one of its name.
pub(super) fn published<'a>(pod: &'a Pod, container: &Container) -> Option<&'a ContainerStatus> {
    let id = |status: &'a ContainerStatus| Some(status.container_id.as_deref()?.split_once("://")?.1);
    told(pod, &container.name).filter(|status| id(status) == Some(&container.id))
}

/// What a pod holds as a whole, by its object.
pub(super) fn whole(pod: &Pod) -> Option<&ResourceRequirements> {
    let asked = pod.spec.as_ref()?.resources.as_ref()?;
    pod.status.as_ref().and_then(|status| status.resources.as_ref()).or(Some(asked))
}

/// Whether the pod's spec asks for something else than its containers hold, as its status says.
pub fn is_asked(pod: &Pod) -> bool {
    let differs = |spec: &ContainerSpec| {
        let held = told(pod, &spec.name).and_then(|status| status.resources.clone());
        held.is_some_and(|held| !changed(spec, &holding(held)).is_empty())
    };
    pod.spec.as_ref().is_some_and(|spec| {
        let held = pod.status.as_ref().and_then(|status| status.resources.as_ref());
        containers::all(spec).any(differs) || spec.resources.as_ref().is_some_and(|asked| held != Some(asked))
    })
}

/// A container as it may be made now: as long as its pod waits for room, with what it held before.
pub fn granted<'a>(pod: &Pod, container: &'a ContainerSpec) -> Cow<'a, ContainerSpec> {
    match told(pod, &container.name).and_then(|status| status.resources.clone()) {
        Some(held) if is_pending(pod) => Cow::Owned(ContainerSpec { resources: Some(held), ..container.clone() }),
        _ => Cow::Borrowed(container),
    }
}

/// A pod's spec as it counts against its node: what it still waits for isn't its own.
pub fn granted_spec(pod: &Pod) -> Option<Cow<'_, PodSpec>> {
    let mut spec = Cow::Borrowed(pod.spec.as_ref()?);
    if is_pending(pod) {
        let spec = spec.to_mut();
        spec.resources = whole(pod).cloned();
        for one in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            *one = granted(pod, one).into_owned();
        }
    }
    Some(spec)
}

fn is_pending(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "PodResizePending" && one.status == "True")
}

/// Why a pod can't have what it asks for.
fn refusal(spec: &PodSpec, room: &Room, changes_cpu: bool) -> Option<Resizing> {
    let pending = |reason, message| Some(Resizing { condition: "PodResizePending", reason, message });
    if changes_cpu && room.has_own_cpus && resources::qos_class(spec) == "Guaranteed" {
        let why = r#"Resize is infeasible for Guaranteed Pods alongside CPU Manager policy "static""#;
        return pending("Infeasible", why.to_owned());
    }
    let shares =
        [("memory", room.memory), ("cpu", room.cpu)].map(|(name, share)| (name, request_of(spec, name), share));
    for (name, asked, Share { capacity, .. }) in shares {
        if asked > capacity {
            let what = format!("Node didn't have enough capacity: {name}, requested: {asked}, capacity: {capacity}");
            return pending("Infeasible", what);
        }
    }
    for (name, asked, Share { capacity, taken }) in shares {
        if asked > capacity - taken {
            let what = format!(
                "Node didn't have enough resource: {name}, requested: {asked}, used: {taken}, capacity: {capacity}"
            );
            return pending("Deferred", what);
        }
    }
    None
}

impl PodMachine {
    /// Says what room there is for a pod that [`is_asked`] to change; nothing is resized without.
    pub fn offer(&mut self, room: Option<Room>) {
        self.room = room;
    }

    /// What a container holds.
    pub(super) fn held(&self, pod: &Pod, container: &Container) -> ResourceRequirements {
        if let Some(told) = self.resized.get(&container.id) {
            return told.clone();
        }
        let published = published(pod, container).and_then(|status| status.resources.clone());
        // What the container carries was written by this agent; one that carries nothing asked for nothing.
        published.unwrap_or_else(|| serde_json::from_str(&container.resources).unwrap_or_default())
    }

    /// Whether a container is to make way for one of another size.
    pub(super) fn is_resized_by_restart(&self, pod: &Pod, spec: &ContainerSpec, container: &Container) -> bool {
        let changed = changed(spec, &holding(self.held(pod, container)));
        let has_room = |(whole, room): (&PodSpec, Room)| refusal(whole, &room, changed.contains(&"cpu")).is_none();
        takes_restart(spec, &changed) && !is_pending(pod) && pod.spec.as_ref().zip(self.room).is_some_and(has_room)
    }

    /// Plans towards what the spec asks of containers that run.
    pub(super) fn plan_resize(&mut self, view: &View<'_>, plan: &mut Plan) {
        let mut differing = Vec::new();
        for spec in containers::all(view.spec) {
            let newest = containers::newest(view, &spec.name);
            // One that is about to run again needs the room as well.
            if let Some(made) = newest.filter(|one| !ended(one) || containers::restarts(view, spec, one)) {
                let changed = changed(spec, &holding(self.held(view.pod, made)));
                if !changed.is_empty() {
                    differing.push((spec, made, changed));
                }
            }
        }
        let before = std::mem::take(&mut self.resizing);
        let was_on_its_way = before.as_ref().is_some_and(|before| before.condition == "PodResizeInProgress");
        if differing.is_empty() && self.whole == view.spec.resources {
            let has_only_ended = self.resize_ended(view) && !was_on_its_way;
            if has_only_ended || (was_on_its_way && containers::all_running(view)) {
                plan.notes.push(note("ResizeCompleted", "Pod resize completed", view.pod, ""));
            } else if was_on_its_way {
                // A container that is to hold something else is being made anew.
                self.resizing = before;
            }
            return;
        }
        let Some(room) = self.room else {
            self.resizing = before;
            return;
        };
        let changes_cpu = differing.iter().any(|(.., changed)| changed.contains(&"cpu"));
        if let Some(pending) = refusal(view.spec, &room, changes_cpu) {
            plan.wake_at(view.now.checked_add(LOOK_AGAIN).unwrap_or(view.now));
            if before.as_ref() != Some(&pending) {
                let reason = if pending.reason == "Deferred" { "ResizeDeferred" } else { "ResizeInfeasible" };
                plan.notes.push(note(reason, &format!("Pod resize {}", pending.reason), view.pod, &pending.message));
            }
            self.resizing = Some(pending);
            return;
        }
        if !was_on_its_way {
            plan.notes.push(note("ResizeStarted", "Pod resize started", view.pod, ""));
        }
        let now = self.on_its_way();
        if !now.message.is_empty() && before.as_ref() != Some(&now) {
            plan.notes.push(note("ResizeError", "Pod resize error", view.pod, &now.message));
        }
        self.resizing = Some(now);
        match self.resizes.get(POD).and_then(|retry| retry.waits_until(view.now)) {
            Some(at) => plan.wake_at(at),
            None if differing.is_empty() => {
                plan.actions.push(Action::ResizePod { resources: json!(view.spec.resources).to_string() })
            }
            None => {}
        }
        for (spec, made, changed) in differing.into_iter().filter(|(_, made, _)| made.state == ContainerState::Running)
        {
            self.resize(view, spec, made, &changed, plan);
        }
    }

    /// What is over has its new size as soon as that is said. Returns whether any had another.
    fn resize_ended(&mut self, view: &View<'_>) -> bool {
        let mut is_any = false;
        for spec in containers::all(view.spec) {
            let is_told = |one: &&Container| published(view.pod, one).is_some_and(|told| told.resources.is_some());
            let Some(made) = containers::newest(view, &spec.name).filter(is_told) else { continue };
            if !changed(spec, &holding(self.held(view.pod, made))).is_empty() {
                self.resized.insert(made.id.clone(), spec.resources.clone().unwrap_or_default());
                is_any = true;
            }
        }
        is_any
    }

    fn on_its_way(&self) -> Resizing {
        let failed = self.resizes.values().next();
        let (reason, message) = failed.map_or(("", String::new()), |retry| ("Error", retry.message.clone()));
        Resizing { condition: "PodResizeInProgress", reason, message }
    }

    fn resize(&mut self, view: &View<'_>, spec: &ContainerSpec, made: &Container, changed: &[&str], plan: &mut Plan) {
        if takes_restart(spec, changed) {
            let why = format!("Container {} resize requires restart", spec.name);
            plan.actions.push(removal::stop(made, self.grace(view), &why));
            return;
        }
        if let Some(at) = self.resizes.get(&made.id).and_then(|retry| retry.waits_until(view.now)) {
            plan.wake_at(at);
            return;
        }
        let resources = resources::as_text(spec);
        plan.actions.push(Action::ResizeContainer { container: spec.name.clone(), id: made.id.clone(), resources });
    }
}

/// An event that says what is asked for, in JSON; with an `error` it is a warning.
fn note(reason: &'static str, what: &str, pod: &Pod, error: &str) -> Note {
    let list = |all: Option<&Vec<ContainerSpec>>| {
        let asked =
            |one: &ContainerSpec| json!({"name": one.name, "resources": one.resources.clone().unwrap_or_default()});
        all.filter(|all| !all.is_empty()).map(|all| all.iter().map(asked).collect::<Value>())
    };
    let parts = [
        ("initContainers", list(pod.spec.as_ref().and_then(|spec| spec.init_containers.as_ref()))),
        ("containers", list(pod.spec.as_ref().map(|spec| &spec.containers))),
        ("generation", pod.metadata.generation.map(Value::from)),
        ("error", (!error.is_empty()).then(|| error.into())),
    ];
    let said: Vec<String> = parts.into_iter().filter_map(|(key, value)| Some(format!("{key:?}:{}", value?))).collect();
    Note { warning: !error.is_empty(), reason, message: format!("{what}: {{{}}}", said.join(",")), container: None }
}

#[cfg(test)]
mod tests {
    use super::super::model::Node;
    use super::*;
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
    use serde_json::from_value;

    fn ask(node: &mut Node, cpu: &str, policy: Value) {
        let spec = node.pod.spec.as_mut().expect("a spec");
        spec.containers[0].resources = Some(from_value(json!({"requests": {"cpu": cpu}})).expect("resources"));
        spec.containers[0].resize_policy = from_value(policy).expect("a policy");
    }

    /// A node with a pod that holds 100m, and room for so many millicores more.
    fn node(taken: i64) -> Node {
        let mut node = Node::new("Always");
        ask(&mut node, "100m", Value::Null);
        let share = |capacity, taken| Share { capacity, taken };
        node.room = Some(Room { cpu: share(1000, taken), memory: share(1 << 30, 0), has_own_cpus: false });
        for _ in 0..20 {
            node.step(None);
        }
        node
    }

    fn shown(node: &Node) -> (String, Option<Quantity>, i32) {
        let status = node.pod.status.clone().unwrap_or_default();
        let conditions = status.conditions.unwrap_or_default().into_iter();
        let resize = conditions.filter(|one| one.type_.starts_with("PodResize"));
        let resize = resize.map(|one| format!("{} {}", one.type_, one.reason.unwrap_or_default())).collect::<Vec<_>>();
        let first = status.container_statuses.unwrap_or_default().swap_remove(0);
        let held = first.resources.and_then(|held| held.requests).and_then(|mut held| held.remove("cpu"));
        (resize.join(" ").trim().to_owned(), held, first.restart_count)
    }

    fn quantity(text: &str) -> Option<Quantity> {
        Some(Quantity(text.to_owned()))
    }

    #[test]
    fn a_container_that_runs_gets_what_it_asks_for() {
        let mut node = node(0);
        assert_eq!(shown(&node), (String::new(), quantity("100m"), 0));
        ask(&mut node, "500m", Value::Null);
        node.step(None);
        assert_eq!(shown(&node).0, "PodResizeInProgress");
        node.step(None);
        assert_eq!(shown(&node), (String::new(), quantity("500m"), 0));
        // Who is started anew asks for nothing twice.
        node.crash();
        assert_eq!(node.step(None).actions.iter().filter(|a| matches!(a, Action::ResizeContainer { .. })).count(), 0);
    }

    #[test]
    fn a_container_restarts_if_its_policy_says_so() {
        let mut node = node(0);
        ask(&mut node, "500m", json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]));
        for _ in 0..10 {
            node.step(None);
        }
        assert_eq!(shown(&node), (String::new(), quantity("500m"), 1));
    }

    #[test]
    fn a_container_that_ends_well_for_a_resize_has_not_finished() {
        let mut node = node(0);
        let spec = node.pod.spec.as_mut().expect("a spec");
        spec.restart_policy = Some("OnFailure".to_owned());
        ask(&mut node, "500m", json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]));
        node.exit(&first(&node), 0);
        (0..10).for_each(|_| drop(node.step(None)));
        assert_eq!(shown(&node), (String::new(), quantity("500m"), 1));
    }

    fn first(node: &Node) -> String {
        node.observed.containers.iter().find(|one| one.name == "a").expect("a").id.clone()
    }

    #[test]
    fn a_crash_gets_no_container_the_room_that_it_waits_for() {
        let mut node = node(700);
        ask(&mut node, "400m", Value::Null);
        node.step(None);
        node.exit(&first(&node), 1);
        for _ in 0..3 {
            node.step(None);
            assert_eq!(shown(&node).0, "PodResizePending Deferred");
        }
    }

    #[test]
    fn a_pod_waits_for_room_and_keeps_what_it_has() {
        let mut node = node(700);
        ask(&mut node, "400m", Value::Null);
        node.step(None);
        assert_eq!(shown(&node), ("PodResizePending Deferred".to_owned(), quantity("100m"), 0));
        let first = node.pod.spec.as_ref().expect("a spec").containers[0].clone();
        assert_eq!(request(&granted(&node.pod, &first), "cpu"), Some(100));
        ask(&mut node, "4", Value::Null);
        node.step(None);
        assert_eq!(shown(&node).0, "PodResizePending Infeasible");
        ask(&mut node, "300m", Value::Null);
        node.step(None);
        node.step(None);
        assert_eq!(shown(&node), (String::new(), quantity("300m"), 0));
    }
}
