//! Messages field by field, without a copy of anything.
//!
//! Source: Protocol Buffers, "Encoding".

use super::Error;

/// A field of a message.
pub(super) struct Field<'a> {
    pub(super) tag: u64,
    pub(super) value: Value<'a>,
}

pub(super) enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    Fixed,
}

/// What a message's bytes begin with.
pub(super) enum Next<'a> {
    /// A field, and what is behind it.
    Field(Field<'a>, &'a [u8]),
    /// Nothing, or the beginning of a field that lacks at least so many bytes.
    Missing(usize),
}

#[inline(always)]
#[allow(clippy::inline_always, reason = "as a call it was half of what an event costs a client")]
pub(super) fn next(bytes: &[u8]) -> Result<Next<'_>, Unreadable> {
    let Some((key, rest)) = varint(bytes)? else { return Ok(Next::Missing(1)) };
    let (value, rest) = match key & 7 {
        0 => match varint(rest)? {
            Some((number, rest)) => (Value::Number(number), rest),
            None => return Ok(Next::Missing(1)),
        },
        2 => {
            let Some((length, rest)) = varint(rest)? else { return Ok(Next::Missing(1)) };
            let length = usize::try_from(length).map_err(|_| Unreadable)?;
            if rest.len() < length {
                return Ok(Next::Missing(length - rest.len()));
            }
            let (value, rest) = rest.split_at(length);
            (Value::Bytes(value), rest)
        }
        other => {
            let length = fixed_bytes(other)?;
            if rest.len() < length {
                return Ok(Next::Missing(length - rest.len()));
            }
            (Value::Fixed, &rest[length..])
        }
    };
    Ok(Next::Field(Field { tag: key >> 3, value }, rest))
}

/// How long the first field is in all, if it has this tag, holds bytes, and has said how many.
#[inline]
pub(super) fn extent(bytes: &[u8], tag: u64) -> Option<usize> {
    let (_, rest) = varint(bytes).ok()?.filter(|(key, _)| *key == (tag << 3 | 2))?;
    let (length, rest) = varint(rest).ok()??;
    usize::try_from(length).ok()?.checked_add(bytes.len() - rest.len())
}

/// etcd's messages have no such fields. Beside the usual kinds these would make a table of jumps, which is slower than two comparisons.
#[cold]
#[inline(never)]
fn fixed_bytes(wire_type: u64) -> Result<usize, Unreadable> {
    match wire_type {
        1 => Ok(8),
        5 => Ok(4),
        _ => Err(Unreadable),
    }
}

/// Bytes are no message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unreadable;

impl From<Unreadable> for Error {
    fn from(_: Unreadable) -> Self {
        Self::Wrong("an answer can't be decoded")
    }
}

/// A number and what is behind it; nothing if its end didn't come.
#[inline]
fn varint(bytes: &[u8]) -> Result<Option<(u64, &[u8])>, Unreadable> {
    match bytes {
        // Most numbers are small.
        [low @ ..0x80, rest @ ..] => Ok(Some((u64::from(*low), rest))),
        [low, high @ ..0x80, rest @ ..] => Ok(Some((u64::from(low & 0x7f) | u64::from(*high) << 7, rest))),
        _ => long_varint(bytes),
    }
}

fn long_varint(bytes: &[u8]) -> Result<Option<(u64, &[u8])>, Unreadable> {
    let mut number = 0;
    for (at, byte) in bytes.iter().take(10).enumerate() {
        number |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return Ok(Some((number, &bytes[at + 1..])));
        }
    }
    if bytes.len() < 10 { Ok(None) } else { Err(Unreadable) }
}

/// A message that is all there, field by field.
#[inline]
pub(super) fn whole<'a>(mut bytes: &'a [u8], mut each: impl FnMut(Field<'a>)) -> Result<(), Unreadable> {
    while !bytes.is_empty() {
        let Next::Field(field, rest) = next(bytes)? else { return Err(Unreadable) };
        each(field);
        bytes = rest;
    }
    Ok(())
}
