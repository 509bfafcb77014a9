//! Requests and certificates as bytes.
//!
//! Problem. rcgen keeps one value of each attribute of a subject, where a user has an organization for each of his groups; and
//!          it takes a request's curve from the digest that it was signed with.
//! Idea.    The request is read here. rcgen writes the certificate, whose subject is then exchanged for the request's own bytes.
//! Source: RFC 2986, RFC 5280 section 4.1.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use controllers_core::certificate::Subject;
use rcgen::{CertificateParams, Issuer, KeyPair, SanType, SigningKey as _, SubjectPublicKeyInfo};
use x509_parser::asn1_rs::Any;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{
    AttributeTypeAndValue, FromDer as _, GeneralName, ParsedExtension, X509CertificationRequest, X509Name,
};

use super::Authority;

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
/// The subject's place among the fields that are signed: behind version, serial number, algorithm, issuer and validity.
const SUBJECT_AT: usize = 5;
const PEM_LINE_BYTES: usize = 48;

/// A request that its own key has signed. Of its extensions only other names count.
pub(super) struct Asked {
    /// All that `name` and `hosts` say of users, groups and hosts: nothing is signed that wasn't judged.
    pub(super) subject: Subject,
    /// DER.
    name: Vec<u8>,
    hosts: Vec<SanType>,
    key: SubjectPublicKeyInfo,
}

impl Asked {
    /// Reads a request, or says why it can't be signed.
    pub(super) fn read(pem: &[u8]) -> Result<Self, String> {
        let (_, pem) = parse_x509_pem(pem).map_err(told)?;
        let (_, request) = X509CertificationRequest::from_der(&pem.contents).map_err(told)?;
        request.verify_signature().map_err(told)?;
        let mut hosts = Vec::new();
        for extension in request.requested_extensions().into_iter().flatten() {
            if let ParsedExtension::SubjectAlternativeName(names) = extension {
                hosts.extend(names.general_names.iter().map(host));
            }
        }
        let (texts, hosts) = hosts.into_iter().collect::<Option<_>>().ok_or("one of its other names can't be read")?;
        let info = &request.certification_request_info;
        if !is_read_whole(&info.subject) {
            return Err("its subject can't be read to its end".to_owned());
        }
        let key = SubjectPublicKeyInfo::from_der(info.subject_pki.raw).map_err(told)?;
        Ok(Self { subject: subject(&info.subject, texts)?, name: info.subject.as_raw().to_vec(), hosts, key })
    }

    /// Its certificate, PEM. `params` say for what and how long it is good.
    pub(super) fn sign(self, mut params: CertificateParams, authority: &Authority) -> Result<String, String> {
        params.subject_alt_names = self.hosts;
        let key = KeyPair::from_pem(&authority.key).map_err(told)?;
        let issuer = Issuer::from_ca_cert_pem(&authority.certificate, &key).map_err(told)?;
        let draft = params.signed_by(&self.key, &issuer).map_err(told)?;
        let [signed, algorithm, _] = fields(draft.der())?[..] else { return Err("no certificate was made".to_owned()) };
        let mut signed = fields(signed)?;
        *signed.get_mut(SUBJECT_AT).ok_or("the certificate has no subject")? = &self.name;
        let signed = element(SEQUENCE, &signed);
        // The first byte says how many bits of the last aren't used.
        let signature = element(BIT_STRING, &[&[0], &key.sign(&signed).map_err(told)?]);
        let der = element(SEQUENCE, &[&signed, algorithm, &signature]);
        let lines: Vec<String> = der.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
        Ok(format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")))
    }
}

fn told(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// x509-parser stops at what it can't read of a name, and its raw bytes then end before their own length does. In a certificate
/// that length would reach into the key, which the asker has chosen: the fields behind the subject would be his to write.
fn is_read_whole(name: &X509Name<'_>) -> bool {
    let counts =
        |sets: Vec<&[u8]>| sets.into_iter().map(|set| Ok(fields(set)?.len())).collect::<Result<Vec<_>, String>>();
    fields(name.as_raw()).and_then(counts).is_ok_and(|all| name.iter().map(|set| set.iter().count()).eq(all))
}

/// Refuses what another reader may take for somebody else than we do.
fn subject(name: &X509Name<'_>, hosts: Vec<String>) -> Result<Subject, String> {
    let text = |part: &AttributeTypeAndValue<'_>| {
        part.as_str().map(str::to_owned).map_err(|_| "its common name or an organization can't be read")
    };
    let mut names = name.iter_common_name().map(text).collect::<Result<Vec<_>, _>>()?;
    if names.len() > 1 {
        return Err("it has more than one common name".to_owned());
    }
    let groups = name.iter_organization().map(text).collect::<Result<_, _>>()?;
    Ok(Subject { name: names.pop().unwrap_or_default(), groups, hosts })
}

/// Another name as it is judged, and as it is written.
fn host(name: &GeneralName<'_>) -> Option<(String, SanType)> {
    Some(match *name {
        GeneralName::DNSName(name) => (name.to_owned(), SanType::DnsName(name.try_into().ok()?)),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?;
            (address.to_string(), SanType::IpAddress(address))
        }
        // With their kind, so that they are no address of a node's.
        GeneralName::RFC822Name(name) => (format!("email {name}"), SanType::Rfc822Name(name.try_into().ok()?)),
        GeneralName::URI(name) => (format!("URI {name}"), SanType::URI(name.try_into().ok()?)),
        _ => return None,
    })
}

/// The elements of a sequence, each with its tag and length.
fn fields(sequence: &[u8]) -> Result<Vec<&[u8]>, String> {
    let (mut rest, mut all) = (Any::from_der(sequence).map_err(told)?.1.data, Vec::new());
    while !rest.is_empty() {
        let (behind, _) = Any::from_der(rest).map_err(told)?;
        all.push(&rest[..rest.len() - behind.len()]);
        rest = behind;
    }
    Ok(all)
}

/// An element of DER. Source: X.690 section 8.1.3.
fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = match u8::try_from(content.len()) {
        Ok(short @ ..0x80) => vec![short],
        _ => {
            let digits: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|digit| *digit == 0).collect();
            // There are eight at most.
            [vec![0x80 | u8::try_from(digits.len()).unwrap_or(0)], digits].concat()
        }
    };
    [vec![tag], length, content].concat()
}

#[cfg(test)]
mod tests {
    use rcgen::PublicKeyData as _;

    use super::*;

    const SET: u8 = 0x31;

    /// One that its key has signed, whatever its subject is made of.
    fn request(subject: &[&[u8]]) -> String {
        const ECDSA_WITH_SHA256: &[u8] = &[0x06, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
        let key = KeyPair::generate().expect("a key");
        let (version, no_attributes) = ([0x02, 1, 0], [0xa0, 0]);
        let info = [&version[..], &element(SEQUENCE, subject), &key.subject_public_key_info(), &no_attributes];
        let info = element(SEQUENCE, &info);
        let signature = element(BIT_STRING, &[&[0], &key.sign(&info).expect("signed")]);
        let der = element(SEQUENCE, &[&info, &element(SEQUENCE, &[ECDSA_WITH_SHA256]), &signature]);
        format!("-----BEGIN CERTIFICATE REQUEST-----\n{}\n-----END CERTIFICATE REQUEST-----\n", STANDARD.encode(der))
    }

    #[test]
    fn a_subject_that_is_read_only_in_part_is_not_signed() {
        let jane = element(SEQUENCE, &[&[0x06, 3, 0x55, 4, 3], &element(0x0c, &[b"jane"])]);
        let read = |subject: &[&[u8]]| Asked::read(request(subject).as_bytes()).map(|asked| asked.subject.name);
        let set = element(SET, &[&jane]);
        assert_eq!(read(&[&set]), Ok("jane".to_owned()));
        for subject in [&[&set[..], &[0; 40]][..], &[&set, &[SET, 0], &set], &[&element(SET, &[&jane, &[0x05, 0]])]] {
            assert_eq!(read(subject), Err("its subject can't be read to its end".to_owned()));
        }
    }
}
