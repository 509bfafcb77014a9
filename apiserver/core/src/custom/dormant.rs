//! A version's schema, which stays text until an object needs it.
//!
//! A provider for a cloud brings a thousand definitions, of which a cluster uses ten. As a tree a schema takes five times its text.

use std::sync::OnceLock;

use serde_json::Value;

use super::outline::Outline;
use super::rules;

/// An `openAPIV3Schema`, and what was made of it so far.
#[derive(Debug)]
pub(super) struct Dormant {
    text: Box<str>,
    tree: OnceLock<Value>,
    outline: OnceLock<Outline>,
    has_rules: OnceLock<bool>,
}

impl Dormant {
    pub(super) fn new(schema: &Value) -> Self {
        // Writing a tree to memory can't fail.
        let text = serde_json::to_string(schema).unwrap_or_default().into();
        Self { text, tree: OnceLock::new(), outline: OnceLock::new(), has_rules: OnceLock::new() }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// A tree that isn't kept, for who looks at all schemas once.
    pub(super) fn decode(&self) -> Value {
        // It has been read before, as a part of its definition.
        serde_json::from_str(&self.text).expect("the text of a tree")
    }

    pub(super) fn tree(&self) -> &Value {
        self.tree.get_or_init(|| self.decode())
    }

    pub(super) fn outline(&self) -> &Outline {
        self.outline.get_or_init(|| Outline::of(self.tree()))
    }

    pub(super) fn has_rules(&self) -> bool {
        *self.has_rules.get_or_init(|| rules::exist(self.tree()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use crate::custom::versions;
    use crate::openapi;
    use crate::runtime_config::RuntimeConfig;

    #[test]
    fn a_schema_is_a_tree_only_once_an_object_needs_it() {
        let version = |name, default| {
            let schema = json!({"type": "object", "properties": {"masts": {"type": "integer", "default": default}}});
            json!({"name": name, "served": true, "schema": {"openAPIV3Schema": schema}})
        };
        let all = versions(&json!({"status": {"conditions": [{"type": "Established", "status": "True"}]},
            "spec": {"group": "sea.example", "names": {"plural": "boats", "kind": "Boat"},
                "versions": [version("v1", 1), version("v2", 2), version("v3", 1)]}}));
        let awake = || Vec::from_iter(all.iter().map(|version| version.schema.tree.get().is_some()));
        assert!(Arc::ptr_eq(&all[0].schema, &all[2].schema), "versions that say the same share it");

        openapi::v3_index(&RuntimeConfig::default(), &all);
        openapi::v3(&RuntimeConfig::default(), "sea.example", "v1", &all).expect("served");
        assert_eq!(awake(), [false; 3]);

        let mut boat = json!({});
        all[1].fill(&mut boat).expect("few defaults");
        assert_eq!((boat, awake()), (json!({"masts": 2}), vec![false, true, false]));
    }
}
