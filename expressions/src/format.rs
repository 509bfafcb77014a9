//! Formats of strings, as lax and as strict as Kubernetes has them. Source: kube-openapi `pkg/validation/strfmt`.

use std::net::Ipv6Addr;
use std::sync::LazyLock;

use api::names;

use crate::pattern::is_like;
use crate::{duration, url};

/// What is wrong with a text that should have one of the formats that expressions name. Source: apiserver `pkg/cel/library/format.go`.
pub(crate) fn faults(named: &str, text: &str) -> Vec<String> {
    let unless = |holds: bool, why: &str| Vec::from_iter((!holds).then(|| why.to_owned()));
    if let Some(whole) = named.strip_suffix("Prefix") {
        // It may end in a dash, and what stands before that isn't looked at.
        let stem = text.strip_suffix('-').and_then(|stem| stem.get(..stem.len().checked_sub(1)?));
        return faults(whole, &stem.map_or_else(|| text.to_owned(), |stem| format!("{stem}a")));
    }
    match named {
        "dns1123Label" => names::dns1123_label(text),
        "dns1123Subdomain" => names::dns1123_subdomain(text),
        "dns1035Label" => names::dns1035_label(text),
        "qualifiedName" => names::qualified_name(text),
        "labelValue" => names::label_value(text),
        "uri" => Vec::from_iter(url::of_request(text).err().map(|why| format!("parse {text:?}: {why}"))),
        "uuid" => unless(is_uuid(text, ".*"), "does not match the UUID format"),
        "byte" => unless(is_base64(text), "invalid base64"),
        "date" => unless(is_date(text), "invalid date"),
        _ => unless(is_time(text), "invalid datetime"),
    }
}

/// What tells whether a text has a format of schemas, if that is known.
pub fn test(format: &str) -> Option<fn(&str) -> bool> {
    Some(match format.replace('-', "").as_str() {
        "datetime" => is_time,
        "date" => is_date,
        "duration" => |text| duration::parse(text).is_some(),
        "ipv4" => |text| text.contains('.') && address_bits(text).is_some(),
        "ipv6" => |text| address_bits(text) == Some(128),
        "cidr" => |text| {
            text.split_once('/').is_some_and(|(ip, bits)| octet(bits).is_some() && octet(bits) <= address_bits(ip))
        },
        "byte" => is_base64,
        "k8sshortname" => |text| names::dns1123_label(text).is_empty(),
        "k8slongname" => |text| names::dns1123_subdomain(text).is_empty(),
        "hostname" => is_host,
        "uuid" => |text| is_uuid(text, ".*"),
        "uuid3" => |text| is_uuid(text, ".{12}3.*"),
        "uuid4" => |text| is_uuid(text, ".{12}4...[89abAB].*"),
        "uuid5" => |text| is_uuid(text, ".{12}5...[89abAB].*"),
        "mac" => is_mac,
        "email" => is_email,
        "uri" => |text| url::of_request(text).is_ok(),
        "hexcolor" => |text| is_like(text, "#?([0-9a-fA-F]{3}){1,2}"),
        "rgbcolor" => is_color,
        "bsonobjectid" => |text| is_like(text, "[0-9a-fA-F]{24}"),
        "isbn" => |text| is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10,
        "isbn13" => is_isbn13,
        "creditcard" => is_card,
        "ssn" => |text| is_like(text, r"\d{3}[- ]\d\d[- ]\d{4}"),
        "password" => |_| true,
        _ => return None,
    })
}

fn is_base64(text: &str) -> bool {
    text.len().is_multiple_of(4) && is_like(text, "[A-Za-z0-9+/]+={0,2}")
}

fn is_date(text: &str) -> bool {
    text.split('-').map(str::len).eq([4, 2, 2]) && text.parse::<jiff::civil::Date>().is_ok()
}

fn is_time(text: &str) -> bool {
    let clock = r"([01]\d|2[0-3])(:[0-5]\d){2}(.\d+)?([zZ]|[+-]\d\d:\d\d)";
    // What follows a second `T` isn't looked at.
    let mut parts = text.split(['T', 't']);
    parts.next().is_some_and(is_date) && parts.next().is_some_and(|time| is_like(time, clock))
}

/// It may have zeros before it.
fn octet(text: &str) -> Option<u8> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

fn address_bits(text: &str) -> Option<u8> {
    let is_short = text.split('.').map(|part| octet(part).is_some()).eq([true; 4]);
    if is_short { Some(32) } else { text.parse::<Ipv6Addr>().ok().map(|_| 128) }
}

/// The last of several labels is a word; an only one may have a dash in second place alone.
fn is_host(text: &str) -> bool {
    let like = r"@-?@*|(@(-*@)*\.)+\pL{2,}".replace('@', r"(\d|\pL|\pS)");
    text.len() <= 255 && text.split('.').all(|label| label.len() <= 63) && is_like(text, &like)
}

fn is_uuid(text: &str, digits: &str) -> bool {
    is_like(text, "(?i)[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}") && is_like(&text.replace('-', ""), digits)
}

fn is_mac(text: &str) -> bool {
    let shape = text.replace(|c: char| c.is_ascii_hexdigit(), "0");
    matches!(shape.matches('0').count(), 12 | 16 | 40) && is_like(&shape, r"00(:00)+|00(-00)+|0000(\.0000)+")
}

fn is_color(text: &str) -> bool {
    let is_share = |part: &str| octet(part).is_some_and(|share| share.to_string() == part);
    let shares = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')'));
    shares.is_some_and(|all| all.split(',').map(str::trim).map(is_share).eq([true; 3]))
}

/// The sum of a number's digits, each weighed by its place from the right; `X` is ten.
fn checksum(number: &str, weigh: fn(u32, u32) -> u32) -> u32 {
    number.chars().rev().zip(0..).map(|(digit, place)| weigh(digit.to_digit(10).unwrap_or(10), place)).sum()
}

const ISBN_GAPS: [char; 6] = ['-', ' ', '\t', '\n', '\x0c', '\r'];

fn is_isbn10(text: &str) -> bool {
    let number = text.replace(ISBN_GAPS, "");
    is_like(&number, r"\d{9}[0-9X]") && checksum(&number, |digit, place| digit * (place + 1)).is_multiple_of(11)
}

fn is_isbn13(text: &str) -> bool {
    let number = text.replace(ISBN_GAPS, "");
    is_like(&number, r"\d{13}") && checksum(&number, |digit, place| digit * (1 + place % 2 * 2)).is_multiple_of(10)
}

/// One address, perhaps with a name before it or a comment behind it. Source: RFC 5322 §3.4.
fn is_email(text: &str) -> bool {
    const ATOM: &str = r#"[^\x00-\x20\x7f@()<>\[\]:;,."\\]+"#;
    static MAILBOX: LazyLock<String> = LazyLock::new(|| {
        let address = format!(r#"({ATOM}(\.{ATOM})*|".+")@({ATOM}(\.{ATOM})*|\[[0-9a-fA-F.:]+\])"#);
        format!(r#"[ \t]*({address}|([^<>@,"]|".*")*<{address}>)[ \t]*(\(.*\)[ \t]*)?"#)
    });
    is_like(text, &MAILBOX)
}

/// A known issuer's, by Luhn's check.
fn is_card(text: &str) -> bool {
    let number = text.replace(|c: char| !c.is_ascii_digit(), "");
    let weigh = |digit, place| if place % 2 == 1 { digit * 2 % 10 + digit / 5 } else { digit };
    let issued =
        r"4\d{12}(\d{3})?|5[1-5]\d{14}|6(011|5\d\d)\d{12}|3[47]\d{13}|3(0[0-5]|[68]\d)\d{11}|(2131|1800|35\d{3})\d{11}";
    is_like(&number, issued) && checksum(&number, weigh).is_multiple_of(10)
}
