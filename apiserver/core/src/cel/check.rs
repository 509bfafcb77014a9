//! What can be said of an expression before it runs: names, types and the most that it may cost. That is told to whoever
//! writes it, not to those whose writes it judges later.
//!
//! Less is inferred than by CEL for Go, and what isn't known is taken to be right and small: nothing is refused that
//! Kubernetes takes, and what slips through meets its error or its limit when it runs.
//! Source: cel-go `checker/cost.go`, apiserver `pkg/cel/common/schemas.go`.

use kube_cel::cel::common::ast::{CallExpr, ComprehensionExpr, Expr};
use kube_cel::cel::parser::Expression;
use serde_json::Value;

use super::value::{TYPES, unescaped};
use super::{Macro, descend, functions, parse, parts};
use crate::admission::authorizer;
use crate::meta;

/// What has no bound of its own has that of a request.
const REQUEST_BYTES: f64 = 3.0 * 1024.0 * 1024.0;
/// The type of what may be anything.
const DYN: &str = "dyn";

/// What is known of a value.
#[derive(Clone, Copy)]
pub(crate) struct Known<'a> {
    ty: &'static str,
    /// Null unless it is a part of an object.
    schema: &'a Value,
    /// Its elements or bytes at most.
    size: f64,
    /// Of making it, at most.
    pub(crate) cost: f64,
}

impl<'a> Known<'a> {
    pub(crate) const ANY: Self = Self { ty: DYN, schema: &Value::Null, size: 1.0, cost: 0.0 };

    pub(crate) fn of(schema: &'a Value) -> Self {
        let most = |bound: &str| schema[bound].as_f64();
        let (ty, size) = match (meta::text(schema, "/type"), meta::text(schema, "/format")) {
            _ if schema["x-kubernetes-int-or-string"] == true => (DYN, 1.0),
            ("boolean", _) => ("bool", 1.0),
            ("integer", _) => ("int", 1.0),
            ("number", _) => ("double", 1.0),
            ("string", "byte" | "date" | "date-time" | "duration") => (DYN, 1.0),
            ("string", _) if schema.get("enum").is_some() => ("string", 1.0),
            ("string", _) => ("string", most("maxLength").map_or(REQUEST_BYTES - 2.0, |characters| characters * 4.0)),
            ("array", _) => ("list", most("maxItems").unwrap_or_else(|| occurrences(&schema["items"]) - 1.0)),
            ("object", _) => match schema.get("additionalProperties") {
                Some(values) => {
                    ("map", most("maxProperties").unwrap_or_else(|| REQUEST_BYTES / (bytes_min(values) + 6.0) - 1.0))
                }
                None => ("object", 1.0),
            },
            _ => (DYN, 1.0),
        };
        Self { ty, schema, size, cost: 0.0 }
    }

    /// Its type, if that is known to be none of those that are wanted.
    pub(crate) fn other_than(&self, wanted: &[&str]) -> Option<&'static str> {
        Some(self.ty).filter(|ty| *ty != DYN && !wanted.contains(ty))
    }

    fn element(&self) -> Self {
        Self::of(&self.schema[if self.ty == "list" { "items" } else { "additionalProperties" }])
    }

    fn field(&self, name: &str) -> Result<Self, String> {
        match self.ty {
            DYN | "map" => Ok(self.element()),
            // Resources have these whatever their schemas say.
            "object" if matches!(name, "apiVersion" | "kind" | "metadata") => Ok(Self::ANY),
            "object" => self.schema["properties"]
                .get(&*unescaped(name))
                .map(Self::of)
                .ok_or_else(|| format!("undefined field '{name}'")),
            ty => Err(format!("type '{ty}' does not support field selection")),
        }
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
pub(crate) fn expression<'a>(text: &str, variables: &[(&str, Known<'a>)]) -> Result<Known<'a>, String> {
    walk(&*parse(text)?, variables).map_err(|why| format!("compilation failed: {why}"))
}

type Variables<'v, 'a> = &'v [(&'v str, Known<'a>)];

fn undeclared(name: &str) -> String {
    format!("undeclared reference to '{name}' (in container '')")
}

fn walk<'a>(expression: &Expression, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    descend(|| match &expression.expr {
        Expr::Literal(_) => functions::literal(expression).map(|value| Known {
            ty: value.type_name(),
            size: value.len().max(1) as f64,
            ..Known::ANY
        }),
        Expr::Ident(name) => match variables.iter().rfind(|(known, _)| *known == name.trim_start_matches('.')) {
            Some((_, known)) => Ok(Known { cost: 1.0, ..*known }),
            None if name == "google" || TYPES.contains(&name.as_str()) => Ok(Known::ANY),
            None => Err(undeclared(name)),
        },
        Expr::Select(select) => {
            let of = walk(&select.operand, variables)?;
            let field = of.field(&select.field)?;
            let cost = of.cost + f64::from(!select.test && of.ty != DYN);
            Ok(if select.test { Known { ty: "bool", cost, ..Known::ANY } } else { Known { cost, ..field } })
        }
        Expr::Call(call) => Macro::of(call).map_or_else(|| self::call(call, variables), |it| expand(&it, variables)),
        Expr::Comprehension(all) => fold(all, variables),
        other => {
            let cost = parts(expression)
                .into_iter()
                .map(|part| Ok(walk(part, variables)?.cost))
                .sum::<Result<f64, String>>()?;
            Ok(match other {
                Expr::List(list) => Known { ty: "list", size: list.elements.len() as f64, cost, ..Known::ANY },
                _ => Known { cost, ..Known::ANY },
            })
        }
    })
}

fn fold<'a>(all: &ComprehensionExpr, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    let over = walk(&all.iter_range, variables)?;
    let element = if over.ty == "list" { over.element() } else { Known::ANY };
    let within = [variables, &[(&all.accu_var, walk(&all.accu_init, variables)?), (&all.iter_var, element)]].concat();
    let turn = walk(&all.loop_cond, &within)?.cost + walk(&all.loop_step, &within)?.cost;
    Ok(Known { size: over.size, cost: over.cost + over.size * turn, ..walk(&all.result, &within)? })
}

fn expand<'a>(it: &Macro<'_>, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    let over = walk(it.over, variables)?;
    let (turns, last) = if it.name == "bind" { (1.0, over) } else { (over.size, over.element()) };
    let within: Vec<_> =
        variables.iter().copied().chain(it.variables.iter().rev().copied().zip([last, Known::ANY])).collect();
    let turn = it
        .filter
        .into_iter()
        .chain([it.body])
        .map(|part| Ok(walk(part, &within)?.cost))
        .sum::<Result<f64, String>>()?;
    Ok(Known { cost: over.cost + turns * turn, ..Known::ANY })
}

fn call<'a>(call: &CallExpr, variables: Variables<'_, 'a>) -> Result<Known<'a>, String> {
    let (name, target) = functions::resolve(call, |name| variables.iter().any(|(known, _)| *known == name));
    let args = target.into_iter().chain(&call.args).map(|arg| walk(arg, variables)).collect::<Result<Vec<_>, _>>()?;
    if !is_applicable(&name, &args) {
        let types: Vec<_> = args.iter().map(|arg| arg.ty).collect();
        return Err(format!("found no matching overload for '{name}' applied to '({})'", types.join(", ")));
    }
    let (given, passed) = (args.iter().map(|arg| arg.cost).sum::<f64>(), |size: f64| (size / 10.0).floor().max(1.0));
    let (ty, cost) = match (&*name, &args[..]) {
        ("_[_]", [of, _]) => return Ok(Known { cost: given + 1.0, ..of.element() }),
        ("_?_:_", [_, then, otherwise]) => {
            (if then.ty == otherwise.ty && then.ty != "object" { then.ty } else { DYN }, -then.cost.min(otherwise.cost))
        }
        ("_&&_" | "_||_", _) => ("bool", 0.0),
        ("_==_" | "_!=_" | "_<_" | "_<=_" | "_>_" | "_>=_", [one, other]) => {
            ("bool", (one.size.min(other.size) / 10.0).floor())
        }
        ("@in", [_, list]) if list.ty == "list" => ("bool", list.size),
        ("matches", [text, pattern]) => ("bool", passed(text.size) * (pattern.size / 4.0).ceil()),
        ("contains", [text, part]) => ("bool", passed(text.size) * passed(part.size)),
        ("!_" | "@in" | "startsWith" | "endsWith", _) => ("bool", 1.0),
        ("size" | "int", _) => ("int", 1.0),
        ("string", _) => ("string", 1.0),
        ("_+_" | "_-_" | "_*_" | "_/_" | "_%_" | "-_", [first, ..]) => (first.ty, 1.0),
        (name, _) if name.starts_with(['_', '@']) || authorizer::METHODS.contains(&name) || functions::exists(name) => {
            (DYN, 1.0)
        }
        (name, _) => return Err(undeclared(name)),
    };
    Ok(Known { ty, cost: given + cost, ..Known::ANY })
}

fn is_applicable(operator: &str, args: &[Known<'_>]) -> bool {
    let all = |types: &[&str]| args.iter().all(|arg| arg.other_than(types).is_none());
    let is_alike = args.iter().any(|arg| all(&[arg.ty, "null_type"]));
    match operator {
        "_&&_" | "_||_" | "!_" => all(&["bool"]),
        "_==_" | "_!=_" | "_+_" | "_-_" | "_*_" | "_/_" | "_%_" => is_alike,
        "_<_" | "_<=_" | "_>_" | "_>=_" => is_alike || all(&["int", "uint", "double"]),
        _ => true,
    }
}
