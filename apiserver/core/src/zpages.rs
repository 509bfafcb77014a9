//! `/statusz` and `/flagz`: what runs here, and with which settings. Text for people, unless a version of the object is asked for.
//!
//! Source: KEP-4827, KEP-4828.

use std::collections::BTreeMap;

use api::status::Status;
use serde_json::{Value, json};

use crate::negotiate::{Clause, Encoding, clauses};
use crate::render::{self, Rendered};

/// Whose part this server takes.
const COMPONENT: &str = "kube-apiserver";
const GROUP: &str = "config.k8s.io";
const WARNING: &str = "Warning: This endpoint is not meant to be machine parseable, has no formatting compatibility guarantees and is for debugging purposes only.";
/// Where else somebody who looks for a fault may ask.
const PATHS: [&str; 6] = ["/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/version"];

/// The page of a server of the version `binary` (`1.36.0`) that was `started` and runs `now`, in seconds since the epoch.
///
/// # Errors
/// 406 if it has none of the forms that `accept` names.
pub fn statusz(accept: &str, binary: &str, started: i64, now: i64) -> Result<Rendered, Status> {
    let emulation = binary.rsplit_once('.').map_or(binary, |(minor, _)| minor);
    let (since, up) = (api::time::format_seconds(started).unwrap_or_default(), (now - started).max(0));
    let text = format!(
        "Started: {since}\nUp: {} hr {:02} min {:02} sec\nBinary version: {binary}\nEmulation version: {emulation}\nPaths: {}\n",
        up / 3600,
        up / 60 % 60,
        up % 60,
        PATHS.join(" ")
    );
    let object = json!({"startTime": since, "uptimeSeconds": up, "binaryVersion": binary, "emulationVersion": emulation, "paths": PATHS});
    page(accept, "Statusz", &text, object)
}

/// The page of a server's flags.
///
/// # Errors
/// 406 if it has none of the forms that `accept` names.
pub fn flagz(accept: &str, flags: &BTreeMap<String, String>) -> Result<Rendered, Status> {
    let text: String = flags.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    page(accept, "Flagz", &text, json!({"flags": flags}))
}

fn page(accept: &str, kind: &str, text: &str, mut object: Value) -> Result<Rendered, Status> {
    for clause in clauses(if accept.trim().is_empty() { "*/*" } else { accept }) {
        if matches!(clause.media, "text/plain" | "text/*" | "*/*") {
            let body = format!("\n{COMPONENT} {}\n{WARNING}\n\n{text}", kind.to_lowercase());
            return Ok(Rendered { content_type: "text/plain; charset=utf-8".to_owned(), body: body.into() });
        }
        if let Some((encoding, version)) = structured(&clause, kind) {
            object["kind"] = kind.into();
            object["apiVersion"] = format!("{GROUP}/{version}").into();
            object["metadata"] = json!({"name": COMPONENT});
            return render::encode(encoding, &object);
        }
    }
    Err(Status::not_acceptable(format!("ask for text/plain, or for application/json;v=v1beta1;g={GROUP};as={kind}")))
}

fn structured<'a>(clause: &Clause<'a>, kind: &str) -> Option<(Encoding, &'a str)> {
    let encoding = [Encoding::Json, Encoding::Yaml].into_iter().find(|one| one.media_type() == clause.media)?;
    let version = clause.param("v").filter(|version| matches!(*version, "v1alpha1" | "v1beta1"))?;
    (clause.param("g") == Some(GROUP) && clause.param("as") == Some(kind)).then_some((encoding, version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_text_unless_its_object_is_asked_for_in_full() {
        let asked = |accept| statusz(accept, "1.36.0", 0, 3725).map(|page| page.body).map_err(|status| status.code());
        for accept in ["", "text/plain", "application/json, */*"] {
            assert!(String::from_utf8_lossy(&asked(accept).expect(accept)).contains("\nUp: 1 hr 02 min 05 sec\n"));
        }
        for accept in ["application/json", "application/xml", "application/json;v=v1beta1;g=config.k8s.io;as=Flagz"] {
            assert_eq!(asked(accept), Err(406), "{accept}");
        }
        let object = asked("application/json;v=v1beta1;g=config.k8s.io;as=Statusz").expect("an object");
        let object: Value = serde_json::from_slice(&object).expect("JSON");
        assert_eq!(object["apiVersion"], "config.k8s.io/v1beta1");
        assert_eq!((&object["uptimeSeconds"], &object["emulationVersion"]), (&json!(3725), &json!("1.36")));
    }
}
