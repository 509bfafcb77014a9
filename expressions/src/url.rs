//! URLs as Go reads them, for fields that must hold one.
//!
//! Source: `net/url` Parse.

/// The parts of a URL as they were written; those that it lacks are empty.
pub struct Url<'a> {
    /// Without its colon.
    pub scheme: &'a str,
    /// With his password.
    pub user: Option<&'a str>,
    /// With its port.
    pub host: &'a str,
    /// Without its question mark.
    pub query: &'a str,
    /// Without its hash.
    pub fragment: &'a str,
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
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or("");
    let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    if let Some((_, port)) = host.rsplit_once(':').filter(|_| !host.ends_with(']'))
        && !port.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Err(format!("invalid port \":{port}\" after host"));
    }
    if let Some(stray) = host.matches([' ', '\\', '^', '`', '{', '|', '}']).next() {
        return Err(format!("invalid character {stray:?} in host name"));
    }
    let is_byte = |escape: &&str| escape.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match rest.split('%').skip(1).find(|escape| rest.starts_with('/') && !is_byte(escape)) {
        Some(escape) => Err(format!("invalid URL escape \"%{escape:.2}\"")),
        None => Ok(Url { scheme, user, host, query, fragment }),
    }
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}
