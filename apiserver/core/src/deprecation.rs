//! Built-in versions that something newer has replaced, and what their clients are told.
//!
//! Source: `APILifecycleDeprecated` and `APILifecycleRemoved` of 1.36's types; apiserver `pkg/endpoints/deprecation`.

use api::resources::Resource;

/// An alpha or beta version goes so many releases after it was deprecated. A stable one stays.
const RELEASES_LEFT: u32 = 3;

/// What is said of a version that is deprecated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deprecation {
    /// For the client.
    pub warning: String,
    /// The first release without it, such as `1.38`, if that is decided.
    pub removed_in: Option<String>,
}

/// `None` for a version that isn't deprecated in 1.36.
pub fn of(resource: &Resource) -> Option<Deprecation> {
    let (since, successor) = match (resource.group, resource.version, resource.kind) {
        ("", _, "ComponentStatus") => (19, None),
        ("", _, "Endpoints") => (33, Some("discovery.k8s.io/v1 EndpointSlice")),
        ("storage.k8s.io", "v1beta1", _) => (34, Some("storage.k8s.io/v1 VolumeAttributesClass")),
        ("networking.k8s.io", "v1beta1", _) | ("certificates.k8s.io", "v1alpha1", _) => (34, None),
        ("admissionregistration.k8s.io", "v1alpha1", _)
        | ("coordination.k8s.io", "v1alpha2", _)
        | ("resource.k8s.io", "v1beta1", _) => (35, None),
        ("resource.k8s.io", "v1beta2", "DeviceTaintRule") => return None,
        ("coordination.k8s.io", "v1beta1", _)
        | ("resource.k8s.io", "v1beta2", _)
        | ("resource.k8s.io", "v1alpha3", "DeviceTaintRule") => (36, None),
        _ => return None,
    };
    let removed_in = (resource.version != "v1").then(|| format!("1.{}", since + RELEASES_LEFT));
    let mut warning = format!("{} {} is deprecated in v1.{since}+", resource.api_version(), resource.kind);
    warning.extend(removed_in.iter().map(|release| format!(", unavailable in v{release}+")));
    warning.extend(successor.map(|successor| format!("; use {successor}")));
    Some(Deprecation { warning, removed_in })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    #[test]
    fn all_that_is_served_and_deprecated() {
        let all = api::resources::all().iter().filter(|one| one.subresource.is_none()).filter_map(super::of);
        expect![[r#"
            admissionregistration.k8s.io/v1alpha1 MutatingAdmissionPolicy is deprecated in v1.35+, unavailable in v1.38+
            admissionregistration.k8s.io/v1alpha1 MutatingAdmissionPolicyBinding is deprecated in v1.35+, unavailable in v1.38+
            certificates.k8s.io/v1alpha1 ClusterTrustBundle is deprecated in v1.34+, unavailable in v1.37+
            coordination.k8s.io/v1alpha2 LeaseCandidate is deprecated in v1.35+, unavailable in v1.38+
            coordination.k8s.io/v1beta1 LeaseCandidate is deprecated in v1.36+, unavailable in v1.39+
            networking.k8s.io/v1beta1 IPAddress is deprecated in v1.34+, unavailable in v1.37+
            networking.k8s.io/v1beta1 ServiceCIDR is deprecated in v1.34+, unavailable in v1.37+
            resource.k8s.io/v1alpha3 DeviceTaintRule is deprecated in v1.36+, unavailable in v1.39+
            resource.k8s.io/v1beta1 DeviceClass is deprecated in v1.35+, unavailable in v1.38+
            resource.k8s.io/v1beta1 ResourceClaim is deprecated in v1.35+, unavailable in v1.38+
            resource.k8s.io/v1beta1 ResourceClaimTemplate is deprecated in v1.35+, unavailable in v1.38+
            resource.k8s.io/v1beta1 ResourceSlice is deprecated in v1.35+, unavailable in v1.38+
            resource.k8s.io/v1beta2 DeviceClass is deprecated in v1.36+, unavailable in v1.39+
            resource.k8s.io/v1beta2 ResourceClaim is deprecated in v1.36+, unavailable in v1.39+
            resource.k8s.io/v1beta2 ResourceClaimTemplate is deprecated in v1.36+, unavailable in v1.39+
            resource.k8s.io/v1beta2 ResourceSlice is deprecated in v1.36+, unavailable in v1.39+
            storage.k8s.io/v1beta1 VolumeAttributesClass is deprecated in v1.34+, unavailable in v1.37+; use storage.k8s.io/v1 VolumeAttributesClass
            v1 ComponentStatus is deprecated in v1.19+
            v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice
        "#]].assert_eq(&all.map(|one| one.warning + "\n").collect::<String>());
    }
}
