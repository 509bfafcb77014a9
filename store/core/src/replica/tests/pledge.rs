//! What a leader says when its own disk is the first to have an entry.

use super::*;

/// The leader has synced a command, and nobody has heard of it; returns to whom that is pledged.
fn sync_at_leader(cluster: &mut Cluster) -> Vec<u64> {
    cluster.replica(1).propose(b"a".to_vec()).expect("a leader");
    cluster.act(1, true);
    let committed = cluster.replica(1).committed();
    let mut pledged = Vec::from_iter(cluster.wire.iter().filter(|sent| sent.commit > committed).map(|sent| sent.to));
    pledged.sort_unstable();
    pledged
}

/// Member 3 is to be a learner.
fn demoting() -> Cluster {
    let mut cluster = Cluster::elected(3);
    let change = ConfChange { change_type: ConfChangeType::AddLearnerNode, node_id: 3, ..ConfChange::default() };
    cluster.replica(1).propose_members(&change).expect("a leader");
    cluster
}

#[test]
fn a_follower_applies_once_its_own_disk_has_it_and_is_not_told_again() {
    let mut cluster = Cluster::elected(3);
    assert_eq!(sync_at_leader(&mut cluster), [2, 3]);
    assert_eq!([cluster.deliver(2), cluster.deliver(2)], [[], []]);
    assert_eq!(cluster.commands(2), [""; 0], "A2");
    cluster.act(2, true);
    assert_eq!((cluster.commands(2).len(), cluster.commands(1).len()), (1, 0));
    assert_eq!(cluster.deliver(1), []);
    assert_eq!(cluster.commands(1), ["a"]);
}

#[test]
fn a_heartbeat_makes_up_for_a_lost_pledge() {
    let mut cluster = Cluster::elected(3);
    sync_at_leader(&mut cluster);
    cluster.wire.retain(|message| !is_notice(message));
    cluster.settle();
    cluster.replica(1).tick();
    cluster.settle();
    assert_eq!(cluster.commands(2), ["a"]);
}

/// L1, L2.
#[test]
fn nothing_is_pledged_among_five_or_while_members_change() {
    assert_eq!(sync_at_leader(&mut Cluster::elected(5)), [0; 0]);
    assert_eq!(sync_at_leader(&mut demoting()), [0; 0]);
}

/// L2.
#[test]
fn a_learner_hears_only_of_what_is_committed_also_by_a_reads_index() {
    let mut cluster = demoting();
    cluster.settle();
    assert_eq!(sync_at_leader(&mut cluster), [2]);
    cluster.wire.retain(|message| message.to == 3);
    cluster.replica(3).read_index();
    while cluster.commands(1).is_empty() {
        assert_eq!(cluster.commands(3), [""; 0]);
        let to = cluster.wire[0].to;
        cluster.deliver(to);
        cluster.act(to, true);
    }
    cluster.settle();
    assert_eq!(cluster.commands(3), ["a"]);
}

/// L3.
#[test]
fn a_read_waits_for_what_a_follower_may_have_answered() {
    let mut cluster = Cluster::elected(3);
    sync_at_leader(&mut cluster);
    let (_, last) = cluster.replica(1).log_range();
    cluster.replica(1).read_index();
    assert_eq!(cluster.replica(1).image().reads[0].index, last);
    cluster.replica(3).read_index();
    cluster.act(3, false);
    cluster.deliver(1);
    assert_eq!(
        cluster.wire.back().map(|sent| (sent.msg_type, sent.index)),
        Some((MessageType::MsgReadIndexResp, last))
    );
}
