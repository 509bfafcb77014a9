//! Quantities and URLs. The library's quantities overflow, and its URLs are the WHATWG's, which mends what Go leaves alone.
//!
//! Source: apiserver `pkg/cel/library/{quantity,urls}.go`.

use std::sync::Arc;

use api::quantity::Decimal;
use kube_cel::cel::Value as Cel;
use kube_cel::cel::objects::Opaque;
use percent_encoding::percent_decode_str;

use super::Answer;
use crate::url::{self, Url};

#[derive(Debug, PartialEq, Eq)]
struct Quantity(Decimal);

#[derive(Debug, Eq)]
struct Link {
    text: Arc<String>,
    /// As Go would write it, which may be read as another: `/%2f ` becomes `//%20`.
    rewritten: String,
}

impl PartialEq for Link {
    fn eq(&self, other: &Self) -> bool {
        self.rewritten == other.rewritten
    }
}

impl Opaque for Quantity {
    fn runtime_type_name(&self) -> &'static str {
        "kubernetes.Quantity"
    }
}

impl Opaque for Link {
    fn runtime_type_name(&self) -> &'static str {
        "kubernetes.URL"
    }
}

fn amount(value: &Cel) -> Option<Decimal> {
    let Cel::Opaque(opaque) = value else { return None };
    opaque.downcast_ref().map(|Quantity(amount)| *amount)
}

fn link(value: &Cel) -> Option<&Link> {
    if let Cel::Opaque(opaque) = value { opaque.downcast_ref() } else { None }
}

/// The length of a URL, which equal ones share; 0 of anything else.
pub(crate) fn bytes(value: &Cel) -> usize {
    link(value).map_or(0, |link| link.rewritten.len())
}

pub(super) fn of_quantities(name: &str, args: &[Cel]) -> Answer {
    let made = |amount| Cel::Opaque(Arc::new(Quantity(amount)));
    let one = match (name, args) {
        ("isQuantity", [Cel::String(text)]) => return Some(Ok(text.parse::<Decimal>().is_ok().into())),
        ("quantity", [Cel::String(text)]) => return Some(text.parse().map(made).map_err(|error| error.to_string())),
        _ => amount(args.first()?)?,
    };
    let too_long = || "a quantity may have 38 digits".to_owned();
    Some(match (name, &args[1..]) {
        ("sign", []) => Ok(one.sign().into()),
        ("isInteger", []) => Ok(one.as_integer().is_some().into()),
        ("asInteger", []) => one.as_integer().map(Cel::Int).ok_or_else(|| "cannot convert value to integer".to_owned()),
        ("asApproximateFloat", []) => Ok(one.as_float().into()),
        ("isGreaterThan", [other]) => Ok((one > amount(other)?).into()),
        ("isLessThan", [other]) => Ok((one < amount(other)?).into()),
        ("compareTo", [other]) => Ok((one.cmp(&amount(other)?) as i64).into()),
        ("add" | "sub", [other]) => {
            let other = if let Cel::Int(whole) = other { (*whole).into() } else { amount(other)? };
            if name == "add" { one.checked_add(other) } else { one.checked_sub(other) }.map(made).ok_or_else(too_long)
        }
        _ => return None,
    })
}

pub(super) fn of_urls(name: &str, args: &[Cel]) -> Answer {
    Some(match (name, args) {
        ("isURL", [Cel::String(text)]) => Ok(url::of_request(text).is_ok().into()),
        ("url", [Cel::String(text)]) => url::of_request(text)
            .and_then(|()| url::rewritten(text))
            .map(|rewritten| Cel::Opaque(Arc::new(Link { text: text.clone(), rewritten })))
            .map_err(|why| format!("URL parse error during conversion from string: parse \"{text:.256}\": {why:.256}")),
        ("getScheme" | "getHost" | "getHostname" | "getPort" | "getEscapedPath" | "getQuery", [of]) => {
            url::parse(&link(of)?.text).map(|url| part(name, &url))
        }
        _ => return None,
    })
}

fn part(function: &str, url: &Url<'_>) -> Cel {
    let ((name, port), decoded) =
        (url.name_and_port(), |text| percent_decode_str(text).decode_utf8_lossy().into_owned());
    match function {
        "getScheme" => url.scheme.to_ascii_lowercase().into(),
        "getHost" => decoded(url.host).into(),
        "getHostname" => decoded(name).into(),
        "getPort" => port.into(),
        "getEscapedPath" => url.escaped_path().into(),
        _ => url.parameters().into(),
    }
}
