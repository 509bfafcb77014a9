//! URLs as Go reads them, for fields that must hold one.
//!
//! Source: `net/url` Parse.

use std::collections::HashMap;
use std::net::Ipv6Addr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// What is escaped in a path.
const ESCAPED: &AsciiSet = &{
    let (mut escaped, mut kept) = (NON_ALPHANUMERIC.union(AsciiSet::EMPTY), "-_.~$&+,/:;=@".as_bytes());
    while let [first, rest @ ..] = kept {
        (escaped, kept) = (escaped.remove(*first), rest);
    }
    escaped
};

/// The parts of a URL as they were written; those that it lacks are empty.
pub struct Url<'a> {
    /// Without its colon.
    pub scheme: &'a str,
    /// With his password.
    pub user: Option<&'a str>,
    /// With its port.
    pub host: &'a str,
    /// Empty unless a slash begins it, or there is no scheme.
    pub path: &'a str,
    /// Without its question mark.
    pub query: &'a str,
    /// Without its hash.
    pub fragment: &'a str,
}

impl Url<'_> {
    /// Those of its host; an address of IPv6 without its brackets.
    pub(crate) fn name_and_port(&self) -> (&str, &str) {
        let (name, port) = self.host.rsplit_once(':').filter(|_| !self.host.ends_with(']')).unwrap_or((self.host, ""));
        (name.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(name), port)
    }

    /// Its path as it was written, if that needs no more escapes.
    pub(crate) fn escaped_path(&self) -> String {
        if self.path.bytes().all(|byte| byte.is_ascii_graphic() && !br#""<>\^`{|}"#.contains(&byte)) {
            return self.path.to_owned();
        }
        percent_encode(&Vec::from_iter(percent_decode_str(self.path)), ESCAPED).to_string()
    }

    /// The values of each name in its query, but those that are malformed.
    pub(crate) fn parameters(&self) -> HashMap<String, Vec<String>> {
        let mut all = HashMap::<_, Vec<_>>::new();
        let sound = self.query.split('&').filter(|pair| !pair.contains(';') && bad_escape(pair).is_none());
        for (name, value) in sound.flat_map(|pair| form_urlencoded::parse(pair.as_bytes())) {
            all.entry(name.into_owned()).or_default().push(value.into_owned());
        }
        all
    }
}

/// Fails unless a request may name it: it has a scheme, or is an absolute path. Source: `ParseRequestURI`.
pub(crate) fn of_request(text: &str) -> Result<(), String> {
    // A hash begins no fragment there: like a caret it may stand in a path, and not in a host.
    let whole = text.replace('#', "^");
    match whole.strip_prefix('/') {
        _ if text.is_empty() => Err("empty url".to_owned()),
        Some(path) => parse(&format!("/./{path}")).map(drop),
        None if text == "*" || whole.split_once(':').is_some_and(|(scheme, _)| is_scheme(scheme)) => {
            parse(&whole).map(drop)
        }
        None => Err("invalid URI for request".to_owned()),
    }
}

/// A URL with its scheme in small letters, its path escaped, and no empty fragment. Source: `URL.String`.
pub(crate) fn rewritten(text: &str) -> Result<String, String> {
    let url = parse(text)?;
    let text = if url.fragment.is_empty() { text.trim_end_matches('#') } else { text };
    let (place, tail) = text.split_at(text.find(['?', '#']).unwrap_or(text.len()));
    let authority = &place[url.scheme.len()..place.len() - url.path.len()];
    Ok([&url.scheme.to_ascii_lowercase(), authority, &url.escaped_path(), tail].concat())
}

/// Takes a URL apart.
///
/// # Errors
/// Why it is none, in Go's words.
pub fn parse(text: &str) -> Result<Url<'_>, String> {
    let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
    if rest.contains(|c: char| c.is_ascii_control()) {
        return Err("net/url: invalid control character in URL".to_owned());
    }
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (scheme, rest) = rest.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", rest));
    if scheme.is_empty() && rest.split('/').next().is_some_and(|first| first.contains(':')) {
        return Err("first path segment in URL cannot contain colon".to_owned());
    }
    let behind = rest.strip_prefix("//").filter(|behind| !scheme.is_empty() || !behind.starts_with('/'));
    let authority = behind.and_then(|behind| behind.split('/').next()).unwrap_or("");
    let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    let port = port_of(host)?;
    if !port.strip_prefix(':').map_or(port.is_empty(), |port| port.bytes().all(|byte| byte.is_ascii_digit())) {
        return Err(format!("invalid port {port:?} after host"));
    }
    if let Some(stray) = host.matches([' ', '\\', '^', '`', '{', '|', '}']).next() {
        return Err(format!("invalid character {stray:?} in host name"));
    }
    // Only what isn't ASCII may be escaped in a host, and the sign before a zone.
    let hides = |escape: &&str| escape.starts_with(|c| ('0'..'8').contains(&c)) && !escape.starts_with("25");
    let zoneless = host.split_once("%25").filter(|_| host.starts_with('[')).map_or(host, |(address, _)| address);
    if let Some(escape) = zoneless.split('%').skip(1).find(hides) {
        return Err(format!("invalid URL escape \"%{escape:.2}\""));
    }
    let may_be_users = |c: char| c.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(c);
    if user.is_some_and(|user| !user.chars().all(may_be_users)) {
        return Err("net/url: invalid userinfo".to_owned());
    }
    if let Some(escape) = bad_escape(rest).filter(|_| rest.starts_with('/')).or(bad_escape(fragment)) {
        return Err(format!("invalid URL escape \"%{escape:.2}\""));
    }
    let path = match behind {
        Some(behind) => &behind[authority.len()..],
        None if scheme.is_empty() || rest.starts_with('/') => rest,
        None => "",
    };
    Ok(Url { scheme, user, host, path, query, fragment })
}

/// What follows the name of a host, or its address, which stands in brackets if and only if it is of IPv6.
fn port_of(host: &str) -> Result<&str, String> {
    const INVALID: &str = "invalid IP-literal";
    let Some(bracketed) = host.strip_prefix('[').filter(|rest| !rest.contains('[')) else {
        return if host.contains('[') {
            Err(INVALID.to_owned())
        } else {
            Ok(host.rfind(':').map_or("", |at| &host[at..]))
        };
    };
    let (address, port) = bracketed.rsplit_once(']').ok_or("missing ']' in host")?;
    let address = address.split_once("%25").map_or(address, |(address, _zone)| address);
    address.parse::<Ipv6Addr>().map(|_| port).map_err(|_| INVALID.to_owned())
}

/// What follows the first percent sign that no byte follows.
fn bad_escape(text: &str) -> Option<&str> {
    text.split('%').skip(1).find(|escape| escape.bytes().take(2).filter(u8::is_ascii_hexdigit).count() != 2)
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}
