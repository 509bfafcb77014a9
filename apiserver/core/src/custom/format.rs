//! Formats of strings. Source: kube-openapi `pkg/validation/strfmt`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use api::names;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Span, SpanRelativeTo};

use crate::pattern;

/// A duration as Go writes it, or with days and weeks.
pub(crate) fn duration(text: &str) -> Option<SignedDuration> {
    if text == "0" {
        return Some(SignedDuration::ZERO);
    }
    text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
}

/// Whether a text has a format. Every text has those that only say how it is shown, and those that are unknown.
pub(super) fn holds(format: &str, text: &str) -> bool {
    let is_like = |like: &str| pattern::compile(&format!("(?i)^(?:{like})$")).is_ok_and(|regex| regex.is_match(text));
    match format {
        "date-time" | "datetime" => api::time::parse(text).is_ok(),
        "date" => text.parse::<jiff::civil::Date>().is_ok(),
        "duration" => duration(text).is_some(),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => text.split_once('/').is_some_and(|(ip, bits)| {
            matches!((ip.parse(), bits.parse::<u8>()), (Ok(IpAddr::V4(_)), Ok(..=32)) | (Ok(IpAddr::V6(_)), Ok(..=128)))
        }),
        "byte" => STANDARD.decode(text).is_ok(),
        "k8s-short-name" => names::dns1123_label(text).is_empty(),
        "k8s-long-name" => names::dns1123_subdomain(text).is_empty(),
        "hostname" => names::dns1123_subdomain(&text.replace(char::is_alphabetic, "a")).is_empty(),
        "uuid" | "uuid3" | "uuid4" | "uuid5" => is_like("[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}"),
        "mac" => is_like(r"[0-9a-f]{2}([:-][0-9a-f]{2}){5,19}|[0-9a-f]{4}(\.[0-9a-f]{4}){2,9}"),
        "email" => is_like(r".+@[^@\s]+"),
        "uri" => is_like("(/|[a-z][a-z0-9+.-]*:).*"),
        "hexcolor" => is_like("#?([0-9a-f]{3}){1,2}"),
        "bsonobjectid" => is_like("[0-9a-f]{24}"),
        _ => true,
    }
}
