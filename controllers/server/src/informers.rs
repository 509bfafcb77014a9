//! Informers: what is observed of each kind, and which keys a change concerns.

#[cfg(test)]
mod tests;
mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;

use controllers_core::endpoint_slice::{SERVICE_NAME, weighs_zones};
use controllers_core::queue::{Key, Workload};
use controllers_core::{
    account_token, bootstrap_token, cluster_info, deployment, disruption, load_balancer, namespace, pod_gc, pods,
    policy_status, volume,
};
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ResourceQuota, Secret,
    Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use k8s_openapi::api::scheduling::v1alpha2::PodGroup;
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass, VolumeAttachment, VolumeAttributesClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

pub(crate) use self::watch::{Informers, Watched};
use crate::cache::{Cache, Place};
use crate::collect::Change;
use crate::workloads::Workloads;

/// What the owner is told.
pub(crate) enum Told {
    /// These may need something.
    Keys(BTreeSet<Key>),
    /// The owner graph changed.
    Graph(Change),
}

/// Everything observed, by kind.
#[derive(Clone)]
pub(crate) struct Caches {
    pub(crate) deployments: Cache<Deployment>,
    pub(crate) replica_sets: Cache<ReplicaSet>,
    pub(crate) pods: Cache<Pod>,
    pub(crate) services: Cache<Service>,
    pub(crate) slices: Cache<EndpointSlice>,
    pub(crate) endpoints: Cache<Endpoints>,
    pub(crate) namespaces: Cache<Namespace>,
    pub(crate) accounts: Cache<ServiceAccount>,
    pub(crate) account_tokens: Cache<Secret>,
    pub(crate) root_cas: Cache<ConfigMap>,
    pub(crate) nodes: Cache<Node>,
    pub(crate) leases: Cache<Lease>,
    pub(crate) cluster_roles: Cache<ClusterRole>,
    pub(crate) budgets: Cache<PodDisruptionBudget>,
    pub(crate) quotas: Cache<ResourceQuota>,
    pub(crate) certificates: Cache<CertificateSigningRequest>,
    pub(crate) claims: Cache<PersistentVolumeClaim>,
    pub(crate) volumes: Cache<PersistentVolume>,
    pub(crate) workloads: Workloads,
    pub(crate) classes: Cache<StorageClass>,
    pub(crate) attributes: Cache<VolumeAttributesClass>,
    pub(crate) groups: Cache<PodGroup>,
    /// Those by which nodes join.
    pub(crate) tokens: Cache<Secret>,
    pub(crate) cluster_info: Cache<ConfigMap>,
    pub(crate) drivers: Cache<CSIDriver>,
    pub(crate) attachments: Cache<VolumeAttachment>,
    pub(crate) service_ranges: Cache<ServiceCIDR>,
    pub(crate) device_claims: Cache<ResourceClaim>,
    pub(crate) claim_templates: Cache<ResourceClaimTemplate>,
    pub(crate) policies: Cache<ValidatingAdmissionPolicy>,
}

impl Caches {
    /// The Services whose slices say something that depends on a node's zone.
    pub(crate) fn services_on(&self, node: &str) -> Vec<Key> {
        let slices = self.slices.at(&[Place::Node(node.to_owned())]);
        let weighing = self.services.at(&[Place::Zoned]).into_iter().map(|service| place(&service.metadata));
        let weighing = weighing.map(|(namespace, name)| Key::Service(namespace, name));
        slices.iter().flat_map(|slice| service_of(slice)).chain(weighing).collect()
    }

    /// How many objects looks have been shown, of the kinds that there are many of.
    pub(crate) fn shown(&self) -> usize {
        let of_services = self.services.shown() + self.slices.shown();
        let of_storage = self.claims.shown() + self.volumes.shown() + self.attachments.shown();
        self.pods.shown()
            + self.replica_sets.shown()
            + self.nodes.shown()
            + self.workloads.shown()
            + of_services
            + of_storage
    }
}

pub(crate) fn place(metadata: &ObjectMeta) -> (String, String) {
    (metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default())
}

pub(crate) fn owners(metadata: &ObjectMeta) -> Vec<Key> {
    let namespace = metadata.namespace.clone().unwrap_or_default();
    let owner = controllers_core::owner::controller(metadata);
    let key = owner.and_then(|owner| match owner.kind.as_str() {
        "ReplicaSet" => Some(Key::ReplicaSet(namespace, owner.name.clone())),
        "Deployment" => Some(Key::Deployment(namespace, owner.name.clone())),
        kind => Workload::of_kind(kind).map(|kind| Key::Workload(kind, namespace, owner.name.clone())),
    });
    key.into_iter().collect()
}

/// Starts the informers.
pub(crate) fn start(informers: &Informers) -> Caches {
    let selector = |service: &Service| {
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        [Place::of_selector(&service.metadata, selector)]
            .into_iter()
            .chain(weighs_zones(service).then_some(Place::Zoned))
            .chain(load_balancer::wants(service).then_some(Place::Balanced))
            .chain(load_balancer::wanted_ports(service).into_iter().map(Place::Port))
            .collect()
    };
    let services = informers.watch::<Service>(Watched::at(selector), |s| {
        let (namespace, name) = place(&s.metadata);
        load_balancer::wanted_ports(s).into_iter().map(Key::Port).chain([Key::Service(namespace, name)]).collect()
    });
    let selector = |deployment: &Deployment| {
        let labels = deployment.spec.as_ref().and_then(|spec| spec.selector.match_labels.as_ref());
        vec![Place::of_selector(&deployment.metadata, labels)]
    };
    let deployments = informers.watch::<Deployment>(Watched::at(selector), |d| {
        let (namespace, name) = place(&d.metadata);
        vec![Key::Deployment(namespace, name)]
    });
    let adopters = deployments.clone();
    let replica_sets = informers.watch::<ReplicaSet>(Watched::at(places_of_set), move |set| {
        let (namespace, name) = place(&set.metadata);
        let mut keys = owners(&set.metadata);
        let adopters = adopters.at(&adopting(&set.metadata)).into_iter().map(|one| place(&one.metadata));
        keys.extend(adopters.map(|(namespace, name)| Key::Deployment(namespace, name)));
        keys.push(Key::ReplicaSet(namespace, name));
        keys
    });
    let selector = |budget: &PodDisruptionBudget| {
        let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        vec![Place::of_selector(&budget.metadata, selector.and_then(|selector| selector.match_labels.as_ref()))]
    };
    let budgets = informers.watch::<PodDisruptionBudget>(Watched::at(selector), |budget| {
        let (namespace, name) = place(&budget.metadata);
        vec![Key::Budget(namespace, name)]
    });
    let workloads = Workloads::start(informers);
    let (others, rolling) = (workloads.clone(), deployments.clone());
    let (selected_by, adopters, counted_by) = (services.clone(), replica_sets.clone(), budgets.clone());
    let lean = Watched { trim: pods::trim, listed: Cache::pack_listed, ..Watched::at(places_of) };
    let pods = informers.watch::<Pod>(lean, move |pod| {
        let mut keys = owners(&pod.metadata);
        keys.extend(adopters_of(&adopters, pod));
        keys.extend(waiting_for(&rolling, &adopters, pod));
        keys.extend(others.others(pod));
        keys.extend(services_of(&selected_by, pod));
        let candidates = counted_by.at(&selecting(&pod.metadata)).into_iter();
        let counting = candidates.filter(|budget| disruption::counts(budget, pod));
        keys.extend(counting.map(|budget| {
            let (namespace, name) = place(&budget.metadata);
            Key::Budget(namespace, name)
        }));
        let namespace = place(&pod.metadata).0;
        keys.extend(pod_gc::is_stranded(pod).then(|| Key::StrandedPod(namespace.clone(), place(&pod.metadata).1)));
        keys.extend(disruption::announced(pod).map(|_| Key::Disruption(namespace.clone(), place(&pod.metadata).1)));
        keys.extend(controllers_core::protection::claims_of(pod).map(|claim| Key::Claim(namespace.clone(), claim)));
        keys.extend(controllers_core::protection::group_of(pod).map(|group| Key::PodGroup(namespace, group.clone())));
        keys.extend(device_keys(pod));
        keys.extend(
            controllers_core::node::node_of(pod).filter(|_| mounts(pod)).map(|node| Key::Node(node.to_owned())),
        );
        keys
    });
    let claims = informers.watch::<PersistentVolumeClaim>(Watched::at(place_of_claim), |claim| {
        let (namespace, name) = place(&claim.metadata);
        let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone());
        let attributes =
            controllers_core::protection::classes_of(claim).map(|name| Key::AttributesClass(name.to_owned()));
        [Key::Claim(namespace, name)].into_iter().chain(volume.map(Key::Volume)).chain(attributes).collect()
    });
    let (wanting, waiting) = (claims.clone(), claims.clone());
    let taking = pods.clone();
    let watched = Watched { places: place_of_token, ..Watched::with(&format!("type={}", account_token::TYPE)) };
    let account_tokens = informers.watch::<Secret>(watched, |secret| vec![token_key(secret)]);
    Caches {
        services,
        pods,
        workloads,
        deployments,
        replica_sets,
        slices: informers.watch(Watched::at(places_of_slice), service_of),
        endpoints: informers.watch::<Endpoints>(Watched::all(), |endpoints| {
            let (namespace, name) = place(&endpoints.metadata);
            vec![Key::Service(namespace, name)]
        }),
        namespaces: informers.watch::<Namespace>(Watched::all(), |n| vec![Key::Namespace(place(&n.metadata).1)]),
        account_tokens: account_tokens.clone(),
        accounts: informers.watch::<ServiceAccount>(Watched::all(), move |account| {
            let (namespace, name) = place(&account.metadata);
            let tokens = account_tokens.at(&[Place::Account(namespace.clone(), name)]);
            tokens.iter().map(|secret| token_key(secret)).chain([Key::Namespace(namespace)]).collect()
        }),
        root_cas: informers
            .watch::<ConfigMap>(Watched::with(&format!("metadata.name={}", namespace::ROOT_CA)), |map| {
                vec![Key::Namespace(place(&map.metadata).0)]
            }),
        nodes: informers.watch::<Node>(Watched::all(), |n| vec![Key::Node(place(&n.metadata).1)]),
        leases: informers.watch::<Lease>(Watched::with("metadata.namespace=kube-node-lease"), |_| Vec::new()),
        cluster_roles: informers.watch::<ClusterRole>(Watched::all(), |_| vec![Key::ClusterRoles]),
        budgets,
        claims,
        volumes: informers.watch::<PersistentVolume>(Watched::at(place_of_volume), move |volume| {
            let attributes = volume.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone());
            let keys = [Key::Volume(place(&volume.metadata).1)].into_iter().chain(claims_of(&wanting, volume));
            keys.chain(attributes.map(Key::AttributesClass)).collect()
        }),
        classes: informers.watch::<StorageClass>(Watched::all(), move |_| {
            // Seldom, and any claim without a volume may have waited for it.
            let is_waiting =
                |claim: &Arc<PersistentVolumeClaim>| claim.spec.as_ref().is_none_or(|spec| spec.volume_name.is_none());
            waiting.all().iter().filter(|claim| is_waiting(claim)).map(|claim| claim_key(claim)).collect()
        }),
        attributes: informers.watch::<VolumeAttributesClass>(Watched::all(), |class| {
            vec![Key::AttributesClass(place(&class.metadata).1)]
        }),
        groups: informers.watch::<PodGroup>(Watched { is_optional: true, ..Watched::all() }, |group| {
            let (namespace, name) = place(&group.metadata);
            vec![Key::PodGroup(namespace, name)]
        }),
        tokens: informers.watch::<Secret>(
            Watched::with(&format!("metadata.namespace=kube-system,type={}", bootstrap_token::TYPE)),
            |token| vec![Key::BootstrapToken(place(&token.metadata).1), Key::ClusterInfo],
        ),
        cluster_info: informers.watch::<ConfigMap>(
            Watched::with(&format!(
                "metadata.namespace={},metadata.name={}",
                cluster_info::NAMESPACE,
                cluster_info::NAME
            )),
            |_| vec![Key::ClusterInfo],
        ),
        drivers: informers.watch::<CSIDriver>(Watched::all(), |_| Vec::new()),
        attachments: informers.watch::<VolumeAttachment>(Watched::at(places_of_attachment), |attachment| {
            vec![Key::Node(attachment.spec.node_name.clone())]
        }),
        device_claims: informers.watch::<ResourceClaim>(Watched::all(), |claim| {
            let (namespace, name) = place(&claim.metadata);
            let owner = controllers_core::owner::controller(&claim.metadata).filter(|owner| owner.kind == "Pod");
            let pod = owner.map(|owner| Key::PodDevices(namespace.clone(), owner.name.clone()));
            [Key::DeviceClaim(namespace, name)].into_iter().chain(pod).collect()
        }),
        claim_templates: informers.watch::<ResourceClaimTemplate>(Watched::all(), move |template| {
            let (namespace, name) = place(&template.metadata);
            // Seldom, and pods that came before it wait for it.
            let pods = taking.of_namespace(&namespace).into_iter();
            let pods = pods.filter(|pod| controllers_core::device_claim::waits_for(pod, &name));
            pods.map(|pod| Key::PodDevices(namespace.clone(), place(&pod.metadata).1)).collect()
        }),
        service_ranges: informers
            .watch::<ServiceCIDR>(Watched::all(), |range| vec![Key::ServiceRange(place(&range.metadata).1)]),
        policies: informers.watch::<ValidatingAdmissionPolicy>(
            Watched { is_optional: true, ..Watched::all() },
            |policy| {
                Vec::from_iter(policy_status::is_unchecked(policy).then(|| Key::Policy(place(&policy.metadata).1)))
            },
        ),
        certificates: informers.watch::<CertificateSigningRequest>(Watched::all(), |request| {
            let name = place(&request.metadata).1;
            vec![Key::Certificate(name.clone()), Key::CertificateAge(name)]
        }),
        quotas: informers.watch::<ResourceQuota>(Watched::all(), |quota| {
            // One that is counted is kept by those who write.
            let hard = |hard: Option<&std::collections::BTreeMap<_, _>>| hard.cloned().unwrap_or_default();
            let wanted = hard(quota.spec.as_ref().and_then(|spec| spec.hard.as_ref()));
            let counted = hard(quota.status.as_ref().and_then(|status| status.hard.as_ref()));
            let (namespace, name) = place(&quota.metadata);
            if wanted == counted { Vec::new() } else { vec![Key::Quota(namespace, name)] }
        }),
    }
}

/// Where those are that may select an object.
fn selecting(metadata: &ObjectMeta) -> Vec<Place> {
    Place::of_labels(metadata).chain([Place::Unlabelled(place(metadata).0)]).collect()
}

/// Where those are that may adopt it: nowhere, if it has a controller.
pub(crate) fn adopting(metadata: &ObjectMeta) -> Vec<Place> {
    if controllers_core::owner::controller(metadata).is_some() { Vec::new() } else { selecting(metadata) }
}

/// Nobody's pod concerns the sets that would adopt it.
fn adopters_of(sets: &Cache<ReplicaSet>, pod: &Pod) -> Vec<Key> {
    let sets = sets.at(&adopting(&pod.metadata)).into_iter();
    let sets = sets.filter(|set| controllers_core::replica_set::would_adopt(set, pod));
    sets.map(|set| place(&set.metadata)).map(|(namespace, name)| Key::ReplicaSet(namespace, name)).collect()
}

/// The Deployment that goes on when a pod has ended or is gone. The end of one that was active changes its set's status, which
/// tells the Deployment; so the many changes of active pods cost nothing here.
fn waiting_for(deployments: &Cache<Deployment>, sets: &Cache<ReplicaSet>, pod: &Pod) -> Option<Key> {
    if pods::is_active(pod) {
        return None;
    }
    let Key::ReplicaSet(namespace, name) = owners(&pod.metadata).pop()? else { return None };
    let set = sets.get(&namespace, &name)?;
    let Key::Deployment(namespace, name) = owners(&set.metadata).pop()? else { return None };
    let owner = deployments.get(&namespace, &name)?;
    deployment::waits_for(&owner, &set).then_some(Key::Deployment(namespace, name))
}

/// Whether a set has pods that may still run.
pub(crate) fn has_pods(all: &Cache<Pod>, set: &ReplicaSet) -> bool {
    let (namespace, name) = place(&set.metadata);
    let own = Place::Owner(namespace.clone(), Some(Key::ReplicaSet(namespace, name)));
    all.at(&[own]).iter().any(|pod| !pods::has_ended(pod))
}

/// Few pods have any.
fn device_keys(pod: &Pod) -> Vec<Key> {
    let (namespace, name) = place(&pod.metadata);
    let is_some =
        pod.spec.as_ref().is_some_and(|spec| spec.resource_claims.as_ref().is_some_and(|all| !all.is_empty()));
    let claims = controllers_core::device_claim::claims_of(pod);
    let claims = claims.into_iter().map(|claim| Key::DeviceClaim(namespace.clone(), claim.to_owned()));
    claims.chain(is_some.then(|| Key::PodDevices(namespace.clone(), name))).collect()
}

/// What pods are looked for by.
fn places_of(pod: &Pod) -> Vec<Place> {
    let namespace = place(&pod.metadata).0;
    let claims: BTreeSet<String> = controllers_core::protection::claims_of(pod).collect();
    let mut places = vec![Place::of_owner(&pod.metadata)];
    places.extend(Place::of_labels(&pod.metadata));
    if let Some(node) = controllers_core::node::node_of(pod) {
        places.push(Place::Node(node.to_owned()));
        places.extend(mounts(pod).then(|| Place::Mounting(node.to_owned())));
    }
    places.extend((pods::has_ended(pod) && pod.metadata.deletion_timestamp.is_none()).then_some(Place::Ended));
    places.extend(claims.into_iter().map(|claim| Place::Claim(namespace.clone(), claim)));
    places
}

fn places_of_set(set: &ReplicaSet) -> Vec<Place> {
    let labels = set.spec.as_ref().and_then(|spec| spec.selector.match_labels.as_ref());
    vec![Place::of_owner(&set.metadata), Place::of_selector(&set.metadata, labels)]
}

fn places_of_slice(slice: &EndpointSlice) -> Vec<Place> {
    let nodes: BTreeSet<String> =
        slice.endpoints.iter().flatten().filter_map(|endpoint| endpoint.node_name.clone()).collect();
    Place::of_labels(&slice.metadata).chain(nodes.into_iter().map(Place::Node)).collect()
}

fn service_of(slice: &EndpointSlice) -> Vec<Key> {
    let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME));
    service.map(|name| Key::Service(place(&slice.metadata).0, name.clone())).into_iter().collect()
}

fn place_of_claim(claim: &PersistentVolumeClaim) -> Vec<Place> {
    let (namespace, name) = place(&claim.metadata);
    let numbered = name.rsplit_once('-').map(|(stem, _)| Place::Numbered(namespace, stem.to_owned()));
    let classes: BTreeSet<&str> = controllers_core::protection::classes_of(claim).collect();
    numbered.into_iter().chain(classes.into_iter().map(|class| Place::Attributes(class.to_owned()))).collect()
}

fn place_of_volume(volume: &PersistentVolume) -> Vec<Place> {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone());
    let claim = claim.map_or(Place::Unclaimed, |claim| {
        Place::Claim(claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default())
    });
    let class = volume.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone());
    [claim].into_iter().chain(class.map(Place::Attributes)).collect()
}

/// Whether a pod may need something attached to its node.
fn mounts(pod: &Pod) -> bool {
    controllers_core::protection::claims_of(pod).next().is_some()
        || controllers_core::attachment::names_itself(pod).next().is_some()
}

fn places_of_attachment(attachment: &VolumeAttachment) -> Vec<Place> {
    let volume = attachment.spec.source.persistent_volume_name.clone().map(Place::Volume);
    volume.into_iter().chain([Place::Node(attachment.spec.node_name.clone())]).collect()
}

fn place_of_token(secret: &Secret) -> Vec<Place> {
    let account = account_token::account(secret);
    account.map(|name| Place::Account(place(&secret.metadata).0, name.to_owned())).into_iter().collect()
}

fn token_key(secret: &Secret) -> Key {
    let (namespace, name) = place(&secret.metadata);
    Key::AccountToken(namespace, name)
}

fn claim_key(claim: &PersistentVolumeClaim) -> Key {
    let (namespace, name) = place(&claim.metadata);
    Key::Claim(namespace, name)
}

/// The claim that a volume is for; if it is for none, those that may get it.
fn claims_of(claims: &Cache<PersistentVolumeClaim>, volume: &PersistentVolume) -> Vec<Key> {
    if let Some(claim) = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()) {
        return vec![Key::Claim(claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default())];
    }
    let waits = |claim: &&Arc<PersistentVolumeClaim>| volume::waits_for(claim, volume);
    claims.all().iter().filter(waits).map(|claim| claim_key(claim)).collect()
}

/// The services whose selector a pod matches.
fn services_of(services: &Cache<Service>, pod: &Pod) -> Vec<Key> {
    let labels = pod.metadata.labels.as_ref();
    let selects = |service: &Arc<Service>| {
        let selector = service.spec.as_ref().and_then(|s| s.selector.as_ref()).filter(|s| !s.is_empty());
        service.metadata.namespace == pod.metadata.namespace
            && selector.is_some_and(|s| s.iter().all(|(k, v)| labels.and_then(|l| l.get(k)) == Some(v)))
    };
    let key = |service: &Arc<Service>| {
        let (namespace, name) = place(&service.metadata);
        Key::Service(namespace, name)
    };
    let candidates = services.at(&Place::of_labels(&pod.metadata).collect::<Vec<_>>());
    candidates.iter().filter(|s| selects(s)).map(key).collect()
}
