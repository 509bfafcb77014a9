//! EventRateLimit: buckets of tokens for Events, so that no component fills the store with them.
//!
//! A bucket is kept as the time at which it is full again. As in Kubernetes each limit takes its token, also if another has none.
//! Source: `plugin/pkg/admission/eventratelimit`.

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use api::status::{Status, aggregate};
use lru::LruCache;
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::{meta, strict};

/// Buckets of a limit, unless that is said.
const BUCKETS: NonZeroUsize = NonZeroUsize::new(4096).expect("more than nothing");
/// What tells an Event's source and object apart.
const PARTS: [&str; 7] = [
    "/source/component",
    "/source/host",
    "/involvedObject/kind",
    "/involvedObject/namespace",
    "/involvedObject/name",
    "/involvedObject/uid",
    "/involvedObject/apiVersion",
];

/// The limits, each with its buckets by the digests of whose they are. Who hasn't been heard of for the longest gets a full one.
#[derive(Debug)]
pub struct EventRates(Vec<(Limit, LruCache<[u8; 32], Duration>)>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Configuration {
    limits: Vec<Limit>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Limit {
    #[serde(rename = "type")]
    per: Per,
    qps: NonZeroU32,
    burst: NonZeroU32,
    #[serde(default)]
    cache_size: usize,
}

/// Who has a bucket.
#[derive(Debug, Clone, Copy, Deserialize)]
enum Per {
    Server,
    Namespace,
    User,
    SourceAndObject,
}

impl EventRates {
    pub(super) fn read(told: &Value) -> Result<Self, String> {
        let Configuration { limits } = strict::read("Configuration", told)?;
        strict::demand(!limits.is_empty(), "limits: one at least is needed")?;
        let with_buckets = |limit: Limit| {
            let buckets = LruCache::sparse(NonZeroUsize::new(limit.cache_size).unwrap_or(BUCKETS));
            (limit, buckets)
        };
        Ok(Self(limits.into_iter().map(with_buckets).collect()))
    }

    /// Takes the tokens for a user's write of an Event; `now` is counted from any moment, and never goes back.
    ///
    /// # Errors
    /// 429.
    pub fn take(&mut self, now: Duration, user: &str, event: &Value) -> Result<(), Status> {
        let mut reached = Vec::new();
        for (Limit { per, qps, burst, .. }, buckets) in &mut self.0 {
            let key = match per {
                Per::Server => String::new(),
                Per::Namespace => meta::namespace(event).to_owned(),
                Per::User => user.to_owned(),
                Per::SourceAndObject => PARTS.map(|part| meta::text(event, part)).concat(),
            };
            let full_at = buckets.get_or_insert_mut(Sha256::digest(&key).into(), || now);
            let each = Duration::from_secs(1) / qps.get();
            match now.max(*full_at) + each {
                later if later <= now + each * burst.get() => *full_at = later,
                _ => reached.push(format!("limit reached on type {per:?} for key {key:.1024}")),
            }
        }
        if reached.is_empty() {
            return Ok(());
        }
        Err(Status::too_many_requests(format!("Too many requests: {}", aggregate(&reached)), 0))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Whether each is taken of so many milliseconds and users.
    fn taken<const N: usize>(limits: Value, writes: [(u64, &str); N]) -> [bool; N] {
        let mut rates = EventRates::read(&json!({"kind": "Configuration", "limits": limits})).expect("limits");
        writes.map(|(millis, user)| rates.take(Duration::from_millis(millis), user, &Value::Null).is_ok())
    }

    #[test]
    fn a_bucket_fills_at_its_rate_and_no_further_than_its_burst() {
        let limits = json!([{"type": "Server", "qps": 10, "burst": 2}]);
        let writes = [0, 0, 0, 99, 100, 100, 9000, 9000, 9000].map(|millis| (millis, "a"));
        assert_eq!(taken(limits, writes), [true, true, false, false, true, false, true, true, false]);
    }

    #[test]
    fn who_is_forgotten_has_a_full_bucket() {
        let limits = json!([{"type": "User", "qps": 1, "burst": 1, "cacheSize": 2}]);
        let writes = ["a", "b", "a", "c", "a", "b"].map(|user| (0, user));
        assert_eq!(taken(limits, writes), [true, true, false, true, false, true]);
    }

    #[test]
    fn a_write_that_one_limit_refuses_counts_for_the_others() {
        let limits = json!([{"type": "User", "qps": 1, "burst": 1}, {"type": "Server", "qps": 1, "burst": 2}]);
        assert_eq!(taken(limits, ["a", "a", "b"].map(|user| (0, user))), [true, false, false]);
    }
}
