//! Operators and functions. Those that need no look at a value's parts are the libraries'.

use std::borrow::Cow;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::LazyLock;

use cel::common::ast::{CallExpr, Expr, LiteralValue};
use cel::parser::Expression;
use kube_cel::KubeCelExt as _;
use kube_cel::cel::common::ast as theirs;
use kube_cel::cel::objects::{Map, Opaque, Value as Cel};
use kube_cel::cel::{Context, ExecutionError};
use serde_json::Value;

use crate::meter::{ELEMENT, Meter};
use crate::schema::listed;
use crate::types::{self, Type, Use};
use crate::value::NO_OVERLOAD;
use crate::{Made, Val, as_go, descend, ident, operators};

static LIBRARY: LazyLock<Context<'static>> = LazyLock::new(|| Context::default().with_all());

/// Kubernetes' own types.
const OPAQUE: [&str; 6] =
    ["net.IP", "net.CIDR", "kubernetes.Format", "kubernetes.Quantity", "kubernetes.Semver", "kubernetes.URL"];
/// Of values that get a name or leave an expression, as of JSON that is read.
const NESTING_MAX: usize = 128;

pub(crate) fn literal<'a>(literal: &Expression) -> Made<'a> {
    let Expr::Literal(literal) = &literal.expr else { return Err(NO_OVERLOAD.to_owned()) };
    Ok(Val::Plain(match literal {
        LiteralValue::Boolean(flag) => Cel::Bool(*flag.inner()),
        LiteralValue::Bytes(bytes) => Cel::Bytes(bytes.inner().to_vec().into()),
        LiteralValue::Double(number) => Cel::Float(*number.inner()),
        LiteralValue::Int(number) => Cel::Int(*number.inner()),
        LiteralValue::Null => Cel::Null,
        LiteralValue::String(text) => text.inner().into(),
        LiteralValue::UInt(number) => Cel::UInt(*number.inner()),
    }))
}

/// The type that `google.protobuf.NAME` or `net.NAME` is.
pub(crate) fn well_known(package: &Expression, name: &str) -> Option<&'static str> {
    if ident(package) == Some("net") {
        return OPAQUE.into_iter().find(|known| known.strip_prefix("net.") == Some(name));
    }
    let Expr::Select(select) = &package.expr else { return None };
    let is_googles = ident(&select.operand) == Some("google") && select.field == "protobuf";
    ["Duration", "Timestamp"].into_iter().find(|known| is_googles && *known == name)
}

fn opaque_type(value: &dyn Opaque) -> Option<&'static str> {
    OPAQUE.into_iter().find(|known| *known == value.runtime_type_name())
}

/// A call's function and receiver: `sets.contains(a, b)` has none, unless `sets` is a variable.
pub(crate) fn resolve(
    call: &CallExpr,
    mut is_variable: impl FnMut(&str) -> bool,
) -> (Cow<'_, str>, Option<&Expression>) {
    match call.target.as_deref().and_then(ident) {
        Some(package) if !is_variable(package) || (package, &*call.func_name) == ("ip", "isCanonical") => {
            (format!("{package}.{}", call.func_name).into(), None)
        }
        _ => (call.func_name.as_str().into(), call.target.as_deref()),
    }
}

/// Calls a function of the libraries; of a method, the first argument is the receiver.
pub(crate) fn library(name: &str, is_method: bool, args: Vec<Cel>) -> Result<Cel, ExecutionError> {
    let (mut scope, mut names) = (LIBRARY.new_inner_scope(), Vec::new());
    for (index, arg) in args.into_iter().enumerate() {
        scope.add_variable_from_value(index.to_string(), arg);
        names.push(theirs::IdedExpr { id: 0, expr: theirs::Expr::Ident(index.to_string()) });
    }
    let target = is_method.then(|| Box::new(names.remove(0)));
    let call = theirs::CallExpr { func_name: name.to_owned(), target, args: names };
    let call = theirs::IdedExpr { id: 0, expr: theirs::Expr::Call(call) };
    // Their sums and quantities don't look out for overflow. They change nothing that outlives the call.
    let made = catch_unwind(AssertUnwindSafe(|| scope.resolve(&call)));
    made.unwrap_or_else(|_| Err(ExecutionError::function_error(name, "overflow")))
}

impl Meter {
    pub(crate) fn apply<'a>(&mut self, name: &str, is_method: bool, mut args: Vec<Val<'a>>) -> Made<'a> {
        if let Some(format) = args.iter().find_map(Val::unread_format) {
            return Err(format!("Invalid {format} formatted string"));
        }
        if let Some(made) = operators::apply(name, &args) {
            return self.work(args.iter().map(Val::len).min().unwrap_or(0) / 16).and(made);
        }
        if let [text, other] = &args[..]
            && let Some((text, other)) = text.as_str().zip(other.as_str())
        {
            match name {
                "matches" => return Ok(Val::plain(self.is_match(text, other)?)),
                "find" => return Ok(Val::plain(self.matches(text, other, 1)?.concat())),
                "contains" => {
                    return self.work((text.len() + other.len()) / 16).map(|()| Val::plain(text.contains(other)));
                }
                "_+_" => return self.work((text.len() + other.len()) / 2).map(|()| Val::plain([text, other].concat())),
                "startsWith" => return Ok(Val::plain(text.starts_with(other))),
                "endsWith" => return Ok(Val::plain(text.ends_with(other))),
                _ => {}
            }
        }
        Ok(match (name, &args[..]) {
            ("!_", [value]) => Val::plain(!value.holds()?),
            ("_==_", [one, other]) if is_incomparable(one, other) => {
                return Err(NO_OVERLOAD.to_owned());
            }
            ("@in", [key, map]) | ("_[?_]", [map, key])
                if map.is_structured() && map.type_name() == "map" && key.as_str().is_none() =>
            {
                return Err(NO_OVERLOAD.to_owned());
            }
            ("_[?_]", [list, key]) if list.type_name() == "list" && !list.takes_as_index(key) => {
                return Err(NO_OVERLOAD.to_owned());
            }
            ("_==_" | "_!=_", [one, other]) => Val::plain(self.equal(one, other)? == (name == "_==_")),
            ("@in", [key, Val::Domains(map)]) => Val::plain(key.key().is_ok_and(|key| map.contains_key(&key))),
            ("@in", [key, map]) if map.type_name() == "map" => Val::plain(map.at(key).is_some()),
            ("@in", [element, list]) => Val::plain(self.is_in(element, list)?),
            ("_[_]" | "_[?_]" | "_?._", [of, key]) => index(name, of, key)?,
            ("_+_", [list, more]) if [list, more].map(Val::type_name) == ["list"; 2] => {
                self.joined(args.swap_remove(0), &args[0])?
            }
            ("size", [sized]) if matches!(sized.type_name(), "list" | "map" | "string") => {
                Val::plain(sized.as_str().map_or(sized.len(), |text| text.chars().count()) as i64)
            }
            ("findAll", [text, pattern, most @ ..]) => {
                let (text, pattern) = text.as_str().zip(pattern.as_str()).ok_or(NO_OVERLOAD)?;
                let most = match most {
                    [] => usize::MAX,
                    [Val::Plain(Cel::Int(most))] => usize::try_from(*most).unwrap_or(usize::MAX),
                    _ => return Err(NO_OVERLOAD.to_owned()),
                };
                Val::List(Rc::new(self.matches(text, pattern, most)?.into_iter().map(Val::plain).collect()))
            }
            ("find", _) => return Err(NO_OVERLOAD.to_owned()),
            ("type", [Val::Plain(Cel::Opaque(value))]) => Val::Type(opaque_type(&**value).ok_or(NO_OVERLOAD)?),
            ("type", [value]) => Val::Type(value.type_name()),
            ("dyn", [value]) | ("bool", [value @ Val::Plain(Cel::Bool(_))]) => value.clone(),
            ("bool", [text]) => Val::plain(match text.as_str() {
                Some("1" | "t" | "true" | "True" | "TRUE") => true,
                Some("0" | "f" | "false" | "False" | "FALSE") => false,
                _ => return Err("type conversion error to 'bool'".to_owned()),
            }),
            ("string", [Val::Plain(Cel::Bool(flag))]) => Val::plain(flag.to_string()),
            ("optional.of", [value]) | ("optional.ofNonZeroValue", [value @ (Val::Optional(_) | Val::Type(_))]) => {
                Val::optional(Some(value.clone()))
            }
            ("optional.ofNonZeroValue", [whole]) if matches!(whole.type_name(), "list" | "map") => {
                Val::optional((whole.len() > 0).then(|| whole.clone()))
            }
            ("hasValue", [Val::Optional(value)]) => Val::plain(value.is_some()),
            ("value", [Val::Optional(value)]) => value.as_deref().cloned().ok_or("optional.none() dereference")?,
            ("first" | "last", [other]) if other.type_name() != "list" => return Err(NO_OVERLOAD.to_owned()),
            ("first", [list]) => Val::optional(list.at(&Val::plain(0))),
            ("last", [list]) => Val::optional(list.at(&Val::plain(list.len() as i64 - 1))),
            ("distinct" | "flatten" | "reverse" | "slice", [list, rest @ ..]) if list.type_name() == "list" => {
                Val::List(self.rearranged(name, list, rest)?.into())
            }
            ("optional.unwrap" | "unwrapOpt", [list]) => {
                self.work(list.len())?;
                let present = list.entries()?.filter_map(|(_, element)| element.unwrapped().transpose());
                Val::List(Rc::new(present.collect::<Result<_, _>>()?))
            }
            ("indexOf" | "lastIndexOf", [list, element]) if list.type_name() == "list" => {
                Val::plain(self.index_of(element, list, name == "lastIndexOf")?)
            }
            ("sets.contains" | "sets.equivalent" | "sets.intersects", [one, other])
                if [one, other].map(Val::type_name) == ["list"; 2] =>
            {
                Val::plain(match name {
                    "sets.intersects" => self.has_any(one, other, true)?,
                    "sets.contains" => !self.has_any(other, one, false)?,
                    _ => !self.has_any(other, one, false)? && !self.has_any(one, other, false)?,
                })
            }
            ("sum", [Val::Json(Value::Array(none), schema)])
                if none.is_empty() && schema["items"]["format"] == "duration" =>
            {
                Val::read("duration", "0s")?
            }
            ("format", [template, values]) if values.type_name() == "list" => {
                Val::plain(self.formatted(template.as_str().ok_or(NO_OVERLOAD)?, values)?)
            }
            _ => as_go::time::within_range(self.by_library(name, is_method, &args)?)?,
        })
    }

    fn by_library<'a>(&mut self, name: &str, is_method: bool, args: &[Val<'a>]) -> Made<'a> {
        let copies = args.iter().map(|arg| self.for_library(arg, 0)).collect::<Result<Vec<_>, _>>()?;
        as_go::call(name, &copies).unwrap_or_else(|| {
            // The libraries make something of arguments of the wrong type.
            let types = Vec::from_iter(args.iter().map(|arg| match arg {
                Val::Plain(Cel::Opaque(value)) => {
                    Type::named(opaque_type(&**value).and_then(|name| name.rsplit('.').next()).unwrap_or("opaque"))
                }
                other => Type::named(other.type_name()),
            }));
            types::result(name, if is_method { Use::Method } else { Use::Function }, &types)
                .map_err(|_| NO_OVERLOAD)?;
            // Its errors quote their arguments, and one is copied for each further turn of a loop.
            let made = library(name, is_method, copies).map_err(|error| error.to_string());
            made.map(|made| Val::of_library(&made)).map_err(|why| format!("{why:.512}"))
        })
    }

    /// Elements of a list, with the schemas that the libraries' copies would lack. Source: cel-go `ext/lists.go`.
    fn rearranged<'a>(&mut self, name: &str, list: &Val<'a>, args: &[Val<'a>]) -> Result<Vec<Val<'a>>, String> {
        let (mut made, length) = (Vec::new(), list.len() as i64);
        match (name, args) {
            ("reverse", []) => self.pick(list, (0..length).rev(), 0, &mut made)?,
            ("slice", &[Val::Plain(Cel::Int(from)), Val::Plain(Cel::Int(to))]) => {
                if ![0, from, to, length].is_sorted() {
                    return Err(format!("cannot slice({from}, {to}), list is length {length}"));
                }
                self.pick(list, from..to, 0, &mut made)?;
            }
            ("flatten", []) => self.pick(list, 0..length, 1, &mut made)?,
            ("flatten", [Val::Plain(Cel::Int(..0))]) => return Err("level must be non-negative".to_owned()),
            ("flatten", [Val::Plain(Cel::Int(levels))]) => self.pick(list, 0..length, *levels, &mut made)?,
            ("distinct", []) => {
                for (_, element) in list.entries()? {
                    self.copied(&[&element])?;
                    if self.place(&element, &made, &Value::Null)?.is_none() {
                        made.push(element);
                    }
                }
            }
            _ => return Err(NO_OVERLOAD.to_owned()),
        }
        Ok(made)
    }

    /// Adds the elements at these places to `made`. For so many levels, those that are lists stand for their own.
    fn pick<'a>(
        &mut self,
        list: &Val<'a>,
        places: impl Iterator<Item = i64>,
        levels: i64,
        made: &mut Vec<Val<'a>>,
    ) -> Result<(), String> {
        for element in places.filter_map(|at| list.at(&Val::plain(at))) {
            self.work(ELEMENT)?;
            self.copied(&[&element])?;
            if levels > 0 && element.type_name() == "list" {
                descend(|| self.pick(&element, 0..element.len() as i64, levels - 1, made))?;
            } else {
                made.push(element);
            }
        }
        Ok(())
    }

    fn joined<'a>(&mut self, list: Val<'a>, more: &Val<'a>) -> Made<'a> {
        let unordered = list.unordered();
        let mut all = match list {
            Val::List(own) if Rc::strong_count(&own) == 1 => own,
            shared => {
                self.work(shared.len() * ELEMENT)?;
                let elements = shared.entries()?.map(|(_, element)| self.copied(&[&element]).map(|()| element));
                Rc::new(elements.collect::<Result<Vec<_>, _>>()?)
            }
        };
        for (_, element) in more.entries()? {
            self.work(ELEMENT)?;
            self.copied(&[&element])?;
            match unordered.map_or(Ok(None), |schema| self.place(&element, &all, schema))? {
                Some(at) => Rc::make_mut(&mut all)[at] = element,
                None => Rc::make_mut(&mut all).push(element),
            }
        }
        Ok(if let Some(schema) = unordered { Val::Merged(all, schema) } else { Val::List(all) })
    }

    /// Which element of an unordered list a new one replaces. Source: apiserver `pkg/cel/common/values.go`.
    fn place<'a>(&mut self, new: &Val<'a>, list: &[Val<'a>], schema: &'a Value) -> Result<Option<usize>, String> {
        let keys = listed(schema, "x-kubernetes-list-map-keys");
        for (at, other) in list.iter().enumerate() {
            if self.is_same(new, other, keys)? {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// Whether two elements have the same keys; in a set, which has none, whether they are equal.
    fn is_same<'a>(&mut self, one: &Val<'a>, other: &Val<'a>, keys: &'a [Value]) -> Result<bool, String> {
        for key in keys.iter().map(|key| Val::of(key, &Value::Null)) {
            let [one, other] = [one, other].map(|element| Val::optional(element.at(&key)));
            self.copied(&[&one, &other])?;
            if !self.equal(&one, &other)? {
                return Ok(false);
            }
        }
        Ok(!keys.is_empty() || self.equal(one, other)?)
    }

    fn is_in<'a>(&mut self, element: &Val<'a>, list: &Val<'a>) -> Result<bool, String> {
        for (_, other) in list.entries()? {
            self.copied(&[&other])?;
            if self.equal(element, &other)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether any of some elements is in a list, or whether any isn't.
    fn has_any<'a>(&mut self, elements: &Val<'a>, list: &Val<'a>, is_in: bool) -> Result<bool, String> {
        for (_, element) in elements.entries()? {
            self.work(1)?;
            self.copied(&[&element])?;
            if self.is_in(&element, list)? == is_in {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The first or last place of an element; -1 if it has none.
    fn index_of<'a>(&mut self, element: &Val<'a>, list: &Val<'a>, is_last: bool) -> Result<i64, String> {
        let length = list.len() as i64;
        for at in (0..length).map(|at| if is_last { length - 1 - at } else { at }) {
            let Some(other) = list.at(&Val::plain(at)) else { continue };
            self.copied(&[&other])?;
            if self.equal(&other, element)? {
                return Ok(at);
            }
        }
        Ok(-1)
    }

    fn equal<'a>(&mut self, one: &Val<'a>, other: &Val<'a>) -> Result<bool, String> {
        self.work(1)?;
        if one.len() != other.len() {
            return Ok(false);
        }
        self.work(one.len() / 16)?;
        Ok(match (one, other) {
            (Val::Plain(one), Val::Plain(other)) => one == other,
            (Val::Type(one), Val::Type(other)) => one == other,
            (Val::Optional(Some(one)), Val::Optional(Some(other))) => descend(|| self.equal(one, other))?,
            (Val::Optional(one), Val::Optional(other)) => one.is_none() && other.is_none(),
            _ if one.type_name() != other.type_name() => false,
            _ if one.type_name() == "string" => one.as_str() == other.as_str(),
            _ => {
                for (key, value) in one.entries()? {
                    self.copied(&[&key, &value])?;
                    let is_in_place = other.at(&key).map_or(Ok(false), |beside| {
                        self.copied(&[&beside]).and_then(|()| descend(|| self.equal(&value, &beside)))
                    })?;
                    if !(is_in_place || one.unordered().is_some() && self.is_in(&value, other)?) {
                        return Ok(false);
                    }
                }
                true
            }
        })
    }

    /// E1: refuses a value that was made too deep. Under a name it could be wrapped again and again, and it is dropped by recursion.
    pub(crate) fn shallow(&mut self, value: &Val<'_>, nesting: usize) -> Result<(), String> {
        may_nest(nesting)?;
        let mut inner = |part: &Val<'_>| self.work(1).and_then(|()| descend(|| self.shallow(part, nesting + 1)));
        match value {
            Val::List(parts) | Val::Merged(parts, _) => parts.iter().try_for_each(inner),
            Val::Map(parts) => parts.values().try_for_each(inner),
            Val::Optional(Some(part)) => inner(part.as_ref()),
            _ => Ok(()),
        }
    }

    /// A copy in the libraries' form.
    pub(crate) fn for_library(&mut self, value: &Val<'_>, nesting: usize) -> Result<Cel, String> {
        self.work(1 + value.as_str().map_or(value.len(), |text| text.len() / 2))?;
        may_nest(nesting)?;
        let mut inner = |part: &Val<'_>| descend(|| self.for_library(part, nesting + 1));
        Ok(match (value, value.as_str()) {
            (Val::Plain(plain), _) => plain.clone(),
            (_, Some(text)) => text.into(),
            _ if value.type_name() == "list" => {
                Cel::List(value.entries()?.map(|(_, element)| inner(&element)).collect::<Result<Vec<_>, _>>()?.into())
            }
            _ => {
                let members = value.entries()?.map(|(key, member)| {
                    self.copied(&[&key])?;
                    Ok((key.key()?, descend(|| self.for_library(&member, nesting + 1))?))
                });
                Cel::Map(Map { map: members.collect::<Result<HashMap<_, _>, String>>()?.into() })
            }
        })
    }
}

/// Whether `==` fails, where with the language's own types it is false.
fn is_incomparable(one: &Val<'_>, other: &Val<'_>) -> bool {
    match (one, other) {
        (_, Val::Plain(Cel::Null)) => false,
        (Val::Plain(Cel::Opaque(one)), Val::Plain(Cel::Opaque(other))) => {
            one.runtime_type_name() != other.runtime_type_name()
        }
        (Val::Plain(Cel::Opaque(_)), _) => true,
        _ => one.is_structured() && one.type_name() != other.type_name(),
    }
}

fn may_nest(levels: usize) -> Result<(), String> {
    if levels > NESTING_MAX { Err(format!("a value may be nested {NESTING_MAX} levels deep")) } else { Ok(()) }
}

/// `of[key]`, `of[?key]` and `of.?key`. Behind an optional step all are optional.
fn index<'a>(operator: &str, of: &Val<'a>, key: &Val<'a>) -> Made<'a> {
    let find = |of: &Val<'a>| if operator == "_?._" { of.field(key.as_str()?) } else { of.at(key) };
    match of {
        Val::Optional(of) => Ok(Val::optional(of.as_deref().and_then(find))),
        of if operator != "_[_]" => Ok(Val::optional(find(of))),
        of => find(of).ok_or_else(|| {
            key.as_str().map_or_else(|| "index out of bounds".to_owned(), |key| format!("no such key: {key:.256}"))
        }),
    }
}

/// What a value is in JSON.
pub(crate) fn json(value: &Cel) -> Result<Value, String> {
    Ok(match value {
        Cel::Null => Value::Null,
        Cel::Bool(value) => (*value).into(),
        Cel::Int(number) => (*number).into(),
        Cel::UInt(number) => (*number).into(),
        Cel::Float(number) => (*number).into(),
        Cel::String(text) => text.as_str().into(),
        Cel::List(list) => list.iter().map(json).collect::<Result<_, _>>()?,
        Cel::Map(map) => {
            map.map.iter().map(|(key, value)| Ok((key.to_string(), json(value)?))).collect::<Result<_, String>>()?
        }
        other => return Err(format!("{other:?} has no form in JSON")),
    })
}
