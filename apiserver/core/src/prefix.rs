//! What all keys of a cluster begin with in the store, which others may share.
//!
//! Within the server every key begins with [`USUAL`]. Only at the store's edge does it become a *place*, which begins with the prefix
//! that the server was told.
//!
//! Source: kube-apiserver's `--etcd-prefix`.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// That of keys; and of places, unless another is named.
pub const USUAL: &str = "/registry";

/// Such as `/registry` or `/tenants/a`: a slash before it, and none behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prefix(Arc<str>);

impl Prefix {
    /// Where a key lies; the end of a range of keys becomes that of their places.
    #[must_use]
    pub fn place(&self, key: &str) -> String {
        [&self.0, key.strip_prefix(USUAL).unwrap_or(key)].concat()
    }

    /// The key that lies at one of its places.
    #[must_use]
    pub fn key(&self, place: &str) -> String {
        [USUAL, place.strip_prefix(&*self.0).unwrap_or(place)].concat()
    }

    /// Whether a place can be of both.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let [one, other] = [self, other].map(|prefix| format!("{prefix}/"));
        one.starts_with(&other) || other.starts_with(&one)
    }
}

impl Default for Prefix {
    fn default() -> Self {
        Self(USUAL.into())
    }
}

/// As for kube-apiserver, `a//b/` means `/a/b`.
impl FromStr for Prefix {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = Vec::from_iter(text.split('/').filter(|part| !part.is_empty()));
        if parts.is_empty() || parts.iter().any(|part| matches!(*part, "." | "..")) {
            return Err("a prefix is a path such as /registry, without . and ..");
        }
        Ok(Self(format!("/{}", parts.join("/")).into()))
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Prefix {
        text.parse().expect("a prefix")
    }

    #[test]
    fn keys_and_the_ends_of_their_ranges_move_together() {
        let (keys, prefix) = (["/registry/", "/registry/core/pods/a/registry", "/registry0"], of("a//b/"));
        let places = keys.map(|key| prefix.place(key));
        assert_eq!(places, ["/a/b/", "/a/b/core/pods/a/registry", "/a/b0"]);
        assert_eq!(places.map(|place| prefix.key(&place)), keys);
        assert!(["", "/", "/a/.."].iter().all(|text| text.parse::<Prefix>().is_err()));
    }

    #[test]
    fn one_overlaps_those_above_and_below_it() {
        let overlaps = |text| of("/a/b").overlaps(&of(text));
        assert_eq!(["/a", "/a/b", "/a/b/c", "/a/bc", "/b"].map(overlaps), [true, true, true, false, false]);
    }
}
