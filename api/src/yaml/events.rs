//! libyaml's parser, behind an interface that is safe.
//!
//! `serde_norway` has the same one, but gathers all its events before it looks at any, and tells neither a scalar's style nor its tag.

use std::ffi::CStr;
use std::marker::PhantomData;
use std::mem::MaybeUninit;

use unsafe_libyaml_norway as unsafe_yaml;

/// What stands in a document, in its order.
pub(super) enum Event {
    Scalar {
        text: String,
        tag: Option<String>,
        /// It has no quotes and is no block.
        is_plain: bool,
    },
    Alias(String),
    List,
    Map,
    /// Of the list or map that began last.
    End,
}

/// An event, and what else is said of it.
pub(super) struct Marked {
    pub(super) event: Event,
    pub(super) anchor: Option<String>,
    /// Counted from 1.
    pub(super) line: u64,
}

/// The events of all documents. The last may be what is wrong, and where.
pub(super) fn events(yaml: &[u8]) -> impl Iterator<Item = Result<Marked, String>> {
    let mut parser = Parser::new(yaml);
    std::iter::from_fn(move || parser.event().transpose())
}

/// Whether a `%TAG` comes before any bracket that lies deeper than `depth_max`. No event could tell in time: the parser holds each of
/// these against all earlier ones, and then copies a prefix into every node that has its tag.
pub(super) fn has_tag_directive(yaml: &[u8], depth_max: usize) -> bool {
    if !yaml.contains(&b'%') {
        return false;
    }
    let (mut parser, mut depth) = (Parser::new(yaml), 0_usize);
    // A token costs as much as brackets are open.
    while let Some(token) = parser.token().filter(|_| depth <= depth_max) {
        match token {
            unsafe_yaml::YAML_FLOW_SEQUENCE_START_TOKEN | unsafe_yaml::YAML_FLOW_MAPPING_START_TOKEN => depth += 1,
            unsafe_yaml::YAML_FLOW_SEQUENCE_END_TOKEN | unsafe_yaml::YAML_FLOW_MAPPING_END_TOKEN => {
                depth = depth.saturating_sub(1)
            }
            unsafe_yaml::YAML_TAG_DIRECTIVE_TOKEN => return true,
            _ => {}
        }
    }
    false
}

/// It gives either tokens or events, and keeps neither. It reads UTF-8, or what a byte order mark says.
struct Parser<'a> {
    /// Initialised, and ours until `drop`. It points to itself, so it is on the heap, and isn't borrowed while it works.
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

    /// The next event of a node; `None` at the end, and behind an error.
    fn event(&mut self) -> Result<Option<Marked>, String> {
        loop {
            let mut event = MaybeUninit::<unsafe_yaml::yaml_event_t>::uninit();
            // SAFETY: as of a token; nothing that is kept points into the event.
            let (kind, copy) = unsafe {
                if !unsafe_yaml::yaml_parser_parse(self.raw, event.as_mut_ptr()).ok {
                    return Err(self.problem());
                }
                let read = ((*event.as_ptr()).type_, Self::copy(event.assume_init_ref()));
                unsafe_yaml::yaml_event_delete(event.as_mut_ptr());
                read
            };
            if copy.is_some() || matches!(kind, unsafe_yaml::YAML_STREAM_END_EVENT | unsafe_yaml::YAML_NO_EVENT) {
                return Ok(copy);
            }
        }
    }

    /// # Safety
    /// The parser has made the event, and it wasn't deleted.
    unsafe fn copy(raw: &unsafe_yaml::yaml_event_t) -> Option<Marked> {
        // SAFETY: the type says which of the union is there. A scalar has its length, and other texts end with a zero or are null.
        unsafe {
            let (event, anchor) = match raw.type_ {
                unsafe_yaml::YAML_SCALAR_EVENT => {
                    let scalar = raw.data.scalar;
                    let bytes = std::slice::from_raw_parts(scalar.value, scalar.length as usize);
                    let (text, tag) = (String::from_utf8_lossy(bytes).into_owned(), Self::text(scalar.tag));
                    let is_plain = scalar.style == unsafe_yaml::YAML_PLAIN_SCALAR_STYLE;
                    (Event::Scalar { text, tag, is_plain }, Self::text(scalar.anchor))
                }
                unsafe_yaml::YAML_ALIAS_EVENT => (Event::Alias(Self::text(raw.data.alias.anchor)?), None),
                unsafe_yaml::YAML_SEQUENCE_START_EVENT => (Event::List, Self::text(raw.data.sequence_start.anchor)),
                unsafe_yaml::YAML_MAPPING_START_EVENT => (Event::Map, Self::text(raw.data.mapping_start.anchor)),
                unsafe_yaml::YAML_SEQUENCE_END_EVENT | unsafe_yaml::YAML_MAPPING_END_EVENT => (Event::End, None),
                _ => return None,
            };
            Some(Marked { event, anchor, line: raw.start_mark.line + 1 })
        }
    }

    /// # Safety
    /// It is null, or ends with a zero.
    unsafe fn text(start: *const u8) -> Option<String> {
        // SAFETY: as the caller promises.
        (!start.is_null()).then(|| unsafe { CStr::from_ptr(start.cast()) }.to_string_lossy().into_owned())
    }

    fn problem(&self) -> String {
        // SAFETY: the parser is at rest, and its problem is a literal.
        let (parser, problem) = unsafe { (&*self.raw, Self::text((&*self.raw).problem.cast()).unwrap_or_default()) };
        match parser.error {
            unsafe_yaml::YAML_READER_ERROR => format!("byte {}: {problem}", parser.problem_offset),
            _ => format!("line {}: {problem}", parser.problem_mark.line + 1),
        }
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
