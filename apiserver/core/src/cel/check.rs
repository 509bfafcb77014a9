//! What can be said of an expression before it runs: names, types and the most that it may cost. That is told to whoever
//! writes it, not to those whose writes it judges later.
//!
//! Of sizes less is inferred than by CEL for Go. What isn't known is taken to be right and small: nothing is refused that
//! Kubernetes takes, and what slips through meets its error or its limit when it runs.
//! Source: cel-go `checker/cost.go`, apiserver `pkg/cel/common/schemas.go`.

use kube_cel::cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr};
use kube_cel::cel::parser::Expression;
use serde_json::Value;

use super::functions::Meter;
use super::types::{self, Type, Use, undeclared};
use super::value::TYPES;
use super::value::Val;
use super::{Macro, descend, functions, ident, parse, parts};
use crate::custom::schema::EITHER;
use crate::{meta, pattern};

/// What has no bound of its own has that of a request.
const REQUEST_BYTES: f64 = 3.0 * 1024.0 * 1024.0;

/// Among the variables, it allows `cel.bind`.
pub(crate) const BINDINGS: (&str, Type<'static>) = ("cel", Type::named("Bindings"));

/// What is known of a value.
#[derive(Clone)]
pub(crate) struct Known<'a> {
    pub(crate) ty: Type<'a>,
    /// Its elements or bytes at most.
    size: f64,
    /// Of making it, at most.
    pub(crate) cost: f64,
}

impl<'a> Known<'a> {
    /// As large as its schema lets it be.
    fn of(ty: Type<'a>, cost: f64) -> Self {
        let (schema, most) = (ty.schema, |bound: &str| ty.schema[bound].as_f64());
        let size = match ty.name {
            _ if schema.is_null() || schema.get("enum").is_some() => 1.0,
            "string" => most("maxLength").map_or(REQUEST_BYTES - 2.0, |characters| characters * 4.0),
            "dyn" if schema[EITHER] == true => most("maxLength").unwrap_or(REQUEST_BYTES - 2.0),
            "list" => most("maxItems").unwrap_or_else(|| occurrences(&schema["items"]) - 1.0),
            "map" => most("maxProperties")
                .unwrap_or_else(|| REQUEST_BYTES / (bytes_min(&schema["additionalProperties"]) + 6.0) - 1.0),
            _ => 1.0,
        };
        Self { ty, size, cost }
    }
}

/// How many values of a schema fit into a request.
pub(crate) fn occurrences(schema: &Value) -> f64 {
    (REQUEST_BYTES / (bytes_min(schema) + 1.0)).floor()
}

fn bytes_min(schema: &Value) -> f64 {
    let required = meta::items(schema, "/required")
        .iter()
        .filter_map(Value::as_str)
        .map(|name| (name, &schema["properties"][name]));
    let members = required
        .filter(|(_, member)| member.get("default").is_none())
        .map(|(name, member)| name.len() as f64 + bytes_min(member) + 4.0);
    match (meta::text(schema, "/type"), meta::text(schema, "/format")) {
        ("boolean", _) => 4.0,
        ("integer" | "number" | "", _) => 1.0,
        (_, "duration") => 3.0,
        (_, "date") => 12.0,
        (_, "date-time") => 21.0,
        _ => 2.0 + members.sum::<f64>(),
    }
}

/// What is known of an expression that may speak of these variables.
///
/// # Errors
/// Why it can't be compiled.
pub(crate) fn expression<'a>(text: &str, variables: &[(&str, Type<'a>)]) -> Result<Known<'a>, String> {
    walk(&*parse(text)?, variables).map_err(|why| format!("compilation failed: {why}"))
}

type Variables<'v, 'a> = &'v [(&'v str, Type<'a>)];

fn walk<'a>(expression: &Expression, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    let variable =
        |name: &str| variables.iter().rfind(|(known, _)| *known == name).map(|(_, ty)| Known::of(ty.clone(), 1.0));
    descend(|| match &expression.expr {
        Expr::Literal(_) => functions::literal(expression).map(|value| Known {
            ty: Type::named(value.type_name()),
            size: value.len().max(1) as f64,
            cost: 0.0,
        }),
        Expr::Ident(name) => match variable(name.trim_start_matches('.')) {
            None if TYPES.contains(&name.as_str()) => Ok(Known::of(Type::named("type"), 0.0)),
            known => known.ok_or_else(|| undeclared(name)),
        },
        Expr::Select(select) if functions::well_known(&select.operand, &select.field).is_some() => {
            Ok(Known::of(Type::named("type"), 0.0))
        }
        Expr::Select(select) => {
            let of = walk(&select.operand, variables)?;
            // A variable's name may have a dot, as those of policies do.
            let whole = ident(&select.operand).and_then(|name| variable(&format!("{name}.{}", select.field)));
            let field = whole.map_or_else(|| of.ty.field(&select.field), |known| Ok(known.ty))?;
            Ok(Known::of(
                if select.test { Type::named("bool") } else { field },
                of.cost + f64::from(!select.test && !of.ty.is_dyn()),
            ))
        }
        Expr::Call(call) => Macro::of(call).map_or_else(|| self::call(call, variables), |it| expand(&it, variables)),
        Expr::Comprehension(all) => fold(all, variables),
        Expr::List(list) => {
            let elements =
                list.elements.iter().enumerate().map(|(index, one)| (one, list.optional_indices.contains(&index)));
            let all = alike(elements, variables)?;
            Ok(Known { ty: Type::generic("list", [all.ty]), ..all })
        }
        Expr::Map(map) => {
            let entries = map
                .entries
                .iter()
                .filter_map(|one| if let EntryExpr::MapEntry(entry) = &one.expr { Some(entry) } else { None });
            let keys = alike(entries.clone().map(|entry| (&entry.key, false)), variables)?;
            let values = alike(entries.map(|entry| (&entry.value, entry.optional)), variables)?;
            Ok(Known { ty: Type::generic("map", [keys.ty, values.ty]), size: keys.size, cost: keys.cost + values.cost })
        }
        Expr::Struct(_) | Expr::Unspecified => mixed(expression, variables),
    })
}

/// What the elements of a literal have in common; some are `?optional`.
fn alike<'a, 'e>(
    elements: impl Iterator<Item = (&'e Expression, bool)>,
    variables: Variables<'_, 'a>,
) -> Result<Known<'a>, String> {
    let mut all = Known { ty: Type::OPEN, size: 0.0, cost: 0.0 };
    for (element, is_optional) in elements {
        let Known { ty, cost, .. } = walk(element, variables)?;
        let ty = if is_optional { expect(ty, &["optional"])?.inner() } else { ty };
        let is_mixed = all.ty.is_any() && !ty.is_dyn() || ty.is_any() && !all.ty.is_dyn();
        let joined = all.ty.join(&ty).filter(|_| !is_mixed);
        let joined = joined.ok_or_else(|| format!("expected type '{}' but found '{ty}'", all.ty))?;
        all = Known { ty: joined, size: all.size + 1.0, cost: all.cost + cost };
    }
    Ok(all)
}

/// An object that is written out, whose fields may be of any types.
fn mixed<'a>(literal: &Expression, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    let costs = parts(literal).into_iter().map(|part| walk(part, variables).map(|known| known.cost));
    Ok(Known::of(Type::DYN, costs.sum::<Result<_, _>>()?))
}

fn expect<'a>(ty: Type<'a>, names: &[&str]) -> Result<Type<'a>, String> {
    if ty.may_be(names) { Ok(ty) } else { Err(format!("expected type '{}' but found '{ty}'", names.join("' or '"))) }
}

/// The indexes or keys of what a loop goes over, and its values.
fn entries<'a>(over: &Type<'a>) -> Result<[Type<'a>; 2], String> {
    Ok(match &expect(over.clone(), &["list", "map"])?.parameters[..] {
        [key, value] => [key.clone(), value.clone()],
        [element] => [Type::named("int"), element.clone()],
        _ => [Type::DYN; 2],
    })
}

fn fold<'a>(all: &ComprehensionExpr, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    let over = walk(&all.iter_range, variables)?;
    let [key, value] = entries(&over.ty)?;
    let element = if over.ty.name == "map" { key } else { value };
    let within =
        [variables, &[(&all.accu_var, walk(&all.accu_init, variables)?.ty), (&all.iter_var, element)]].concat();
    let (condition, step) = (walk(&all.loop_cond, &within)?, walk(&all.loop_step, &within)?);
    let ty = walk(&all.result, &[(&all.accu_var, step.ty)])?.ty;
    Ok(Known { ty, size: over.size, cost: over.cost + over.size * (condition.cost + step.cost) })
}

fn expand<'a>(it: &Macro<'_>, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    let over = walk(it.over, variables)?;
    let (turns, [key, value]) = match it.name {
        "bind" if !variables.iter().any(|(name, _)| *name == BINDINGS.0) => return Err(undeclared(BINDINGS.0)),
        "bind" => (1.0, [Type::DYN, over.ty.clone()]),
        "optMap" | "optFlatMap" => (1.0, [Type::DYN, expect(over.ty.clone(), &["optional"])?.inner()]),
        _ => (over.size, entries(&over.ty)?),
    };
    let within: Vec<_> =
        variables.iter().cloned().chain(it.variables.iter().rev().copied().zip([value, key.clone()])).collect();
    let Known { ty: made, cost: mut turn, .. } = walk(it.body, &within)?;
    if let Some(filter) = it.filter {
        let filter = walk(filter, &within)?;
        turn += expect(filter.ty, &["bool"]).map(|_| filter.cost)?;
    }
    let ty = match it.name {
        "bind" => made,
        "optMap" => Type::generic("optional", [made]),
        "optFlatMap" => expect(made, &["optional"])?,
        "sortBy" => {
            types::result("sort", Use::Method, &[Type::generic("list", [made])]).and(expect(over.ty, &["list"]))?
        }
        "transformList" => Type::generic("list", [made]),
        "transformMap" => Type::generic("map", [key, made]),
        "transformMapEntry" => expect(made, &["map"])?,
        _ => expect(made, &["bool"]).map(|_| Type::named("bool"))?,
    };
    Ok(Known { ty, size: 1.0, cost: over.cost + turns * turn })
}

fn call<'a>(call: &CallExpr, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    let (name, target) = functions::resolve(call, |name| variables.iter().any(|(known, _)| *known == name));
    let known = |arg: &Expression| {
        if name == "format" && matches!(arg.expr, Expr::List(_)) {
            formatted(target, arg, variables)
        } else {
            walk(arg, variables)
        }
    };
    let args = target.into_iter().chain(&call.args).map(known).collect::<Result<Vec<_>, _>>()?;
    let types: Vec<_> = args.iter().map(|arg| arg.ty.clone()).collect();
    let last =
        call.args.last().filter(|arg| matches!(arg.expr, Expr::Literal(_))).map(functions::literal).transpose()?;
    let text = last.as_ref().and_then(Val::as_str);
    let ty = match (&*name, &types[..], text) {
        ("_?._", [of, _], Some(field)) if of.name == "optional" => of.field(field)?,
        ("_?._", [of, _], Some(field)) => Type::generic("optional", [of.field(field)?]),
        _ => types::result(&name, if target.is_some() { Use::Method } else { Use::Function }, &types)?,
    };
    // What would fail each time is refused now.
    match (&*name, text, &last) {
        ("matches" | "find" | "findAll", Some(text), _) => drop(pattern::compile(text)?),
        ("bool" | "double" | "duration" | "int" | "timestamp" | "uint", _, Some(value)) => {
            drop(Meter(usize::MAX).apply(&name, false, vec![value.clone()])?)
        }
        _ => {}
    }
    let cost = args.iter().map(|arg| arg.cost).sum::<f64>() + cost(&name, &args);
    Ok(if name == "_[_]" { Known::of(ty, cost) } else { Known { ty, size: size(&name, &args), cost } })
}

/// The list that `format` gets, whose values may be of any types that its text takes.
fn formatted<'a>(
    text: Option<&Expression>,
    list: &Expression,
    variables: Variables<'_, 'a>,
) -> Result<Known<'a>, String> {
    let values = parts(list).into_iter().map(|part| walk(part, variables)).collect::<Result<Vec<_>, _>>()?;
    let text = text.filter(|text| matches!(text.expr, Expr::Literal(_))).map(functions::literal).transpose()?;
    if let Some(template) = text.as_ref().and_then(Val::as_str) {
        fits(template, &values)?;
    }
    Ok(Known::of(Type::DYN, values.iter().map(|value| value.cost).sum()))
}

/// Whether a text has one clause, such as `%.2f`, for each value, and of its type. Source: cel-go `ext/formatting.go`.
fn fits(template: &str, values: &[Known<'_>]) -> Result<(), String> {
    let template = template.replace("%%", "");
    let verbs = template.split('%').skip(1).map(|clause| clause.chars().find(|c| !matches!(c, '.' | '0'..='9')));
    let clauses = verbs.clone().count();
    if clauses != values.len() {
        return Err(format!("string.format has {clauses} clauses and {} arguments", values.len()));
    }
    for (verb, value) in verbs.zip(values) {
        let takes: &[&str] = match verb {
            Some('s') if value.ty.name == "object" => return Err("an object can't be formatted as a string".to_owned()),
            Some('s') => continue,
            Some('d' | 'o') => &["int", "uint"],
            Some('b') => &["int", "uint", "bool"],
            Some('x' | 'X') => &["int", "uint", "string", "bytes"],
            Some('e' | 'f') => &["double", "string"],
            _ => return Err("could not parse formatting clause".to_owned()),
        };
        expect(value.ty.clone(), takes)?;
    }
    Ok(())
}

/// Of a call's value.
fn size(name: &str, args: &[Known<'_>]) -> f64 {
    match (name, args) {
        ("_+_", [one, other]) if matches!(one.ty.name, "string" | "list") => one.size + other.size,
        // CEL for Go knows no bound of it.
        ("string", [number]) if matches!(number.ty.name, "int" | "uint" | "double") => u64::MAX as f64,
        ("_?_:_", [_, then, otherwise]) => then.size.max(otherwise.size),
        ("lowerAscii" | "upperAscii" | "substring" | "trim" | "replace" | "find", [text, ..])
        | ("split", [text, _]) => text.size,
        _ => 1.0,
    }
}

/// Of a call, beyond that of all its arguments.
fn cost(name: &str, args: &[Known<'_>]) -> f64 {
    let passed = |text: &Known<'_>| (text.size / 10.0).floor().max(1.0);
    match (name, args) {
        ("_?_:_", [_, then, otherwise]) => -then.cost.min(otherwise.cost),
        ("_&&_" | "_||_", _) => 0.0,
        ("_==_" | "_!=_" | "_<_" | "_<=_" | "_>_" | "_>=_", [one, other]) => (one.size.min(other.size) / 10.0).floor(),
        ("@in", [_, list]) if list.ty.name == "list" => list.size,
        ("matches" | "find" | "findAll", [text, pattern, ..]) => passed(text) * (pattern.size / 4.0).ceil(),
        ("contains", [text, part]) => passed(text) * passed(part),
        ("startsWith" | "endsWith", [_, part]) => passed(part),
        ("_+_", [one, other]) if one.ty.name == "string" => ((one.size + other.size) / 10.0).ceil(),
        ("isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf", [list, ..]) if list.ty.name == "list" => {
            let element = Known::of(list.ty.inner(), 0.0);
            list.size * if element.ty.name == "string" { passed(&element) } else { 1.0 }
        }
        ("lowerAscii" | "upperAscii" | "substring" | "trim" | "indexOf" | "lastIndexOf", [text, ..])
        | ("url" | "ip" | "isIP" | "cidr" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver", [text]) => {
            passed(text)
        }
        ("split" | "replace" | "ip.isCanonical", [text, ..]) => (text.size / 5.0).floor(),
        ("sets.contains" | "sets.intersects", [one, other]) => one.size * other.size,
        ("sets.equivalent", [one, other]) => 2.0 * one.size * other.size,
        _ => 1.0,
    }
}
