//! Where the API is served, and with which certificate.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use apiserver_server::{Cidr, NamedCertificate, TlsTerms};
use clap::Args;

use crate::pki::{self, Pair};
use crate::up::cluster::{own_address, own_v6};

/// The flags.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServingArgs {
    /// Address to serve the API on [default: all, of IPv6 too if the advertised one is]
    #[arg(long, value_name = "ADDRESS")]
    bind_address: Option<IpAddr>,
    /// Its port
    #[arg(long, value_name = "PORT", default_value_t = 6443)]
    secure_port: u16,
    /// Both as one
    #[arg(long, value_name = "ADDRESS:PORT", conflicts_with_all = ["bind_address", "secure_port"])]
    listen: Option<SocketAddr>,
    /// Address that the `kubernetes` Service leads to [default: the one that is served on, or that of the default route]
    #[arg(long, value_name = "ADDRESS")]
    advertise_address: Option<IpAddr>,
    /// Serving certificate
    #[arg(long, value_name = "FILE", requires = "tls_key_file")]
    tls_cert_file: Option<PathBuf>,
    /// Serving key
    #[arg(long, value_name = "FILE", visible_alias = "tls-private-key-file", requires = "tls_cert_file")]
    tls_key_file: Option<PathBuf>,
    /// Without these: the folder of `apiserver.crt` and `apiserver.key`, which are made if neither is there
    #[arg(long, value_name = "FOLDER")]
    cert_dir: Option<PathBuf>,
    /// Another certificate, for clients who ask for one of these names, or of its own if none is given; may be given several times
    #[arg(long, value_name = "CERT,KEY[:NAME,…]", value_parser = named)]
    pub(super) tls_sni_cert_key: Vec<NamedCertificate>,
    /// The oldest version of TLS that clients may speak; none before 1.2 is
    #[arg(long, value_name = "VERSION", value_parser = ["", "VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"])]
    tls_min_version: Option<String>,
    /// Cipher suites of TLS 1.2, separated by commas; those that aren't of ECDHE with AES-GCM or ChaCha20 are left out
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    tls_cipher_suites: Vec<String>,
}

fn named(text: &str) -> Result<NamedCertificate, String> {
    let (files, names) = text.split_once(':').unwrap_or((text, ""));
    let (cert, key) = files.split_once(',').ok_or("a certificate's file and its key's are needed")?;
    let names = names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();
    Ok(NamedCertificate { cert: cert.trim().into(), key: key.trim().into(), names })
}

/// What they come to.
pub(super) struct Serving {
    pub(super) listen: SocketAddr,
    pub(super) advertise: IpAddr,
    pub(super) certificate: Pair,
}

impl ServingArgs {
    pub(super) fn terms(&self) -> TlsTerms {
        let is_tls13_only = self.tls_min_version.as_deref() == Some("VersionTLS13");
        TlsTerms { is_tls13_only, cipher_suites: crate::store_args::list(&self.tls_cipher_suites) }
    }

    /// `services` is the first range of cluster IPs, in which the `kubernetes` Service is.
    pub(super) fn settings(&self, services: Cidr) -> Result<Serving> {
        let bound = self.listen.map(|listen| listen.ip()).or(self.bind_address);
        let advertise = match self.advertise_address.or(bound.filter(|bound| !bound.is_unspecified())) {
            Some(address) => address,
            None if services.first().is_ipv6() => own_v6().context("choosing an address to advertise")?,
            None => own_address(),
        };
        let all = if advertise.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) };
        // To Go either of the unspecified addresses means both families.
        let bound = self.bind_address.filter(|bound| *bound != Ipv4Addr::UNSPECIFIED).unwrap_or(all);
        let listen = self.listen.unwrap_or(SocketAddr::new(bound, self.secure_port));
        let certificate = match self.tls_cert_file.clone().zip(self.tls_key_file.clone()) {
            Some((cert, key)) => Pair { cert, key },
            None => {
                let folder = self.cert_dir.as_ref().context("name a certificate, by --tls-cert-file or --cert-dir")?;
                let in_service = services.nth(1).context("the range of cluster IPs has no addresses")?;
                pki::lone_apiserver(folder, &[advertise, bound, in_service, Ipv4Addr::LOCALHOST.into()])?
            }
        };
        Ok(Serving { listen, advertise, certificate })
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    #[test]
    fn what_is_served_on_and_what_is_advertised_follow_from_each_other() {
        for (flags, listen, advertise) in [
            ("--advertise-address=192.0.2.1", "0.0.0.0:6443", "192.0.2.1"),
            ("--advertise-address=2001:db8::1 --bind-address=0.0.0.0", "[::]:6443", "2001:db8::1"),
            ("--bind-address=127.0.0.2 --secure-port=7", "127.0.0.2:7", "127.0.0.2"),
            ("--listen=127.0.0.2:7", "127.0.0.2:7", "127.0.0.2"),
        ] {
            let line = format!("server --tls-cert-file=c --tls-private-key-file=k {flags}");
            let said = ServingArgs::augment_args(clap::Command::new("server")).try_get_matches_from(line.split(' '));
            let args = ServingArgs::from_arg_matches(&said.expect("flags")).expect("arguments");
            let serving = args.settings("10.0.0.0/24".parse().expect("a range")).expect("settings");
            assert_eq!([serving.listen.to_string(), serving.advertise.to_string()], [listen, advertise]);
        }
    }
}
