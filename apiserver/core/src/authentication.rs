//! An `AuthenticationConfiguration`: which providers of identities are believed, and who is let in without credentials.
//!
//! Source: KEP-3331, KEP-4633; apiserver `pkg/apis/apiserver/validation/validation.go`.

mod claims;
mod distributed;
#[cfg(test)]
mod tests;
mod token;

use expressions::url;
use serde::Deserialize;
use serde_json::Value;

use self::claims::{ClaimRule, Mappings, UserRule};
pub use self::distributed::Source;
pub use self::token::{Header, Token};
use crate::strict::{self, demand};
use crate::user::User;

/// As in Kubernetes.
const PROVIDERS_MAX: usize = 64;

/// What such a file says.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Configuration {
    /// Providers of identities, each with another issuer.
    pub jwt: Vec<Authenticator>,
    /// `None`: health and the version are open to all, and nothing else is.
    pub anonymous: Option<Anonymous>,
}

/// Where somebody without credentials is `system:anonymous`, and may do what roles allow him.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Anonymous {
    enabled: bool,
    conditions: Vec<Condition>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    path: String,
}

/// An OpenID Connect provider, and what the claims of its tokens make of a user. Fetching keys and checking signatures is the
/// shell's work.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Authenticator {
    /// Who makes the tokens, and for whom.
    pub issuer: Issuer,
    claim_validation_rules: Vec<ClaimRule>,
    claim_mappings: Mappings,
    user_validation_rules: Vec<UserRule>,
}

/// Who makes tokens, and for whom.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Issuer {
    /// As its tokens name it.
    pub url: String,
    #[serde(rename = "discoveryURL")]
    discovery_url: String,
    /// CAs of its certificate, PEM; empty: the system's.
    pub certificate_authority: String,
    /// A token must be meant for one of these.
    pub audiences: Vec<String>,
    audience_match_policy: String,
}

impl Configuration {
    /// Reads a file. `own_issuers` are those of service accounts, which no provider may be.
    ///
    /// # Errors
    /// The place of the first fault, and the fault.
    pub fn read(file: &Value, own_issuers: &[String]) -> Result<Self, String> {
        let read: Self = strict::read("AuthenticationConfiguration", file)?;
        demand(read.jwt.len() <= PROVIDERS_MAX, &format!("jwt: there may be {PROVIDERS_MAX} at most"))?;
        strict::each("jwt", &read.jwt, |one, earlier| {
            let url = &one.issuer.url;
            demand(!own_issuers.contains(url), ".issuer.url: is that of service accounts")?;
            demand(earlier.iter().all(|other| other.issuer.url != *url), ".issuer.url: is named twice")?;
            one.issuer.check()?;
            strict::each(".claimValidationRules", &one.claim_validation_rules, |rule, _| rule.check())?;
            one.claim_mappings.check(&one.claim_validation_rules)?;
            strict::each(".userValidationRules", &one.user_validation_rules, |rule, _| rule.check())
        })?;
        let is_at_odds = |anonymous: &Anonymous| !anonymous.enabled && !anonymous.conditions.is_empty();
        demand(!read.anonymous.as_ref().is_some_and(is_at_odds), "anonymous.conditions: need enabled: true")?;
        Ok(read)
    }
}

impl Anonymous {
    /// Whether he is let in at a path.
    pub fn is_taken_at(&self, path: &str) -> bool {
        self.enabled && (self.conditions.is_empty() || self.conditions.iter().any(|condition| condition.path == path))
    }
}

impl Authenticator {
    /// The claim that has a user's groups and who is to be asked for it, if a token only refers to it.
    ///
    /// # Errors
    /// If it refers to nobody.
    pub fn groups_elsewhere(&self, claims: &Value) -> Result<Option<(&str, Source)>, String> {
        let claim = self.claim_mappings.groups_claim();
        Ok(distributed::source(claim, claims)?.map(|source| (claim, source)))
    }

    /// The user that a token is about. Its signature, issuer, times and audience were checked.
    ///
    /// # Errors
    /// Why it is about nobody.
    pub fn user(&self, claims: &Value) -> Result<User, String> {
        let user = self.claim_mappings.user(claims, &self.claim_validation_rules)?;
        // They see the provider's word alone, without the group that all are given.
        UserRule::hold(&self.user_validation_rules, &user)?;
        Ok(User { uid: user.uid, extra: user.extra, ..User::authenticated(&user.name, user.groups) })
    }
}

impl Issuer {
    /// One who speaks for this one about a claim; he is trusted by the same CAs, and must mean the same audiences.
    ///
    /// # Errors
    /// If his URL is none that an issuer may have.
    pub fn another(&self, url: &str) -> Result<Self, String> {
        let another = Self { url: url.to_owned(), discovery_url: String::new(), ..self.clone() };
        another.check().map(|()| another)
    }

    /// Where it says where its keys are. Source: OpenID Connect Discovery 1.0 §4.
    pub fn discovery(&self) -> String {
        match self.discovery_url.as_str() {
            "" => format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/')),
            told => told.to_owned(),
        }
    }

    fn check(&self) -> Result<(), String> {
        for (field, text) in [("url", &self.url), ("discoveryURL", &self.discovery())] {
            let url = url::parse(text).map_err(|why| format!(".issuer.{field}: {why}"))?;
            let is_plain =
                url.scheme == "https" && url.user.is_none() && url.query.is_empty() && url.fragment.is_empty();
            demand(is_plain, &format!(".issuer.{field}: {text:?} is no https URL without a user, query or fragment"))?;
        }
        let authority = &self.certificate_authority;
        let is_pem = authority.is_empty() || authority.contains("-----BEGIN CERTIFICATE-----");
        demand(is_pem, ".issuer.certificateAuthority: must be certificates in PEM, not a file's name")?;
        let are_named = !self.audiences.is_empty() && !self.audiences.iter().any(String::is_empty);
        demand(are_named, ".issuer.audiences: one is needed, and none may be empty")?;
        let policy = self.audience_match_policy.as_str();
        let is_known = policy == "MatchAny" || (policy.is_empty() && self.audiences.len() == 1);
        demand(is_known, ".issuer.audienceMatchPolicy: must be MatchAny; with one audience it may be left out")
    }
}
