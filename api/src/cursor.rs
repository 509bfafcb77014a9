//! Walking through JSON that this program has written, past most of it.
//!
//! Problem. Objects are stored as JSON, and a list in another form, a selector or a table reads each again. Half of an object
//!          says who owns its fields, and is only to be stepped over; `serde_json` takes as long for that as for reading it.
//! Idea.    The end of an object or list is found by counting brackets outside texts, 64 bytes at a time, as bits.
//!
//! Invariants
//!   J1  Of JSON, a cursor gives what `serde_json` does.
//!   J2  Of other bytes it gives anything or `None`, in linear time and bounded stack. What is stepped over isn't checked: this
//!       is not for requests, which [`crate::decode`] reads.
//! Source: Langdale and Lemire, "Parsing Gigabytes of JSON per Second" (2019), section 3.1.

use std::borrow::Cow;

use serde_json::Value;
use wide::u8x16;

/// Objects and lists that a cursor may be inside of, as in `serde_json`.
const DEPTH_MAX: usize = 127;
const LANES: usize = 16;
const BLOCK: usize = u64::BITS as usize;

/// A place before a value. Each method moves behind that, or gives `None` if it is of another type; the cursor is of no use then.
#[derive(Debug)]
pub struct Cursor<'a> {
    rest: &'a [u8],
    depth: usize,
}

impl<'a> Cursor<'a> {
    /// Before the value that `json` begins with.
    #[must_use]
    pub fn new(json: &'a [u8]) -> Self {
        Self { rest: json, depth: 0 }
    }

    /// How many bytes it hasn't come past.
    #[must_use]
    pub fn left(&self) -> usize {
        self.rest.len()
    }

    /// The first byte of what follows, which tells a value's type; `None` at the end.
    #[inline]
    pub fn peek(&mut self) -> Option<u8> {
        if *self.rest.first()? <= b' ' {
            self.rest = self.rest.trim_ascii_start();
        }
        self.rest.first().copied()
    }

    #[inline]
    fn pass(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.rest = &self.rest[1..])
    }

    /// Any value, as the JSON that it is.
    pub fn skip(&mut self) -> Option<&'a [u8]> {
        let length = match self.peek()? {
            b'"' => text_length(self.rest)?,
            b'{' | b'[' => nested_length(self.rest)?,
            b'-' | b'0'..=b'9' | b't' | b'f' | b'n' => {
                self.rest.iter().take_while(|byte| !matches!(byte, b',' | b'}' | b']' | ..=b' ')).count()
            }
            _ => return None,
        };
        self.rest.split_off(..length)
    }

    /// Moves behind this very member, if that is what follows; else it stays. `"a":1` isn't the beginning of `"a":12`.
    #[inline]
    pub(crate) fn skip_known(&mut self, member: &[u8]) -> bool {
        let is_known = matches!(self.rest.get(member.len()), Some(b',' | b'}')) && self.rest.starts_with(member);
        is_known && self.rest.split_off(..member.len()).is_some()
    }

    /// The bytes that `read` moves past.
    pub(crate) fn passed_by(&mut self, read: impl FnOnce(&mut Self) -> Option<()>) -> Option<&'a [u8]> {
        let before = self.rest;
        read(self).map(|()| &before[..before.len() - self.rest.len()])
    }

    /// Any value, decoded.
    pub fn tree(&mut self) -> Option<Value> {
        serde_json::from_str(str::from_utf8(self.skip()?).ok()?).ok()
    }

    /// A text, with its escapes resolved.
    #[inline(always)]
    pub fn text(&mut self) -> Option<Cow<'a, [u8]>> {
        self.peek().filter(|first| *first == b'"')?;
        let end = quote_or_backslash(self.rest, 1)?;
        if self.rest[end] == b'\\' {
            return self.unescaped().map(Cow::Owned);
        }
        self.rest.split_off(..=end).map(|quoted| Cow::Borrowed(&quoted[1..end]))
    }

    #[cold]
    fn unescaped(&mut self) -> Option<Vec<u8>> {
        serde_json::from_slice(self.skip()?).ok().map(String::into_bytes)
    }

    /// An object: `each` gets a member's name, and must move behind its value.
    #[inline]
    pub fn members(&mut self, mut each: impl FnMut(&[u8], &mut Self) -> Option<()>) -> Option<()> {
        self.unnamed_members(|cursor| each(&cursor.name()?, cursor))
    }

    /// An object: `each` must move behind a member's [name](Self::name) and its value.
    #[inline]
    pub(crate) fn unnamed_members(&mut self, each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.between(*b"{}", each)
    }

    /// A member's name, with its colon.
    #[inline(always)]
    pub(crate) fn name(&mut self) -> Option<Cow<'a, [u8]>> {
        let name = self.text()?;
        self.pass(b':').map(|()| name)
    }

    /// A list: `each` must move behind an element.
    #[inline]
    pub fn elements(&mut self, each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.between(*b"[]", each)
    }

    #[inline]
    fn between(&mut self, [open, close]: [u8; 2], mut each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.pass(open).filter(|()| self.depth < DEPTH_MAX)?;
        self.depth += 1;
        let mut has_more = self.peek()? != close;
        while has_more {
            each(self)?;
            has_more = self.pass(b',').is_some();
        }
        self.depth -= 1;
        self.pass(close)
    }

    /// An object's member as JSON, if it has that; nothing behind it is read.
    #[must_use]
    pub fn member(mut self, wanted: &str) -> Option<Option<&'a [u8]>> {
        let mut found = None;
        let end = self.members(|name, value| {
            found = Some(value.skip()?).filter(|_| name == wanted.as_bytes());
            found.is_none().then_some(())
        });
        (found.is_some() || end.is_some()).then_some(found)
    }
}

/// A bit for each of the bytes that is `byte`, the first the lowest.
#[inline]
fn bits(bytes: u8x16, byte: u8) -> u64 {
    bytes.simd_eq(u8x16::splat(byte)).to_bitmask().into()
}

/// Where the first is, from `at` on. Most texts end before `memchr` has chosen how to search.
#[inline]
fn quote_or_backslash(json: &[u8], mut at: usize) -> Option<usize> {
    while let Some(bytes) = json.get(at..)?.first_chunk().copied().map(u8x16::from_array) {
        match bits(bytes, b'"') | bits(bytes, b'\\') {
            0 => at += LANES,
            found => return Some(at + found.trailing_zeros() as usize),
        }
    }
    (at..json.len()).find(|at| matches!(json[*at], b'"' | b'\\'))
}

/// Of the text that `json` begins with, its quotes included.
fn text_length(json: &[u8]) -> Option<usize> {
    let mut at = quote_or_backslash(json, 1)?;
    while json[at] == b'\\' {
        at = quote_or_backslash(json, at + 2)?;
    }
    Some(at + 1)
}

/// Of the object or list that `json` begins with.
fn nested_length(json: &[u8]) -> Option<usize> {
    let (mut texts, mut depth, mut last) = (Texts::default(), 0_i64, [0; BLOCK]);
    for (number, bytes) in json.chunks(BLOCK).enumerate() {
        let block = bytes.try_into().unwrap_or_else(|_| {
            last[..bytes.len()].copy_from_slice(bytes);
            &last
        });
        let Marks { quotes, backslashes, opening, closing } = Marks::of(block);
        // Most are the `{}` of owned fields, which end nothing but themselves. One at the beginning may be all there is.
        let empty = opening & (closing >> 1) & !1;
        let mut brackets = (opening | closing) & !(texts.within(quotes, backslashes) | empty | empty << 1);
        while brackets != 0 {
            let at = brackets.trailing_zeros();
            depth += if opening >> at & 1 == 1 { 1 } else { -1 };
            if depth == 0 {
                return Some(number * BLOCK + at as usize + 1);
            }
            brackets &= brackets - 1;
        }
    }
    None
}

/// Where a block has the bytes that count, a bit for each.
#[derive(Default)]
struct Marks {
    quotes: u64,
    backslashes: u64,
    opening: u64,
    closing: u64,
}

impl Marks {
    fn of(block: &[u8; BLOCK]) -> Self {
        let mut marks = Self::default();
        for (number, bytes) in block.as_chunks().0.iter().enumerate() {
            let (bytes, at) = (u8x16::from_array(*bytes), number * LANES);
            // Brackets and braces differ in one bit.
            let braces = bytes | u8x16::splat(b'[' ^ b'{');
            marks.quotes |= bits(bytes, b'"') << at;
            marks.backslashes |= bits(bytes, b'\\') << at;
            marks.opening |= bits(braces, b'{') << at;
            marks.closing |= bits(braces, b'}') << at;
        }
        marks
    }
}

/// How the last block ended.
#[derive(Default)]
struct Texts {
    is_within: bool,
    is_escaping: bool,
}

impl Texts {
    /// The bytes of the next block that are within texts.
    fn within(&mut self, quotes: u64, mut backslashes: u64) -> u64 {
        let mut escaped = u64::from(std::mem::take(&mut self.is_escaping));
        backslashes &= !escaped;
        while backslashes != 0 {
            let first = backslashes & backslashes.wrapping_neg();
            escaped |= first << 1;
            backslashes &= !(first | escaped);
            self.is_escaping = first << 1 == 0;
        }
        // Each bit becomes the parity of the quotes up to it.
        let borders = (quotes & !escaped) ^ u64::from(self.is_within);
        let within = [1, 2, 4, 8, 16, 32].into_iter().fold(borders, |parity, by| parity ^ (parity << by));
        self.is_within = within >> (BLOCK - 1) == 1;
        within
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Map, json};

    use super::*;

    /// Texts that look like structure, long enough to lie across blocks.
    const TEXT: &str = r#"[\\"{}\[\],:é\n ]{0,9}|\\{0,70}|a{0,70}"#;

    fn value() -> impl Strategy<Value = Value> {
        let scalar = prop::sample::select(vec![json!(null), json!(true), json!(false), json!(7), json!(-1.5e300)]);
        prop_oneof![1 => scalar, 3 => TEXT.prop_map(Value::from)].prop_recursive(4, 40, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
                prop::collection::vec((TEXT, inner), 0..5).prop_map(Value::from_iter),
            ]
        })
    }

    /// Goes into so many levels, and steps over what is below.
    fn walk(cursor: &mut Cursor<'_>, levels: usize) -> Option<Value> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (mut map, mut list) = (Map::new(), Vec::new());
        match cursor.peek().filter(|_| levels > 0) {
            Some(b'{') => cursor
                .members(|name, value| walk(value, levels - 1).map(|value| drop(map.insert(text(name), value))))
                .map(|()| map.into()),
            Some(b'[') => cursor.elements(|one| walk(one, levels - 1).map(|one| list.push(one))).map(|()| list.into()),
            Some(b'"') => Some(text(&cursor.text()?).into()),
            _ => cursor.tree(),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 1000, failure_persistence: None, ..ProptestConfig::default() })]

        /// J1.
        #[test]
        fn a_value_is_read_to_its_end_and_no_further(value in value(), levels in 0..5_usize, behind in TEXT) {
            for json in [format!("{value},{behind}"), format!(" {value:#} {behind}")] {
                let mut cursor = Cursor::new(json.as_bytes());
                prop_assert_eq!(walk(&mut cursor, levels), Some(value.clone()));
                prop_assert_eq!(cursor.left(), 1 + behind.len());
            }
        }

        /// J2.
        #[test]
        fn what_is_cut_off_is_no_value(value in value(), cut: prop::sample::Index) {
            let json = json!([value]).to_string();
            let json = &json.as_bytes()[..cut.index(json.len())];
            prop_assert_eq!(Cursor::new(json).skip(), None);
            prop_assert_eq!(walk(&mut Cursor::new(json), usize::MAX), None);
        }
    }

    /// J2.
    #[test]
    fn no_nesting_exhausts_the_stack() {
        let json = ["[", "]"].map(|bracket| bracket.repeat(1 << 20)).concat();
        assert_eq!(walk(&mut Cursor::new(json.as_bytes()), usize::MAX), None);
        assert_eq!(Cursor::new(json.as_bytes()).skip().map(<[u8]>::len), Some(json.len()));
    }

    #[test]
    fn a_member_is_the_objects_own() {
        let member = |json: &'static str| Cursor::new(json.as_bytes()).member("b");
        assert_eq!(member(r#"{"a":{"b":1},"\u0062":[2] and no more"#), Some(Some(&b"[2]"[..])));
        assert_eq!([r#"{"a":{"b":1}}"#, r#"{"a":1,"#, "[]"].map(member), [Some(None), None, None]);
    }
}
