//! HPACK: how headers are spelled.
//!
//! Invariant
//!   K1  A decoder remembers at most [`TABLE_BYTES_MAX`], in memory of its own.
//! Checked by: hpack/tests.rs, against the RFC's examples and another implementation.
//! Source: RFC 7541.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use httlib_huffman::DecoderSpeed;

use crate::frame::{Code, Fault};

pub(crate) const DAMAGED: Fault = Fault(Code::Compression, "headers can't be decoded");

/// A header's name and value.
pub type Field<'a> = (&'a [u8], &'a [u8]);

/// What each side may have the other remember, unless it is told otherwise.
const TABLE_BYTES_MAX: usize = 4096;

/// The first bits of what a block is made of (§6). What has none of them is a literal that isn't remembered.
const INDEXED: u8 = 0x80;
const REMEMBERED: u8 = 0x40;
const RESIZED: u8 = 0x20;
/// The first bit of a text (§5.2).
const HUFFMAN: u8 = 0x80;

/// What a field counts for, in a table and in a list of headers (§4.1).
pub(crate) fn size((name, value): Field<'_>) -> usize {
    name.len() + value.len() + 32
}

/// Reads the blocks of one connection, in their order.
pub(crate) struct Decoder {
    /// Each a name with its value behind it, and the name's length; the newest first.
    table: VecDeque<(Box<[u8]>, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl Decoder {
    pub(crate) fn new() -> Self {
        Self { table: VecDeque::new(), bytes: 0, bytes_max: TABLE_BYTES_MAX }
    }

    /// Hands over a block's fields; `None` if it is damaged, and with it all that follow.
    pub(crate) fn decode(&mut self, mut block: &[u8], mut take: impl FnMut(Field<'_>)) -> Option<()> {
        while block.first().is_some_and(|first| first & (INDEXED | REMEMBERED | RESIZED) == RESIZED) {
            self.bytes_max = integer(&mut block, 5).filter(|bytes| *bytes <= TABLE_BYTES_MAX)?;
            self.evict();
        }
        let mut text = Vec::new();
        while let Some(&first) = block.first() {
            let index_bits = match first {
                INDEXED.. => {
                    take(self.get(integer(&mut block, 7)?)?);
                    continue;
                }
                REMEMBERED.. => 6,
                RESIZED.. => return None,
                _ => 4,
            };
            text.clear();
            match integer(&mut block, index_bits)? {
                0 => read_text(&mut block, &mut text)?,
                index => text.extend_from_slice(self.get(index)?.0),
            }
            let name_bytes = text.len();
            read_text(&mut block, &mut text)?;
            take(text.split_at(name_bytes));
            if first & REMEMBERED != 0 {
                self.bytes += size(text.split_at(name_bytes));
                self.table.push_front((text[..].into(), name_bytes));
                self.evict();
            }
        }
        Some(())
    }

    fn get(&self, index: usize) -> Option<Field<'_>> {
        let at = index.checked_sub(1)?;
        let remembered = || self.table.get(at - STATIC.len()).map(|(text, name_bytes)| text.split_at(*name_bytes));
        STATIC.get(at).copied().or_else(remembered)
    }

    /// K1.
    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some((text, name_bytes)) = self.table.pop_back()
        {
            self.bytes -= size(text.split_at(name_bytes));
        }
    }
}

/// A number that begins in the low bits of a byte (§5.1). None that is of use takes more than four bytes more.
fn integer(block: &mut &[u8], bits: u8) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut number = usize::from(*block.split_off_first()?) & mask;
    if number < mask {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = block.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

fn read_text(block: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    let is_coded = block.first()? & HUFFMAN != 0;
    let length = integer(block, 7)?;
    let text = block.split_off(..length)?;
    if is_coded {
        return httlib_huffman::decode(text, out, DecoderSpeed::FiveBits).ok();
    }
    out.extend_from_slice(text);
    Some(())
}

/// What nearly every answer has. Clients are asked to remember these and nothing else.
pub(crate) const USUAL: [Field<'static>; 2] = [(b"content-type", b"application/grpc"), (b"grpc-status", b"0")];
/// The other side is asked to remember so many fields, none larger than its share of his table, so that nothing is ever evicted.
const REMEMBERED_MAX: usize = 32;
/// The index of `:status: 200`.
const STATUS_OK: usize = 8;

/// Writes the blocks of one connection, in their order.
pub(crate) struct Encoder {
    /// Whether a field is worth remembering.
    is_usual: fn(Field<'_>) -> bool,
    /// Names and values that the other side remembers, the newest first; `None` once he has made his table smaller.
    table: Option<Vec<[Box<[u8]>; 2]>>,
    /// The next block must say that the table is empty (§4.2).
    is_emptied: bool,
}

impl Encoder {
    pub(crate) fn new(is_usual: fn(Field<'_>) -> bool) -> Self {
        Self { is_usual, table: Some(Vec::new()), is_emptied: false }
    }

    /// The other side remembers so many bytes at most.
    pub(crate) fn limit(&mut self, bytes: usize) {
        if bytes < TABLE_BYTES_MAX {
            (self.table, self.is_emptied) = (None, true);
        }
    }

    /// Adds a block.
    pub(crate) fn encode<'a>(&mut self, fields: impl IntoIterator<Item = Field<'a>>, out: &mut Vec<u8>) {
        out.extend(std::mem::take(&mut self.is_emptied).then_some(RESIZED));
        fields.into_iter().for_each(|field| self.encode_one(field, out));
    }

    fn encode_one(&mut self, field: Field<'_>, out: &mut Vec<u8>) {
        if field == STATIC[STATUS_OK - 1] {
            return out.push(INDEXED | STATUS_OK as u8);
        }
        if let Some(at) = self.table.iter().flatten().position(|[name, value]| (&**name, &**value) == field) {
            return out.push(INDEXED | (STATIC.len() + 1 + at) as u8);
        }
        let is_worth_it = (self.is_usual)(field) && size(field) <= TABLE_BYTES_MAX / REMEMBERED_MAX;
        match self.table.as_mut().filter(|table| is_worth_it && table.len() < REMEMBERED_MAX) {
            Some(table) => {
                table.insert(0, [field.0.into(), field.1.into()]);
                out.push(REMEMBERED);
            }
            None => out.push(0),
        }
        write_text(field.0, out);
        write_text(field.1, out);
    }
}

fn write_text(text: &[u8], out: &mut Vec<u8>) {
    out.push(text.len().min(0x7f) as u8);
    if let Some(mut rest) = text.len().checked_sub(0x7f) {
        while rest > 0x7f {
            out.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        out.push(rest as u8);
    }
    out.extend_from_slice(text);
}

/// Appendix A.
static STATIC: [Field<'static>; 61] = [
    (b":authority", b""),
    (b":method", b"GET"),
    (b":method", b"POST"),
    (b":path", b"/"),
    (b":path", b"/index.html"),
    (b":scheme", b"http"),
    (b":scheme", b"https"),
    (b":status", b"200"),
    (b":status", b"204"),
    (b":status", b"206"),
    (b":status", b"304"),
    (b":status", b"400"),
    (b":status", b"404"),
    (b":status", b"500"),
    (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"),
    (b"accept-language", b""),
    (b"accept-ranges", b""),
    (b"accept", b""),
    (b"access-control-allow-origin", b""),
    (b"age", b""),
    (b"allow", b""),
    (b"authorization", b""),
    (b"cache-control", b""),
    (b"content-disposition", b""),
    (b"content-encoding", b""),
    (b"content-language", b""),
    (b"content-length", b""),
    (b"content-location", b""),
    (b"content-range", b""),
    (b"content-type", b""),
    (b"cookie", b""),
    (b"date", b""),
    (b"etag", b""),
    (b"expect", b""),
    (b"expires", b""),
    (b"from", b""),
    (b"host", b""),
    (b"if-match", b""),
    (b"if-modified-since", b""),
    (b"if-none-match", b""),
    (b"if-range", b""),
    (b"if-unmodified-since", b""),
    (b"last-modified", b""),
    (b"link", b""),
    (b"location", b""),
    (b"max-forwards", b""),
    (b"proxy-authenticate", b""),
    (b"proxy-authorization", b""),
    (b"range", b""),
    (b"referer", b""),
    (b"refresh", b""),
    (b"retry-after", b""),
    (b"server", b""),
    (b"set-cookie", b""),
    (b"strict-transport-security", b""),
    (b"transfer-encoding", b""),
    (b"user-agent", b""),
    (b"vary", b""),
    (b"via", b""),
    (b"www-authenticate", b""),
];
