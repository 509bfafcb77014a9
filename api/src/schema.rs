//! The schema table: the types of Kubernetes 1.36, their fields and how each is merged and encoded.
//!
//! Parsed once from an embedded text (`cargo xtask facts` writes it; the line forms are described
//! there), names borrowed from it.
//!
//! Always holds: a [`TypeId`] indexes a type of the table; the flat field list of a type holds the
//! members of the structs embedded in it, as JSON does; its wire list keeps them nested, in tag
//! order, as protobuf does.

mod parse;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::OnceLock;

use serde_json::Value;

pub(crate) static TEXT: &str = include_str!("table/kubernetes-1.36.txt");

/// A type of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TypeId(pub(crate) u16);

/// What one place in an object holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Element {
    /// A string.
    String,
    /// `true` or `false`.
    Bool,
    /// An integer of 32 bits.
    Int32,
    /// An integer of 64 bits.
    Int64,
    /// A floating point number.
    Double,
    /// Bytes, base64 in JSON.
    Bytes,
    /// A resource quantity such as `100m`.
    Quantity,
    /// An RFC 3339 time of whole seconds.
    Time,
    /// An RFC 3339 time of microseconds.
    MicroTime,
    /// A Go duration such as `1m30s`.
    Duration,
    /// An integer or a string such as `25%`.
    IntOrString,
    /// A free-form object.
    Raw,
    /// The set of fields a manager owns.
    FieldsV1,
    /// Any JSON value.
    Json,
    /// A JSON schema (of the named type) or a list of them.
    SchemaOrArray(TypeId),
    /// A JSON schema (of the named type) or a boolean.
    SchemaOrBool(TypeId),
    /// A JSON schema (of the named type) or a list of strings.
    SchemaOrStrings(TypeId),
    /// A list of strings that is a message of its own in protobuf.
    StringList,
    /// An object of a type of the table.
    Ref(TypeId),
}

/// How many elements a field holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Exactly one.
    One(Element),
    /// A list.
    List(Element),
    /// A map with string keys.
    Map(Element),
}

impl Shape {
    /// The element, whatever holds it.
    #[must_use]
    pub fn element(self) -> Element {
        match self {
            Self::One(element) | Self::List(element) | Self::Map(element) => element,
        }
    }
}

/// How server-side apply owns a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListType {
    /// Replaced as a whole.
    Atomic,
    /// A set of scalars.
    Set,
    /// Objects told apart by key fields.
    Map,
}

/// How a strategic merge patch treats a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PatchStrategy {
    /// Elements are merged rather than the list replaced.
    pub merge: bool,
    /// The value is replaced as a whole.
    pub replace: bool,
    /// `$retainKeys` may name the keys that stay.
    pub retain_keys: bool,
}

/// When a field stands in an object. It follows from how Go declares it: clients see the difference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Whatever it holds: being there says nothing about who wanted it.
    Always,
    /// The same, as null if nobody set it. Objects here hold no null where a type belongs, and leave it out.
    OrNull,
    /// If it was set, whatever to.
    IfSet,
    /// If it holds anything but its type's zero value.
    IfNotZero,
}

/// A field of a type.
#[derive(Debug, Clone)]
pub struct Field {
    /// The JSON name.
    pub name: &'static str,
    /// What it holds.
    pub shape: Shape,
    /// Its protobuf tag; 0 if it isn't in the message.
    pub tag: u32,
    /// The API asks for it.
    pub required: bool,
    /// When Kubernetes writes it.
    pub presence: Presence,
    /// List type, if the API declares one.
    pub list_type: Option<ListType>,
    /// Key fields of a list of [`ListType::Map`].
    pub list_map_keys: Box<[&'static str]>,
    /// Whether server-side apply replaces the map as a whole; `None` leaves that to its type.
    pub map_atomic: Option<bool>,
    /// Strategic merge.
    pub patch_strategy: PatchStrategy,
    /// The key field by which strategic merge tells elements apart.
    pub patch_merge_key: Option<&'static str>,
}

/// A field as protobuf writes it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Wire {
    /// The field of this index in the flat list.
    Field(u16),
    /// A struct embedded under a tag.
    Embedded(u32, TypeId),
}

#[derive(Debug)]
pub(crate) struct Type {
    package: &'static str,
    name: &'static str,
    is_atomic: bool,
    fields: Vec<Field>,
    /// How each of `fields` begins.
    beginnings: Vec<u64>,
    /// Indexes of the fields that always stand in it.
    always: Vec<u16>,
    wire: Vec<Wire>,
    /// For each of `fields`, which of `wire` writes it.
    steps: Vec<Option<Wire>>,
    gvks: Vec<[&'static str; 3]>,
}

#[derive(Debug)]
pub(crate) struct Table {
    types: Vec<Type>,
    by_name: HashMap<(&'static str, &'static str), TypeId>,
    by_gvk: HashMap<[&'static str; 3], TypeId>,
}

pub(crate) fn table() -> &'static Table {
    static TABLE: OnceLock<Table> = OnceLock::new();
    TABLE.get_or_init(|| parse::table(TEXT))
}

/// The type of a full name, such as `io.k8s.api.core.v1.PodSpec`.
#[must_use]
pub fn type_named(name: &str) -> Option<TypeId> {
    table().by_name.get(&name.rsplit_once('.')?).copied()
}

/// The type that is the body of a kind; the core group is the empty string.
#[must_use]
pub fn kind_type(group: &str, version: &str, kind: &str) -> Option<TypeId> {
    let by_gvk = &table().by_gvk;
    by_gvk.get(&[group, version, kind]).or_else(|| by_gvk.get(&["*", "*", kind])).copied()
}

/// Whether a value is what Go has where nobody set anything.
#[must_use]
pub fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

/// How many types the table holds.
#[must_use]
pub fn type_count() -> usize {
    table().types.len()
}

/// A name's first eight bytes, as a number. Those of a shorter one overlap: to copy them is a call, and reading that back stalls.
#[inline]
fn beginning(name: &[u8]) -> u64 {
    let head = &name[..name.len().min(size_of::<u64>())];
    let half = |bytes: &[u8; 4]| u64::from(u32::from_le_bytes(*bytes));
    match head.first_chunk().zip(head.last_chunk()) {
        Some((first, last)) => half(first) << 32 | half(last),
        None => head.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)),
    }
}

impl Type {
    /// Which of its fields has a name. Every field of every object is looked up here: numbers are compared faster than texts,
    /// and so few one after the other faster than by halves.
    #[inline]
    fn index_of(&self, name: &[u8]) -> Option<usize> {
        let beginning = beginning(name);
        self.beginnings.iter().zip(&self.fields).position(|(begins, field)| {
            let is_alike = *begins == beginning && field.name.len() == name.len();
            is_alike && (name.len() <= size_of::<u64>() || field.name.as_bytes() == name)
        })
    }
}

impl TypeId {
    fn get(self) -> &'static Type {
        &table().types[usize::from(self.0)]
    }

    /// Every type, in the table's order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..table().types.len()).filter_map(|index| u16::try_from(index).ok().map(Self))
    }

    /// The name without its package: `PodSpec`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.get().name
    }

    /// The package: `io.k8s.api.core.v1`.
    #[must_use]
    pub fn package(self) -> &'static str {
        self.get().package
    }

    /// The name by which OpenAPI knows the type: `io.k8s.api.core.v1.PodSpec`.
    #[must_use]
    pub fn full_name(self) -> String {
        format!("{}.{}", self.package(), self.name())
    }

    /// The name Go's errors print: `v1.PodSpec`.
    #[must_use]
    pub fn go_name(self) -> String {
        let package = self.package().rsplit('.').next().unwrap_or("");
        format!("{package}.{}", self.name())
    }

    /// Its fields as JSON has them, embedded structs included.
    #[must_use]
    pub fn fields(self) -> &'static [Field] {
        &self.get().fields
    }

    /// Whether server-side apply owns and replaces it as a whole.
    #[must_use]
    pub fn is_atomic(self) -> bool {
        self.get().is_atomic
    }

    /// The field of a JSON name, case-sensitively.
    #[must_use]
    pub fn field(self, name: &str) -> Option<&'static Field> {
        let ty = self.get();
        ty.index_of(name.as_bytes()).map(|index| &ty.fields[index])
    }

    /// The field of a JSON name and the step that writes it; `None` if protobuf doesn't have it.
    #[inline]
    pub(crate) fn wired(self, name: &[u8]) -> Option<(&'static Field, Wire)> {
        let ty = self.get();
        let index = ty.index_of(name)?;
        Some((&ty.fields[index], ty.steps[index]?))
    }

    /// The fields that always stand in an object of it.
    pub fn always(self) -> impl Iterator<Item = &'static Field> {
        let Type { fields, always, .. } = self.get();
        always.iter().map(|index| &fields[usize::from(*index)])
    }

    /// The fields that the API asks for.
    pub fn required(self) -> impl Iterator<Item = &'static Field> {
        self.fields().iter().filter(|field| field.required)
    }

    /// The kinds it is the body of, as group, version, kind; `*` stands for any.
    #[must_use]
    pub fn gvks(self) -> &'static [[&'static str; 3]] {
        &self.get().gvks
    }

    pub(crate) fn wire(self) -> &'static [Wire] {
        &self.get().wire
    }
}
