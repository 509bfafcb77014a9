//! A look at YAML's tokens, before the parser gathers all of them.
//!
//! Problem. The parser bounds a document's depth only once it has scanned all of it, and each token costs as much as brackets are
//!          open: three megabytes of `[` take hours. And it copies the prefix of a `%TAG` into each node that has the tag,
//!          and reads a number anew for each alias of it, however long it is. It keeps 100 bytes for each event, of
//!          which there may be several to a byte.
//! Idea.    Its own scanner is asked first, token by token. Any other could be made to see a text where this one sees brackets.

use std::marker::PhantomData;
use std::mem::MaybeUninit;

use unsafe_libyaml_norway as unsafe_yaml;

/// Of brackets and braces within each other; the parser takes no more.
const DEPTH_MAX: usize = 128;
/// Digits in a row, in a document that has aliases.
const DIGITS_MAX: usize = 512;
/// Keys and values, of all documents together.
const NODES_MAX: usize = 1 << 18;
const TOO_MANY: &str = "a request may have 262144 keys and values in YAML";
/// `?` alone is a map, its key and its value.
const NODES_OF_A_BYTE_MAX: usize = 3;

/// Why a document isn't given to the parser, if it isn't. What can't be scanned is the parser's to tell.
pub(super) fn objection(yaml: &[u8]) -> Option<&'static str> {
    // Tokens come first: events take as long as the parser does.
    objection_to_tokens(yaml).or_else(|| has_too_many_nodes(yaml).then_some(TOO_MANY))
}

fn objection_to_tokens(yaml: &[u8]) -> Option<&'static str> {
    let may_be_deep = yaml.iter().filter(|byte| matches!(byte, b'[' | b'{')).nth(DEPTH_MAX).is_some();
    let is_digit = |byte: &u8| byte.is_ascii_digit() || *byte == b'_';
    let mut may_have_long_number = yaml.split(|byte| !is_digit(byte)).any(|digits| digits.len() > DIGITS_MAX);
    // A tag makes a number of a quoted text, whose digits may be escaped.
    let may_hide_one = b"!\\*".iter().all(|sign| yaml.contains(sign));
    if !(may_be_deep || may_have_long_number || may_hide_one || yaml.windows(4).any(|word| word == b"%TAG")) {
        return None;
    }
    let (mut parser, mut depth) = (Parser::new(yaml), 0_usize);
    std::iter::from_fn(|| parser.token()).find_map(|token| {
        match token {
            unsafe_yaml::YAML_FLOW_SEQUENCE_START_TOKEN | unsafe_yaml::YAML_FLOW_MAPPING_START_TOKEN => depth += 1,
            unsafe_yaml::YAML_FLOW_SEQUENCE_END_TOKEN | unsafe_yaml::YAML_FLOW_MAPPING_END_TOKEN => {
                depth = depth.saturating_sub(1)
            }
            unsafe_yaml::YAML_TAG_DIRECTIVE_TOKEN => return Some("%TAG isn't supported"),
            unsafe_yaml::YAML_TAG_TOKEN => may_have_long_number |= may_hide_one,
            unsafe_yaml::YAML_ALIAS_TOKEN if may_have_long_number => {
                return Some("aliases aren't supported beside a very long number, or beside tags and escapes");
            }
            _ => {}
        }
        (depth > DEPTH_MAX).then_some("recursion limit exceeded")
    })
}

/// Whether it has more than [`NODES_MAX`] nodes. Many are implied, as the three of `?,`: so events are counted, not tokens.
fn has_too_many_nodes(yaml: &[u8]) -> bool {
    use unsafe_yaml::{YAML_ALIAS_EVENT, YAML_MAPPING_START_EVENT, YAML_SCALAR_EVENT, YAML_SEQUENCE_START_EVENT};
    if yaml.len() * NODES_OF_A_BYTE_MAX <= NODES_MAX {
        return false;
    }
    let mut parser = Parser::new(yaml);
    let mut nodes = std::iter::from_fn(|| parser.event()).filter(|event| {
        matches!(*event, YAML_SCALAR_EVENT | YAML_ALIAS_EVENT | YAML_SEQUENCE_START_EVENT | YAML_MAPPING_START_EVENT)
    });
    nodes.nth(NODES_MAX).is_some()
}

/// libyaml's, which gives tokens or events and keeps neither.
struct Parser<'a> {
    /// Initialised, and ours until `drop`. It points to itself, so it is on the heap and never borrowed.
    raw: *mut unsafe_yaml::yaml_parser_t,
    yaml: PhantomData<&'a [u8]>,
}

#[allow(unsafe_code, reason = "libyaml has the interface of C")]
impl<'a> Parser<'a> {
    fn new(yaml: &'a [u8]) -> Self {
        let raw = Box::into_raw(Box::<unsafe_yaml::yaml_parser_t>::new_uninit()).cast();
        // SAFETY: there is room for a parser, which is initialised first; `yaml` outlives it.
        unsafe {
            // It can't fail: without memory the process ends.
            _ = unsafe_yaml::yaml_parser_initialize(raw);
            unsafe_yaml::yaml_parser_set_encoding(raw, unsafe_yaml::YAML_UTF8_ENCODING);
            unsafe_yaml::yaml_parser_set_input_string(raw, yaml.as_ptr(), yaml.len() as u64);
        }
        Self { raw, yaml: PhantomData }
    }

    /// The next token's type; `None` at the end, or at an error.
    fn token(&mut self) -> Option<unsafe_yaml::yaml_token_type_t> {
        let mut token = MaybeUninit::<unsafe_yaml::yaml_token_t>::uninit();
        // SAFETY: the token is read only after a scan has written it, and deleted once.
        let kind = unsafe {
            unsafe_yaml::yaml_parser_scan(self.raw, token.as_mut_ptr()).ok.then_some(())?;
            let kind = (*token.as_ptr()).type_;
            unsafe_yaml::yaml_token_delete(token.as_mut_ptr());
            kind
        };
        (!matches!(kind, unsafe_yaml::YAML_STREAM_END_TOKEN | unsafe_yaml::YAML_NO_TOKEN)).then_some(kind)
    }

    /// The same of the next event.
    fn event(&mut self) -> Option<unsafe_yaml::yaml_event_type_t> {
        let mut event = MaybeUninit::<unsafe_yaml::yaml_event_t>::uninit();
        // SAFETY: as of a token.
        let kind = unsafe {
            unsafe_yaml::yaml_parser_parse(self.raw, event.as_mut_ptr()).ok.then_some(())?;
            let kind = (*event.as_ptr()).type_;
            unsafe_yaml::yaml_event_delete(event.as_mut_ptr());
            kind
        };
        (!matches!(kind, unsafe_yaml::YAML_STREAM_END_EVENT | unsafe_yaml::YAML_NO_EVENT)).then_some(kind)
    }
}

#[allow(unsafe_code, reason = "libyaml has the interface of C")]
impl Drop for Parser<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` has made it of such a box, and nothing uses it afterwards.
        unsafe {
            unsafe_yaml::yaml_parser_delete(self.raw);
            drop(Box::from_raw(self.raw.cast::<MaybeUninit<unsafe_yaml::yaml_parser_t>>()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_parser_would_take_for_a_token_counts() {
        let is_refused = |yaml: String| objection(yaml.as_bytes()).is_some();
        let deep =
            ["[", "{a: ", r#"["]","#, "[ # ]\n"].map(|level| is_refused(format!("a: {}", level.repeat(100_000))));
        assert_eq!(deep, [true; 4]);
        let many = "[".repeat(1000);
        let flat = [format!("a: '{many}'"), format!("a: |\n  {many}"), format!("# {many}"), "- [a]\n".repeat(1000)];
        assert_eq!(flat.map(is_refused), [false; 4]);
        assert_eq!(["%TAG ! tag:a\n---\na: b", "a: '%TAG'"].map(|yaml| is_refused(yaml.to_owned())), [true, false]);
        for number in [format!("0.{}", "0".repeat(1000)), format!("0{}1", "_".repeat(1000)), r#"!!int "\x30""#.into()] {
            assert_eq!(["*a", "a"].map(|b| is_refused(format!("a: &a {number}\nb: {b}"))), [true, false], "{number}");
        }
    }

    #[test]
    fn nodes_are_counted_also_where_they_are_implied_and_in_a_second_document() {
        for (before, part, nodes, behind) in [
            ("[", "a,", 1, "]"),
            ("[", "a: 1,", 3, "]"),
            ("[", "? a,", 3, "]"),
            ("", "?\n", 2, ""),
            ("a\n---\n", "-\n", 1, ""),
        ] {
            let of = |parts: usize| objection(format!("{before}{}{behind}", part.repeat(parts)).as_bytes());
            assert_eq!([of(NODES_MAX / nodes - 2), of(NODES_MAX / nodes + 1)], [None, Some(TOO_MANY)], "{part}");
        }
    }
}
