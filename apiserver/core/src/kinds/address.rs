//! The spellings of an address: those that Kubernetes reads, and the one that it wants.
//!
//! Source: KEP-4858; RFC 5952.

use std::net::IpAddr;

/// An address, though its numbers begin with zeros.
pub(super) fn read(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| {
        let number = |part: &str| part.parse().ok().filter(|_| !part.starts_with('+'));
        let numbers: Vec<u8> = text.split('.').map(number).collect::<Option<_>>()?;
        <[u8; 4]>::try_from(numbers).ok().map(IpAddr::from)
    })
}

/// How an address or a range should be written, if it isn't.
pub(super) fn respelt(text: &str) -> Option<String> {
    let (address, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
    Some(format!("{}{prefix}", read(address)?.to_canonical())).filter(|right| right != text)
}
