//! Names in paths.
//!
//! Many are anybody's text: an owner's, a target's. The client takes them as they are, so that `n/proxy/x` would ask a node with a
//! controller's rights, and `?watch=true` keep a worker for good. A role's own name may have a blank, too.

use std::fmt::Debug;

use kube::Api;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use crate::execute::ExecuteError;

/// Text as it may stand in a path or a query.
pub(crate) fn escaped(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// `None` if no object can be called so.
pub(crate) fn segment(name: &str) -> Option<String> {
    (!name.is_empty() && api::names::path_segment(name).is_empty()).then(|| escaped(name))
}

/// The path of an object in a collection.
pub(crate) fn below(collection: &str, name: &str) -> Result<String, ExecuteError> {
    let segment = segment(name).ok_or_else(|| ExecuteError::Name(name.to_owned()))?;
    Ok(format!("{collection}/{segment}"))
}

/// The object of a name, if there is one.
pub(crate) async fn find<K: Clone + DeserializeOwned + Debug>(api: &Api<K>, name: &str) -> kube::Result<Option<K>> {
    match segment(name) {
        Some(segment) => api.get_opt(&segment).await,
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_step_of_a_path_and_no_more() {
        let path = |name| below("/api/v1/nodes", name).ok();
        assert_eq!(path("a-b.c").as_deref(), Some("/api/v1/nodes/a-b.c"));
        assert_eq!(path("?watch=true #").as_deref(), Some("/api/v1/nodes/%3Fwatch%3Dtrue%20%23"));
        assert_eq!(["", ".", "..", "n/proxy/x", "n%2Fproxy"].map(path), [const { None }; 5]);
    }
}
