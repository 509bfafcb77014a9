//! Approves certificates of nodes, and signs with the cluster's own authority.

#[cfg(test)]
mod tests;
mod x509;

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use controllers_core::certificate;
use controllers_core::endpoint_slice::SERVICE_NAME;
use controllers_core::queue::Key;
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ListParams, PostParams};
use kube::{Api, Client};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};
use serde_json::json;
use time::{Duration, OffsetDateTime};

use self::x509::Asked;
use crate::cache::Cache;
use crate::execute::{Made, Writer, execute};
use crate::owner::Worked;

/// The clocks of those who look at a certificate may be behind by as much.
const BEHIND: Duration = Duration::minutes(5);

/// Who signs: certificate and key, PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority {
    /// Its certificate.
    pub certificate: String,
    /// Its key.
    pub key: String,
}

/// Signs a request that waits for it, or says why not.
pub(crate) async fn sign(
    writer: Writer,
    key: Key,
    authority: Arc<Authority>,
    request: Arc<CertificateSigningRequest>,
    now: String,
) -> Worked {
    let signed = issue(&authority, &request).map(|pem| STANDARD.encode(pem));
    let (made, result) = execute(&writer, &[certificate::end(&request, signed, &now)]).await;
    Worked { key, made, result, again: None }
}

/// When the certificate that a request was given expires, in seconds since the epoch; `None` if it has none that can be read.
pub(crate) fn expires(request: &CertificateSigningRequest) -> Option<i64> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(&request.status.as_ref()?.certificate.as_ref()?.0).ok()?;
    Some(pem.parse_x509().ok()?.validity().not_after.timestamp())
}

/// Until when a serving certificate waits for its node to be known: seconds.
const NODE_COMES_IN: i64 = 60;

/// Approves a request if its maker may ask for such; else a person decides.
pub(crate) async fn approve(
    writer: Writer,
    key: Key,
    request: Arc<CertificateSigningRequest>,
    nodes: Cache<Node>,
    (now, unix): (String, i64),
) -> Worked {
    let subject = Asked::read(&request.spec.request.0).map(|asked| asked.subject).unwrap_or_default();
    let node = certificate::node_of(&subject).and_then(|name| nodes.get("", name));
    let Some(what) = certificate::recognise(&request, &subject, node.as_deref()) else {
        let made = request.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        let waits = certificate::node_of(&subject).is_some() && unix - made < NODE_COMES_IN;
        return Worked { key, made: Made::default(), result: Ok(()), again: waits.then_some(1000) };
    };
    let (made, result) = match is_due(&writer.client, &request, &subject.hosts, what).await {
        Ok(true) => execute(&writer, &[certificate::approve(&request, &now)]).await,
        Ok(false) => (Made::default(), Ok(())),
        Err(error) => (Made::default(), Err(error.into())),
    };
    Worked { key, made, result, again: None }
}

/// Whether a request that was recognised as `what` is approved without a person.
async fn is_due(
    client: &Client,
    request: &CertificateSigningRequest,
    hosts: &[String],
    what: &str,
) -> Result<bool, kube::Error> {
    let addresses = if hosts.is_empty() { Vec::new() } else { addresses_of_the_api(client).await? };
    if let Some(host) = hosts.iter().find(|host| certificate::is_of_the_api(host, &addresses)) {
        let (name, by) = (&request.metadata.name, &request.spec.username);
        tracing::warn!(name, by, host, "a certificate is asked for by which the API is known: a person must decide");
        return Ok(false);
    }
    may(client, request, what).await
}

/// Those of the `kubernetes` Service, and those that it leads to.
async fn addresses_of_the_api(client: &Client) -> Result<Vec<IpAddr>, kube::Error> {
    let service = Api::<Service>::namespaced(client.clone(), "default").get("kubernetes").await?;
    let own = ListParams::default().labels(&format!("{SERVICE_NAME}=kubernetes"));
    let slices = Api::<EndpointSlice>::namespaced(client.clone(), "default").list(&own).await?;
    let servers =
        slices.into_iter().flat_map(|slice| slice.endpoints).flatten().flat_map(|endpoint| endpoint.addresses);
    let all = service.spec.and_then(|spec| spec.cluster_ips).into_iter().flatten().chain(servers);
    Ok(all.filter_map(|address| address.parse().ok()).collect())
}

/// Whether the maker of a request may create such a part of requests.
async fn may(client: &Client, request: &CertificateSigningRequest, what: &str) -> Result<bool, kube::Error> {
    let spec = &request.spec;
    let attributes = json!({"group": "certificates.k8s.io", "resource": "certificatesigningrequests", "verb": "create",
        "version": "*", "subresource": what});
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": {"user": spec.username,
        "uid": spec.uid, "groups": spec.groups, "extra": spec.extra, "resourceAttributes": attributes}});
    let review = serde_json::from_value::<SubjectAccessReview>(review).map_err(kube::Error::SerdeError)?;
    let answer = Api::all(client.clone()).create(&PostParams::default(), &review).await?;
    Ok(answer.status.is_some_and(|status| status.allowed))
}

fn issue(authority: &Authority, request: &CertificateSigningRequest) -> Result<String, String> {
    let asked = Asked::read(&request.spec.request.0)?;
    let seconds = certificate::judge(request, &asked.subject)?;
    let (mut params, now) = (CertificateParams::default(), OffsetDateTime::now_utc());
    params.not_before = now - BEHIND;
    params.not_after = now + Duration::seconds(seconds);
    // Whatever else was asked for.
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    let serves = request.spec.usages.iter().flatten().any(|usage| usage == "server auth");
    params.extended_key_usages =
        vec![if serves { ExtendedKeyUsagePurpose::ServerAuth } else { ExtendedKeyUsagePurpose::ClientAuth }];
    asked.sign(params, authority)
}
