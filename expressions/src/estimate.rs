//! The most that a call or a macro may cost, and how large what it makes may be: Kubernetes' figures, to the unit.
//!
//! Reading a variable or a field and a call that does little cost one. Where a type is `dyn`, the dearest overload counts.
//! Source: cel-go `checker/cost.go`, `ext/{lists,sets,comprehensions}.go`; apiserver `pkg/cel/library/cost.go`.

use crate::check::Known;
use crate::meter;
use crate::size::{Size, UNBOUNDED, VALUES};
use crate::types::Type;

pub(crate) const LIST: f64 = meter::LIST as f64;
pub(crate) const MAP: f64 = meter::MAP as f64;
pub(crate) const OBJECT: f64 = meter::OBJECT as f64;
/// Of passing a character.
const CHARACTER: f64 = 0.1;
/// What a named format counts as: a pattern of so many characters.
const FORMAT_PATTERN: f64 = 128.0;

/// A cost, and the size of what is made for it.
pub(crate) type Estimate = (f64, Size);

/// A call whose arguments are known.
pub(crate) struct Call<'c, 'a> {
    pub(crate) name: &'c str,
    pub(crate) is_method: bool,
    /// The receiver is the first.
    pub(crate) args: &'c [Known<'a>],
    /// The value of each that is a whole number written out.
    pub(crate) numbers: &'c [Option<f64>],
    pub(crate) root: &'c Type<'a>,
}

fn passed(characters: f64) -> f64 {
    (characters * CHARACTER).ceil()
}

fn matched(text: f64, pattern: f64) -> f64 {
    passed(text + 1.0) * (pattern / 4.0).ceil()
}

fn is_text(ty: &Type<'_>) -> bool {
    ty.may_be(&["string", "bytes"])
}

/// A new list of so many elements, each at a price.
fn listed(elements: f64, each: f64) -> Estimate {
    ((elements * each).ceil() + 1.0 + LIST, Size::up_to(elements))
}

/// Each element is compared with each; and the list that comes of it is taken to be as long as that.
fn sorted(elements: f64, key: &Type<'_>) -> Estimate {
    listed(elements * elements, if is_text(key) { 2.0 + CHARACTER } else { 2.0 })
}

impl Call<'_, '_> {
    /// Beyond the cost of all its arguments.
    pub(crate) fn estimate(&self) -> Estimate {
        let made = self.of_operator().or_else(|| self.of_text()).or_else(|| self.of_list());
        made.unwrap_or_else(|| (self.of_others(), Size::default()))
    }

    fn of_operator(&self) -> Option<Estimate> {
        Some(match (self.name, self.args) {
            ("_?_:_", [_, then, otherwise]) => {
                let (most, entries) = (then.most().max(otherwise.most()), then.size.entries_with(&otherwise.size));
                (-then.cost.min(otherwise.cost), Size { entries, ..Size::up_to(most) })
            }
            ("_+_", [one, other]) => {
                let both = |kinds: &[&str]| one.ty.may_be(kinds) && other.ty.may_be(kinds);
                let size =
                    Size { entries: one.size.entries_with(&other.size), ..Size::up_to(one.most() + other.most()) };
                match (both(&["string", "bytes"]), both(&["list"])) {
                    (true, is_list) => (passed(one.most() + other.most()).max(f64::from(is_list)), size),
                    (false, true) => (1.0, size),
                    (false, false) => return None,
                }
            }
            ("_[_]", [of, _]) if of.ty.name != "optional" => {
                let path = of.size.path.then(VALUES);
                let most = of.size.entries.map(|[_, value]| value).or_else(|| path.most(self.root));
                (1.0, Size { most, path, ..Size::default() })
            }
            ("dyn", [value]) => (1.0, Size { entries: value.size.entries, ..Size::up_to(value.most()) }),
            _ => return None,
        })
    }

    fn of_text(&self) -> Option<Estimate> {
        let (first, rest) = self.args.split_first()?;
        let text = first.most();
        let converted = passed(text).max(f64::from(first.ty.is_dyn()));
        let (cost, most) = match (self.name, rest) {
            ("bytes", []) if first.ty.may_be(&["string"]) => (converted, text * 4.0),
            ("string", []) if first.ty.may_be(&["bytes"]) => (converted, text),
            ("strings.quote", []) => (passed(text), 2.0 * text + 2.0),
            ("url" | "jsonpatch.escapeKey" | "lowerAscii" | "upperAscii" | "substring" | "trim", _) => {
                (passed(text), text)
            }
            ("split", _) if self.number(2).is_some_and(|limit| limit < 0.0) => (passed(2.0 * text), UNBOUNDED),
            ("split", _) => (passed(2.0 * text), self.number(2).unwrap_or(text)),
            ("find" | "findAll", [pattern, ..]) => (matched(text, pattern.most()), text),
            ("replace", [old, new, ..]) => {
                let most = match old.size.least {
                    0.0 => text + (text + 1.0) * new.most(),
                    least if new.most() <= least => text,
                    least => (text / least).ceil() * new.most(),
                };
                (passed(2.0 * text), most)
            }
            ("join", _) => {
                let between = rest.first().map_or(0.0, |separator| separator.most() * (text - 1.0).max(0.0));
                let most = self.element(first).map_or(0.0, |element| text * element) + between;
                (passed(most), most)
            }
            _ => return None,
        };
        Some((cost, Size::up_to(most)))
    }

    fn of_list(&self) -> Option<Estimate> {
        let list = self.args.first()?;
        let count = |at| self.number(at).map(|number| number.max(0.0));
        Some(match self.name {
            "lists.range" => listed(count(0).unwrap_or(UNBOUNDED), 1.0),
            "reverse" => listed(list.most(), 1.0),
            "slice" => {
                let taken = count(2).unwrap_or(list.most()) - count(1).unwrap_or(0.0);
                listed(if taken < 0.0 { UNBOUNDED } else { taken }, 1.0)
            }
            "flatten" => listed(list.most(), if self.args.len() == 1 { 1.0 } else { count(1).unwrap_or(UNBOUNDED) }),
            "distinct" => listed(list.most() * list.most(), 2.0),
            "sort" => sorted(list.most(), &list.ty.inner()),
            _ => return None,
        })
    }

    /// Of calls that make nothing of a known size.
    fn of_others(&self) -> f64 {
        let parsed = |value: &Known<'_>| if value.ty.may_be(&["string"]) { passed(value.most()) } else { 0.0 };
        match (self.name, self.args) {
            ("_&&_" | "_||_", _) => 0.0,
            ("_==_", [one, other]) if one.ty.name == other.ty.name => match one.ty.name {
                "IP" | "CIDR" | "Quantity" | "Semver" => 1.0,
                "Format" => 7.0,
                "URL" => passed(other.size.most.unwrap_or(1.0)),
                _ => passed(one.most().min(other.most())),
            },
            ("_==_" | "_!=_", [one, other]) => passed(one.most().min(other.most())),
            ("_<_" | "_<=_" | "_>_" | "_>=_", [one, other]) if is_text(&one.ty) && is_text(&other.ty) => {
                passed(one.most().min(other.most())).max(f64::from(one.ty.is_dyn() && other.ty.is_dyn()))
            }
            ("@in", [_, list]) if list.ty.may_be(&["list"]) => list.most().max(f64::from(list.ty.is_dyn())),
            ("matches", [text, pattern]) if self.is_method => matched(text.most(), pattern.most()),
            ("contains", [text, part]) => passed(text.most()) * passed(part.most()),
            ("startsWith" | "endsWith", [_, text]) | ("format", [text, _]) => passed(text.most()),
            ("isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf", [all, ..]) => match self.element(all) {
                Some(each) if matches!(all.ty.inner().name, "string" | "bytes") => all.most() * (1.0 + passed(each)),
                Some(_) => all.most(),
                None => passed(all.most()),
            },
            ("sets.contains" | "sets.intersects", [one, other]) => one.most() * other.most() + 1.0,
            ("sets.equivalent", [one, other]) => 2.0 * one.most() * other.most() + 1.0,
            ("ip" | "isIP" | "cidr" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver", [text, ..])
                if !self.is_method =>
            {
                passed(text.most())
            }
            ("ip.isCanonical", [text]) => passed(2.0 * text.most()),
            ("containsIP", [_, other]) => 4.0 + parsed(other),
            ("containsCIDR", [_, other]) => 7.0 + parsed(other),
            ("validate", [_, text]) => passed(text.most()) * FORMAT_PATTERN / 4.0,
            _ => 1.0,
        }
    }

    fn number(&self, at: usize) -> Option<f64> {
        *self.numbers.get(at)?
    }

    /// The size of a list's elements, which is known only of a list in the object. `None` if it is no list.
    fn element(&self, list: &Known<'_>) -> Option<f64> {
        let path = Some(&list.size.path).filter(|path| !path.is_empty());
        let most = || path.and_then(|path| path.then(VALUES).most(self.root)).unwrap_or(UNBOUNDED);
        (list.ty.name == "list").then(most)
    }
}

/// Of a macro, beyond the cost of what it goes `over`: CEL for Go prices the loop or the binding that it stands for.
pub(crate) fn of_macro(name: &str, over: &Known<'_>, turns: f64, filter: f64, body: &Known<'_>) -> Estimate {
    // The turns, and a look at what they gathered.
    let looped = |beside_body: f64| turns * (filter + body.cost + beside_body) + 1.0;
    // A turn reads the list, makes one of one element, and adds that.
    let gathered = LIST + looped(2.0 + LIST);
    match name {
        "all" => (looped(3.0), Size::default()),
        "exists" => (looped(4.0), Size::default()),
        "transformList" => (gathered, Size { entries: Some([1.0, body.most()]), ..Size::up_to(turns) }),
        "transformMap" => (MAP + looped(3.0), Size::up_to(turns)),
        "transformMapEntry" => (MAP + looped(2.0), Size::up_to(turns)),
        "sortBy" => {
            let (sorting, size) = sorted(turns, &body.ty);
            (LIST + 2.0 + gathered + sorting, size)
        }
        "bind" => (LIST + body.cost, Size { entries: body.size.entries, ..Size::up_to(body.most()) }),
        // It is made twice: to ask whether it has a value, and to take that.
        "optMap" => (over.cost + 3.0 + LIST + body.cost, Size::default()),
        "optFlatMap" => (over.cost + 2.0 + LIST + body.cost, Size::default()),
        _ => (looped(2.0) + 1.0, Size::default()),
    }
}
