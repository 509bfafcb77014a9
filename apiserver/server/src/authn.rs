//! Who is asking: client certificates, proxies that vouch for others, and static bearer tokens; all tokens are the [`crate::tokens`]'s.
//!
//! A request without any is refused, unless the settings take strangers at its path. Health and the version are answered before this.
//! Source: Kubernetes "Authenticating": a certificate's CN is the user, its
//! O fields are the groups; token file format of `--token-auth-file`.

use std::collections::HashMap;
use std::sync::Arc;

use api::status::Status;
use apiserver_core::authorization::Attributes;
use apiserver_core::request::ResourcePath;
use apiserver_core::user::{CREDENTIAL_ID, User};
use http::header;
use http::request::Parts;
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::app::App;
use crate::certificates::Unproven;
use crate::connections::Place;
use crate::front_proxy::{self, Vouches};
use crate::read::storage_status;

/// The part of a certificate's subject that is its user's uid, 1.3.6.1.4.1.57683.2. Source: `AllowParsingUserUIDFromCertAuth`.
const UID: &[u8] = &[0x2b, 6, 1, 4, 1, 0x83, 0xc2, 0x53, 2];

/// Who sends a request that isn't answered to all.
pub(crate) async fn authenticate(
    app: &Arc<App>,
    certified: Option<User>,
    parts: &Parts,
    wanted: &Attributes<'_>,
    place: Option<&ResourcePath>,
) -> Result<User, Status> {
    let user = proven(app, certified, parts).await?;
    if let Some(connection) = parts.extensions.get::<Arc<Place>>() {
        connection.note(user.as_ref().map(|user| user.name.as_str()));
    }
    if let Some(user) = user {
        return Ok(user);
    }
    // Credentials that fail get their 401, upon which clients fetch new ones.
    let has_tried = token(parts).is_some() || parts.extensions.get::<Unproven>().is_some();
    if !has_tried && app.tokens.believed.takes_strangers(parts.uri.path()) == Some(true) {
        return Ok(User::anonymous());
    }
    let (refusal, nobody) = (Status::unauthorized("Unauthorized"), User::default());
    if let Some(note) = app.audit.as_ref().and_then(|audit| audit.begin(&nobody, None, wanted, parts, place)) {
        Box::pin(note.refuse(&refusal)).await;
    }
    Err(refusal)
}

/// Whom a proxy vouches for, whose certificate the connection has, or whose token the request has.
pub(crate) async fn proven(app: &Arc<App>, certified: Option<User>, parts: &Parts) -> Result<Option<User>, Status> {
    let proxy = parts.extensions.get::<Vouches>().and(app.config.authentication.front_proxy.as_ref());
    let vouched = proxy.and_then(|proxy| front_proxy::user(proxy, &parts.headers));
    match (vouched.or(certified), token(parts)) {
        (None, Some(token)) => Box::pin(app.tokens.user(app, token)).await.map_err(storage_status),
        (known, _) => Ok(known),
    }
}

fn token(parts: &Parts) -> Option<&str> {
    bearer(parts.headers.get(header::AUTHORIZATION)?.to_str().ok()?)
}

/// Tokens that a file gives to users.
pub(crate) struct StaticTokens {
    tokens: HashMap<String, User>,
}

/// A line of the token file that can't be read.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: expected token,user,uid[,\"group,…\"]")]
pub(crate) struct TokenFileError {
    line: usize,
}

impl StaticTokens {
    /// Reads the static tokens; `text` is the file's content, empty if there is none.
    pub(crate) fn new(text: &str) -> Result<Self, TokenFileError> {
        let mut tokens = HashMap::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (token, user) = token_line(line).ok_or(TokenFileError { line: index + 1 })?;
            tokens.insert(token, user);
        }
        Ok(Self { tokens })
    }

    /// The user of a static token; `None` if it is none.
    pub(crate) fn user(&self, token: &str) -> Option<User> {
        self.tokens.get(token).cloned()
    }
}

/// The token in an `Authorization` header.
fn bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// As in Kubernetes, what follows the groups' column says nothing.
fn token_line(line: &str) -> Option<(String, User)> {
    let mut reader = csv::ReaderBuilder::new().has_headers(false).trim(csv::Trim::All).from_reader(line.as_bytes());
    let columns = reader.records().next()?.ok()?;
    let (token, name, uid) = (columns.get(0)?, columns.get(1)?, columns.get(2)?);
    let groups = columns.get(3).unwrap_or("");
    // A quotation mark that doesn't begin its column, as behind a blank, would be part of a name.
    if token.is_empty() || name.is_empty() || groups.contains('"') {
        return None;
    }
    let groups = groups.split(',').map(str::trim).filter(|group| !group.is_empty()).map(str::to_owned);
    Some((token.to_owned(), User::authenticated(name, groups).with_uid(uid)))
}

/// The user whom a client's certificate names; `None` if it names nobody. Of several common names Go takes the last.
pub(crate) fn certificate_user(der: &[u8]) -> Option<User> {
    let (_, cert) = X509Certificate::from_der(der).ok()?;
    let subject = cert.subject();
    let name = subject.iter_common_name().last()?.as_str().ok().filter(|name| !name.is_empty())?;
    let groups = subject.iter_organization().filter_map(|o| o.as_str().ok()).map(str::to_owned);
    let uids: Vec<_> = subject.iter_attributes().filter(|part| part.attr_type().as_bytes() == UID).collect();
    let uid = match uids[..] {
        [] => "",
        [uid] => uid.as_str().ok().filter(|uid| !uid.is_empty())?,
        _ => return None,
    };
    let mut user = User::authenticated(name, groups).with_uid(uid);
    let print = format!("{:x}", Sha256::digest(der));
    user.extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("X509SHA256={print}")]);
    Some(user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_name_users() {
        let tokens = StaticTokens::new("# admins\ns3cret,alice,u1,\"ops,dev\"\n\n").expect("valid file");
        let token = bearer("Bearer s3cret ").expect("a token");
        let alice = tokens.user(token).expect("known token");
        assert_eq!(alice.name, "alice");
        assert_eq!(alice.groups, ["ops", "dev", "system:authenticated"]);
        assert!(tokens.user("other").is_none());
        assert!(bearer("Basic s3cret").is_none());
    }

    #[test]
    fn columns_are_those_of_csv() {
        let tokens = StaticTokens::new("\"t\",\"Doe, Jo\",u1,ops,system:masters").expect("valid file");
        let jo = tokens.user("t").expect("known token");
        assert_eq!(jo.name, "Doe, Jo");
        assert_eq!(jo.groups, ["ops", "system:authenticated"]);
        assert!(StaticTokens::new("t,jo,u1, \"ops,dev\"").is_err());
    }

    #[test]
    fn a_broken_line_is_named() {
        let error = StaticTokens::new("a,b,c\nonly-a-token\n").err().expect("refused");
        assert_eq!(error.to_string(), "line 2: expected token,user,uid[,\"group,…\"]");
    }
}
