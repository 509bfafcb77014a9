//! What webhooks of admission are shown, so that they know who asks: the users of a kubeconfig, each named for whom he is shown to.
//!
//! Files that a user names are read for each connection, so they may be replaced.
//! Source: apiserver `pkg/util/webhook/authentication.go`.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use apiserver_core::meta;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use rustls::sign::SingleCertAndKey;
use serde_json::Value;
use transport::tls::{self, Pem};

use crate::config::read_kubeconfig;

/// What a user may have.
const OFFERED: [&str; 8] = [
    "token",
    "tokenFile",
    "username",
    "password",
    "client-certificate",
    "client-certificate-data",
    "client-key",
    "client-key-data",
];

/// Users by their names.
#[derive(Default)]
pub(crate) struct Credentials(HashMap<String, Value>);

/// What one webhook is shown.
#[derive(Default)]
pub(super) struct Shown {
    pub(super) authorization: Option<HeaderValue>,
    pub(super) certificate: Option<Arc<SingleCertAndKey>>,
}

impl Credentials {
    /// Every user is tried: one that is at fault would be found out only when writes fail.
    pub(crate) fn read(file: &Path) -> Result<Self, String> {
        let config = read_kubeconfig(file)?;
        let mut users = HashMap::new();
        for named in config.auth_infos {
            let user = serde_json::to_value(named.auth_info.unwrap_or_default()).map_err(|error| error.to_string())?;
            let mut fields = user.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
            if let Some((field, _)) = fields.find(|(field, _)| !OFFERED.contains(&field.as_str())) {
                return Err(format!("user {:?}: `{field}` isn't offered, only {OFFERED:?}", named.name));
            }
            shown(&user).map_err(|why| format!("user {:?}: {why}", named.name))?;
            users.insert(named.name, user);
        }
        let current = config.contexts.into_iter().find(|named| Some(&named.name) == config.current_context.as_ref());
        if let Some(user) = current.and_then(|named| users.get(&named.context?.user?).cloned()) {
            users.entry("*".to_owned()).or_insert(user);
        }
        Ok(Self(users))
    }

    /// For a `Host`, which has a port unless that is 443.
    pub(super) async fn shown_to(&self, host: &str) -> Result<Shown, String> {
        let Some(user) = names(host).iter().find_map(|name| self.0.get(name)).cloned() else {
            return Ok(Shown::default());
        };
        let read = tokio::task::spawn_blocking(move || shown(&user)).await;
        read.map_err(|error| error.to_string())?.map_err(|why| format!("credentials for {host}: {why}"))
    }
}

/// The names of the users that are meant for a host, the nearest first.
fn names(host: &str) -> Vec<String> {
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
    let whole = if has_port { host.to_owned() } else { format!("{host}:443") };
    let mut names = Vec::new();
    for host in [&*whole].into_iter().chain(whole.strip_suffix(":443")) {
        names.push(host.to_owned());
        names.extend(host.match_indices('.').map(|(dot, _)| format!("*{}", &host[dot..])));
    }
    names.push("*".to_owned());
    names
}

fn shown(user: &Value) -> Result<Shown, String> {
    let certificate = match (pem(user, "client-certificate")?, pem(user, "client-key")?) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(tls::pair(&certificate, &key).map_err(|error| error.to_string())?),
        _ => return Err("a certificate and its key go together".to_owned()),
    };
    let authorization = match ["/tokenFile", "/token", "/username"].map(|field| meta::text(user, field)) {
        ["", "", ""] => return Ok(Shown { authorization: None, certificate }),
        ["", "", name] => format!("Basic {}", STANDARD.encode(format!("{name}:{}", meta::text(user, "/password")))),
        ["", token, _] => format!("Bearer {token}"),
        [file, ..] => {
            format!("Bearer {}", std::fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))?.trim())
        }
    };
    let authorization = HeaderValue::try_from(authorization).map_err(|_| "a token must be one line of text")?;
    Ok(Shown { authorization: Some(authorization), certificate })
}

/// What stands in `FIELD-data`, or else in the file `FIELD`.
fn pem(user: &Value, field: &str) -> Result<Option<Pem>, String> {
    let name = format!("{field}-data");
    match (user[&name].as_str(), user[field].as_str()) {
        (Some(data), _) => {
            let bytes = STANDARD.decode(data).map_err(|error| format!("{name}: {error}"))?;
            Ok(Some(Pem { name, bytes }))
        }
        (None, file) => file.map(|file| Pem::read(file.as_ref())).transpose().map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_known_by_its_name_then_by_its_domains_and_only_at_443_without_its_port() {
        assert_eq!(names("a.b.svc:8443"), ["a.b.svc:8443", "*.b.svc:8443", "*.svc:8443", "*"]);
        assert_eq!(names("a.svc:443"), ["a.svc:443", "*.svc:443", "a.svc", "*.svc", "*"]);
        assert_eq!(names("a.svc"), names("a.svc:443"));
        assert_eq!(names("[::1]"), ["[::1]:443", "[::1]", "*"]);
    }

    #[test]
    fn a_user_who_could_not_be_shown_is_refused_at_once() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (user, fault) in [
            ("{exec: {command: a}}", "`exec` isn't offered"),
            ("{tokenFile: none}", "none: No such file"),
            (r#"{token: "a\nb"}"#, "one line"),
            ("{client-key-data: YQ==}", "go together"),
            ("{client-certificate-data: YQ==, client-key-data: YQ==}", "client-certificate-data holds no certificate"),
        ] {
            std::fs::write(&file, format!("users: [{{name: a, user: {user}}}]")).expect("written");
            let refusal = Credentials::read(file.path()).err().expect(fault);
            assert!(refusal.starts_with(r#"user "a": "#) && refusal.contains(fault), "{refusal}");
        }
    }

    #[test]
    fn a_fault_in_the_file_is_told_without_the_secrets_around_it() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "users:\n- user: {token: s3cret}\n").expect("written");
        let refusal = Credentials::read(file.path()).err().expect("no name");
        assert!(refusal.contains("line 2") && !refusal.contains("s3cret"), "{refusal}");
    }
}
