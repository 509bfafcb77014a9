//! When the store's history is dropped.
//!
//! Problem. kube-apiserver drops what was history a period ago, and its periods go by the clock. This server can write more in two of
//!          them than a store has room for; then the store refuses all writes until somebody ends its alarm.
//! Idea.    A period also ends when it has taken a third of the room that it found. History then has about half of what objects leave, at most.
//!
//! Source: kube-apiserver `storage/etcd3/compact.go`.

/// A period may take one part in so many of the room that it found.
const SHARE: i64 = 3;
/// And of the quota in any case: who cleans up a store that is nearly full must be able to list it, page by page.
const SHARE_OF_QUOTA: i64 = 64;

/// What a store says of its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Of objects and their history.
    pub in_use: i64,
    /// 0 or less if it has none, or doesn't tell, as etcd before 3.6.
    pub quota: i64,
}

/// The time since history was last dropped.
#[derive(Debug, Default)]
pub struct Period {
    /// The revision at which it began, up to which history is dropped at its end; `None` of the first.
    pub begun_at: Option<i64>,
    /// The fewest bytes that were seen in use: a store may take its time to free some, and other servers compact too.
    least: Option<i64>,
}

impl Period {
    /// One that begins at a revision.
    #[must_use]
    pub fn at(revision: i64) -> Self {
        Self { begun_at: Some(revision), least: None }
    }

    /// Takes note of the store's space; returns whether the period ends for that, before its time.
    pub fn has_filled(&mut self, Space { in_use, quota }: Space) -> bool {
        let least = *self.least.insert(self.least.unwrap_or(in_use).min(in_use));
        let allowed = (quota.saturating_sub(least) / SHARE).max(quota / SHARE_OF_QUOTA);
        quota > 0 && in_use.saturating_sub(least) > allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUOTA: i64 = 1000;

    /// Overwrites objects of so many bytes, a byte and a revision at a time. Returns the most that were in use, and the shortest
    /// history behind a compaction.
    fn churn(objects: i64, quota: i64) -> (i64, Option<i64>) {
        let (mut period, mut compacted, mut most, mut histories) = (Period::default(), 0, 0, Vec::new());
        for revision in 0..10 * QUOTA {
            let in_use = objects + revision - compacted;
            most = in_use.max(most);
            if period.has_filled(Space { in_use, quota }) {
                compacted = period.begun_at.unwrap_or(0);
                histories.push(revision - compacted);
                period = Period::at(revision);
            }
        }
        (most, histories.into_iter().min())
    }

    #[test]
    fn history_has_about_a_quarter_to_a_half_of_what_objects_leave() {
        for objects in [0, 400, 900] {
            let ((most, shortest), room) = (churn(objects, QUOTA), QUOTA - objects);
            assert!(most <= objects + room * 3 / 5 && shortest >= Some(room / 5), "{objects}: {most}, {shortest:?}");
        }
    }

    #[test]
    fn without_a_quota_periods_go_by_the_clock_alone() {
        assert_eq!([0, -1].map(|quota| churn(0, quota).1), [None; 2]);
    }

    #[test]
    fn a_store_that_is_full_of_objects_keeps_some_history() {
        assert!(churn(QUOTA, QUOTA).1 >= Some(QUOTA / SHARE_OF_QUOTA));
    }
}
