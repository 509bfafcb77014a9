//! Types of expressions, and what `signatures.txt` makes of them.
//!
//! Source: the CEL language definition, "Gradual Type Checking"; cel-go `checker/types.go`.

use std::collections::HashMap;
use std::fmt;
use std::sync::LazyLock;

use serde_json::Value;

use crate::schema::{EITHER, EMBEDDED, type_and_format};
use crate::value::unescaped;

/// Parts of a type that are told apart: each `.map(x, {x: x})` would double them.
const PARTS_MAX: usize = 16;
const NUMBERS: &str = "int uint double";
const CLASSES: [(&str, &str); 3] =
    [("$N", NUMBERS), ("$M", NUMBERS), ("$O", "bool int uint double string bytes Timestamp Duration")];

/// Such as `map(string, int)`.
#[derive(Debug, Clone)]
pub struct Type<'a> {
    pub(crate) name: &'static str,
    pub(crate) parameters: Vec<Self>,
    /// Null unless it is that of a part of an object.
    pub(crate) schema: &'a Value,
}

/// How a name is used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    Function,
    /// Its receiver is the first argument.
    Method,
    Field,
}

#[derive(Clone)]
struct Signature {
    used: Use,
    /// For each, the types that it may have.
    arguments: Vec<Vec<Type<'static>>>,
    result: Type<'static>,
}

/// What `A` and `B` stand for.
type Bound<'a> = [Type<'a>; 2];

static SIGNATURES: LazyLock<HashMap<&str, Vec<Signature>>> = LazyLock::new(|| {
    let lines = include_str!("signatures.txt").lines().filter(|line| !line.starts_with('#'));
    let mut all: HashMap<_, Vec<_>> = HashMap::new();
    for (names, rest) in lines.filter_map(|line| line.split_once(": ")) {
        let mut texts = vec![rest.to_owned()];
        for (class, members) in CLASSES.iter().filter(|(class, _)| rest.contains(class)) {
            texts =
                texts.iter().flat_map(|text| members.split(' ').map(|member| text.replace(class, member))).collect();
        }
        for signature in texts.into_iter().map(|text| Signature::read(text.leak())) {
            names.split(' ').for_each(|name| all.entry(name).or_default().push(signature.clone()));
        }
    }
    all
});

/// The type of a call's or a field's value.
pub(crate) fn result<'a>(name: &str, used: Use, arguments: &[Type<'a>]) -> Result<Type<'a>, String> {
    let known = SIGNATURES.get(name).ok_or_else(|| undeclared(name))?;
    let fitting = known.iter().filter(|one| one.used == used).filter_map(|one| one.apply(arguments));
    // Each has type variables of its own, so two results with parameters are never the same: `object[?0]` is `dyn`.
    let common = |one: Type<'a>, other| one.join(&other).filter(|both| both.parameters.is_empty()).unwrap_or(Type::DYN);
    fitting.reduce(common).ok_or_else(|| {
        let all: Vec<_> = arguments.iter().map(Type::to_string).collect();
        format!("found no matching overload for '{name}' applied to '({})'", all.join(", "))
    })
}

/// Whether expressions see the values of a schema: not those that may be anything, nor lists and maps of them.
pub fn has_type(schema: &Value) -> bool {
    match type_and_format(schema).0 {
        "" => schema[EITHER] == true,
        "array" => has_type(&schema["items"]),
        _ => schema.get("additionalProperties").filter(|values| values.is_object()).is_none_or(has_type),
    }
}

/// Whether it is a resource's and leaves out some of what all have: then expressions see just that of it.
fn is_implicit(schema: &Value) -> bool {
    let common = ["/apiVersion", "/kind", "/metadata/properties/name", "/metadata/properties/generateName"];
    schema[EMBEDDED] == true && common.iter().any(|path| schema["properties"].pointer(path).is_none())
}

pub(crate) fn undeclared(name: &str) -> String {
    format!("undeclared reference to '{name}' (in container '')")
}

impl Signature {
    fn read(text: &'static str) -> Self {
        let used = text.find('(').map_or(Use::Field, |at| if at == 0 { Use::Function } else { Use::Method });
        let mut words =
            text.split([' ', '(', ')']).map(|word| word.trim_end_matches(',')).filter(|word| !word.is_empty());
        let result = words.next_back().map_or(Type::DYN, Type::read);
        Self { used, arguments: words.map(|word| word.split('|').map(Type::read).collect()).collect(), result }
    }

    fn apply<'a>(&self, arguments: &[Type<'a>]) -> Option<Type<'a>> {
        let mut bound = [Type::OPEN; 2];
        // What may be anything comes last: it settles only what the others have left open.
        let pairs = |is_any| self.arguments.iter().zip(arguments).filter(move |(_, given)| given.is_any() == is_any);
        let takes = |(choices, given): (&Vec<Type<'a>>, _)| choices.iter().any(|one| one.takes(given, &mut bound));
        let fits = arguments.len() == self.arguments.len() && pairs(false).chain(pairs(true)).all(takes);
        fits.then(|| self.result.with(&bound))
    }
}

impl<'a> Type<'a> {
    /// What may be anything, or has a type that isn't inferred here.
    pub const DYN: Self = Self::named("dyn");
    /// What may be anything to Kubernetes too. Its schema is the one that allows all.
    pub const ANY: Self = Self { name: "dyn", parameters: Vec::new(), schema: &Value::Bool(true) };
    /// Of the elements of what is empty: it becomes whatever it meets.
    pub(crate) const OPEN: Self = Self::named("_");

    /// One without parameters.
    pub const fn named(name: &'static str) -> Self {
        Self { name, parameters: Vec::new(), schema: &Value::Null }
    }

    /// One with parameters, such as `list`.
    pub fn generic(name: &'static str, parameters: impl IntoIterator<Item = Self>) -> Self {
        let bounded = parameters.into_iter().map(|one| if one.parts() > PARTS_MAX { Self::DYN } else { one });
        Self { name, parameters: bounded.collect(), schema: &Value::Null }
    }

    /// That of a schema's values. Source: apiserver `pkg/cel/common/schemas.go`.
    pub fn of(schema: &'a Value) -> Self {
        let ty = match type_and_format(schema) {
            _ if schema[EITHER] == true => Self::DYN,
            ("boolean", _) => Self::named("bool"),
            ("integer", _) => Self::named("int"),
            ("number", _) => Self::named("double"),
            ("string", "byte") => Self::named("bytes"),
            ("string", "date" | "date-time") => Self::named("Timestamp"),
            ("string", "duration") => Self::named("Duration"),
            ("string", _) => Self::named("string"),
            ("array", _) => Self::generic("list", [Self::of(&schema["items"])]),
            ("object", _) => match schema.get("additionalProperties").filter(|values| values.is_object()) {
                Some(values) => Self::generic("map", [Self::named("string"), Self::of(values)]),
                None => Self::named("object"),
            },
            _ => Self::DYN,
        };
        Self { schema, ..ty }
    }

    /// As signatures write it. Keys of maps have no parameters.
    fn read(text: &'static str) -> Self {
        match text.strip_suffix('>').and_then(|text| text.split_once('<')) {
            Some((name, inner)) => {
                Self::generic(name, inner.splitn(if name == "map" { 2 } else { 1 }, ',').map(Self::read))
            }
            None => Self::named(text),
        }
    }

    fn parts(&self) -> usize {
        1 + self.parameters.iter().map(Self::parts).sum::<usize>()
    }

    pub(crate) fn is_dyn(&self) -> bool {
        matches!(self.name, "dyn" | "_")
    }

    /// Whether it is [`Self::ANY`], or a number or a text as the object pleases: that won't do where a type has to be exact.
    pub fn is_any(&self) -> bool {
        self.name == "dyn" && !self.schema.is_null()
    }

    /// Whether it may be one of these.
    pub fn may_be(&self, names: &[&str]) -> bool {
        self.is_dyn() || names.contains(&self.name)
    }

    /// What it holds: a list's elements, a map's values.
    pub(crate) fn inner(&self) -> Self {
        self.parameters.last().cloned().unwrap_or(Self::DYN)
    }

    pub(crate) fn field(&self, name: &str) -> Result<Self, String> {
        let undefined = || format!("undefined field '{name}'");
        match self.name {
            _ if self.is_any() => Ok(Self::ANY),
            "dyn" | "_" | "map" => Ok(self.inner()),
            "optional" => Ok(Self::generic("optional", [self.inner().field(name)?])),
            "object" => match name {
                "metadata" if is_implicit(self.schema) => Ok(Self::named("Metadata")),
                "apiVersion" | "kind" if is_implicit(self.schema) => Ok(Self::named("string")),
                _ => {
                    let property = self.schema["properties"].get(&*unescaped(name));
                    property.filter(|property| has_type(property)).map(Self::of).ok_or_else(undefined)
                }
            },
            _ if self.may_be_null() => result(name, Use::Field, std::slice::from_ref(self)).map_err(|_| undefined()),
            _ => Err(format!("type '{self}' does not support field selection")),
        }
    }

    /// Whether all its values have one size.
    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self.name, "bool" | "int" | "uint" | "double" | "Duration" | "Timestamp")
            || self.name == "optional" && self.inner().is_scalar()
    }

    pub(crate) fn may_be_null(&self) -> bool {
        matches!(self.name, "object" | "optional") || self.name.starts_with(char::is_uppercase)
    }

    /// Whether both may stand in one literal. What isn't inferred may be anything.
    pub(crate) fn is_exactly(&self, other: &Self) -> bool {
        [self, other].iter().any(|one| one.is_dyn() && !one.is_any())
            || self.name == other.name
                && self.parameters.iter().zip(&other.parameters).all(|(one, other)| one.is_exactly(other))
    }

    /// The type of what is either; `None` if nothing is.
    pub(crate) fn join(&self, other: &Self) -> Option<Self> {
        for (one, other) in [(self, other), (other, self)] {
            if one.name == "_" || other.name == "dyn" || one.name == "null_type" && other.may_be_null() {
                return Some(other.clone());
            }
        }
        if self.name == "type" && other.name == "type" {
            return Some(self.clone());
        }
        let is_alike = self.name == other.name && (self.name != "object" || std::ptr::eq(self.schema, other.schema));
        let parameters = self.parameters.iter().zip(&other.parameters).map(|(one, other)| one.join(other));
        is_alike.then_some(Self { parameters: parameters.collect::<Option<_>>()?, ..*self })
    }

    fn variable(&self) -> Option<usize> {
        ["A", "B"].iter().position(|name| *name == self.name)
    }

    /// Whether this argument of a signature takes a value of the given type.
    fn takes(&self, given: &Self, bound: &mut Bound<'a>) -> bool {
        match self.variable() {
            Some(at) => bound[at].join(given).map(|joined| bound[at] = joined).is_some(),
            None if given.is_any() => {
                let is_open = |one: &&Self| one.variable().is_none_or(|at| bound[at].name == "_");
                Vec::from_iter(self.parameters.iter().filter(is_open)).iter().all(|one| one.takes(given, bound))
            }
            None if given.is_dyn() => self.parameters.iter().all(|one| one.takes(given, bound)),
            None if self.name == given.name => {
                self.parameters.iter().zip(&given.parameters).all(|(one, given)| one.takes(given, bound))
            }
            None => self.join(given).is_some(),
        }
    }

    fn with(&self, bound: &Bound<'a>) -> Self {
        let filled = || Self::generic(self.name, self.parameters.iter().map(|one| one.with(bound)));
        self.variable().map_or_else(filled, |at| bound[at].clone())
    }
}

impl fmt::Display for Type<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.parameters[..] {
            [one] => write!(f, "{}({one})", self.name),
            [key, value] => write!(f, "{}({key}, {value})", self.name),
            _ => f.write_str(self.name),
        }
    }
}
