//! What an evaluation may still spend, and the prices of calls.
//!
//! Problem. Whether a write is refused as too costly is part of the API, so prices must be Kubernetes'. But they don't bound what
//!          is done: to compare two lists of objects costs a tenth for each object, however large, and to join them costs one.
//! Idea.    Two accounts. The cost is Kubernetes' figure. The work is what is done here that its prices overlook. Either ends an
//!          evaluation, and usual rules run out of cost first.
//! Source: cel-go `interpreter/runtimecost.go`, `ext/{lists,sets}.go`; apiserver `pkg/cel/library/cost.go`.

use std::sync::LazyLock;

use kube_cel::cel::objects::Value as Cel;

use crate::functions::library;
use crate::{Val, descend};

/// Steps of work that are allowed for each unit of cost. A step is a look at a value, or at a few bytes.
const STEPS: usize = 10;
/// The work of putting a value into a list, where it takes memory.
pub(crate) const ELEMENT: usize = STEPS;
/// Bytes that are copied in a step.
const STEP_BYTES: usize = 16;
/// The costs of making a list, a map and an object, whatever is in them.
pub(crate) const LIST: usize = 10;
pub(crate) const MAP: usize = 30;
pub(crate) const OBJECT: usize = 40;

/// Named formats, each with the length of the pattern that it counts as.
const FORMATS: [(&str, usize); 13] = [
    ("dns1123Label", 30),
    ("dns1123Subdomain", 60),
    ("dns1035Label", 30),
    ("qualifiedName", 60),
    ("dns1123LabelPrefix", 30),
    ("dns1123SubdomainPrefix", 60),
    ("dns1035LabelPrefix", 30),
    ("labelValue", 40),
    ("uri", 1103),
    ("uuid", 70),
    ("byte", 84),
    ("date", 71),
    ("datetime", 71),
];
/// The library's values of them.
static FORMAT_VALUES: LazyLock<[Option<Cel>; FORMATS.len()]> =
    LazyLock::new(|| FORMATS.map(|(name, _)| library("format.named", false, vec![name.into()]).ok()));

/// The line of [`FORMATS`] that a value stands for.
pub(crate) fn format_of(value: &Cel) -> Option<(&'static str, usize)> {
    FORMAT_VALUES.iter().position(|known| known.as_ref() == Some(value)).map(|at| FORMATS[at])
}

/// What is left of both accounts.
#[derive(Clone, Copy)]
pub(crate) struct Meter {
    pub(crate) cost: usize,
    pub(crate) work: usize,
    /// More was asked for than was left.
    pub(crate) is_spent: bool,
    /// That was work, while cost was left.
    pub(crate) is_overworked: bool,
}

impl Meter {
    pub(crate) fn allowing(cost: usize) -> Self {
        Self { cost, work: cost * STEPS, is_spent: false, is_overworked: false }
    }

    /// The cost that is left, or what the work that is left stands for.
    pub(crate) fn least(&self) -> usize {
        self.cost.min(self.work / STEPS)
    }

    /// Takes a part of it away, as much as there is.
    pub(crate) fn lend(&mut self, most: Self) -> Self {
        let lent = Self { cost: self.cost.min(most.cost), work: self.work.min(most.work), ..most };
        (self.cost, self.work) = (self.cost - lent.cost, self.work - lent.work);
        lent
    }

    pub(crate) fn take_back(&mut self, rest: Self) {
        (self.cost, self.work) = (self.cost + rest.cost, self.work + rest.work);
        self.is_overworked |= rest.is_overworked;
    }

    pub(crate) fn charge(&mut self, cost: usize) -> Result<(), String> {
        self.is_spent |= cost > self.cost;
        self.cost = self.cost.saturating_sub(cost);
        self.work(0)
    }

    pub(crate) fn work(&mut self, steps: usize) -> Result<(), String> {
        self.is_overworked |= !self.is_spent && steps > self.work;
        self.is_spent |= steps > self.work;
        self.work = self.work.saturating_sub(steps);
        if self.is_spent { Err("operation cancelled: actual cost limit exceeded".to_owned()) } else { Ok(()) }
    }

    /// Pays for values that were just read: literals, the keys of objects and their decoded bytes are copies.
    pub(crate) fn copied(&mut self, values: &[&Val<'_>]) -> Result<(), String> {
        self.work(values.iter().map(|value| value.own_bytes() / STEP_BYTES).sum())
    }

    /// Pays for a call before it is made: some make much more than they are given. The receiver is the first argument.
    pub(crate) fn call(&mut self, name: &str, is_method: bool, args: &[Val<'_>]) -> Result<(), String> {
        // First, as it takes work to find a price.
        self.work(overlooked(name, args))?;
        let cost = match (name, args) {
            ("isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf", [all, ..]) => self.traversal(all)?,
            _ => of_operator(name, args)
                .or_else(|| of_text(name, is_method, args))
                .or_else(|| of_list(name, args))
                .unwrap_or_else(|| of_others(name, args)),
        };
        self.charge(cost)
    }

    fn traversal(&mut self, value: &Val<'_>) -> Result<usize, String> {
        self.work(1)?;
        let Ok(entries) = value.entries() else { return Ok(if is_text(value) { value.len() / 10 } else { 1 }) };
        let mut cost = 0;
        for (key, part) in entries {
            self.copied(&[&key, &part])?;
            cost += key.len() / 10 + descend(|| self.traversal(&part))?;
        }
        Ok(cost)
    }
}

/// Of passing so many characters or elements.
fn passed(size: usize) -> usize {
    // Not a division: 30 × 0.1 is more than 3 for Go too.
    (size as f64 * 0.1).ceil() as usize
}

fn matched(text: &Val<'_>, pattern: usize) -> usize {
    passed(size(text) + 1) * pattern.div_ceil(4)
}

fn size(value: &Val<'_>) -> usize {
    size_up_to(value, usize::MAX)
}

/// Characters are counted only as far as they matter.
fn size_up_to(value: &Val<'_>, most: usize) -> usize {
    match value.type_name() {
        "list" | "map" | "bytes" => value.len().min(most),
        _ => value.as_str().map_or(most.min(1), |text| text.chars().take(most).count()),
    }
}

/// An optional is as large as its value.
fn inner<'v, 'a>(mut value: &'v Val<'a>) -> &'v Val<'a> {
    while let Val::Optional(Some(inner)) = value {
        value = inner;
    }
    value
}

fn is_text(value: &Val<'_>) -> bool {
    matches!(value.type_name(), "string" | "bytes")
}

/// Whether its type wasn't known when the expression was checked. A call that might have been one of several then costs one.
fn is_dyn(value: &Val<'_>) -> bool {
    matches!(value, Val::Json(_, schema) if schema.get("type").is_none())
}

fn of_operator(name: &str, args: &[Val<'_>]) -> Option<usize> {
    let [one, other] = args else { return None };
    let are_texts = is_text(one) && !(is_dyn(one) && is_dyn(other));
    let compared = || {
        let (one, other) = (inner(one), inner(other));
        let (short, long) = if one.len() < other.len() { (one, other) } else { (other, one) };
        passed(size_up_to(long, size(short)))
    };
    Some(match name {
        "_==_" | "_!=_" => compared(),
        "_<_" | "_<=_" | "_>_" | "_>=_" if are_texts => compared(),
        "_+_" if are_texts => passed(size(one) + size(other)),
        "@in" if other.type_name() == "list" && !is_dyn(other) => other.len(),
        _ => return None,
    })
}

fn of_text(name: &str, is_method: bool, args: &[Val<'_>]) -> Option<usize> {
    let (text, rest) = args.split_first().filter(|(text, _)| is_text(text))?;
    Some(match (name, rest) {
        ("bytes" | "string", []) if text.type_name() == name || is_dyn(text) => 1,
        ("bytes" | "string" | "format" | "strings.quote" | "startsWith" | "endsWith", _)
        | ("lowerAscii" | "upperAscii" | "substring" | "trim" | "jsonpatch.escapeKey", _)
        | ("url" | "ip" | "isIP" | "cidr" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver", _) => {
            passed(size(text))
        }
        ("replace" | "split" | "ip.isCanonical", _) => passed(2 * size(text)),
        ("contains", [part]) => passed(size(text)) * passed(size(part)),
        ("matches" | "find" | "findAll", [pattern, ..]) if is_method => matched(text, size(pattern)),
        _ => return None,
    })
}

fn of_list(name: &str, args: &[Val<'_>]) -> Option<usize> {
    let count = |at: usize| match args.get(at) {
        Some(Val::Plain(Cel::Int(count))) => Some(usize::try_from(*count).unwrap_or(0)),
        _ => None,
    };
    Some(match (name, args) {
        ("join", [list, separator @ ..]) => {
            let between = separator.first().map_or(0, size) * list.len().saturating_sub(1);
            passed(2 * (list.entries().ok()?.map(|(_, text)| size(&text)).sum::<usize>() + between))
        }
        ("sets.contains" | "sets.intersects", [one, other]) => 1 + one.len() * other.len(),
        ("sets.equivalent", [one, other]) => 1 + 2 * one.len() * other.len(),
        ("lists.range", _) => listed(count(0)?),
        ("reverse", [list]) => listed(list.len()),
        ("slice", [list, ..]) => listed(count(2)?.min(list.len()).saturating_sub(count(1)?)),
        ("flatten", [list, ..]) => listed(list.len().saturating_mul(count(1).unwrap_or(1))),
        ("distinct" | "sort", [list]) => sorted(list.len(), list.at(&Val::plain(0)).as_ref()),
        _ => return None,
    })
}

fn listed(elements: usize) -> usize {
    elements.saturating_add(1 + LIST)
}

/// Each of so many is compared with each, by keys such as this one.
pub(crate) fn sorted(elements: usize, key: Option<&Val<'_>>) -> usize {
    let pairs = elements * elements;
    listed(2 * pairs + if key.is_some_and(is_text) { pairs / 10 } else { 0 })
}

fn of_others(name: &str, args: &[Val<'_>]) -> usize {
    match (name, args) {
        ("check", _) => 350_000,
        // Every other character may begin a requirement, which is an object with a list.
        ("fieldSelector" | "labelSelector", [_, text]) => {
            LIST + passed(size(text)) + size(text).div_ceil(2) * (OBJECT + LIST)
        }
        ("containsIP" | "containsCIDR", [Val::Plain(network), other]) => {
            let Ok(Cel::Int(bits)) = library("prefixLength", true, vec![network.clone()]) else { return 1 };
            let bytes = (bits as usize).div_ceil(8);
            let masked = if name == "containsCIDR" { passed(bytes) + 1 } else { 0 };
            passed(2 * bytes) + masked + if is_text(other) && !is_dyn(other) { passed(size(other)) } else { 0 }
        }
        ("validate", [Val::Plain(format), text]) => matched(text, format_of(format).map_or(0, |(_, pattern)| pattern)),
        _ => 1,
    }
}

/// The work of a call that neither its price nor passing its arguments tells of.
fn overlooked(name: &str, args: &[Val<'_>]) -> usize {
    match (name, args) {
        // For the price, and to look the pattern up. The search counts for itself.
        ("matches" | "find" | "findAll", [text, pattern, ..]) => (text.len() + pattern.len()) / STEP_BYTES,
        ("indexOf" | "lastIndexOf", [text, part, ..]) if is_text(text) => text.len() * part.len() / 256,
        ("replace", [text, old, new, ..]) => {
            text.as_str().zip(old.as_str()).map_or(0, |(text, old)| text.matches(old).count() * new.len())
        }
        ("join", [list, ..]) => list.entries().into_iter().flatten().map(|(_, text)| 1 + text.len() / 2).sum(),
        // Characters are counted many at a time.
        ("size", [text]) => text.as_str().map_or(0, |text| text.len() / 64),
        _ => 0,
    }
}
