//! The plugins by their names. Source: `pkg/kubeapiserver/options/plugins.go`.

use std::collections::BTreeSet;
use std::str::FromStr;

/// A plugin that can be switched on or off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Plugin {
    /// Requests and limits from LimitRanges, and whether they are within.
    LimitRanger,
    /// A pod's account, and the token that is mounted for it.
    ServiceAccount,
    /// Nodes change nothing but themselves and their pods.
    NodeRestriction,
    /// A pod's priority, from its PriorityClass.
    Priority,
    /// How long a pod stays on a node that isn't ready.
    DefaultTolerationSeconds,
    /// What pods may ask of their nodes, by their namespace's labels.
    PodSecurity,
    /// How much a namespace may use.
    ResourceQuota,
    /// The StorageClass of claims that name none.
    DefaultStorageClass,
    /// The IngressClass of Ingresses that name none.
    DefaultIngressClass,
    /// What a pod's runtime takes for itself, and where it is.
    RuntimeClass,
    /// Claims and volumes stay as long as they are used.
    StorageObjectInUseProtection,
    /// Claims grow only if their class can.
    PersistentVolumeClaimResize,
    /// A new node gets no pods before it is ready.
    TaintNodesByCondition,
    /// Nobody asks for a certificate of `system:masters`.
    CertificateSubjectRestriction,
    /// Pods say in which zone and region they are.
    PodTopologyLabels,
    /// A pod is resized in ways that its node's agent knows.
    NodeDeclaredFeatureValidator,
    /// A pod grows no larger than its node.
    PodResizeValidator,
    /// A group stays as long as it has pods.
    PodGroupProtection,
    /// A group is made from a template that is there.
    PodGroupWorkloadExists,
    /// A Job whose pods are a gang keeps its parallelism.
    JobValidation,
    /// Policies change what is written.
    MutatingAdmissionPolicy,
    /// So do webhooks.
    MutatingAdmissionWebhook,
    /// Policies refuse what is written.
    ValidatingAdmissionPolicy,
    /// So do webhooks.
    ValidatingAdmissionWebhook,
    /// Nobody runs an image that he couldn't pull, though it is on the node.
    AlwaysPullImages,
    /// No Service gets an external IP.
    DenyServiceExternalIPs,
    /// Events come no faster than is allowed.
    EventRateLimit,
    /// A pod tolerates the taints that are called as the extended resources which it asks for.
    ExtendedResourceToleration,
    /// Somebody outside is asked about the images of pods.
    ImagePolicyWebhook,
    /// A pod keeps others out of its node at most.
    LimitPodHardAntiAffinityTopology,
    /// To change an object's owners takes the right to delete it, and to block theirs that to their finalizers.
    OwnerReferencesPermissionEnforcement,
    /// A namespace's pods keep to its nodes.
    PodNodeSelector,
    /// A namespace's pods get its tolerations, and may have no others than it allows.
    PodTolerationRestriction,
}

/// On unless they are switched off.
const USUAL: [(&str, Plugin); 24] = [
    ("LimitRanger", Plugin::LimitRanger),
    ("ServiceAccount", Plugin::ServiceAccount),
    ("NodeRestriction", Plugin::NodeRestriction),
    ("Priority", Plugin::Priority),
    ("DefaultTolerationSeconds", Plugin::DefaultTolerationSeconds),
    ("PodSecurity", Plugin::PodSecurity),
    ("ResourceQuota", Plugin::ResourceQuota),
    ("DefaultStorageClass", Plugin::DefaultStorageClass),
    ("DefaultIngressClass", Plugin::DefaultIngressClass),
    ("RuntimeClass", Plugin::RuntimeClass),
    ("StorageObjectInUseProtection", Plugin::StorageObjectInUseProtection),
    ("PersistentVolumeClaimResize", Plugin::PersistentVolumeClaimResize),
    ("TaintNodesByCondition", Plugin::TaintNodesByCondition),
    ("CertificateSubjectRestriction", Plugin::CertificateSubjectRestriction),
    ("PodTopologyLabels", Plugin::PodTopologyLabels),
    ("NodeDeclaredFeatureValidator", Plugin::NodeDeclaredFeatureValidator),
    ("PodResizeValidator", Plugin::PodResizeValidator),
    ("PodGroupProtection", Plugin::PodGroupProtection),
    ("PodGroupWorkloadExists", Plugin::PodGroupWorkloadExists),
    ("JobValidation", Plugin::JobValidation),
    ("MutatingAdmissionPolicy", Plugin::MutatingAdmissionPolicy),
    ("MutatingAdmissionWebhook", Plugin::MutatingAdmissionWebhook),
    ("ValidatingAdmissionPolicy", Plugin::ValidatingAdmissionPolicy),
    ("ValidatingAdmissionWebhook", Plugin::ValidatingAdmissionWebhook),
];

/// Off unless they are switched on, as in Kubernetes.
const OPTIONAL: [(&str, Plugin); 9] = [
    ("AlwaysPullImages", Plugin::AlwaysPullImages),
    ("DenyServiceExternalIPs", Plugin::DenyServiceExternalIPs),
    ("EventRateLimit", Plugin::EventRateLimit),
    ("ExtendedResourceToleration", Plugin::ExtendedResourceToleration),
    ("ImagePolicyWebhook", Plugin::ImagePolicyWebhook),
    ("LimitPodHardAntiAffinityTopology", Plugin::LimitPodHardAntiAffinityTopology),
    ("OwnerReferencesPermissionEnforcement", Plugin::OwnerReferencesPermissionEnforcement),
    ("PodNodeSelector", Plugin::PodNodeSelector),
    ("PodTolerationRestriction", Plugin::PodTolerationRestriction),
];

impl Plugin {
    /// The names of others, whose work is always done.
    pub const ALWAYS_ON: [&str; 6] = [
        "NamespaceLifecycle",
        "NamespaceExists",
        "CertificateApproval",
        "CertificateSigning",
        "ClusterTrustBundleAttest",
        "AlwaysAdmit",
    ];

    /// Those that are on unless they are switched off.
    pub fn usual() -> BTreeSet<Self> {
        USUAL.map(|(_, plugin)| plugin).into()
    }
}

impl FromStr for Plugin {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let all = || USUAL.into_iter().chain(OPTIONAL);
        all().find(|(known, _)| *known == name).map(|(_, plugin)| plugin).ok_or_else(|| {
            let all = all().map(|(known, _)| known).collect::<Vec<_>>().join(", ");
            format!("{name:?} is no admission plugin that can be switched on or off; there are {all}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_have_upstreams_names() {
        assert!(USUAL.iter().chain(&OPTIONAL).all(|(name, plugin)| *name == format!("{plugin:?}")));
        assert_eq!("RuntimeClass".parse(), Ok(Plugin::RuntimeClass));
        assert!("runtimeclass".parse::<Plugin>().expect_err("unknown").contains("there are LimitRanger"));
    }
}
