//! A provider's token, taken apart; and whether it holds, once its signature is found good.
//!
//! No library does this here, for `jsonwebtoken` can't read the header of one that is signed by ES512.
//! Source: RFC 7515 §5.2, RFC 7519 §4.1; OpenID Connect Core 1.0 §3.1.3.7.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::Issuer;
use crate::meta;
use crate::strict::demand;

/// How far a provider's clock may be ahead. A token's end has no such grace.
const EARLY_SECONDS_MAX: f64 = 60.0;

/// A JWT. Anybody may have made it.
pub struct Token<'a> {
    /// What its header says.
    pub header: Header,
    /// The part of its text that is signed.
    pub signed: &'a str,
    /// In base64 for URLs, without padding.
    pub signature: &'a str,
    claims: Value,
}

/// How a token says that it is signed.
#[derive(Deserialize)]
pub struct Header {
    /// Such as `RS256`.
    pub alg: String,
    /// The id of the key.
    pub kid: Option<String>,
    /// Extensions that must be understood; none is.
    crit: Option<IgnoredAny>,
}

fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
    api::raw::read(URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

impl<'a> Token<'a> {
    /// `None` if it isn't one.
    pub fn read(text: &'a str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        Some(Self { header: part(header)?, claims: part(claims)?, signed, signature })
    }

    /// Whom it names as its issuer; empty if nobody.
    pub fn issuer(&self) -> &str {
        meta::text(&self.claims, "/iss")
    }

    /// What it says. The caller has found that a key of `issuer` has signed it; `now` is in seconds since 1970.
    ///
    /// # Errors
    /// Why it doesn't hold for that issuer's audiences at that time.
    pub fn claims(self, issuer: &Issuer, now: i64) -> Result<Value, String> {
        demand(self.header.crit.is_none(), "its header names critical extensions")?;
        demand(self.issuer() == issuer.url, "it is of another issuer")?;
        let meant = &self.claims["aud"];
        let meant = meant.as_array().map_or(std::slice::from_ref(meant), Vec::as_slice);
        demand(issuer.audiences.iter().any(|own| meant.iter().any(|one| one == own)), "it is for another audience")?;
        let second = |claim: &str| self.claims[claim].as_f64().ok_or_else(|| format!("its claim {claim:?} is no time"));
        demand(second("exp")? >= now as f64, "it has expired")?;
        let has_begun = self.claims["nbf"].is_null() || second("nbf")? <= now as f64 + EARLY_SECONDS_MAX;
        demand(has_begun, "it doesn't hold yet")?;
        Ok(self.claims)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn judged(header: &Value, change: &Value) -> Result<(), String> {
        let issuer =
            Issuer { url: "https://id".to_owned(), audiences: vec!["a".into(), "b".into()], ..Issuer::default() };
        let mut claims = json!({"iss": "https://id", "aud": "a", "exp": 1000});
        api::merge::merge_patch(&mut claims, change);
        let [header, claims] = [header, &claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        Token::read(&format!("{header}.{claims}.")).ok_or("no token")?.claims(&issuer, 1000).map(drop)
    }

    #[test]
    fn a_token_holds_for_its_issuers_audiences_from_a_minute_before_its_start_to_its_end() {
        let header = json!({"alg": "ES512"});
        for good in [json!({}), json!({"aud": ["x", "b"]}), json!({"nbf": 1060}), json!({"exp": 1000.5})] {
            assert_eq!(judged(&header, &good), Ok(()), "{good}");
        }
        for (claim, wrong, told) in [
            ("iss", json!(["https://id/", ["https://id"], null]), "issuer"),
            ("aud", json!(["x", [], [["a"]], 7, null]), "audience"),
            ("exp", json!([999, -1]), "expired"),
            ("exp", json!(["2000", null]), "no time"),
            ("nbf", json!([1061, 1e300]), "yet"),
            ("nbf", json!(["0", []]), "no time"),
        ] {
            for wrong in wrong.as_array().expect("a list") {
                let found = judged(&header, &json!({claim: wrong}));
                assert!(found.is_err_and(|why| why.contains(told)), "{claim}: {wrong}");
            }
        }
        let critical = json!({"alg": "ES512", "crit": ["b64"]});
        assert!(judged(&critical, &json!({})).is_err_and(|why| why.contains("critical")));
    }

    #[test]
    fn a_token_has_three_parts() {
        let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256"}"#);
        let are_read = [".e30", ".e30.", ".e30..", ".e30.e30.", ".."]
            .map(|rest| Token::read(&format!("{header}{rest}")).is_some());
        assert_eq!(are_read, [false, true, false, false, false]);
    }
}
