//! What stands before a request's body.
//!
//! Its `:authority` isn't looked at: clients of etcd 3.4 send whole URLs there, and paths of sockets, which Go's server takes.
//! Source: RFC 9113 §8.2, §8.3.1.

use crate::hpack::{self, Field};

/// Of a request's headers, as [`hpack::size`] counts them.
pub(crate) const SIZE_MAX: usize = 16 << 10;

const METHOD: u8 = 0x1;
const PATH: u8 = 0x2;
const SCHEME: u8 = 0x4;
const AUTHORITY: u8 = 0x8;
/// Any that is no pseudo-header.
const OTHER: u8 = 0x10;

/// A request's method, path and headers. Which bytes these may be made of is judged by who reads them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// Names and values by turns, each behind two bytes of length: one allocation for all.
    texts: Vec<u8>,
    /// Of all that came. Nothing is kept of what is beyond [`SIZE_MAX`].
    size: usize,
    /// Which have come.
    seen: u8,
    is_malformed: bool,
}

impl Head {
    /// Such as `POST`.
    #[must_use]
    pub fn method(&self) -> &[u8] {
        self.get(b":method")
    }

    /// With its query.
    #[must_use]
    pub fn path(&self) -> &[u8] {
        self.get(b":path")
    }

    /// The headers in their order, without pseudo-headers.
    pub fn headers(&self) -> impl Iterator<Item = Field<'_>> {
        self.fields().skip_while(|(name, _)| name.starts_with(b":"))
    }

    pub(crate) fn new() -> Self {
        Self { texts: Vec::with_capacity(256), size: 0, seen: 0, is_malformed: false }
    }

    pub(crate) fn push(&mut self, (name, value): Field<'_>) {
        self.size += hpack::size((name, value));
        let (which, is_wrong) = match name {
            b":method" => (METHOD, false),
            b":path" => (PATH, value.is_empty()),
            b":scheme" => (SCHEME, false),
            b":authority" => (AUTHORITY, false),
            b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding" | b"upgrade" => (OTHER, true),
            b"te" => (OTHER, value != b"trailers"),
            _ => (OTHER, name.starts_with(b":")),
        };
        // Pseudo-headers come first, and once.
        self.is_malformed |= is_wrong || (which != OTHER && self.seen & (which | OTHER) != 0);
        self.seen |= which;
        if self.size <= SIZE_MAX && which & (SCHEME | AUTHORITY) == 0 {
            for text in [name, value] {
                self.texts.extend_from_slice(&(text.len() as u16).to_le_bytes());
                self.texts.extend_from_slice(text);
            }
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn is_malformed(&self) -> bool {
        self.is_malformed || !self.seen & (METHOD | PATH | SCHEME) != 0
    }

    fn get(&self, wanted: &[u8]) -> &[u8] {
        self.fields().find(|(name, _)| *name == wanted).map_or(&[], |(_, value)| value)
    }

    fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        let mut rest = &self.texts[..];
        let mut text = move || {
            let (length, behind) = rest.split_first_chunk()?;
            rest = behind;
            rest.split_off(..usize::from(u16::from_le_bytes(*length)))
        };
        std::iter::from_fn(move || text().zip(text()))
    }
}
