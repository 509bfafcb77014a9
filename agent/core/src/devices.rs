//! Devices that plugins offer, and processors of one's own: who has which.
//!
//! Invariants
//!   D1  A device is one pod's at most.
//!   D2  A container that is made anew has the devices that it had, as long as they work.
//!   D3  What a pod's init containers had, its later containers may have.
//! Source: kubelet `pkg/kubelet/cm/devicemanager/manager.go`.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Pod, ResourceHealth, ResourceStatus};

use crate::cpus::{self, Cpus};
use crate::resources::limit;
use crate::restart::is_sidecar;
use crate::status::Ended;
use crate::topology::{self, Near, Part, Policy};

/// Why a container isn't made for the first time: it can't have its devices or processors.
pub const UNEQUIPPED: &str = "UnexpectedAdmissionError";
/// After so many tries a pod that was admitted fails all the same. Not at once: who had them last may still be ending.
pub(crate) const EQUIP_TRIES_MAX: u32 = 3;

/// How such a pod ends. Others of its containers may have to be stopped first.
pub(crate) fn unequipped(why: &str) -> Ended {
    let (reason, message) = match why {
        topology::REFUSAL => ("TopologyAffinityError", why.to_owned()),
        _ => (UNEQUIPPED, format!("Allocate failed due to {why}, which is unexpected")),
    };
    Ended { reason: reason.to_owned(), message }
}

/// By resource: the devices that a container has. Processors of its own stand under [`CPU`], by their numbers.
pub type Given = BTreeMap<String, BTreeSet<String>>;

/// The resource that processors are.
pub const CPU: &str = "cpu";

/// A device, as its plugin tells of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Device {
    /// Whether it can be used.
    pub works: bool,
    /// The memory nodes that it is near to.
    pub near: Near,
}

/// All devices of a node.
#[derive(Debug, Clone, Default)]
pub struct Pool {
    /// By resource, then by id.
    devices: BTreeMap<String, BTreeMap<String, Device>>,
    /// By pod, then by container.
    given: BTreeMap<String, BTreeMap<String, Given>>,
    /// If containers may have processors of their own.
    cpus: Option<Cpus>,
    policy: Policy,
}

/// What a container wants of one resource.
struct Want<'a> {
    resource: &'a str,
    count: usize,
    /// D2: what it had.
    own: BTreeSet<String>,
    free: BTreeMap<String, &'a Near>,
    all: Vec<&'a Near>,
}

impl Pool {
    /// One that gives out processors too, and sees to what lies near each other.
    pub fn new(cpus: Option<Cpus>, policy: Policy) -> Self {
        Self { cpus, policy, ..Self::default() }
    }

    /// These are all devices of a resource.
    pub fn set(&mut self, resource: &str, devices: BTreeMap<String, Device>) {
        self.devices.insert(resource.to_owned(), devices);
    }

    /// Nobody knows any more how a resource's devices are.
    pub fn lose(&mut self, resource: &str) {
        self.devices.entry(resource.to_owned()).or_default().values_mut().for_each(|device| device.works = false);
    }

    /// Only these resources are plugins' from now on.
    pub fn retain(&mut self, is_offered: impl Fn(&str) -> bool) {
        self.devices.retain(|resource, _| is_offered(resource));
    }

    /// By resource: how many devices there are, and how many work.
    pub fn amounts(&self) -> BTreeMap<String, (usize, usize)> {
        let count = |devices: &BTreeMap<String, Device>| {
            (devices.len(), devices.values().filter(|device| device.works).count())
        };
        self.devices.iter().map(|(resource, devices)| (resource.clone(), count(devices))).collect()
    }

    /// What a container had before the agent's start.
    pub fn restore(&mut self, pod: &str, container: &str, given: Given) {
        self.given.entry(pod.to_owned()).or_default().insert(container.to_owned(), given);
    }

    /// A pod is over, and has nothing any more. Returns whether it had something.
    pub fn release(&mut self, pod: &str) -> bool {
        self.given.remove(pod).is_some()
    }

    /// The processors of who has none of his own, if anybody may have some.
    pub fn shared_cpus(&self) -> Option<cpus::Set> {
        let given = self.given.values().flat_map(BTreeMap::values).filter_map(|given| given.get(CPU));
        let taken = given.flatten().filter_map(|id| id.parse().ok()).collect();
        self.cpus.as_ref().map(|cpus| cpus.without(&taken))
    }

    /// Whether a pod can have what its containers ask for, once none but these others have theirs.
    ///
    /// # Errors
    /// How it is refused.
    pub fn admits(&self, pod: &Pod, others: &[&Pod]) -> Result<(), Ended> {
        if self.devices.is_empty() && self.cpus.is_none() {
            return Ok(());
        }
        let mut then = self.clone();
        then.given.retain(|uid, _| others.iter().any(|other| other.metadata.uid.as_ref() == Some(uid)));
        let mut equip = |pod: &Pod| {
            let spec = pod.spec.iter();
            let mut all = spec.flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
            all.try_for_each(|container| then.take(pod, container).map(drop))
        };
        // Those that were admitted a moment ago have taken nothing yet.
        let has_nothing = |other: &&&Pod| other.metadata.uid.as_ref().is_none_or(|uid| !self.given.contains_key(uid));
        others.iter().filter(has_nothing).for_each(|other| drop(equip(other)));
        equip(pod).map_err(|why| unequipped(&why)).map_err(|why| Ended::rejected(&why.reason, &why.message))
    }

    /// How the devices are that a container of a pod has. Source: KEP-4680.
    pub fn health(&self, pod: &str, container: &str) -> Vec<ResourceStatus> {
        let given = self.given.get(pod).and_then(|all| all.get(container)).into_iter().flatten();
        let status = |(resource, ids): (&String, &BTreeSet<String>)| {
            let health = |id: &String| {
                let works = self.devices.get(resource).and_then(|all| all.get(id)).is_none_or(|device| device.works);
                let health = Some(if works { "Healthy" } else { "Unhealthy" }.to_owned());
                ResourceHealth { resource_id: id.clone(), health, message: None }
            };
            ResourceStatus { name: resource.clone(), resources: Some(ids.iter().map(health).collect()) }
        };
        given.filter(|(resource, _)| *resource != CPU).map(status).collect()
    }

    /// Gives a container what it asks for of the resources that plugins offer, and processors of its own.
    ///
    /// # Errors
    /// That there aren't as many, as the scheduler counted others; or that they aren't near enough to each other.
    pub fn take(&mut self, pod: &Pod, container: &Container) -> Result<Given, String> {
        let wants = self.wants(pod, container)?;
        let parts: Vec<Part<'_>> = wants
            .iter()
            .map(|want| Part { count: want.count, free: want.free.values().copied().collect(), all: want.all.clone() })
            .collect();
        let near = topology::choose(self.policy, &parts)?;
        let given: Given = wants.iter().map(|want| (want.resource.to_owned(), self.pick(want, &near))).collect();
        if !given.is_empty() {
            self.restore(pod.metadata.uid.as_deref().unwrap_or_default(), &container.name, given.clone());
        }
        Ok(given)
    }

    fn wants<'a>(&'a self, pod: &Pod, container: &Container) -> Result<Vec<Want<'a>>, String> {
        let had =
            self.given.get(pod.metadata.uid.as_deref().unwrap_or_default()).and_then(|all| all.get(&container.name));
        // After the machine's start a pod may be quicker than its plugin.
        if let Some(resource) =
            had.into_iter().flat_map(Given::keys).find(|one| *one != CPU && !self.devices.contains_key(*one))
        {
            return Err(format!("the plugin of {resource} hasn't registered yet"));
        }
        let mut wants = Vec::new();
        for (resource, devices) in &self.devices {
            let count = limit(container, resource).and_then(|wanted| usize::try_from(wanted).ok()).unwrap_or(0);
            let usable =
                devices.iter().filter(|(_, device)| device.works).map(|(id, device)| (id.clone(), &device.near));
            wants.extend(self.want((pod, container), resource, count, usable.collect())?);
        }
        if let Some(cpus) = &self.cpus {
            let usable = cpus.assignable().map(|cpu| (cpu.id.to_string(), &cpu.near)).collect();
            wants.extend(self.want((pod, container), CPU, cpus::wanted(pod, container), usable)?);
        }
        Ok(wants)
    }

    /// `usable`: all that there are, whoever has them.
    fn want<'a>(
        &'a self,
        (pod, container): (&Pod, &Container),
        resource: &'a str,
        count: usize,
        usable: BTreeMap<String, &'a Near>,
    ) -> Result<Option<Want<'a>>, String> {
        if count == 0 {
            return Ok(None);
        }
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let had = self.given.get(uid).and_then(|containers| containers.get(&container.name)?.get(resource));
        let (all, busy) = (usable.values().copied().collect(), self.busy(pod, &container.name, resource));
        // D3, first: or the pod would hold more than the scheduler has counted.
        let of_pod = self.given.get(uid).into_iter().flat_map(BTreeMap::values).filter_map(|given| given.get(resource));
        let left: BTreeSet<&String> = of_pod.flatten().filter(|id| had.is_none() && !busy.contains(id)).collect();
        let own: BTreeSet<String> =
            had.into_iter().flatten().chain(left).filter(|id| usable.contains_key(*id)).take(count).cloned().collect();
        let free: BTreeMap<String, &Near> = usable.into_iter().filter(|(id, _)| !busy.contains(id)).collect();
        if free.len() < count {
            return Err(format!(
                "requested number of devices unavailable for {resource}. Requested: {count}, Available: {}",
                free.len()
            ));
        }
        Ok(Some(Want { resource, count, own, free, all }))
    }

    fn pick(&self, want: &Want<'_>, near: &Near) -> BTreeSet<String> {
        if want.own.len() == want.count {
            return want.own.clone();
        }
        if let Some(cpus) = self.cpus.as_ref().filter(|_| want.resource == CPU) {
            let free = want.free.keys().filter_map(|id| id.parse().ok()).collect();
            return cpus.pick(&free, want.count, near).iter().map(u32::to_string).collect();
        }
        let is_far = |near_to: &Near| !near.is_empty() && !near_to.is_empty() && near.is_disjoint(near_to);
        let mut others: Vec<(&String, &&Near)> = want.free.iter().filter(|(id, _)| !want.own.contains(*id)).collect();
        others.sort_by_key(|(_, near_to)| is_far(near_to));
        let missing = others.into_iter().map(|(id, _)| id.clone()).take(want.count - want.own.len());
        want.own.iter().cloned().chain(missing).collect()
    }

    /// D1, D3: the devices that others have.
    fn busy(&self, pod: &Pod, container: &str, resource: &str) -> BTreeSet<&String> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let first = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
        let over: Vec<&str> = first.filter(|one| !is_sidecar(one)).map(|one| one.name.as_str()).collect();
        let all = self
            .given
            .iter()
            .flat_map(|(of, containers)| containers.iter().map(move |(name, given)| (of, name, given)));
        let others = all.filter(|(of, name, _)| *of != uid || (*name != container && !over.contains(&name.as_str())));
        others.filter_map(|(_, _, given)| given.get(resource)).flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    const LAMP: &str = "example.org/lamp";

    fn pod(uid: &str) -> Pod {
        let container = |name: &str| json!({"name": name, "resources": {"limits": {LAMP: "1"}}});
        from_value(json!({"metadata": {"uid": uid}, "spec": {"initContainers": [container("first")],
            "containers": [container("a"), container("b"), {"name": "dark"}]}}))
        .expect("a pod")
    }

    fn take(pool: &mut Pool, uid: &str, container: &str) -> Result<String, String> {
        let pod = pod(uid);
        let spec = pod.spec.as_ref().expect("a spec");
        let all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let container = all.into_iter().find(|one| one.name == container).expect("a container");
        pool.take(&pod, container).map(|given| given.into_values().flatten().collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_device_is_one_pods_until_it_is_gone() {
        let mut pool = Pool::default();
        let device = |works: bool| Device { works, ..Device::default() };
        let works = |ids: &[(&str, bool)]| ids.iter().map(|(id, works)| ((*id).to_owned(), device(*works))).collect();
        pool.set(LAMP, works(&[("0", false), ("1", true), ("2", true)]));
        assert_eq!(pool.amounts()[LAMP], (3, 2));
        assert_eq!(take(&mut pool, "one", "first").as_deref(), Ok("1"));
        assert_eq!(take(&mut pool, "one", "a").as_deref(), Ok("1"), "D3");
        assert_eq!(take(&mut pool, "one", "b").as_deref(), Ok("2"), "D1");
        assert_eq!(take(&mut pool, "one", "dark").as_deref(), Ok(""));
        assert!(take(&mut pool, "two", "a").is_err_and(|why| why.contains("Requested: 1, Available: 0")));
        pool.set(LAMP, works(&[("0", true), ("1", true), ("2", true)]));
        assert_eq!(take(&mut pool, "one", "b").as_deref(), Ok("2"), "D2");
        pool.release("one");
        pool.lose(LAMP);
        assert!(take(&mut pool, "two", "a").is_err());
    }

    fn lamps(nodes: &[u32]) -> BTreeMap<String, Device> {
        let lamp = |(id, node): (usize, &u32)| (id.to_string(), Device { works: true, near: [*node].into() });
        nodes.iter().enumerate().map(lamp).collect()
    }

    #[test]
    fn a_pod_is_admitted_to_what_those_who_stay_leave_over() {
        let (mut pool, one, two) = (Pool::default(), pod("one"), pod("two"));
        pool.set(LAMP, lamps(&[0, 0, 0]));
        let refused = pool.admits(&two, &[&one]).expect_err("the first is about to take two");
        assert!(refused.reason == UNEQUIPPED && refused.rejection().is_some(), "{refused:?}");
        assert!(take(&mut pool, "one", "a").and(take(&mut pool, "one", "b")).is_ok());
        assert!(pool.admits(&two, &[&one]).is_err() && pool.admits(&two, &[]).is_ok());
    }

    #[test]
    fn a_container_gets_what_its_init_container_had_before_any_other() {
        let mut pool = Pool::default();
        pool.set(LAMP, lamps(&[0, 0]));
        assert!(take(&mut pool, "one", "a").is_ok());
        assert_eq!(take(&mut pool, "two", "first").as_deref(), Ok("1"));
        pool.release("one");
        assert_eq!(take(&mut pool, "two", "a").as_deref(), Ok("1"));
    }

    #[test]
    fn devices_that_lie_together_are_given_together_or_not_at_all() {
        let container = json!({"name": "c", "resources": {"limits": {LAMP: "2"}}});
        let container = from_value(container).expect("a container");
        let mut pool = Pool::new(None, Policy::SingleNode);
        pool.set(LAMP, lamps(&[0, 1, 2, 1]));
        assert_eq!(json!(pool.take(&pod("one"), &container).expect("two")), json!({LAMP: ["1", "3"]}));
        assert_eq!(pool.take(&pod("two"), &container), Err(topology::REFUSAL.to_owned()));
    }

    #[test]
    fn who_asks_for_whole_processors_has_them_for_himself() {
        let cpu = |id: u32| crate::cpus::Cpu { id, core: (0, id), near: Near::new() };
        let cpus = Cpus::new((0..4).map(cpu).collect(), 100).expect("one is reserved");
        let mut pool = Pool::new(Some(cpus), Policy::None);
        let pod = |uid: &str, cpu: &str| -> Pod {
            let resources = json!({"limits": {"cpu": cpu, "memory": "1Mi"}});
            from_value(
                json!({"metadata": {"uid": uid}, "spec": {"containers": [{"name": "a", "resources": resources}]}}),
            )
            .expect("a pod")
        };
        let mut take = |uid: &str, cpu: &str| {
            let pod = pod(uid, cpu);
            let given = pool.take(&pod, &pod.spec.as_ref().expect("a spec").containers[0]);
            (
                given
                    .map(|given| given.get(CPU).cloned().unwrap_or_default().into_iter().collect::<Vec<_>>().join(" ")),
                cpus::to_list(&pool.shared_cpus().expect("shared")),
            )
        };
        assert_eq!(take("part", "1500m"), (Ok(String::new()), "0-3".to_owned()));
        assert_eq!(take("whole", "2"), (Ok("1 2".to_owned()), "0,3".to_owned()));
        assert_eq!(take("whole", "2"), (Ok("1 2".to_owned()), "0,3".to_owned()), "D2");
        assert!(take("more", "2").0.is_err(), "the first is nobody's");
        assert!(pool.release("whole") && !pool.release("whole"));
        assert_eq!(cpus::to_list(&pool.shared_cpus().expect("shared")), "0-3");
    }

    #[test]
    fn who_had_a_device_waits_for_its_plugin() {
        let container = serde_json::json!({"name": "c", "resources": {"limits": {"a.b/gpu": "1"}}});
        let pod = serde_json::json!({"metadata": {"uid": "u"}, "spec": {"containers": [container]}});
        let (pod, container) =
            (serde_json::from_value(pod).expect("a pod"), serde_json::from_value(container).expect("a container"));
        let (mut pool, had) = (Pool::default(), Given::from([("a.b/gpu".to_owned(), ["0".to_owned()].into())]));
        pool.restore("u", "c", had.clone());
        assert!(pool.take(&pod, &container).is_err());
        pool.set("a.b/gpu", [("0".to_owned(), Device { works: true, near: Near::default() })].into());
        assert_eq!(pool.take(&pod, &container), Ok(had));
    }
}
