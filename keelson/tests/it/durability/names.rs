//! Values stay in the log's segments, which the state gives a second name. A power cut may undo any name whose folder wasn't synced.

use std::collections::HashMap;

use super::Members;
use super::trace::{calls, is_segment};

/// Enough for the log to be cut several times.
const MIB: usize = 48;

/// Of each segment that has lost its first name: whether its second was on the disk by then.
fn outliving(trace: &str) -> Vec<bool> {
    let (mut seconds, mut found) = (HashMap::new(), Vec::new());
    for (call, _) in calls(trace).iter().filter(|(call, _)| call.contains(") = 0 <")) {
        let paths: Vec<&str> = call.split('"').skip(1).step_by(2).collect();
        match (call.split('(').next(), paths.as_slice()) {
            (Some("linkat"), [first, second]) if is_segment(first) => {
                let folder = second.rsplit_once('/').expect("a folder").0;
                seconds.insert(first.to_string(), (format!("<{folder}>"), false));
            }
            (Some("fsync"), []) => {
                seconds.values_mut().for_each(|(folder, is_synced)| *is_synced |= call.contains(&*folder))
            }
            (Some("unlink" | "unlinkat"), [first]) => {
                found.extend(seconds.remove(*first).map(|(_, is_synced)| is_synced))
            }
            _ => {}
        }
    }
    found
}

async fn outliving_a_load(more: &[&str]) -> Vec<bool> {
    let members = Members::start(1, &[&["-e", "trace=linkat,fsync,?unlink,unlinkat"], more].concat());
    let mut client = members.client(0).await;
    for number in 0..16 * MIB {
        client.put(number.to_string(), vec![b'v'; 64 << 10], None).await.expect("written");
    }
    let found = outliving(&members.ended()[0]);
    assert!(!found.is_empty(), "the log wasn't cut");
    found
}

/// L1 of `state/values`.
#[tokio::test]
async fn a_segment_leaves_the_log_only_when_its_second_name_is_on_the_disk() {
    assert!(!outliving_a_load(&[]).await.contains(&false));
    // The same with an `fsync` that does nothing: all is noticed.
    assert!(!outliving_a_load(&["-e", "inject=fsync:retval=0"]).await.contains(&true));
}
