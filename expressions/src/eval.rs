//! Evaluation: variables, logic and loops. An error is a value that `&&` and `||` may do without.
//!
//! What is charged follows the program that CEL for Go would make. A path, such as `self.a[0].?b`, costs one, and one for each step
//! that is taken. What is constant is made beforehand there, and costs nothing. Source: cel-go `interpreter/{planner,decorators}.go`.

use std::collections::{BTreeMap, HashMap};
use std::mem::discriminant;
use std::rc::Rc;

use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedEntryExpr, ListExpr, SelectExpr};
use cel::parser::Expression;
use kube_cel::cel::objects::Value as Cel;
use serde_json::Value;

use crate::functions;
use crate::meter::{self, ELEMENT, LIST, MAP, Meter, OBJECT};
use crate::value::{NO_OVERLOAD, TYPES};
use crate::{CALL_COST_MAX, COST_MAX, Macro, Made, Val, descend, ident, parse};

/// The operators that are steps of a path.
const STEPS: [&str; 3] = ["_[_]", "_[?_]", "_?._"];
/// Conversions that aren't named as one of [`TYPES`].
pub(crate) const FOLDED: [&str; 3] = ["duration", "dyn", "timestamp"];
/// Source: apiserver `pkg/apis/cel/config.go` MaxEvaluatedMessageExpressionSizeBytes.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;
/// How the error of a variable begins.
const OF_VARIABLE: &str = "composited variable";

/// Methods of the caller's, by name and with their receiver first; `None` of all others.
type Methods<'a> = Box<dyn Fn(&str, &[Val<'a>]) -> Option<Val<'a>> + 'a>;

/// An expression that is evaluated when it is first read.
enum Defined<'a> {
    Unread(&'a str),
    Read(Made<'a>),
}

/// What expressions can name, and what they may still cost.
pub struct Scope<'a> {
    /// The innermost is the last.
    variables: Vec<(String, Made<'a>)>,
    /// How many of them the caller has set.
    given: usize,
    /// The fields of `variables`.
    defined: HashMap<&'a str, Defined<'a>>,
    /// They are asked before the libraries.
    pub methods: Option<Methods<'a>>,
    /// Of the expression at hand.
    meter: Meter,
    /// Of all together.
    left: Meter,
}

impl Default for Scope<'_> {
    fn default() -> Self {
        let (meter, left) = (Meter::allowing(0), Meter::allowing(COST_MAX));
        Self { variables: Vec::new(), given: 0, defined: HashMap::new(), methods: None, meter, left }
    }
}

impl<'a> Scope<'a> {
    /// Allows its expressions this cost together, not [`COST_MAX`].
    pub fn allow(&mut self, cost: usize) {
        self.left = Meter::allowing(cost);
    }

    /// What of that is left. Work that nobody charges for counts too, if it was more.
    pub fn left(&self) -> usize {
        self.left.least()
    }

    /// Defines `variables.NAME`.
    pub fn define(&mut self, name: &'a str, text: &'a str) {
        self.defined.insert(name, Defined::Unread(text));
    }

    /// Sets a variable. If it is an error, that is told to whoever reads it.
    pub fn set(&mut self, name: &str, value: Made<'a>) {
        self.variables.retain(|(known, _)| known != name);
        self.variables.push((name.to_owned(), value));
        self.given = self.variables.len();
    }

    /// Whether the last expression ended because of its cost.
    pub fn is_spent(&self) -> bool {
        self.meter.is_spent
    }

    /// Whether any expression was ended for its work, which Kubernetes doesn't count: there it might have had a value.
    pub fn is_overworked(&self) -> bool {
        self.left.is_overworked || self.meter.is_overworked
    }

    /// The value of an expression.
    ///
    /// # Errors
    /// Why it has none: it is malformed, fails, or costs too much.
    pub fn run(&mut self, text: &str) -> Made<'a> {
        let parsed = parse(text)?;
        self.meter = self.left.lend(Meter::allowing(CALL_COST_MAX));
        let made = self.eval(&parsed.root).and_then(|made| self.meter.shallow(&made, 0).map(|()| made));
        self.left.take_back(self.meter);
        // This error is none that an operator may do without.
        self.meter.charge(0).and(made)
    }

    /// Whether an expression is true.
    ///
    /// # Errors
    /// As [`Self::run`], or if it is neither true nor false.
    pub fn holds(&mut self, text: &str) -> Result<bool, String> {
        self.run(text)?.holds()
    }

    /// The one line of text that an expression makes; `None` if it makes none, or too long a one.
    pub fn message(&mut self, text: Option<&str>) -> Option<String> {
        let made = self.run(text?).ok()?;
        let line = made.as_str()?.trim();
        ((1..=MESSAGE_BYTES_MAX).contains(&line.len()) && !line.contains('\n')).then(|| line.to_owned())
    }

    /// The value of an expression as JSON.
    ///
    /// # Errors
    /// As [`Self::run`], or if it has no such form.
    pub fn json(&mut self, text: &str) -> Result<Value, String> {
        let made = self.run(text)?;
        functions::json(&self.meter.for_library(&made, 0)?)
    }

    fn find(&mut self, name: &str) -> Option<&mut Made<'a>> {
        self.variables.iter_mut().rfind(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// Evaluates with more variables.
    fn with<const N: usize>(&mut self, more: [(&str, Made<'a>); N], expression: &Expression) -> Made<'a> {
        // No expression can name what a loop has gathered.
        for value in more.iter().filter(|(name, _)| !name.starts_with('@')).flat_map(|(_, value)| value) {
            self.meter.shallow(value, 0)?;
        }
        self.variables.extend(more.map(|(name, value)| (name.to_owned(), value)));
        let made = self.eval(expression);
        self.variables.truncate(self.variables.len() - N);
        made
    }

    fn eval(&mut self, expression: &Expression) -> Made<'a> {
        self.meter.charge(usize::from(is_path(expression)))?;
        self.follow(expression)
    }

    /// Evaluates what is a part of a path, or a branch of a choice: there a path costs only its steps.
    fn follow(&mut self, expression: &Expression) -> Made<'a> {
        self.meter.work(1)?;
        let made = descend(|| match &expression.expr {
            Expr::Ident(name) => self.variable(name.trim_start_matches('.')),
            Expr::Select(select) => self.select(select),
            Expr::Call(call) => self.call(call),
            Expr::Comprehension(all) => self.fold(all),
            Expr::List(list) => self.construct(LIST, |scope| scope.list(list)),
            Expr::Map(map) => self.construct(MAP, |scope| scope.map(&map.entries)),
            // Such as `Object.spec{replicas: 1}`: its fields are checked when it is merged.
            Expr::Struct(object) => self.meter.charge(OBJECT).and_then(|()| self.map(&object.entries)),
            Expr::Literal(_) => functions::literal(expression),
            Expr::Unspecified => Err(NO_OVERLOAD.to_owned()),
        })?;
        self.meter.copied(&[&made]).map(|()| made)
    }

    /// What is made, and what that has cost.
    fn costing<T>(&mut self, make: impl FnOnce(&mut Self) -> T) -> (T, usize) {
        let before = self.meter.cost;
        (make(self), before - self.meter.cost)
    }

    /// Makes something at a price, unless it is constant: which it is if its parts cost nothing.
    fn construct(&mut self, price: usize, make: impl FnOnce(&mut Self) -> Made<'a>) -> Made<'a> {
        let (made, cost) = self.costing(make);
        self.meter.charge(if cost > 0 { price } else { 0 }).and(made)
    }

    /// Pays for a step of a path, unless it is an optional one that leads nowhere.
    fn step(&mut self, made: Made<'a>) -> Made<'a> {
        self.meter.charge(usize::from(!matches!(made, Ok(Val::Optional(None))))).and(made)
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

    /// Whether it stands for those that were defined: a loop's variable may have that name too.
    fn is_variables(&mut self, operand: &Expression) -> bool {
        ident(operand) == Some("variables") && self.find("variables").is_none()
    }

    fn select(&mut self, SelectExpr { operand, field, test }: &SelectExpr) -> Made<'a> {
        if self.is_variables(operand)
            && let Some(value) = self.read(field)
        {
            return self.step(if *test { value.and(Ok(Val::plain(true))) } else { value });
        }
        if let Some(ty) = functions::well_known(operand, field) {
            return Ok(Val::Type(ty));
        }
        let (found, is_optional) = match self.follow(operand)? {
            Val::Optional(of) => (of.and_then(|of| of.field(field)), true),
            of => (of.field(field), false),
        };
        self.step(match found {
            found if *test => Ok(Val::plain(found.is_some())),
            found if is_optional => Ok(Val::optional(found)),
            found => found.ok_or_else(|| format!("no such key: {field}")),
        })
    }

    /// The value of `variables.NAME`. It is an expression of its own, with its own limit, that knows nothing of its reader's loops.
    fn read(&mut self, name: &str) -> Option<Made<'a>> {
        let text = match self.defined.get(name)? {
            Defined::Read(made) => return Some(made.clone()),
            Defined::Unread(text) => *text,
        };
        *self.defined.get_mut(name)? = Defined::Read(Err(format!("variable {name:?} is defined by itself")));
        let (of_loops, readers) = (self.variables.split_off(self.given), self.meter);
        self.left.take_back(readers);
        // Only the innermost is named: a chain of them may be long.
        let named = |error: String| {
            if error.starts_with(OF_VARIABLE) {
                error
            } else {
                format!("{OF_VARIABLE} {name:?} fails to evaluate: {error}")
            }
        };
        let made = self.run(text).map_err(named);
        self.meter = self.left.lend(readers);
        self.variables.extend(of_loops);
        *self.defined.get_mut(name)? = Defined::Read(made.clone());
        Some(made)
    }

    fn list(&mut self, list: &ListExpr) -> Made<'a> {
        let mut made = Vec::new();
        for (index, element) in list.elements.iter().enumerate() {
            made.extend(self.element(element, list.optional_indices.contains(&index))?);
        }
        Ok(Val::List(made.into()))
    }

    /// `None` for `?element` that has no value.
    fn element(&mut self, element: &Expression, is_optional: bool) -> Result<Option<Val<'a>>, String> {
        let value = self.eval(element)?;
        if is_optional { value.unwrapped() } else { Ok(Some(value)) }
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
            self.meter.work(key.len())?;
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
                self.follow(if holds { then } else { otherwise })
            }
            (name @ ("_&&_" | "_||_"), _, sides) => decide(name == "_||_", sides.iter().map(|side| self.eval(side))),
            ("@not_strictly_false", _, [value]) => {
                self.meter.charge(1)?;
                Ok(Val::plain(self.eval(value).and_then(|value| value.holds()) != Ok(false)))
            }
            (name @ ("or" | "orValue"), Some(optional), [other]) => match self.eval(optional)? {
                Val::Optional(None) => self.eval(other),
                Val::Optional(Some(value)) if name == "orValue" => Ok(Rc::unwrap_or_clone(value)),
                value => Ok(value),
            },
            ("_?._", None, [of, field]) if self.is_variables(of) => {
                let found = self.follow(field)?.as_str().and_then(|name| self.read(name));
                self.step(found.transpose().map(Val::optional))
            }
            (name, None, [of, key]) if STEPS.contains(&name) => {
                let args = vec![self.follow(of)?, self.follow(key)?];
                let made = self.meter.apply(name, false, args);
                self.step(made)
            }
            _ => self.function(call),
        }
    }

    fn function(&mut self, call: &CallExpr) -> Made<'a> {
        let (name, target) = functions::resolve(call, |name| self.find(name).is_some());
        let (mut args, mut is_constant) = (Vec::new(), false);
        for arg in target.into_iter().chain(&call.args) {
            let (made, cost) = self.costing(|scope| scope.eval(arg));
            args.push(made);
            is_constant = cost == 0;
        }
        let args = match args.into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(args) => args,
            Err(error) => return self.meter.charge(1).and(Err(error)),
        };
        // A constant is converted beforehand, and a constant list that is searched is made a set.
        if !(is_constant && (TYPES.contains(&&*name) || FOLDED.contains(&&*name) || is_search(call, &args))) {
            self.meter.call(&name, target.is_some(), &args)?;
        }
        let own = self.methods.as_ref().and_then(|methods| methods(&name, &args));
        own.map_or_else(|| self.meter.apply(&name, target.is_some(), args), Ok)
    }

    /// What the parser makes of `all`, `exists`, `exists_one`, `map` and `filter`.
    fn fold(&mut self, all: &ComprehensionExpr) -> Made<'a> {
        let (over, mut gathered) = (self.eval(&all.iter_range)?, self.eval(&all.accu_init));
        for (key, value) in over.entries()? {
            self.meter.copied(&[&key, &value])?;
            if !self.with([(&all.accu_var, gathered.clone())], &all.loop_cond)?.holds()? {
                break;
            }
            let element = if over.type_name() == "map" { key } else { value };
            gathered = self.with([(&all.accu_var, gathered), (&all.iter_var, Ok(element))], &all.loop_step);
        }
        self.with([(&all.accu_var, gathered)], &all.result)
    }

    fn expand(&mut self, it: &Macro<'_>) -> Made<'a> {
        let (over, cost) = self.costing(|scope| scope.eval(it.over));
        let [only] = it.variables[..] else { return self.by_pairs(it, &over?) };
        match (it.name, over?) {
            ("bind", value) => self.with([(only, Ok(value))], it.body),
            ("sortBy", list) => {
                let mut keyed = Vec::new();
                for (_, element) in list.entries()? {
                    self.meter.copied(&[&element])?;
                    let key = self.with([(only, Ok(element.clone()))], it.body)?;
                    keyed.push((self.meter.for_library(&key, 0)?, element));
                }
                let first = keyed.first().map(|(key, _)| Val::of_library(key));
                // The keys are gathered by a loop.
                self.meter.charge(3 + keyed.len() * (2 + LIST) + meter::sorted(keyed.len(), first.as_ref()))?;
                // Numbers of mixed types have no total order, and a sort may panic without one.
                let is_ordered =
                    |one, other| discriminant(one) == discriminant(other) && Cel::partial_cmp(one, other).is_some();
                if !keyed.iter().all(|(key, _)| is_ordered(key, &keyed[0].0)) {
                    return Err(NO_OVERLOAD.to_owned());
                }
                keyed.sort_by(|(one, _), (other, _)| Cel::partial_cmp(one, other).unwrap_or(std::cmp::Ordering::Equal));
                Ok(Val::List(Rc::new(keyed.into_iter().map(|(_, element)| element).collect())))
            }
            (_, Val::Optional(None)) => self.meter.charge(2).map(|()| Val::Optional(None)),
            (name, Val::Optional(Some(value))) => {
                // It is made twice there: to ask whether it has a value, and to take that.
                self.meter.charge(cost + 2 + usize::from(name == "optMap"))?;
                let made = self.with([(only, Ok(Rc::unwrap_or_clone(value)))], it.body)?;
                Ok(if name == "optMap" { Val::optional(Some(made)) } else { made })
            }
            _ => Err(NO_OVERLOAD.to_owned()),
        }
    }

    /// A turn of a loop with two variables.
    fn turn(&mut self, it: &Macro<'_>, (key, value): &(Val<'a>, Val<'a>), of: &Expression) -> Made<'a> {
        self.meter.work(ELEMENT)?;
        self.meter.copied(&[key, value])?;
        self.with([(it.variables[0], Ok(key.clone())), (it.variables[1], Ok(value.clone()))], of)
    }

    /// Such a loop costs what the one does that it stands for, which reads what it has gathered in each turn and at its end.
    fn by_pairs(&mut self, it: &Macro<'_>, over: &Val<'a>) -> Made<'a> {
        self.meter.charge(1)?;
        if !matches!(it.name, "all" | "exists") {
            return self.gather(it, over);
        }
        let (is_exists, mut pairs) = (it.name == "exists", over.entries()?);
        let asking = 2 + usize::from(is_exists);
        let turn = |pair| self.meter.charge(asking + 1).and_then(|()| self.turn(it, &pair, it.body));
        let verdict = decide(is_exists, pairs.by_ref().map(turn));
        self.meter.charge(pairs.next().map_or(0, |_| asking)).and(verdict)
    }

    fn gather(&mut self, it: &Macro<'_>, over: &Val<'a>) -> Made<'a> {
        let (mut list, mut map) = (Vec::new(), BTreeMap::new());
        for pair in over.entries()? {
            if let Some(filter) = it.filter
                && !self.turn(it, &pair, filter)?.holds()?
            {
                continue;
            }
            let made = self
                .construct(if it.name == "transformList" { LIST } else { 0 }, |scope| scope.turn(it, &pair, it.body))?;
            if it.name.starts_with("transform") || made.holds()? {
                self.meter.charge(2 + usize::from(it.name == "transformMap"))?;
            }
            match it.name {
                "transformMap" => drop(map.insert(pair.0.key()?, made)),
                "transformMapEntry" => {
                    for (key, value) in made.entries()? {
                        self.meter.copied(&[&key, &value])?;
                        if map.insert(key.key()?, value).is_some() {
                            return Err("insert failed: key already exists".to_owned());
                        }
                    }
                }
                name if name == "transformList" || made.holds()? => list.push(made),
                _ => {}
            }
        }
        self.meter.work(map.len())?;
        Ok(match it.name {
            "transformList" => Val::List(list.into()),
            "transformMap" | "transformMapEntry" => Val::Map(map.into()),
            _ => self.meter.charge(1).map(|()| Val::plain(list.len() == 1))?,
        })
    }
}

/// Whether it is a path that costs one by itself: a type's name doesn't, nor a test for presence, nor what begins with a choice.
fn is_path(expression: &Expression) -> bool {
    let (mut part, mut has_steps) = (expression, false);
    loop {
        part = match &part.expr {
            Expr::Select(select) if select.test || functions::well_known(&select.operand, &select.field).is_some() => {
                return false;
            }
            Expr::Select(select) => &select.operand,
            Expr::Call(CallExpr { func_name, args, .. }) => match (func_name.as_str(), &args[..]) {
                (name, [of, _]) if STEPS.contains(&name) => of,
                (name, _) => return has_steps && name != "_?_:_",
            },
            Expr::Ident(name) => return !TYPES.contains(&name.as_str()),
            _ => return has_steps,
        };
        has_steps = true;
    }
}

/// Whether it looks for something in a list that is written out, of what has no parts.
fn is_search(call: &CallExpr, args: &[Val<'_>]) -> bool {
    call.func_name == "@in"
        && matches!(&call.args[..], [_, Expression { expr: Expr::List(_), .. }])
        && matches!(args, [_, Val::List(list)] if list.iter().all(|element| matches!(element, Val::Plain(_))))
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
