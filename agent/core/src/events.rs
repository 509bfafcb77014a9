//! How many events one object may have: 25 at once, then one in five minutes.
//!
//! A container that fails again and again, or a pod with a thousand of them, would otherwise fill the store and take the
//! room of others' events. Source: client-go `tools/record` `EventSourceObjectSpamFilter`.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

/// Events at once.
const BURST: i32 = 25;
/// Until there may be one more.
const AGAIN: SignedDuration = SignedDuration::from_secs(300);

/// What one object may still have.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    /// When all of it is there again.
    whole_at: Timestamp,
}

impl Default for Allowance {
    /// All of it.
    fn default() -> Self {
        Self { whole_at: Timestamp::MIN }
    }
}

impl Allowance {
    /// Takes one event's part; `false`: there is none, and the event is to be left out.
    pub fn take(&mut self, now: Timestamp) -> bool {
        let whole_at = self.whole_at.max(now);
        if whole_at.duration_since(now) > AGAIN * (BURST - 1) {
            return false;
        }
        self.whole_at = whole_at.checked_add(AGAIN).unwrap_or(Timestamp::MAX);
        true
    }
}

/// How kubelet's messages call a pod: `NAME_NAMESPACE(UID)`.
pub fn pod_name(pod: &Pod) -> String {
    let [name, namespace, uid] = [&pod.metadata.name, &pod.metadata.namespace, &pod.metadata.uid]
        .map(|part| part.as_deref().unwrap_or_default());
    format!("{name}_{namespace}({uid})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_has_25_events_at_once_and_one_more_in_five_minutes() {
        let mut allowance = Allowance::default();
        let at = |seconds: i64| Timestamp::from_second(1_000_000 + seconds).expect("a time");
        let mut taken = |seconds, tries: usize| (0..tries).filter(|_| allowance.take(at(seconds))).count();
        assert_eq!(taken(0, 100), 25);
        assert_eq!(taken(299, 1), 0);
        assert_eq!(taken(300, 5), 1);
        assert_eq!(taken(1_200, 5), 3);
        assert_eq!(taken(1_000_000, 100), 25, "never more than at first");
    }
}
