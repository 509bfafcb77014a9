//! What is wrong with an object, in Kubernetes' words, and where.
//!
//! Source: apimachinery `pkg/util/validation/field`.

use std::collections::{BTreeMap, HashSet};
use std::fmt::{self, Display};

use api::resources::Resource;
use api::status::{Cause, Status};
use serde_json::Value;

use crate::kinds::CAUSES_BYTES_MAX;
use crate::meta;

/// A part's way from its object's root. It is written only if the part is blamed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place<'a> {
    above: Option<&'a Place<'a>>,
    step: Step<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Step<'a> {
    Object,
    Field(&'a str),
    Item(&'a str, usize),
    Key(&'a str, &'a str),
}

impl<'a> Place<'a> {
    /// The object itself.
    pub(super) const OBJECT: Self = Self { above: None, step: Step::Object };

    /// A field of it.
    pub(super) fn field(&'a self, name: &'a str) -> Self {
        Self { above: Some(self), step: Step::Field(name) }
    }

    /// An element of one of its lists.
    pub(super) fn item(&'a self, list: &'a str, index: usize) -> Self {
        Self { above: Some(self), step: Step::Item(list, index) }
    }

    /// An entry of one of its maps.
    pub(super) fn key(&'a self, map: &'a str, key: &'a str) -> Self {
        Self { above: Some(self), step: Step::Key(map, key) }
    }

    /// The list that an element is of.
    pub(super) fn above(&self) -> String {
        let list = match self.step {
            Step::Item(list, _) | Step::Key(list, _) | Step::Field(list) => list,
            Step::Object => "",
        };
        self.above.filter(|above| !above.is_object()).map_or_else(|| list.to_owned(), |above| format!("{above}.{list}"))
    }

    /// Whether it is a field of that name.
    pub(super) fn is_field(&self, wanted: &str) -> bool {
        matches!(self.step, Step::Field(name) if name == wanted)
    }

    /// Whether it is the object itself.
    pub(super) fn is_object(&self) -> bool {
        self.above.is_none()
    }
}

impl Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(above) = self.above.filter(|above| !above.is_object()) {
            write!(f, "{above}.")?;
        }
        match self.step {
            Step::Object => Ok(()),
            Step::Field(name) => f.write_str(name),
            Step::Item(list, index) => write!(f, "{list}[{index}]"),
            Step::Key(map, key) => write!(f, "{map}[{key}]"),
        }
    }
}

/// What is wrong with an object, in order of discovery, and what its parts must know of the whole.
#[derive(Default)]
pub(super) struct Causes {
    found: Vec<Cause>,
    bytes: usize,
    /// Parts that may not be there at all.
    unwanted: HashSet<String>,
    /// Whether it is a pod rather than something that makes pods.
    pub(super) is_pod: bool,
    /// Of its selectors, from the first on: a tenant may send thousands.
    pub(super) budget: Option<expressions::check::Budget>,
}

impl Causes {
    /// Nothing is wrong yet.
    pub(super) fn of(resource: &Resource) -> Self {
        Self { is_pod: resource.kind == "Pod", ..Self::default() }
    }

    fn add(&mut self, reason: &'static str, field: impl Display, what: &str, detail: &str) {
        if self.bytes > CAUSES_BYTES_MAX {
            return;
        }
        let message = if detail.is_empty() { what.to_owned() } else { format!("{what}: {detail}") };
        let field = field.to_string();
        self.bytes += field.len() + message.len();
        self.found.push(Cause::new(reason, field, message));
    }

    pub(super) fn required(&mut self, field: impl Display, detail: &str) {
        self.add("FieldValueRequired", field, "Required value", detail);
    }

    pub(super) fn invalid(&mut self, field: impl Display, value: &Value, detail: &str) {
        if !self.is_full() {
            self.add("FieldValueInvalid", field, &format!("Invalid value: {value}"), detail);
        }
    }

    /// Refuses a part that is too large to be repeated.
    pub(super) fn invalid_part(&mut self, field: impl Display, detail: &str) {
        self.add("FieldValueInvalid", field, "Invalid value", detail);
    }

    pub(super) fn invalid_text(&mut self, field: impl Display, value: &str, details: Vec<String>) {
        for detail in details {
            self.invalid(&field, &value.into(), &detail);
        }
    }

    pub(super) fn unsupported(&mut self, field: impl Display, value: &str, supported: &[&str]) {
        self.unsupported_value(field, &value.into(), supported);
    }

    /// Refuses a whole part for one word in it.
    pub(super) fn unsupported_value(&mut self, field: impl Display, value: &Value, supported: &[&str]) {
        let list: Vec<String> = supported.iter().map(|s| format!("{s:?}")).collect();
        let detail = format!("supported values: {}", list.join(", "));
        self.add("FieldValueNotSupported", field, &format!("Unsupported value: {value}"), &detail);
    }

    pub(super) fn forbidden(&mut self, field: impl Display, why: &str) {
        self.add("FieldValueForbidden", field, "Forbidden", why);
    }

    /// Leaves a forbidden part unread: its author is to remove it, not to mend it.
    pub(super) fn pass_over(&mut self, part: Place<'_>) {
        if !self.is_full() {
            self.unwanted.insert(part.to_string());
        }
    }

    pub(super) fn is_passed_over(&self, part: Place<'_>) -> bool {
        !self.unwanted.is_empty() && self.unwanted.contains(&part.to_string())
    }

    pub(super) fn not_found(&mut self, field: impl Display, name: &str) {
        self.add("FieldValueNotFound", field, &format!("Not found: {name:?}"), "");
    }

    pub(super) fn duplicate_because(&mut self, field: impl Display, value: Value, why: &str) {
        self.add("FieldValueDuplicate", field, &format!("Duplicate value: {value}"), why);
    }

    pub(super) fn not_found_because(&mut self, field: impl Display, name: &str, why: &str) {
        self.add("FieldValueNotFound", field, &format!("Not found: {name:?}"), why);
    }

    pub(super) fn duplicate(&mut self, field: impl Display, value: impl Into<Value>) {
        self.add("FieldValueDuplicate", field, &format!("Duplicate value: {}", value.into()), "");
    }

    pub(super) fn too_long(&mut self, field: impl Display, bytes_max: usize) {
        self.add("FieldValueTooLong", field, "Too long", &format!("may not be more than {bytes_max} bytes"));
    }

    pub(super) fn too_many(&mut self, field: impl Display, count: usize, most: usize) {
        self.add("FieldValueTooMany", field, &format!("Too many: {count}"), &format!("must have at most {most} items"));
    }

    pub(super) fn not_negative(&mut self, field: impl Display, number: Option<i64>) {
        self.at_least(field, number, 0);
    }

    pub(super) fn at_least(&mut self, field: impl Display, number: Option<i64>, least: i64) {
        if let Some(number) = number.filter(|number| *number < least) {
            self.invalid(field, &number.into(), &format!("must be greater than or equal to {least}"));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Whether no more is noted, so that a long message needn't be made.
    pub(super) fn is_full(&self) -> bool {
        self.bytes > CAUSES_BYTES_MAX
    }

    /// The indexes of pods' volumes that have faults, by where their pod is.
    pub(super) fn volumes(&self) -> BTreeMap<String, HashSet<usize>> {
        let mut all = BTreeMap::<_, HashSet<_>>::new();
        for cause in self.found.iter().filter(|cause| cause.reason() != "FieldValueDuplicate") {
            if let Some((place, rest)) = cause.field().split_once("volumes[")
                && let Some(Ok(index)) = rest.split(']').next().map(str::parse)
            {
                all.entry(place.to_owned()).or_default().insert(index);
            }
        }
        all
    }

    /// Takes back what was found in a field that can't change: its author may be told that, and could mend nothing else.
    pub(super) fn excuse(&mut self, field: &str) {
        self.excuse_those(|cause| cause.field().starts_with(field));
    }

    pub(super) fn excuse_those(&mut self, is_excused: impl Fn(&Cause) -> bool) {
        // Not if they have kept others from being noted.
        if self.bytes <= CAUSES_BYTES_MAX {
            self.found.retain(|cause| !is_excused(cause));
        }
    }

    /// For somebody else to refuse with.
    pub(super) fn into_found(self) -> Vec<Cause> {
        self.found
    }

    /// Adds what was found elsewhere.
    pub(super) fn extend(&mut self, found: impl IntoIterator<Item = Cause>) {
        for cause in found {
            if self.is_full() {
                return;
            }
            self.bytes += cause.to_string().len();
            self.found.push(cause);
        }
    }

    /// Refuses the object if anything was found.
    pub(super) fn finish(self, resource: &Resource, object: &Value) -> Result<(), Status> {
        if self.found.is_empty() {
            Ok(())
        } else {
            // Events are one kind behind two APIs.
            let group = if resource.group == "events.k8s.io" { "" } else { resource.group };
            Err(Status::invalid(group, resource.kind, meta::name(object), self.found))
        }
    }
}
