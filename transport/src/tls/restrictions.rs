//! What a certificate must be besides signed: not revoked, and of certain names.
//!
//! Source: etcd `client/pkg/transport/listener.go`, where the same holds for who dials and for who is dialled.

use std::path::Path;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use webpki::{CertRevocationList, OwnedCertRevocationList};

use super::authorities::parse;
use super::{Pem, TlsError, settings};

/// None, by default.
#[derive(Debug, Default)]
pub struct Restrictions {
    pub(super) revoked: Vec<CertRevocationList<'static>>,
    common_names: Vec<String>,
    hosts: Vec<ServerName<'static>>,
}

/// The name in a certificate; of several the last, as in Go.
#[must_use]
pub fn common_name(der: &CertificateDer<'_>) -> Option<String> {
    Some(parse(der)?.subject().iter_common_name().last()?.as_str().ok()?.to_owned())
}

/// In PEM's form, or one in DER's as authorities publish it.
fn revocation_lists(path: &Path) -> Result<Vec<CertRevocationList<'static>>, TlsError> {
    let bytes = Pem::read(path)?.bytes;
    let empty =
        || TlsError::Empty { path: path.display().to_string(), what: "list of revoked certificates, in PEM or DER" };
    let lists = if x509_parser::parse_x509_crl(&bytes).is_ok_and(|(rest, _)| rest.is_empty()) {
        vec![bytes.into()]
    } else {
        let lists: Result<Vec<_>, _> = rustls_pemfile::crls(&mut bytes.as_slice()).collect();
        lists.ok().filter(|lists| !lists.is_empty()).ok_or_else(empty)?
    };
    let lists: Result<_, _> = lists.iter().map(|der| OwnedCertRevocationList::from_der(der).map(Into::into)).collect();
    lists.map_err(|error| settings(format!("{}: {error}", path.display())))
}

impl Restrictions {
    /// Refuses what the lists in a file revoke and, if any names are given, what has none of them.
    ///
    /// # Errors
    /// If the file holds no lists, or a host's name is none.
    pub fn new(revoked: Option<&Path>, common_names: &[String], hosts: &[String]) -> Result<Self, TlsError> {
        let host = |name: &String| {
            let host = ServerName::try_from(name.clone());
            host.map_err(|_| settings(format!("{name:?} is no hostname that a certificate could be for")))
        };
        Ok(Self {
            revoked: revoked.map(revocation_lists).transpose()?.unwrap_or_default(),
            common_names: common_names.to_vec(),
            hosts: hosts.iter().map(host).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn allow_name(&self, der: &CertificateDer<'_>) -> bool {
        let is_for = |host| ParsedCertificate::try_from(der).and_then(|own| verify_server_name(&own, host)).is_ok();
        (self.common_names.is_empty() && self.hosts.is_empty())
            || common_name(der).is_some_and(|name| self.common_names.contains(&name))
            || self.hosts.iter().any(is_for)
    }
}
