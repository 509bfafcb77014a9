//! Decoding: bytes to an object that its schema allows.
//!
//! Problem. Kubernetes decodes as Go does: unknown fields are dropped or told, a
//!          null is an absent field, times and quantities take their canonical form.
//! Idea.    One pass builds the tree and notes duplicate keys; a second walks it
//!          along the schema table and prunes, checks and normalises in place.
//!
//! Invariants
//!   C1  What leaves has no field that the schema doesn't know, and no null where
//!       the schema names a type.
//!   C2  Every scalar has its schema's type.
//! Source: `sigs.k8s.io/json` (strict errors), apimachinery `serializer/json`.

#[cfg(test)]
mod tests;
pub(crate) mod tree;

use base64::engine::general_purpose::{GeneralPurpose, PAD};
use serde_json::{Map, Value};

use crate::quantity::Quantity;
use crate::schema::{Element, Shape, TypeId};
use crate::time;
use tree::Room;
pub use tree::{BRANCHES_MAX, FULL_OBJECT, TooBranched, branches};

/// Of a name in a path that is told, which all that is below it repeats: as long as a label's key may be.
pub const NAME_CHARS_MAX: usize = 317;
/// Parts of an object that have a type of their own. The store takes fewer; and each, though empty, gets a kilobyte of defaults.
const PARTS_MAX: usize = BRANCHES_MAX / FULL_OBJECT;

/// What becomes of unknown and duplicate fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Validation {
    /// Dropped in silence.
    Ignore,
    /// Dropped and told.
    Warn,
    /// Refused.
    Strict,
}

/// A decoded object.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    /// The object, pruned and normalised.
    pub object: Value,
    /// What to warn of.
    pub warnings: Vec<String>,
}

/// Why bytes are no object. The texts are upstream's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes aren't JSON or YAML.
    #[error("{0}")]
    Syntax(String),
    /// A value has another type than its field.
    #[error("json: cannot unmarshal {found} into Go struct field {place} of type {wanted}")]
    Type {
        /// What stands there.
        found: &'static str,
        /// Struct and path.
        place: String,
        /// What belongs there.
        wanted: String,
    },
    /// A value has the right type and can't be read.
    #[error("{0}")]
    Value(String),
    /// Unknown or duplicate fields under [`Validation::Strict`].
    #[error("strict decoding error: {}", .0.join(", "))]
    Strict(Vec<String>),
}

/// Decodes JSON. Without a type only the syntax is checked. Bytes that aren't UTF-8 become U+FFFD.
///
/// # Errors
/// See [`DecodeError`].
pub fn json(bytes: &[u8], ty: Option<TypeId>, validation: Validation) -> Result<Decoded, DecodeError> {
    let (object, duplicates) = tree::parse(bytes, &Room::of_request())
        .or_else(|_| tree::parse(String::from_utf8_lossy(bytes).as_bytes(), &Room::of_request()))
        .map_err(|e| DecodeError::Syntax(e.to_string()))?;
    finish(bytes, object, duplicates, ty, validation)
}

/// Reads a request's JSON as it is, whatever value it is.
///
/// # Errors
/// As of [`raw::read`](crate::raw::read), or that it is [`TooBranched`].
pub fn value(bytes: &[u8]) -> Result<Value, serde_json::Error> {
    value_within(bytes, BRANCHES_MAX)
}

/// The same of another server's JSON that may have so many [`branches`].
///
/// # Errors
/// As of [`value`].
pub fn value_within(bytes: &[u8], branches: usize) -> Result<Value, serde_json::Error> {
    tree::parse(bytes, &Room::of(branches)).map(|(value, _)| value)
}

/// Decodes one YAML document.
///
/// # Errors
/// See [`DecodeError`].
pub fn yaml(bytes: &[u8], ty: Option<TypeId>, validation: Validation) -> Result<Decoded, DecodeError> {
    // JSON is YAML, and is read much faster as what it is.
    let may_be_json = bytes.iter().find(|b| !b.is_ascii_whitespace()) == Some(&b'{');
    let as_json = may_be_json.then(|| tree::parse(bytes, &Room::of_request()).ok()).flatten();
    // Duplicates are told by their lines.
    let read = as_json.filter(|(_, duplicates)| duplicates.is_empty()).map_or_else(|| crate::yaml::parse(bytes), Ok);
    let (mut object, duplicates) =
        read.map_err(|e| DecodeError::Syntax(format!("error converting YAML to JSON: yaml: {e}")))?;
    whole_numbers(&mut object);
    finish(bytes, object, duplicates, ty, validation)
}

/// Makes `2` of `2.0`. So does Go with what it reads into maps before it decodes it: YAML, a strategic patch, the values of CEL.
pub fn whole_numbers(value: &mut Value) {
    /// Up to here a double holds every integer.
    const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    match value {
        Value::Object(map) => map.values_mut().for_each(whole_numbers),
        Value::Array(list) => list.iter_mut().for_each(whole_numbers),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().filter(|it| it.fract() == 0.0 && it.abs() <= EXACT_MAX) {
                *value = (whole as i64).into();
            }
        }
        _ => {}
    }
}

fn finish(
    bytes: &[u8],
    mut object: Value,
    mut findings: Vec<String>,
    ty: Option<TypeId>,
    validation: Validation,
) -> Result<Decoded, DecodeError> {
    findings.extend(self::object(&mut object, ty, Validation::Warn)?);
    findings.truncate(FINDINGS_MAX);
    sort(&mut findings, bytes);
    let warnings = judge(findings, validation)?;
    Ok(Decoded { object, warnings })
}

/// Unknown and duplicate fields that are told: each is a header, and proxies have small buffers for these. Source: `sigs.k8s.io/json`.
pub(crate) const FINDINGS_MAX: usize = 100;
/// Of so many findings nobody asks in which order they come, and looking for each would take long.
const SORTED_MAX: usize = 16;

/// Puts what was found into the order of the document, in which Kubernetes tells it.
fn sort(findings: &mut [String], bytes: &[u8]) {
    if (2..=SORTED_MAX).contains(&findings.len()) {
        let text = String::from_utf8_lossy(bytes);
        let name = |finding: &str| finding.rsplit(['.', '"']).find(|part| !part.is_empty()).map(str::to_owned);
        findings.sort_by_cached_key(|finding| name(finding).and_then(|name| text.find(&name)));
    }
}

/// What is to be warned of.
///
/// # Errors
/// [`DecodeError::Strict`].
pub fn judge(findings: Vec<String>, validation: Validation) -> Result<Vec<String>, DecodeError> {
    match validation {
        Validation::Ignore => Ok(Vec::new()),
        Validation::Warn => Ok(findings),
        Validation::Strict if findings.is_empty() => Ok(findings),
        Validation::Strict => Err(DecodeError::Strict(findings)),
    }
}

/// Checks, prunes and normalises a tree that was made otherwise, such as by a patch.
///
/// # Errors
/// See [`DecodeError`].
pub fn check(ty: TypeId, object: &mut Value, validation: Validation) -> Result<Vec<String>, DecodeError> {
    judge(walk(ty, object)?, validation)
}

/// As [`check`]; without a type, only that it is an object.
///
/// # Errors
/// See [`DecodeError`].
pub fn object(object: &mut Value, ty: Option<TypeId>, validation: Validation) -> Result<Vec<String>, DecodeError> {
    match ty {
        Some(ty) => check(ty, object, validation),
        None if object.is_object() => Ok(Vec::new()),
        None => Err(DecodeError::Syntax("the body isn't a JSON object".to_owned())),
    }
}

fn walk(ty: TypeId, object: &mut Value) -> Result<Vec<String>, DecodeError> {
    let mut walker = Walker { findings: Vec::new(), path: Vec::new(), parts: 0 };
    let Value::Object(map) = object else {
        return Err(DecodeError::Type { found: kind_of(object), place: ty.name().to_owned(), wanted: ty.go_name() });
    };
    walker.members(ty, map)?;
    Ok(walker.findings)
}

enum Step {
    Field(&'static str),
    Index(usize),
    Key(String),
}

struct Walker {
    findings: Vec<String>,
    path: Vec<Step>,
    parts: usize,
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

impl Walker {
    /// The place as strict errors print it: `spec.containers[0].image`.
    fn shown(&self, last: Option<&str>) -> String {
        let mut out = String::new();
        for step in &self.path {
            match step {
                Step::Field(name) => join(&mut out, name),
                Step::Key(key) => join(&mut out, &format!("{key:.NAME_CHARS_MAX$}")),
                Step::Index(index) => out.push_str(&format!("[{index}]")),
            }
        }
        if let Some(last) = last {
            join(&mut out, last);
        }
        out
    }

    /// The place as Go's type errors print it: no indexes.
    fn go_place(&self, owner: TypeId) -> String {
        let names: Vec<&str> =
            self.path.iter().filter_map(|s| if let Step::Field(name) = s { Some(*name) } else { None }).collect();
        format!("{}.{}", owner.name(), names.join("."))
    }

    fn mismatch(&self, owner: TypeId, value: &Value, wanted: impl Into<String>) -> DecodeError {
        DecodeError::Type { found: kind_of(value), place: self.go_place(owner), wanted: wanted.into() }
    }

    fn members(&mut self, ty: TypeId, map: &mut Map<String, Value>) -> Result<(), DecodeError> {
        self.parts += 1;
        if self.parts > PARTS_MAX {
            return Err(DecodeError::Value(format!("an object may have {PARTS_MAX} objects in it")));
        }
        let mut dropped: Vec<String> = Vec::new();
        for (name, value) in map.iter_mut() {
            let Some(field) = ty.field(name) else {
                // Each repeats its whole path.
                if self.findings.len() < FINDINGS_MAX {
                    self.findings.push(format!("unknown field {:?}", self.shown(Some(name))));
                }
                dropped.push(name.clone());
                continue;
            };
            if !value.is_null() {
                self.path.push(Step::Field(field.name));
                self.shape(ty, field.shape, value)?;
                self.path.pop();
            }
            // Go's zero time has become null by now.
            if value.is_null() && field.shape != Shape::One(Element::Json) {
                dropped.push(name.clone());
            }
        }
        for name in &dropped {
            map.remove(name);
        }
        Ok(())
    }

    fn shape(&mut self, owner: TypeId, shape: Shape, value: &mut Value) -> Result<(), DecodeError> {
        match shape {
            Shape::One(element) => self.element(owner, element, value),
            Shape::List(element) => {
                let Value::Array(list) = value else {
                    return Err(self.mismatch(owner, value, format!("[]{}", go_type(element))));
                };
                for (index, one) in list.iter_mut().enumerate() {
                    self.path.push(Step::Index(index));
                    self.element(owner, element, one)?;
                    self.path.pop();
                }
                Ok(())
            }
            Shape::Map(element) => {
                let Value::Object(map) = value else {
                    return Err(self.mismatch(owner, value, format!("map[string]{}", go_type(element))));
                };
                for (key, one) in map.iter_mut() {
                    self.path.push(Step::Key(key.clone()));
                    self.element(owner, element, one)?;
                    self.path.pop();
                    if element == Element::Quantity {
                        round_up_milli(one);
                    }
                }
                Ok(())
            }
        }
    }

    fn element(&mut self, owner: TypeId, element: Element, value: &mut Value) -> Result<(), DecodeError> {
        if value.is_null() {
            // In a list or a map Go makes a null the element's zero value.
            *value = zero(element);
        }
        let fits = match element {
            Element::String | Element::Duration => value.is_string(),
            Element::Bool => value.is_boolean(),
            Element::Int32 => value.as_i64().is_some_and(|n| i32::try_from(n).is_ok()),
            Element::Int64 => value.is_i64(),
            Element::Double => {
                // One spelling, as in Go: protobuf says 1.0 where YAML says 1, and that is no change.
                whole_numbers(value);
                value.is_number()
            }
            Element::Bytes => return self.bytes(owner, value),
            Element::Quantity => return self.quantity(value),
            Element::Time => return self.time(owner, value, false),
            Element::MicroTime => return self.time(owner, value, true),
            Element::IntOrString => value.is_string() || value.as_i64().is_some_and(|n| i32::try_from(n).is_ok()),
            Element::FieldsV1 => value.is_object(),
            Element::Raw | Element::Json => true,
            Element::SchemaOrArray(ty) | Element::SchemaOrBool(ty) | Element::SchemaOrStrings(ty)
                if value.is_object() =>
            {
                return self.silently(owner, Shape::One(Element::Ref(ty)), value);
            }
            Element::SchemaOrArray(ty) => return self.silently(owner, Shape::List(Element::Ref(ty)), value),
            Element::SchemaOrBool(_) => value.is_boolean(),
            Element::StringList | Element::SchemaOrStrings(_) => {
                value.as_array().is_some_and(|l| l.iter().all(Value::is_string))
            }
            Element::Ref(ty) => match value {
                Value::Object(map) => return self.members(ty, map),
                _ => false,
            },
        };
        if fits { Ok(()) } else { Err(self.number_error(owner, element, value)) }
    }

    /// Of a part that Go decodes by a method of its own, which is never strict: unknown fields go without a word.
    fn silently(&mut self, owner: TypeId, shape: Shape, value: &mut Value) -> Result<(), DecodeError> {
        let told = self.findings.len();
        self.shape(owner, shape, value)?;
        self.findings.truncate(told);
        Ok(())
    }

    fn number_error(&self, owner: TypeId, element: Element, value: &Value) -> DecodeError {
        // Go shows the number that doesn't fit.
        if let (Value::Number(number), Element::Int32 | Element::Int64 | Element::IntOrString) = (value, element) {
            let place = self.go_place(owner);
            return DecodeError::Value(format!(
                "json: cannot unmarshal number {number} into Go struct field {place} of type {}",
                go_type(element)
            ));
        }
        self.mismatch(owner, value, go_type(element))
    }

    fn bytes(&self, owner: TypeId, value: &mut Value) -> Result<(), DecodeError> {
        use base64::Engine as _;
        let Value::String(text) = value else { return Err(self.mismatch(owner, value, "[]uint8")) };
        // Go skips line breaks, which `base64` writes, and bits that are left over.
        const LENIENT: GeneralPurpose =
            GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
        match LENIENT.decode(text.replace(['\r', '\n'], "")) {
            Ok(bytes) => {
                *text = LENIENT.encode(bytes);
                Ok(())
            }
            Err(base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol(at, _)) => {
                Err(DecodeError::Value(format!("illegal base64 data at input byte {at}")))
            }
            Err(_) => Err(DecodeError::Value(format!("illegal base64 data at input byte {}", text.len() / 4 * 4))),
        }
    }

    fn quantity(&self, value: &mut Value) -> Result<(), DecodeError> {
        if value.as_str().is_some_and(Quantity::is_plain) {
            return Ok(());
        }
        let text = match &*value {
            Value::String(text) => text.trim_matches(|c: char| c.is_whitespace() && !c.is_ascii_control()).to_owned(),
            Value::Number(number) => number.to_string(),
            _ => String::new(),
        };
        match text.parse::<Quantity>() {
            Ok(quantity) => {
                *value = quantity.to_string().into();
                Ok(())
            }
            Err(error) => Err(DecodeError::Value(error.to_string())),
        }
    }

    fn time(&self, owner: TypeId, value: &mut Value, micro: bool) -> Result<(), DecodeError> {
        // In a map a null time is Go's zero time, and stays null.
        if value.is_null() {
            return Ok(());
        }
        let Value::String(text) = &*value else { return Err(self.mismatch(owner, value, "string")) };
        let refusal = |why: time::TimeError| {
            let why = why.to_string();
            DecodeError::Value(if micro { why.replacen("15:04:05Z07", "15:04:05.000000Z07", 1) } else { why })
        };
        *value = match time::parse(text).map_err(refusal)? {
            (time::ZERO_SECONDS, 0) => Value::Null,
            (seconds, nanos) => {
                let canonical = if micro { time::format_micros(seconds, nanos) } else { time::format_seconds(seconds) };
                canonical.ok_or_else(|| refusal(time::TimeError::out_of_range(text, "year")))?.into()
            }
        };
        Ok(())
    }
}

/// Maps of quantities are resource lists, of which thousandths are kept.
/// Source: `SetDefaults_ResourceList`.
fn round_up_milli(value: &mut Value) {
    let written = value.as_str().filter(|text| !Quantity::is_plain(text));
    if let Some(quantity) = written.and_then(|text| text.parse::<Quantity>().ok()) {
        *value = quantity.round_up_milli().to_string().into();
    }
}

fn join(out: &mut String, name: &str) {
    if !out.is_empty() {
        out.push('.');
    }
    out.push_str(name);
}

fn zero(element: Element) -> Value {
    match element {
        Element::String | Element::Duration | Element::Bytes => "".into(),
        Element::Quantity => "0".into(),
        Element::Bool => false.into(),
        Element::Int32 | Element::Int64 | Element::Double | Element::IntOrString => 0.into(),
        Element::StringList | Element::SchemaOrStrings(_) => Value::Array(Vec::new()),
        Element::Ref(_) | Element::FieldsV1 => Value::Object(Map::new()),
        _ => Value::Null,
    }
}

fn go_type(element: Element) -> String {
    match element {
        Element::String | Element::Time | Element::MicroTime | Element::Duration | Element::Quantity => {
            "string".to_owned()
        }
        Element::Bool => "bool".to_owned(),
        Element::Int32 => "int32".to_owned(),
        Element::Int64 => "int64".to_owned(),
        Element::Double => "float64".to_owned(),
        Element::Bytes => "uint8".to_owned(),
        Element::IntOrString => "intstr.IntOrString".to_owned(),
        Element::StringList => "[]string".to_owned(),
        Element::Ref(ty) => ty.go_name(),
        _ => "object".to_owned(),
    }
}
