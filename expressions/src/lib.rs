//! CEL, the language of policies, of custom resources' rules, of claims' mappings and of devices' selectors; and what it reads as
//! Go does, as fields of objects do too: [`pattern`]s, [`url`]s and [`format`]s.
//!
//! The parser is that of the crate `cel`, the functions are those of `kube-cel` and of the older `cel` that it has. Their interpreter counts no cost, copies an
//! object with each step into it and lacks some of Kubernetes' macros, so expressions are walked here: by [`check`] when
//! they are written, by [`Scope`] when they are asked, over [`Val`]s that borrow from the object.
//!
//! Invariants
//!   E1  No expression exhausts the stack.
//!   E2  An evaluation ends when it has cost [`CALL_COST_MAX`], and those of one scope when they have cost [`COST_MAX`]; or
//!       when they have done as much work that nobody charges for.
//! Source: the CEL language definition; apiserver `pkg/cel`, `pkg/apis/cel/config.go`.

mod as_go;
mod cache;
pub mod check;
mod duration;
mod estimate;
mod eval;
mod fault;
pub mod format;
mod formatting;
mod functions;
mod meter;
mod operators;
pub mod pattern;
pub mod schema;
mod size;
#[cfg(test)]
mod tests;
mod types;
pub mod url;
mod value;

use std::sync::{Arc, LazyLock};

use cel::common::ast::{CallExpr, EntryExpr, Expr, SourceInfo};
use cel::parser::{Expression, ParseError, Parser};

use self::cache::Cache;
pub use self::eval::Scope;
pub use self::size::occurrences;
pub use self::types::{Type, has_type};
pub use self::value::{Made, Val};

/// What one evaluation may cost, in Kubernetes' units: reading a variable or a field costs one.
pub const CALL_COST_MAX: usize = 1_000_000;
/// What all that judge one write may cost.
pub const COST_MAX: usize = 10_000_000;
/// The limits of CEL for Go.
const BYTES_MAX: usize = 100_000;
const DEPTH_MAX: usize = 250;
/// Faults of syntax that are told: each is shown below its whole line, and each byte may be one.
const FAULTS_MAX: usize = 3;

/// Expressions that were read, also in vain: that takes as long.
static PARSED: LazyLock<Cache<Result<Arc<Parsed>, String>>> = LazyLock::new(|| Cache::new(256 << 20));
/// The memory that a byte of one's text may become.
const BYTES_EACH: usize = 160;

struct Parsed {
    root: Expression,
    /// Where each part stands in the text, by its id.
    places: SourceInfo,
}

fn parse(text: &str) -> Result<Arc<Parsed>, String> {
    if let Some(parsed) = PARSED.get(text) {
        return parsed;
    }
    if text.len() > BYTES_MAX {
        return Err(format!("compilation failed: it has more than {BYTES_MAX} bytes"));
    }
    // E1. Unoptimised, the parser takes 140 KiB for each bracket that it allows, and 1.4 KiB for each link of a chain.
    let parsed = stacker::grow((64 << 20) + 4096 * text.len(), || {
        let parser = || Parser::default().enable_optional_syntax(true).max_recursion_depth(DEPTH_MAX as u16);
        // The parser panics on some of what it refuses, such as too many brackets.
        match std::panic::catch_unwind(|| parser().parse_with_source_info(text)) {
            Ok(Ok((root, places))) if depth(&root) <= DEPTH_MAX => Ok(Parsed { root, places }),
            Ok(Ok(_)) => Err("compilation failed: max recursion depth exceeded".to_owned()),
            Ok(Err(faults)) => {
                let told =
                    |one: &ParseError| fault::at(text, one.pos.0.unsigned_abs(), one.pos.1.unsigned_abs(), &one.msg);
                let told = Vec::from_iter(faults.errors.iter().take(FAULTS_MAX).map(told));
                Err(format!("compilation failed: {}", told.join("\n")))
            }
            Err(_) => Err("compilation failed: it is malformed or nested too deeply".to_owned()),
        }
    });
    PARSED.keep(text, parsed.map(Arc::new), BYTES_EACH * text.len())
}

/// E1: a step down an expression or a value.
fn descend<T>(step: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(256 << 10, 2 << 20, step)
}

fn parts(expression: &Expression) -> Vec<&Expression> {
    let entries = match &expression.expr {
        Expr::Call(call) => return call.target.as_deref().into_iter().chain(&call.args).collect(),
        Expr::Comprehension(all) => return vec![&all.iter_range, &all.loop_step],
        Expr::List(list) => return list.elements.iter().collect(),
        Expr::Select(select) => return vec![&select.operand],
        Expr::Ident(_) | Expr::Literal(_) | Expr::Unspecified => return Vec::new(),
        Expr::Map(map) => &map.entries,
        Expr::Struct(object) => &object.entries,
    };
    entries
        .iter()
        .flat_map(|entry| match &entry.expr {
            EntryExpr::MapEntry(entry) => vec![&entry.key, &entry.value],
            EntryExpr::StructField(field) => vec![&field.value],
        })
        .collect()
}

fn depth(expression: &Expression) -> usize {
    1 + descend(|| parts(expression).into_iter().map(depth).max().unwrap_or(0))
}

fn ident(expression: &Expression) -> Option<&str> {
    if let Expr::Ident(name) = &expression.expr { Some(name.trim_start_matches('.')) } else { None }
}

/// Whether an expression speaks of a variable.
pub fn mentions(text: &str, variable: &str) -> bool {
    text.contains(variable) && has_part(text, &|part| ident(part) == Some(variable))
}

/// Whether an expression has `variable.field` or `variable.?field`.
pub fn selects(text: &str, variable: &str, field: &str) -> bool {
    let is_field = |name: &Expression| functions::literal(name).is_ok_and(|name| name.as_str() == Some(field));
    let is_meant = |part: &Expression| match &part.expr {
        Expr::Select(select) => ident(&select.operand) == Some(variable) && select.field == field,
        Expr::Call(call) if call.func_name == "_?._" => {
            matches!(&call.args[..], [of, name] if ident(of) == Some(variable) && is_field(name))
        }
        _ => false,
    };
    text.contains(field) && has_part(text, &is_meant)
}

fn has_part(text: &str, is_meant: &dyn Fn(&Expression) -> bool) -> bool {
    fn within(expression: &Expression, is_meant: &dyn Fn(&Expression) -> bool) -> bool {
        is_meant(expression) || parts(expression).into_iter().any(|part| within(part, is_meant))
    }
    parse(text).is_ok_and(|parsed| within(&parsed.root, is_meant))
}

/// A macro that the parser takes for a call, such as `over.all(key, value, body)`.
struct Macro<'e> {
    name: &'e str,
    over: &'e Expression,
    variables: Vec<&'e str>,
    filter: Option<&'e Expression>,
    body: &'e Expression,
}

impl<'e> Macro<'e> {
    fn of(call: &'e CallExpr) -> Option<Self> {
        let (name, target, (body, before)) =
            (call.func_name.as_str(), call.target.as_deref()?, call.args.split_last()?);
        let (over, variables, filter) = match (name, before) {
            ("bind", [_, value]) if ident(target) == Some("cel") => (value, &before[..1], None),
            ("optMap" | "optFlatMap" | "sortBy", [_]) | ("all" | "exists" | "existsOne" | "exists_one", [_, _]) => {
                (target, before, None)
            }
            ("transformList" | "transformMap" | "transformMapEntry", [_, _] | [_, _, _]) => {
                (target, &before[..2], before.get(2))
            }
            _ => return None,
        };
        Some(Self { name, over, variables: variables.iter().map(ident).collect::<Option<_>>()?, filter, body })
    }
}
