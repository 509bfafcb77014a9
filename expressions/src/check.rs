//! What can be said of an expression before it runs: names, types and the most that it may cost. That is told to whoever
//! writes it, not to those whose writes it judges later.
//!
//! A type that isn't inferred is taken to be right: what slips through meets its error when it runs.
//! Source: the CEL language definition, "Gradual Type Checking"; cel-go `checker/cost.go`.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, SelectExpr};
use cel::parser::Expression;
use kube_cel::cel::objects::Value as Cel;

use crate::estimate::{self, Call, LIST, MAP, OBJECT};
use crate::eval::FOLDED;
use crate::meter::Meter;
use crate::size::{KEYS, Path, Size, UNBOUNDED, VALUES};
use crate::types::{self, Type, Use, undeclared};
use crate::value::{TYPES, Val};
use crate::{CALL_COST_MAX, Macro, descend, fault, functions, ident, parse, parts};

/// Among the variables, it allows `cel.bind`.
const BINDINGS: (&str, Type<'static>) = ("cel", Type::named("Bindings"));

/// Among the variables, it allows what mutations are made of: `Object{…}`, `JSONPatch{…}` and `jsonpatch.escapeKey`.
pub const PATCHES: (&str, Type<'static>) = ("JSONPatch", Type::named("type"));

/// What is known of a value.
#[derive(Clone)]
pub struct Known<'a> {
    /// Its type.
    pub ty: Type<'a>,
    pub(crate) size: Size,
    /// Of making it, at most.
    pub cost: f64,
    /// Whether `%s` may take it: its type tells, and of a literal those of its parts.
    is_printable: bool,
}

impl<'a> Known<'a> {
    fn new(ty: Type<'a>, size: Size, cost: f64) -> Self {
        let is_printable = !ty.may_be_null() || ty.may_be(&["Duration", "Timestamp"]);
        Self { ty, size, cost: cost.min(UNBOUNDED), is_printable }
    }

    /// A variable: to read it costs one.
    fn variable(ty: Type<'a>, size: Size) -> Self {
        Self::new(ty, size, 1.0)
    }

    /// Its size at most.
    pub(crate) fn most(&self) -> f64 {
        self.size.most.unwrap_or(if self.ty.is_scalar() { 1.0 } else { UNBOUNDED })
    }
}

/// What checking may spend on patterns and other constants: about a second. The expressions of one object share one.
pub struct Budget(Rc<RefCell<Meter>>);

impl Default for Budget {
    fn default() -> Self {
        Self(Rc::new(Meter::allowing(CALL_COST_MAX).into()))
    }
}

impl Budget {
    /// Whether more was asked of it than it had.
    pub fn is_spent(&self) -> bool {
        self.0.borrow().is_spent
    }
}

/// What is known of an expression that may speak of these variables. Sizes are those of the first one's parts.
///
/// # Errors
/// Why it can't be compiled.
pub fn expression<'a>(text: &str, variables: &[(&str, Type<'a>)]) -> Result<Known<'a>, String> {
    within(text, variables, &Budget::default())
}

/// The same, as one of several that share a budget.
///
/// # Errors
/// Why it can't be compiled.
pub fn within<'a>(text: &str, variables: &[(&str, Type<'a>)], budget: &Budget) -> Result<Known<'a>, String> {
    let root = variables.first().map_or(Type::DYN, |(_, ty)| ty.clone());
    let (parsed, blamed) = (parse(text)?, &OnceCell::new());
    let mut names = Names { root, variables: Vec::new(), may_mix: false, meter: budget.0.clone(), blamed };
    names.variables = variables.iter().map(|(name, ty)| (*name, names.global(name, ty.clone()))).collect();
    walk(&parsed.root, &names).map_err(|why| {
        let (start, _) = blamed.get().and_then(|id| parsed.places.offset_for(*id)).unwrap_or_default();
        format!("compilation failed: {}", fault::behind(text, start as usize, &why))
    })
}

/// What is known of an expression that selects devices.
///
/// # Errors
/// Why it can't be compiled, or is no question.
pub fn selector(text: &str, budget: &Budget) -> Result<Known<'static>, String> {
    match within(text, &[("device", Type::named("Device")), BINDINGS], budget)? {
        known if known.ty.may_be(&["bool"]) => Ok(known),
        known => Err(format!("must evaluate to bool or the unknown type, not {}", known.ty)),
    }
}

/// What an expression may speak of.
struct Names<'v, 'a> {
    root: Type<'a>,
    /// The innermost is the last.
    variables: Vec<(&'v str, Known<'a>)>,
    /// Within what `format` gets, the elements of a list or a map needn't be alike.
    may_mix: bool,
    /// For what is done beforehand: patterns are compiled, and constants converted.
    meter: Rc<RefCell<Meter>>,
    /// The id of the innermost part that is at fault. A walk ends with its first fault.
    blamed: &'v OnceCell<u64>,
}

impl<'v, 'a> Names<'v, 'a> {
    fn blame(&self, part: &Expression) {
        self.blamed.get_or_init(|| part.id);
    }

    fn find(&self, name: &str) -> Option<&Known<'a>> {
        self.variables.iter().rfind(|(known, _)| *known == name).map(|(_, known)| known)
    }

    /// The type of `operand.field`. That may be the name of a variable, as in policies.
    fn field(&self, operand: &Expression, of: &Type<'a>, field: &str) -> Result<Type<'a>, String> {
        let whole = ident(operand).and_then(|name| self.find(&format!("{name}.{field}")));
        whole.map_or_else(|| of.field(field), |known| Ok(known.ty.clone()))
    }

    fn with(&self, more: impl IntoIterator<Item = (&'v str, Known<'a>)>) -> Self {
        Self {
            root: self.root.clone(),
            variables: self.variables.iter().cloned().chain(more).collect(),
            meter: self.meter.clone(),
            ..*self
        }
    }

    /// Whether an object of a type may be written out.
    fn may_make(&self, name: &str) -> bool {
        match name.trim_start_matches('.').split('.').next() {
            Some("Object" | "JSONPatch") => self.find(PATCHES.0).is_some(),
            _ => name.trim_start_matches('.').starts_with("google.protobuf."),
        }
    }

    fn at(&self, path: Path) -> Size {
        Size { most: path.most(&self.root), path, ..Size::default() }
    }

    fn global(&self, name: &str, ty: Type<'a>) -> Known<'a> {
        Known::variable(ty, self.at(Path::default().then(name)))
    }

    /// The variables of a loop: an index or a key, and a value.
    fn entries(&self, over: &Known<'a>) -> Result<[Known<'a>; 2], String> {
        let (step, key, value) = match &expect(over.ty.clone(), &["list", "map"])?.parameters[..] {
            [key, value] => (KEYS, key.clone(), value.clone()),
            [element] => ("@indices", Type::named("int"), element.clone()),
            _ => (KEYS, Type::DYN, Type::DYN),
        };
        let entry = |ty, step, side: usize| {
            let most = over.size.entries.map(|entries| entries[side]);
            Known::variable(ty, Size { most, path: over.size.path.then(step), ..Size::default() })
        };
        Ok([entry(key, step, 0), entry(value, VALUES, 1)])
    }

    /// The variable of a loop that has only one.
    fn element(&self, over: &Known<'a>) -> Result<Known<'a>, String> {
        let [mut key, value] = self.entries(over)?;
        if over.ty.name == "list" {
            return Ok(value);
        }
        key.size.path = over.size.path.then(KEYS);
        Ok(key)
    }

    /// Of a loop whose body has been walked, which may have changed a field's [`Path`].
    fn turns(&self, over: &Known<'a>, range: &Expression) -> f64 {
        if matches!(range.expr, Expr::Select(_)) {
            over.size.path.most(&self.root).unwrap_or(UNBOUNDED)
        } else {
            over.most()
        }
    }
}

fn walk<'a>(expression: &Expression, names: &Names<'_, 'a>) -> Result<Known<'a>, String> {
    descend(|| match &expression.expr {
        Expr::Literal(_) => functions::literal(expression).map(|value| {
            let characters = value.as_str().map(|text| text.chars().count() as f64);
            let others = if value.type_name() == "bytes" { value.len() as f64 } else { 1.0 };
            let size = Size { least: characters.unwrap_or(0.0), ..Size::up_to(characters.unwrap_or(others)) };
            Known::new(Type::named(value.type_name()), size, 0.0)
        }),
        Expr::Ident(name) => match names.find(name.trim_start_matches('.')).cloned() {
            Some(mut known) => {
                known.size.most = known.size.path.most(&names.root).or(known.size.most);
                Ok(known)
            }
            None if TYPES.contains(&name.as_str()) => Ok(names.global(name, type_named(name))),
            None => Err(undeclared(name)),
        },
        Expr::Select(select) => self::select(select, names),
        Expr::Call(call) => Macro::of(call).map_or_else(|| self::call(call, names), |it| expand(&it, names)),
        Expr::Comprehension(all) => fold(all, names),
        Expr::List(list) => {
            let elements =
                list.elements.iter().enumerate().map(|(index, one)| (one, list.optional_indices.contains(&index)));
            let each = alike(elements, names)?;
            let size = Size { entries: Some([1.0, each.most()]), ..Size::up_to(list.elements.len() as f64) };
            let list = Known::new(Type::generic("list", [each.ty]), size, LIST + each.cost);
            Ok(Known { is_printable: each.is_printable, ..list })
        }
        Expr::Map(map) => {
            let entries = map
                .entries
                .iter()
                .filter_map(|one| if let EntryExpr::MapEntry(entry) = &one.expr { Some(entry) } else { None });
            let keys = alike(entries.clone().map(|entry| (&entry.key, false)), names)?;
            let values = alike(entries.map(|entry| (&entry.value, entry.optional)), names)?;
            let size = Size { entries: Some([keys.most(), values.most()]), ..Size::up_to(map.entries.len() as f64) };
            let map = Known::new(Type::generic("map", [keys.ty, values.ty]), size, MAP + keys.cost + values.cost);
            Ok(Known { is_printable: keys.is_printable && values.is_printable, ..map })
        }
        Expr::Struct(object) if !names.may_make(&object.type_name) => Err(undeclared(&object.type_name)),
        // An object that is written out may have fields of any types.
        Expr::Struct(_) | Expr::Unspecified => {
            let costs = parts(expression).into_iter().map(|part| walk(part, names).map(|known| known.cost));
            Ok(Known::new(Type::DYN, Size::default(), OBJECT + costs.sum::<Result<f64, _>>()?))
        }
    })
    .inspect_err(|_| names.blame(expression))
}

/// That of one of [`TYPES`].
fn type_named(name: &str) -> Type<'static> {
    let own = TYPES.into_iter().find(|known| *known == name && !matches!(name, "optional_type" | "type"));
    Type::generic("type", [own.map_or(Type::DYN, Type::named)])
}

fn select<'a>(SelectExpr { operand, field, test }: &SelectExpr, names: &Names<'_, 'a>) -> Result<Known<'a>, String> {
    if functions::well_known(operand, field).is_some() {
        return Ok(names.global(field, Type::named("type")));
    }
    let of = walk(operand, names)?;
    let ty = names.field(operand, &of.ty, field)?;
    if *test {
        return Ok(Known::new(Type::named("bool"), Size::default(), of.cost));
    }
    let is_free = of.ty.is_dyn() || of.ty.name == "optional";
    Ok(Known::new(ty, names.at(of.size.path.then(field)), of.cost + f64::from(!is_free)))
}

/// The type and the size of each element of a literal, and the cost of all; some are `?optional`.
fn alike<'a, 'e>(
    elements: impl Iterator<Item = (&'e Expression, bool)>,
    names: &Names<'_, 'a>,
) -> Result<Known<'a>, String> {
    let mut all = Known::new(Type::OPEN, Size::up_to(0.0), 0.0);
    for (element, is_optional) in elements {
        let one = walk(element, names)?;
        let size = Size::up_to(all.most().max(one.most()));
        let ty = if is_optional { expect(one.ty, &["optional"])?.inner() } else { one.ty };
        let joined = all.ty.join(&ty).filter(|_| all.ty.is_exactly(&ty)).or(names.may_mix.then_some(Type::DYN));
        let joined = joined.ok_or_else(|| format!("expected type '{}' but found '{ty}'", all.ty));
        let is_printable = all.is_printable && one.is_printable;
        all = Known {
            is_printable,
            ..Known::new(joined.inspect_err(|_| names.blame(element))?, size, all.cost + one.cost)
        };
    }
    Ok(all)
}

fn expect<'a>(ty: Type<'a>, names: &[&str]) -> Result<Type<'a>, String> {
    if ty.may_be(names) { Ok(ty) } else { Err(format!("expected type '{}' but found '{ty}'", names.join("' or '"))) }
}

/// What the parser makes of `all`, `exists`, `exists_one`, `map` and `filter`.
fn fold<'a>(all: &ComprehensionExpr, names: &Names<'_, 'a>) -> Result<Known<'a>, String> {
    let (over, begun) = (walk(&all.iter_range, names)?, walk(&all.accu_init, names)?);
    let gathered = (&*all.accu_var, Known::variable(begun.ty, begun.size));
    let within = names.with([gathered, (&all.iter_var, names.element(&over)?)]);
    let (condition, step) = (walk(&all.loop_cond, &within)?, walk(&all.loop_step, &within)?);
    let result = walk(&all.result, &names.with([(&*all.accu_var, Known::variable(step.ty, Size::default()))]))?;
    let turns = names.turns(&over, &all.iter_range);
    let size = Size { entries: step.size.entries, ..Size::up_to(if result.ty.name == "list" { turns } else { 1.0 }) };
    Ok(Known::new(result.ty, size, over.cost + begun.cost + turns * (condition.cost + step.cost) + result.cost))
}

fn expand<'a>(it: &Macro<'_>, names: &Names<'_, 'a>) -> Result<Known<'a>, String> {
    let over = walk(it.over, names)?;
    let variables = match it.name {
        "bind" if names.find(BINDINGS.0).is_none() => return Err(undeclared(BINDINGS.0)),
        "bind" => vec![Known::variable(over.ty.clone(), over.size.clone())],
        "optMap" | "optFlatMap" => {
            vec![Known::variable(expect(over.ty.clone(), &["optional"])?.inner(), Size::default())]
        }
        _ if matches!(it.variables[..], [one, other] if one == other) => {
            return Err(format!("duplicate variable name: {}", it.variables[0]));
        }
        "sortBy" => vec![names.element(&over)?],
        _ => names.entries(&over)?.into(),
    };
    let key = variables[0].ty.clone();
    let within = names.with(it.variables.iter().copied().zip(variables));
    let filter = it.filter.map(|filter| walk(filter, &within)).transpose()?;
    let filter = filter.map_or(Ok(0.0), |filter| expect(filter.ty, &["bool"]).map(|_| filter.cost))?;
    let body = walk(it.body, &within)?;
    let turns = if it.name == "sortBy" { over.most() } else { names.turns(&over, it.over) };
    let ((cost, size), made) = (estimate::of_macro(it.name, &over, turns, filter, &body), body.ty);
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
    Ok(Known::new(ty, size, over.cost + cost))
}

fn call<'a>(call: &CallExpr, names: &Names<'_, 'a>) -> Result<Known<'a>, String> {
    let (name, target) = functions::resolve(call, |name| names.find(name).is_some());
    let known = |arg: &Expression| {
        if name == "format" && matches!(arg.expr, Expr::List(_)) {
            formatted(target, arg, names)
        } else {
            walk(arg, names)
        }
    };
    let args = target.into_iter().chain(&call.args).map(known).collect::<Result<Vec<_>, _>>()?;
    let types: Vec<_> = args.iter().map(|arg| arg.ty.clone()).collect();
    let last =
        call.args.last().filter(|arg| matches!(arg.expr, Expr::Literal(_))).map(functions::literal).transpose()?;
    let text = last.as_ref().and_then(Val::as_str);
    let ty = match (&*name, &types[..], text) {
        ("_?._", [of, _], Some(field)) if of.name == "optional" => of.field(field)?,
        ("_?._", [of, _], Some(field)) => Type::generic("optional", [names.field(&call.args[0], of, field)?]),
        ("dyn", [_], _) if target.is_none() => Type::ANY,
        ("jsonpatch.escapeKey", ..) if names.find(PATCHES.0).is_none() => return Err(undeclared("jsonpatch")),
        _ => types::result(&name, if target.is_some() { Use::Method } else { Use::Function }, &types)?,
    };
    // What would fail each time is refused now.
    let meter = &mut names.meter.borrow_mut();
    if !matches!(&*name, "matches" | "find" | "findAll") {
        converted(call, meter)?;
    } else if let Some(pattern) = target.into_iter().chain(&call.args).nth(1)
        && let Some(pattern) = constant(pattern, meter)?.as_ref().and_then(Val::as_str)
    {
        meter.compiled(pattern)?;
    }
    let numbers: Vec<_> = target.into_iter().chain(&call.args).map(number).collect();
    let (cost, size) =
        Call { name: &name, is_method: target.is_some(), args: &args, numbers: &numbers, root: &names.root }.estimate();
    Ok(Known::new(ty, size, args.iter().map(|arg| arg.cost).sum::<f64>() + cost))
}

/// The value of a literal, however it is converted.
fn constant(expression: &Expression, meter: &mut Meter) -> Result<Option<Val<'static>>, String> {
    match &expression.expr {
        Expr::Literal(_) => functions::literal(expression).map(Some),
        Expr::Call(call) => descend(|| converted(call, meter)),
        _ => Ok(None),
    }
}

/// The value of a call that converts a constant.
fn converted(call: &CallExpr, meter: &mut Meter) -> Result<Option<Val<'static>>, String> {
    let name = call.func_name.as_str();
    let (None, [only], true) = (&call.target, &call.args[..], TYPES.contains(&name) || FOLDED.contains(&name)) else {
        return Ok(None);
    };
    constant(only, meter)?.map(|value| meter.apply(name, false, vec![value])).transpose()
}

/// The whole number that is written out there.
fn number(expression: &Expression) -> Option<f64> {
    let literal = matches!(expression.expr, Expr::Literal(_)).then(|| functions::literal(expression))?;
    if let Ok(Val::Plain(Cel::Int(number))) = literal { Some(number as f64) } else { None }
}

/// The list that `format` gets, whose values may be of any types that its text takes.
fn formatted<'a>(text: Option<&Expression>, list: &Expression, names: &Names<'_, 'a>) -> Result<Known<'a>, String> {
    let names = &Names { may_mix: true, ..names.with([]) };
    let values = parts(list).into_iter().map(|part| walk(part, names)).collect::<Result<Vec<_>, _>>()?;
    let text = text.filter(|text| matches!(text.expr, Expr::Literal(_))).map(functions::literal).transpose()?;
    if let Some(template) = text.as_ref().and_then(Val::as_str) {
        fits(template, &values)?;
    }
    Ok(Known::new(Type::DYN, Size::default(), LIST + values.iter().map(|value| value.cost).sum::<f64>()))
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
            Some('s') if value.is_printable => continue,
            Some('s') => return Err("a string clause takes no object, optional or type of Kubernetes' own".to_owned()),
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
