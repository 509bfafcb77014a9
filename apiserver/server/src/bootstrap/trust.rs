//! How servers behind this one know their callers: the CAs of clients, and of this server as a proxy.
//!
//! Servers over one store may have been told of different ones, as while a CA is exchanged: each adds its own, and none takes
//! anything away but certificates that have expired. To be rid of another, delete the ConfigMap.
//!
//! Source: `pkg/controlplane/controller/clusterauthenticationtrust`.

use std::path::Path;
use std::sync::Arc;

use api::status::Status;
use serde_json::{Map, Value, json};
use x509_parser::pem::parse_x509_pem;

use super::{SERVER, keep};
use crate::app::{App, unix_now};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

pub(super) async fn publish(app: &Arc<App>) -> Result<(), Status> {
    let mut own = Vec::new();
    if let Some(ca) = &app.config.client_ca {
        own.push(("client-ca-file", read(ca).await?));
    }
    if let Some(proxy) = &app.config.authentication.front_proxy {
        own.extend([
            ("requestheader-client-ca-file", read(&proxy.ca).await?),
            ("requestheader-allowed-names", json!(proxy.names).to_string()),
            ("requestheader-username-headers", json!(proxy.user_headers).to_string()),
            ("requestheader-group-headers", json!(proxy.group_headers).to_string()),
            ("requestheader-extra-headers-prefix", json!(proxy.extra_prefixes).to_string()),
        ]);
    }
    if own.is_empty() {
        return Ok(());
    }
    let add_own = |map: &mut Value| {
        let mut data: Map<String, Value> = map["data"].as_object().cloned().unwrap_or_default();
        for (key, own) in &own {
            let both = [data.get(*key).and_then(Value::as_str).unwrap_or_default(), own];
            let united = if key.ends_with("-ca-file") { bundle(both, unix_now()) } else { list(both) };
            data.insert((*key).to_owned(), united.into());
        }
        map["data"] = data.into();
    };
    let mut map = json!({"metadata": {"name": "extension-apiserver-authentication", "namespace": "kube-system"}});
    add_own(&mut map);
    keep(app, ("", "v1", "configmaps"), SERVER, map, add_own).await
}

async fn read(file: &Path) -> Result<String, Status> {
    tokio::fs::read_to_string(file).await.map_err(|error| Status::internal(format!("{}: {error}", file.display())))
}

/// The certificates of two texts that haven't expired, each once.
fn bundle(both: [&str; 2], now: i64) -> String {
    let blocks = both.iter().flat_map(|text| text.split_inclusive(END)).filter_map(|it| Some(&it[it.find(BEGIN)?..]));
    let (mut known, mut text) = (Vec::new(), String::new());
    for block in blocks {
        let Ok((_, pem)) = parse_x509_pem(block.as_bytes()) else { continue };
        if pem.parse_x509().is_ok_and(|it| it.validity().not_after.timestamp() >= now) && !known.contains(&pem.contents)
        {
            known.push(pem.contents);
            text.extend([block, "\n"]);
        }
    }
    text
}

/// The names of two lists in JSON, each once.
fn list(both: [&str; 2]) -> String {
    let [mut all, own] = both.map(|text| serde_json::from_str::<Vec<String>>(text).unwrap_or_default());
    for name in own {
        if !all.contains(&name) {
            all.push(name);
        }
    }
    json!(all).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(until: i32) -> String {
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(until, 1, 1);
        params.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("signed").pem()
    }

    #[test]
    fn what_others_have_added_stays_until_it_expires() {
        let ([expired, his, own], in_2001) = ([2000, 2010, 2020].map(certificate), 1_000_000_000);
        let united = bundle([&format!("{expired}a remark\n{his}"), &own], in_2001);
        assert_eq!(united, format!("{his}{own}"));
        assert_eq!(bundle([&united, &his], in_2001), united);
        assert_eq!(list([r#"["b","a"]"#, r#"["a","c"]"#]), r#"["b","a","c"]"#);
    }
}
