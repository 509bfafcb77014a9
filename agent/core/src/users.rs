//! User namespaces: a pod whose root is nobody outside of it.
//!
//! Each such pod has a range of the node's users and groups to itself. Source: KEP-127, kubelet `pkg/kubelet/userns`.

use serde::{Deserialize, Serialize};

/// Users of one pod.
pub const LENGTH: u32 = 65_536;

/// A pod's users and groups: its own number 0 is `first` outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Range {
    /// The first that are its own.
    pub first: u32,
}

impl Range {
    /// The first that nobody has, of those that `/etc/subuid` gives to `kubelet`, or else of all after the node's own users.
    /// `None`: there is none left.
    pub fn free(taken: &[Self], subuid: &str) -> Option<Self> {
        let given = subuid.lines().find_map(|line| {
            let (first, count) = line.strip_prefix("kubelet:")?.split_once(':')?;
            first.parse::<u32>().ok().zip(count.trim().parse::<u32>().ok())
        });
        let (first, count) = given.unwrap_or((LENGTH, u32::MAX));
        let all = (0..count.min(u32::MAX - first) / LENGTH).map(|number| Self { first: first + number * LENGTH });
        all.into_iter().find(|range| range.first >= LENGTH && !taken.contains(range))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_pods_share_users() {
        let mut taken = Vec::new();
        for number in 1..=3 {
            let next = Range::free(&taken, "").expect("users");
            assert_eq!(next.first, number * LENGTH);
            taken.push(next);
        }
        taken.remove(1);
        assert_eq!(Range::free(&taken, ""), Some(Range { first: 2 * LENGTH }));
        let all: Vec<Range> = (0..=u32::MAX / LENGTH).map(|number| Range { first: number * LENGTH }).collect();
        assert_eq!(Range::free(&all, ""), None);
        let given = "other:65536:65536\nkubelet:655360:65536";
        assert_eq!([Range::free(&[], given), Range::free(&all[10..11], given)], [Some(all[10]), None]);
    }
}
