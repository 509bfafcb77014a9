//! JSON to a tree, noting keys that stand twice in an object.
//!
//! The last of two equal keys wins. The parser bounds the depth at 128.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::fmt::{self, Display};

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

use super::NAME_CHARS_MAX;
use crate::raw::RESERVED;

/// As many are told of; Kubernetes stops there too.
pub(crate) const DUPLICATES_MAX: usize = 100;

/// Objects and lists of a document, where an object with members counts as [`FULL_OBJECT`]. Five bytes make one that takes 700, so this
/// keeps a tree within 50 MB, of which a write holds several; what the store takes has fewer, unless it is made of little else.
pub const BRANCHES_MAX: usize = 1 << 18;
/// An empty object takes no memory of its own, and `managedFields` have one for each field.
pub const FULL_OBJECT: usize = 4;

/// What a tree counts as against [`BRANCHES_MAX`].
#[must_use]
pub fn branches(tree: &Value) -> usize {
    match tree {
        Value::Object(map) if !map.is_empty() => FULL_OBJECT + map.values().map(branches).sum::<usize>(),
        Value::Object(_) => 1,
        Value::Array(list) => 1 + list.iter().map(branches).sum::<usize>(),
        _ => 0,
    }
}

/// How many objects and lists a document may have yet, in whichever encodings its parts are.
pub(crate) struct Room(Cell<usize>);

/// A document has more objects and lists than there is room for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a request may have {BRANCHES_MAX} objects and lists in it, where an object with members counts as {FULL_OBJECT}"
)]
pub struct TooBranched;

impl Room {
    pub(crate) fn of_request() -> Self {
        Self::of(BRANCHES_MAX)
    }

    pub(crate) fn of(branches: usize) -> Self {
        Self(Cell::new(branches))
    }

    pub(crate) fn unbounded() -> Self {
        Self::of(usize::MAX)
    }

    /// For one more.
    pub(crate) fn take(&self) -> Result<(), TooBranched> {
        self.0.set(self.0.get().checked_sub(1).ok_or(TooBranched)?);
        Ok(())
    }

    /// For the members of an object that was taken already.
    pub(crate) fn take_members(&self) -> Result<(), TooBranched> {
        (1..FULL_OBJECT).try_for_each(|_| self.take())
    }
}

/// Parses `bytes`; the second result tells of duplicate keys.
pub(crate) fn parse(bytes: &[u8], room: &Room) -> Result<(Value, Vec<String>), serde_json::Error> {
    let notes = Notes { duplicates: RefCell::default(), room };
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let value = Seed(&notes).deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok((value, notes.findings()))
}

struct Notes<'a> {
    /// Paths of duplicate keys, such as `.spec.ports[0].name`. Hardly any document has one: so a path begins where the key is, and
    /// grows on the way back to the document's start.
    duplicates: RefCell<Vec<String>>,
    room: &'a Room,
}

impl Notes<'_> {
    fn within<T>(&self, step: impl Display, read: impl FnOnce() -> T) -> T {
        let before = self.duplicates.borrow().len();
        let result = read();
        for path in &mut self.duplicates.borrow_mut()[before..] {
            path.insert_str(0, &step.to_string());
        }
        result
    }

    fn duplicate(&self, key: &str) {
        let mut paths = self.duplicates.borrow_mut();
        if paths.len() < DUPLICATES_MAX {
            paths.push(format!(".{key}"));
        }
    }

    fn findings(self) -> Vec<String> {
        let paths = self.duplicates.into_inner().into_iter();
        paths.map(|path| format!("duplicate field {:?}", path.trim_start_matches('.'))).collect()
    }
}

/// Lent from the document, unless it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(Clone, Copy)]
struct Seed<'a>(&'a Notes<'a>);

impl<'de> DeserializeSeed<'de> for Seed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Number::from_f64(value).map_or(Value::Null, Value::Number))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        self.0.room.take().map_err(A::Error::custom)?;
        let mut list = Vec::new();
        loop {
            let at = list.len();
            match self.0.within(format_args!("[{at}]"), || access.next_element_seed(self))? {
                Some(value) => list.push(value),
                None => return Ok(list.into()),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        self.0.room.take().map_err(A::Error::custom)?;
        let mut map = Map::new();
        while let Some(Key(key)) = access.next_key()? {
            if key.starts_with(RESERVED) {
                return Err(A::Error::custom(format_args!("no key may begin with {RESERVED}")));
            }
            if map.is_empty() {
                self.0.room.take_members().map_err(A::Error::custom)?;
            }
            if map.contains_key(&*key) {
                self.0.duplicate(&key);
            }
            let value = self.0.within(format_args!(".{key:.NAME_CHARS_MAX$}"), || access.next_value_seed(self))?;
            map.insert(key.into_owned(), value);
        }
        Ok(map.into())
    }
}
