//! What a column means: that of a column which shows a field is what OpenAPI says of the field. Others have no description.
//!
//! Source: which field it is was seen in kube-apiserver's tables (`apiserver/server/tests/upstream/columns.talk`).

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::Value;

use crate::openapi::descriptions::Descriptions;

const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
/// Columns of any kind, and their fields of the metadata.
const OF_ALL: [(&str, &str); 3] = [("Name", "name"), ("Age", "creationTimestamp"), ("Created At", "creationTimestamp")];

/// Kind, column, and a type below `io.k8s.api` with its field.
const OF_KINDS: &[(&str, &str, &str)] = &[
    ("CSIDriver", "AttachRequired", "storage.v1.CSIDriverSpec attachRequired"),
    ("CSIDriver", "PodInfoOnMount", "storage.v1.CSIDriverSpec podInfoOnMount"),
    ("CSIDriver", "StorageCapacity", "storage.v1.CSIDriverSpec storageCapacity"),
    ("CSIDriver", "TokenRequests", "storage.v1.CSIDriverSpec tokenRequests"),
    ("CSIDriver", "RequiresRepublish", "storage.v1.CSIDriverSpec requiresRepublish"),
    ("CSIDriver", "Modes", "storage.v1.CSIDriverSpec volumeLifecycleModes"),
    (
        "CertificateSigningRequest",
        "RequestedDuration",
        "certificates.v1.CertificateSigningRequestSpec expirationSeconds",
    ),
    ("CertificateSigningRequest", "SignerName", "certificates.v1.CertificateSigningRequestSpec signerName"),
    ("CertificateSigningRequest", "Requestor", "certificates.v1.CertificateSigningRequestSpec username"),
    ("CertificateSigningRequest", "Condition", "certificates.v1.CertificateSigningRequestStatus conditions"),
    ("ClusterRoleBinding", "Role", "rbac.v1.ClusterRoleBinding roleRef"),
    ("ClusterTrustBundle", "SignerName", "certificates.v1alpha1.ClusterTrustBundleSpec signerName"),
    ("ConfigMap", "Data", "core.v1.ConfigMap data"),
    ("ControllerRevision", "Revision", "apps.v1.ControllerRevision revision"),
    ("CronJob", "Schedule", "batch.v1.CronJobSpec schedule"),
    ("CronJob", "Timezone", "batch.v1.CronJobSpec timeZone"),
    ("CronJob", "Suspend", "batch.v1.CronJobSpec suspend"),
    ("CronJob", "Active", "batch.v1.CronJobStatus active"),
    ("CronJob", "Last Schedule", "batch.v1.CronJobStatus lastScheduleTime"),
    ("CronJob", "Selector", "batch.v1.JobSpec selector"),
    ("DaemonSet", "Desired", "apps.v1.DaemonSetStatus desiredNumberScheduled"),
    ("DaemonSet", "Current", "apps.v1.DaemonSetStatus currentNumberScheduled"),
    ("DaemonSet", "Up-to-date", "apps.v1.DaemonSetStatus updatedNumberScheduled"),
    ("DaemonSet", "Available", "apps.v1.DaemonSetStatus numberAvailable"),
    ("DaemonSet", "Node Selector", "core.v1.PodSpec nodeSelector"),
    ("DaemonSet", "Ready", "apps.v1.DaemonSetStatus numberReady"),
    ("DaemonSet", "Selector", "apps.v1.DaemonSetSpec selector"),
    ("Deployment", "Up-to-date", "apps.v1.DeploymentStatus updatedReplicas"),
    ("Deployment", "Available", "apps.v1.DeploymentStatus availableReplicas"),
    ("Deployment", "Selector", "apps.v1.DeploymentSpec selector"),
    ("DeviceTaintRule", "Key", "resource.v1.DeviceTaint key"),
    ("DeviceTaintRule", "Value", "resource.v1.DeviceTaint value"),
    ("DeviceTaintRule", "TimeAdded", "resource.v1.DeviceTaint timeAdded"),
    ("DeviceTaintRule", "Effect", "resource.v1.DeviceTaint effect"),
    ("EndpointSlice", "Endpoints", "discovery.v1.EndpointSlice endpoints"),
    ("EndpointSlice", "AddressType", "discovery.v1.EndpointSlice addressType"),
    ("EndpointSlice", "Ports", "discovery.v1.EndpointSlice ports"),
    ("Endpoints", "Endpoints", "core.v1.Endpoints subsets"),
    ("Event", "Last Seen", "core.v1.Event lastTimestamp"),
    ("Event", "Type", "core.v1.Event type"),
    ("Event", "Reason", "core.v1.Event reason"),
    ("Event", "Object", "core.v1.Event involvedObject"),
    ("Event", "Subobject", "core.v1.ObjectReference fieldPath"),
    ("Event", "Source", "core.v1.Event source"),
    ("Event", "Message", "core.v1.Event message"),
    ("Event", "First Seen", "core.v1.Event firstTimestamp"),
    ("Event", "Count", "core.v1.Event count"),
    ("FlowSchema", "PriorityLevel", "flowcontrol.v1.PriorityLevelConfigurationReference name"),
    ("FlowSchema", "MatchingPrecedence", "flowcontrol.v1.FlowSchemaSpec matchingPrecedence"),
    ("FlowSchema", "DistinguisherMethod", "flowcontrol.v1.FlowSchemaSpec distinguisherMethod"),
    ("HorizontalPodAutoscaler", "Reference", "autoscaling.v2.HorizontalPodAutoscalerSpec scaleTargetRef"),
    ("HorizontalPodAutoscaler", "MinPods", "autoscaling.v2.HorizontalPodAutoscalerSpec minReplicas"),
    ("HorizontalPodAutoscaler", "MaxPods", "autoscaling.v2.HorizontalPodAutoscalerSpec maxReplicas"),
    ("HorizontalPodAutoscaler", "Replicas", "autoscaling.v2.HorizontalPodAutoscalerStatus currentReplicas"),
    ("HorizontalPodAutoscaler", "Targets", "autoscaling.v2.HorizontalPodAutoscalerSpec metrics"),
    ("IPAddress", "ParentRef", "networking.v1.IPAddressSpec parentRef"),
    ("Job", "Completions", "batch.v1.JobStatus succeeded"),
    ("Job", "Selector", "batch.v1.JobSpec selector"),
    ("Lease", "Holder", "coordination.v1.LeaseSpec holderIdentity"),
    ("LeaseCandidate", "LeaseName", "coordination.v1alpha2.LeaseCandidateSpec leaseName"),
    ("NetworkPolicy", "Pod-Selector", "networking.v1.NetworkPolicySpec podSelector"),
    ("Node", "Version", "core.v1.NodeSystemInfo kubeletVersion"),
    ("Node", "Internal-IP", "core.v1.NodeStatus addresses"),
    ("Node", "External-IP", "core.v1.NodeStatus addresses"),
    ("Node", "OS-Image", "core.v1.NodeSystemInfo osImage"),
    ("Node", "Kernel-Version", "core.v1.NodeSystemInfo kernelVersion"),
    ("Node", "Container-Runtime", "core.v1.NodeSystemInfo containerRuntimeVersion"),
    ("PersistentVolume", "Capacity", "core.v1.PersistentVolumeSpec capacity"),
    ("PersistentVolume", "Access Modes", "core.v1.PersistentVolumeSpec accessModes"),
    ("PersistentVolume", "Reclaim Policy", "core.v1.PersistentVolumeSpec persistentVolumeReclaimPolicy"),
    ("PersistentVolume", "Status", "core.v1.PersistentVolumeStatus phase"),
    ("PersistentVolume", "Claim", "core.v1.PersistentVolumeSpec claimRef"),
    ("PersistentVolume", "Reason", "core.v1.PersistentVolumeStatus reason"),
    ("PersistentVolume", "VolumeMode", "core.v1.PersistentVolumeSpec volumeMode"),
    ("PersistentVolumeClaim", "Status", "core.v1.PersistentVolumeClaimStatus phase"),
    ("PersistentVolumeClaim", "Volume", "core.v1.PersistentVolumeClaimSpec volumeName"),
    ("PersistentVolumeClaim", "Capacity", "core.v1.PersistentVolumeClaimStatus capacity"),
    ("PersistentVolumeClaim", "Access Modes", "core.v1.PersistentVolumeClaimStatus accessModes"),
    ("PersistentVolumeClaim", "VolumeMode", "core.v1.PersistentVolumeClaimSpec volumeMode"),
    ("Pod", "IP", "core.v1.PodStatus podIP"),
    ("Pod", "Node", "core.v1.PodSpec nodeName"),
    ("Pod", "Nominated Node", "core.v1.PodStatus nominatedNodeName"),
    ("Pod", "Readiness Gates", "core.v1.PodSpec readinessGates"),
    ("PriorityClass", "Value", "scheduling.v1.PriorityClass value"),
    ("PriorityClass", "Global-Default", "scheduling.v1.PriorityClass globalDefault"),
    ("PriorityClass", "PreemptionPolicy", "scheduling.v1.PriorityClass preemptionPolicy"),
    ("PriorityLevelConfiguration", "Type", "flowcontrol.v1.PriorityLevelConfigurationSpec type"),
    (
        "PriorityLevelConfiguration",
        "NominalConcurrencyShares",
        "flowcontrol.v1.LimitedPriorityLevelConfiguration nominalConcurrencyShares",
    ),
    ("PriorityLevelConfiguration", "Queues", "flowcontrol.v1.QueuingConfiguration queues"),
    ("PriorityLevelConfiguration", "HandSize", "flowcontrol.v1.QueuingConfiguration handSize"),
    ("PriorityLevelConfiguration", "QueueLengthLimit", "flowcontrol.v1.QueuingConfiguration queueLengthLimit"),
    ("ReplicaSet", "Desired", "apps.v1.ReplicaSetSpec replicas"),
    ("ReplicaSet", "Current", "apps.v1.ReplicaSetStatus replicas"),
    ("ReplicaSet", "Ready", "apps.v1.ReplicaSetStatus readyReplicas"),
    ("ReplicaSet", "Selector", "apps.v1.ReplicaSetSpec selector"),
    ("ReplicationController", "Desired", "core.v1.ReplicationControllerSpec replicas"),
    ("ReplicationController", "Current", "core.v1.ReplicationControllerStatus replicas"),
    ("ReplicationController", "Ready", "core.v1.ReplicationControllerStatus readyReplicas"),
    ("ReplicationController", "Selector", "core.v1.ReplicationControllerSpec selector"),
    ("ResourceSlice", "Node", "resource.v1.ResourceSliceSpec nodeName"),
    ("ResourceSlice", "Driver", "resource.v1.ResourceSliceSpec driver"),
    ("ResourceSlice", "Pool", "resource.v1.ResourcePool name"),
    ("RoleBinding", "Role", "rbac.v1.RoleBinding roleRef"),
    ("Secret", "Type", "core.v1.Secret type"),
    ("Secret", "Data", "core.v1.Secret data"),
    ("Service", "Type", "core.v1.ServiceSpec type"),
    ("Service", "Cluster-IP", "core.v1.ServiceSpec clusterIP"),
    ("Service", "External-IP", "core.v1.ServiceSpec externalIPs"),
    ("Service", "Port(s)", "core.v1.ServiceSpec ports"),
    ("Service", "Selector", "core.v1.ServiceSpec selector"),
    ("ServiceCIDR", "CIDRs", "networking.v1.ServiceCIDRSpec cidrs"),
    ("StorageClass", "Provisioner", "storage.v1.StorageClass provisioner"),
    ("StorageClass", "ReclaimPolicy", "storage.v1.StorageClass reclaimPolicy"),
    ("StorageClass", "VolumeBindingMode", "storage.v1.StorageClass volumeBindingMode"),
    ("StorageClass", "AllowVolumeExpansion", "storage.v1.StorageClass allowVolumeExpansion"),
    (
        "StorageVersion",
        "CommonEncodingVersion",
        "apiserverinternal.v1alpha1.StorageVersionStatus commonEncodingVersion",
    ),
    ("StorageVersion", "StorageVersions", "apiserverinternal.v1alpha1.StorageVersionStatus storageVersions"),
    ("VolumeAttachment", "Attacher", "storage.v1.VolumeAttachmentSpec attacher"),
    ("VolumeAttachment", "PV", "storage.v1.VolumeAttachmentSource persistentVolumeName"),
    ("VolumeAttachment", "Node", "storage.v1.VolumeAttachmentSpec nodeName"),
    ("VolumeAttachment", "Attached", "storage.v1.VolumeAttachmentStatus attached"),
    ("VolumeAttributesClass", "DriverName", "storage.v1.VolumeAttributesClass driverName"),
];

/// By kind, which is empty for those [`OF_ALL`], and column.
static TEXTS: LazyLock<HashMap<(&str, &str), Value>> = LazyLock::new(|| {
    let all = Descriptions::read();
    let common = OF_ALL.iter().filter_map(|&(column, field)| Some((("", column), all.of_field(METADATA, field)?)));
    let own = OF_KINDS.iter().filter_map(|&(kind, column, field)| {
        let (ty, field) = field.split_once(' ')?;
        Some(((kind, column), all.of_field(&format!("io.k8s.api.{ty}"), field)?))
    });
    common.chain(own).map(|(column, text)| (column, text.clone())).collect()
});

/// The description of a built-in kind's column; without a kind, of one that any may have.
pub(super) fn of(kind: &'static str, column: &'static str) -> &'static str {
    TEXTS.get(&(kind, column)).or_else(|| TEXTS.get(&("", column))).and_then(Value::as_str).unwrap_or("")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_names_a_column_and_a_field() {
        for &(kind, column, field) in OF_KINDS {
            assert!(api::columns::columns(kind).iter().any(|known| known.name == column), "{kind} {column}");
            assert!(TEXTS.contains_key(&(kind, column)), "{field}");
        }
    }
}
