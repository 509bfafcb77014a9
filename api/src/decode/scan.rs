//! A look at YAML's tokens, before the parser gathers all of them.
//!
//! Problem. The parser bounds a document's depth only once it has scanned all of it, and each token costs as much as brackets are
//!          open: three megabytes of `[` take hours. And it copies the prefix of a `%TAG` into each node that has the tag,
//!          and reads a number anew for each alias of it, however long it is.
//! Idea.    Its own scanner is asked first, token by token. Any other could be made to see a text where this one sees brackets.

use std::mem::MaybeUninit;

use unsafe_libyaml_norway as unsafe_yaml;

/// Of brackets and braces within each other; the parser takes no more.
const DEPTH_MAX: usize = 128;
/// Digits in a row, in a document that has aliases.
const DIGITS_MAX: usize = 512;

/// Why a document isn't given to the parser, if it isn't. What can't be scanned is the parser's to tell.
pub(super) fn objection(yaml: &[u8]) -> Option<&'static str> {
    let may_be_deep = yaml.iter().filter(|byte| matches!(byte, b'[' | b'{')).nth(DEPTH_MAX).is_some();
    let is_digit = |byte: &u8| byte.is_ascii_digit() || *byte == b'_';
    let mut may_have_long_number = yaml.split(|byte| !is_digit(byte)).any(|digits| digits.len() > DIGITS_MAX);
    // A tag makes a number of a quoted text, whose digits may be escaped.
    let may_hide_one = b"!\\*".iter().all(|sign| yaml.contains(sign));
    if !(may_be_deep || may_have_long_number || may_hide_one || yaml.windows(4).any(|word| word == b"%TAG")) {
        return None;
    }
    let mut depth = 0_usize;
    first_of_tokens(yaml, |token| {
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

/// The first thing that `look` says of a token's type, up to the document's end or its first error.
#[allow(unsafe_code, reason = "libyaml's scanner has the interface of C")]
fn first_of_tokens(
    yaml: &[u8],
    mut look: impl FnMut(unsafe_yaml::yaml_token_type_t) -> Option<&'static str>,
) -> Option<&'static str> {
    let (mut parser, mut token) = (MaybeUninit::uninit(), MaybeUninit::<unsafe_yaml::yaml_token_t>::uninit());
    let (parser, token, mut said) = (parser.as_mut_ptr(), token.as_mut_ptr(), None);
    // SAFETY: the parser points to itself and to `yaml`; it is initialised first, doesn't move, and is deleted before both go. A token
    // is read only after a scan has written it, and deleted once.
    unsafe {
        if !unsafe_yaml::yaml_parser_initialize(parser).ok {
            return Some("out of memory");
        }
        unsafe_yaml::yaml_parser_set_encoding(parser, unsafe_yaml::YAML_UTF8_ENCODING);
        unsafe_yaml::yaml_parser_set_input_string(parser, yaml.as_ptr(), yaml.len() as u64);
        while said.is_none() && unsafe_yaml::yaml_parser_scan(parser, token).ok {
            let kind = (*token).type_;
            unsafe_yaml::yaml_token_delete(token);
            if kind == unsafe_yaml::YAML_STREAM_END_TOKEN {
                break;
            }
            said = look(kind);
        }
        unsafe_yaml::yaml_parser_delete(parser);
    }
    said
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
}
