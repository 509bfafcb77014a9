//! The selectors of what is wanted, as who authorizes outside is told them: he may allow a list of some objects alone.
//!
//! What can't be read or told is left out. That asks for more than is wanted, never for less.
//! Source: KEP-4601; apiserver `plugin/pkg/authorizer/webhook`.

use std::borrow::Cow;

use api::selector::{fields, labels};
use serde_json::{Value, json};

use crate::meta;

/// A selector as it came. It is read only if somebody outside is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector<'a> {
    /// As in a query.
    Text(Cow<'a, str>),
    /// As a review may give it.
    Requirements(&'a [Value]),
}

impl Default for Selector<'_> {
    fn default() -> Self {
        Self::Requirements(&[])
    }
}

impl<'a> Selector<'a> {
    /// The `fieldSelector` or `labelSelector` of a review.
    pub(super) fn of_review(selector: &'a Value) -> Self {
        match meta::items(selector, "/requirements") {
            [] => Self::Text(meta::text(selector, "/rawSelector").into()),
            requirements => Self::Requirements(requirements),
        }
    }

    pub(super) fn of_fields(&self) -> Vec<Value> {
        let term = |(key, value, is_equal)| json!({"key": key, "operator": if is_equal { "In" } else { "NotIn" }, "values": [value]});
        match self {
            Self::Text(text) => fields::parse(text).unwrap_or_default().terms().map(term).collect(),
            Self::Requirements(all) => {
                let is_term = |one: &&Value| is_by(one, &["In", "NotIn"]) && meta::items(one, "/values").len() == 1;
                all.iter().filter(is_term).cloned().collect()
            }
        }
    }

    pub(super) fn of_labels(&self) -> Vec<Value> {
        match self {
            Self::Text(text) => labels::parse(text).unwrap_or_default().to_expressions(),
            Self::Requirements(all) => {
                all.iter().filter(|one| is_by(one, &["In", "NotIn", "Exists", "DoesNotExist"])).cloned().collect()
            }
        }
    }
}

fn is_by(requirement: &Value, operators: &[&str]) -> bool {
    operators.contains(&meta::text(requirement, "/operator"))
}
