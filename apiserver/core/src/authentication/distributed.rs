//! Claims that a token only refers to: a provider leaves out a list of groups that is too long, and says where it is.
//!
//! Source: OpenID Connect Core 1.0 §5.6.2.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// Who answers with a signed token that has a claim.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Source {
    /// His URL.
    pub endpoint: String,
    /// What he is to be shown; it may be empty.
    pub access_token: String,
}

/// Where a claim is; `None` if the token has it itself, or names nobody to ask.
pub(super) fn source(claim: &str, claims: &Value) -> Result<Option<Source>, String> {
    let is_wanted = !claim.is_empty() && claims.get(claim).is_none();
    let Some(names) = claims.get("_claim_names").filter(|_| is_wanted) else { return Ok(None) };
    // Not in serde's words, which would put an access token into the log.
    let names = BTreeMap::<String, String>::deserialize(names).map_err(|_| "_claim_names: is no map of names")?;
    let sources = BTreeMap::<String, Source>::deserialize(&claims["_claim_sources"]);
    let mut sources = sources.map_err(|_| "_claim_sources: is no map of sources")?;
    let Some(name) = names.get(claim) else { return Ok(None) };
    let source = sources.remove(name).ok_or_else(|| format!("_claim_sources: has no {name:?}"))?;
    Ok(Some(source).filter(|source| !source.endpoint.is_empty()))
}
