//! Evaluation: variables, logic and loops. An error is a value that `&&` and `||` may do without.

use std::collections::BTreeMap;
use std::rc::Rc;

use kube_cel::cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedEntryExpr, SelectExpr};
use kube_cel::cel::objects::Value as Cel;
use kube_cel::cel::parser::Expression;
use serde_json::Value;

use super::functions::{self, Meter, STEP};
use super::value::{NO_OVERLOAD, TYPES};
use super::{CALL_COST_MAX, COST_MAX, Macro, Made, Val, descend, ident, parse};

/// Methods of the caller's, by name and with their receiver first; `None` of all others.
type Methods<'a> = Box<dyn Fn(&str, &[Val<'a>]) -> Option<Val<'a>> + 'a>;

/// What expressions can name, and what they may still cost.
pub(crate) struct Scope<'a> {
    /// The innermost is the last.
    variables: Vec<(String, Made<'a>)>,
    pub(crate) methods: Option<Methods<'a>>,
    /// Of the expression at hand.
    meter: Meter,
    /// Of all together, in the meter's units.
    left: usize,
}

impl<'a> Scope<'a> {
    pub(crate) fn new() -> Self {
        Self { variables: Vec::new(), methods: None, meter: Meter(STEP), left: COST_MAX * STEP }
    }

    /// Sets a variable. If it is an error, that is told to whoever reads it.
    pub(crate) fn set(&mut self, name: &str, value: Made<'a>) {
        self.variables.retain(|(known, _)| known != name);
        self.variables.push((name.to_owned(), value));
    }

    /// Whether the last expression ended because of its cost.
    pub(crate) fn is_spent(&self) -> bool {
        self.meter.0 == 0
    }

    pub(crate) fn run(&mut self, text: &str) -> Made<'a> {
        let (parsed, allowed) = (parse(text)?, self.left.min(CALL_COST_MAX * STEP));
        self.meter = Meter(allowed);
        let made = self.eval(&parsed);
        self.left -= allowed - self.meter.0;
        // This error is none that an operator may do without.
        self.meter.spend(0).and(made)
    }

    pub(crate) fn holds(&mut self, text: &str) -> Result<bool, String> {
        self.run(text)?.holds()
    }

    /// The one line of text that an expression makes; `None` if it makes none.
    pub(crate) fn message(&mut self, text: Option<&str>) -> Option<String> {
        let made = self.run(text?).ok()?;
        made.as_str().map(str::trim).filter(|line| !line.is_empty() && !line.contains('\n')).map(str::to_owned)
    }

    pub(crate) fn json(&mut self, text: &str) -> Result<Value, String> {
        let made = self.run(text)?;
        functions::json(&self.meter.for_library(&made, 0)?)
    }

    fn find(&mut self, name: &str) -> Option<&mut Made<'a>> {
        self.variables.iter_mut().rfind(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// Evaluates with more variables.
    fn with<const N: usize>(&mut self, more: [(&str, Made<'a>); N], expression: &Expression) -> Made<'a> {
        self.variables.extend(more.map(|(name, value)| (name.to_owned(), value)));
        let made = self.eval(expression);
        self.variables.truncate(self.variables.len() - N);
        made
    }

    fn eval(&mut self, expression: &Expression) -> Made<'a> {
        self.meter.spend(if matches!(expression.expr, Expr::Ident(_) | Expr::Select(_)) { STEP } else { 1 })?;
        descend(|| match &expression.expr {
            Expr::Ident(name) => self.variable(name.trim_start_matches('.')),
            Expr::Select(select) => self.select(select),
            Expr::Call(call) => self.call(call),
            Expr::Comprehension(all) => self.fold(all),
            Expr::List(list) => {
                let mut made = Vec::new();
                for (index, element) in list.elements.iter().enumerate() {
                    made.extend(self.element(element, list.optional_indices.contains(&index))?);
                }
                Ok(Val::List(made.into()))
            }
            Expr::Map(map) => self.map(&map.entries),
            // Such as `Object.spec{replicas: 1}`: its fields are checked when it is merged.
            Expr::Struct(object) => self.map(&object.entries),
            Expr::Literal(_) => functions::literal(expression),
            Expr::Unspecified => Err(NO_OVERLOAD.to_owned()),
        })
    }

    fn variable(&mut self, name: &str) -> Made<'a> {
        match self.find(name) {
            // A loop reads what it has gathered once a turn. Handed over, a list grows without being copied.
            Some(gathered) if name.starts_with('@') => std::mem::replace(gathered, Err(String::new())),
            Some(value) => value.clone(),
            None => TYPES
                .into_iter()
                .find(|ty| *ty == name)
                .map(Val::Type)
                .ok_or_else(|| format!("no such attribute: {name}")),
        }
    }

    fn select(&mut self, SelectExpr { operand, field, test }: &SelectExpr) -> Made<'a> {
        if ident(operand) == Some("variables")
            && let Some(value) = self.find(&format!("variables.{field}"))
        {
            return if *test { Ok(Val::plain(true)) } else { value.clone() };
        }
        if let Some(ty) = functions::well_known(operand, field) {
            return Ok(Val::Type(ty));
        }
        let (found, is_optional) = match self.eval(operand)? {
            Val::Optional(of) => (of.and_then(|of| of.field(field)), true),
            of => (of.field(field), false),
        };
        match found {
            found if *test => Ok(Val::plain(found.is_some())),
            found if is_optional => Ok(Val::optional(found)),
            found => found.ok_or_else(|| format!("no such key: {field}")),
        }
    }

    /// `None` for `?element` that has no value.
    fn element(&mut self, element: &Expression, is_optional: bool) -> Result<Option<Val<'a>>, String> {
        Ok(match self.eval(element)? {
            Val::Optional(value) if is_optional => value.map(Rc::unwrap_or_clone),
            value => Some(value),
        })
    }

    fn map(&mut self, entries: &[IdedEntryExpr]) -> Made<'a> {
        let mut made = BTreeMap::new();
        for entry in entries {
            let (key, value) = match &entry.expr {
                EntryExpr::MapEntry(entry) => (self.eval(&entry.key)?, self.element(&entry.value, entry.optional)?),
                EntryExpr::StructField(field) => {
                    (Val::plain(field.field.as_str()), self.element(&field.value, field.optional)?)
                }
            };
            self.meter.spend(key.len())?;
            if let Some(value) = value {
                made.insert(key.key()?, value);
            }
        }
        Ok(Val::Map(made.into()))
    }

    fn call(&mut self, call: &CallExpr) -> Made<'a> {
        if let Some(expanded) = Macro::of(call) {
            return self.expand(&expanded);
        }
        match (call.func_name.as_str(), call.target.as_deref(), &call.args[..]) {
            ("_?_:_", _, [condition, then, otherwise]) => {
                let holds = self.eval(condition)?.holds()?;
                self.eval(if holds { then } else { otherwise })
            }
            (name @ ("_&&_" | "_||_"), _, sides) => decide(name == "_||_", sides.iter().map(|side| self.eval(side))),
            ("@not_strictly_false", _, [value]) => {
                self.meter.spend(STEP)?;
                Ok(Val::plain(self.eval(value).and_then(|value| value.holds()) != Ok(false)))
            }
            (name @ ("or" | "orValue"), Some(optional), [other]) => match self.eval(optional)? {
                Val::Optional(None) => self.eval(other),
                Val::Optional(Some(value)) if name == "orValue" => Ok(Rc::unwrap_or_clone(value)),
                value => Ok(value),
            },
            _ => {
                let (name, target) = functions::resolve(call, |name| self.find(name).is_some());
                let args =
                    target.into_iter().chain(&call.args).map(|arg| self.eval(arg)).collect::<Result<Vec<_>, _>>()?;
                self.meter.spend(functions::cost(&name, &args))?;
                let own = self.methods.as_ref().and_then(|methods| methods(&name, &args));
                own.map_or_else(|| self.meter.apply(&name, target.is_some(), args), Ok)
            }
        }
    }

    /// What the parser makes of `all`, `exists`, `exists_one`, `map` and `filter`.
    fn fold(&mut self, all: &ComprehensionExpr) -> Made<'a> {
        let (over, mut gathered) = (self.eval(&all.iter_range)?, self.eval(&all.accu_init));
        for (key, value) in over.entries()? {
            if !self.with([(&all.accu_var, gathered.clone())], &all.loop_cond)?.holds()? {
                break;
            }
            let element = if over.type_name() == "map" { key } else { value };
            gathered = self.with([(&all.accu_var, gathered), (&all.iter_var, Ok(element))], &all.loop_step);
        }
        self.with([(&all.accu_var, gathered)], &all.result)
    }

    fn expand(&mut self, it: &Macro<'_>) -> Made<'a> {
        let over = self.eval(it.over)?;
        let [only] = it.variables[..] else { return self.by_pairs(it, &over) };
        match (it.name, over) {
            ("bind", value) => self.with([(only, Ok(value))], it.body),
            ("sortBy", list) => {
                let mut keyed = Vec::new();
                for (_, element) in list.entries()? {
                    let key = self.with([(only, Ok(element.clone()))], it.body)?;
                    keyed.push((self.meter.for_library(&key, 0)?, element));
                }
                if keyed.iter().any(|(key, _)| key.partial_cmp(&keyed[0].0).is_none()) {
                    return Err(NO_OVERLOAD.to_owned());
                }
                keyed.sort_by(|(one, _), (other, _)| Cel::partial_cmp(one, other).unwrap_or(std::cmp::Ordering::Equal));
                Ok(Val::List(Rc::new(keyed.into_iter().map(|(_, element)| element).collect())))
            }
            (_, Val::Optional(None)) => Ok(Val::Optional(None)),
            (name, Val::Optional(Some(value))) => {
                let made = self.with([(only, Ok(Rc::unwrap_or_clone(value)))], it.body)?;
                Ok(if name == "optMap" { Val::optional(Some(made)) } else { made })
            }
            _ => Err(NO_OVERLOAD.to_owned()),
        }
    }

    /// Loops with two variables.
    fn by_pairs(&mut self, it: &Macro<'_>, over: &Val<'a>) -> Made<'a> {
        let mut turn = |(key, value): &(Val<'a>, Val<'a>), of| {
            self.meter.spend(STEP)?;
            self.with([(it.variables[0], Ok(key.clone())), (it.variables[1], Ok(value.clone()))], of)
        };
        if matches!(it.name, "all" | "exists") {
            return decide(it.name == "exists", over.entries()?.map(|pair| turn(&pair, it.body)));
        }
        let (mut list, mut map) = (Vec::new(), BTreeMap::new());
        for pair in over.entries()? {
            if let Some(filter) = it.filter
                && !turn(&pair, filter)?.holds()?
            {
                continue;
            }
            let made = turn(&pair, it.body)?;
            match it.name {
                "transformMap" => drop(map.insert(pair.0.key()?, made)),
                "transformMapEntry" => {
                    for (key, value) in made.entries()? {
                        if map.insert(key.key()?, value).is_some() {
                            return Err("insert failed: key already exists".to_owned());
                        }
                    }
                }
                name if name == "transformList" || made.holds()? => list.push(made),
                _ => {}
            }
        }
        self.meter.spend(map.len())?;
        Ok(match it.name {
            "transformList" => Val::List(list.into()),
            "transformMap" | "transformMapEntry" => Val::Map(map.into()),
            _ => Val::plain(list.len() == 1),
        })
    }
}

/// `decisive` as soon as one is; else the first error, else the opposite.
fn decide<'a>(decisive: bool, all: impl Iterator<Item = Made<'a>>) -> Made<'a> {
    let mut verdict = Ok(!decisive);
    for one in all {
        match one.and_then(|one| one.holds()) {
            Ok(holds) if holds == decisive => return Ok(Val::plain(decisive)),
            other => verdict = verdict.and(other),
        }
    }
    verdict.map(Val::plain)
}
