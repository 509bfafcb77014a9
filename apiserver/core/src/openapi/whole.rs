//! Version 2 as it is sent: one document of everything, which is never one tree.
//!
//! Problem. With 2,000 definitions that tree takes 600 MB, and its text a third as much again.
//! Idea.    Only what may meet other names is a tree. All other custom resources are written behind that, one at a time: in JSON as
//!          further members, in protobuf as further messages, which a reader merges.
//!
//! Invariant: but for the order of members it says what [`super::v2`] does.

use std::io::{self, Write};
use std::sync::Arc;

use serde_json::{Map, Value};

use super::descriptions::Descriptions;
use super::{Dialect, custom, gnostic};
use crate::custom::Version;
use crate::runtime_config::RuntimeConfig;

/// The members of a document that custom resources add to.
const PARTS: [&str; 2] = ["definitions", "paths"];

/// The document of version 2, to be written.
pub struct Whole {
    /// Without those that are `apart`.
    trunk: Value,
    apart: Vec<Arc<Version>>,
    texts: Descriptions,
}

impl Whole {
    /// With the [`part`](super::part)s of other servers.
    pub fn new(config: &RuntimeConfig, customs: &[Arc<Version>], others: &[Arc<Value>]) -> Self {
        let said: String = others.iter().map(ToString::to_string).collect();
        let may_meet = |version: &Arc<Version>| {
            let (group, named) = (version.resource.group, custom::name(version.resource, ""));
            named.starts_with("io.k8s.") || said.contains(group) || said.contains(&named)
        };
        let (near, apart): (Vec<_>, _) = customs.iter().cloned().partition(may_meet);
        Self { trunk: super::v2(config, &near, others), apart, texts: Descriptions::read() }
    }

    /// What each of those that are apart adds to one of [`PARTS`].
    fn further(&self, part: &str) -> impl Iterator<Item = Map<String, Value>> {
        self.apart.iter().map(move |version| match part {
            "paths" => custom::paths(version, Dialect::V2),
            _ => custom::schemas(version, Dialect::V2, &self.texts),
        })
    }

    /// # Errors
    /// Those of `out`.
    pub fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut before = "{";
        for (name, member) in self.trunk.as_object().into_iter().flatten() {
            write!(out, "{before}\"{name}\":")?;
            before = ",";
            let text = serde_json::to_vec(member)?;
            if !PARTS.contains(&name.as_str()) {
                out.write_all(&text)?;
                continue;
            }
            // Each of these is an object with members, so a comma can stand for the braces between two.
            out.write_all(&text[..text.len() - 1])?;
            for more in self.further(name) {
                let mut text = serde_json::to_vec(&more)?;
                text[0] = b',';
                out.write_all(&text[..text.len() - 1])?;
            }
            out.write_all(b"}")?;
        }
        out.write_all(b"}")
    }

    /// # Errors
    /// Those of `out`.
    pub fn write_protobuf(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&gnostic::v2(&self.trunk))?;
        for part in PARTS {
            self.further(part).try_for_each(|more| out.write_all(&gnostic::v2(&Value::from_iter([(part, more)]))))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::custom::versions;

    fn defined((group, kind): (&str, &str)) -> Vec<Arc<Version>> {
        let version = json!({"name": "v1", "served": true, "schema": {"openAPIV3Schema": {"type": "object"}},
            "subresources": {"scale": {"specReplicasPath": ".spec.n", "statusReplicasPath": ".status.n"}}});
        let names = json!({"plural": "things", "kind": kind, "listKind": format!("{kind}List")});
        versions(&json!({"spec": {"group": group, "names": names, "versions": [version]},
            "status": {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]}}))
    }

    #[test]
    fn written_in_pieces_it_is_the_same_document_whoever_takes_whose_names() {
        let kinds = [
            ("sea.example", "Boat"),
            ("land.example", "Car"),
            ("core.api.k8s.io", "Pod"),
            ("air.example", "Kite"),
            ("rail.example", "Train"),
        ];
        let (config, customs) = (RuntimeConfig::default(), kinds.map(defined).concat());
        let kite =
            json!({"x-kubernetes-group-version-kind": [{"group": "air.example", "version": "v1", "kind": "Kite"}]});
        let others = [json!({"definitions": {"Other": kite, "example.rail.v1.Train": {"type": "string"}}}).into()];
        let (whole, tree) = (Whole::new(&config, &customs, &others), super::super::v2(&config, &customs, &others));
        assert_eq!(Vec::from_iter(whole.apart.iter().map(|version| version.resource.kind)), ["Boat", "Car"]);

        let (mut json, mut protobuf) = (Vec::new(), Vec::new());
        whole.write_json(&mut json).and_then(|()| whole.write_protobuf(&mut protobuf)).expect("in memory");
        assert!(serde_json::from_slice::<Value>(&json).expect("JSON") == tree);
        assert_eq!(json.len(), tree.to_string().len(), "nothing is there twice");
        // Four more messages, each with a tag and a length.
        assert!((8..=16).contains(&(protobuf.len() - gnostic::v2(&tree).len())));
    }
}
