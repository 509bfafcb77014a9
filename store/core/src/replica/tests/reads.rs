//! Who is asked before a read is given its index.

use super::*;

#[test]
fn a_read_waits_for_a_majority() {
    let mut cluster = Cluster::elected(3);
    cluster.replica(1).propose(b"a".to_vec()).expect("a leader");
    cluster.settle();
    let first = cluster.replica(1).read_index();
    assert!(cluster.replica(1).poll().is_some_and(|step| step.reads.is_empty()), "alone it can't know");
    let second = cluster.replica(1).read_index();
    assert_ne!(first, second, "A4");
}

/// Whoever comes while others are on their way to an index is asked for as soon as they have it, not at the next tick.
#[test]
fn a_reader_that_comes_meanwhile_is_next() {
    let mut cluster = Cluster::elected(3);
    cluster.replica(1).propose(b"a".to_vec()).expect("a leader");
    cluster.settle();
    let mut reads = Reads::default();
    reads.wait('a');
    assert!(reads.is_due(cluster.replica(2)));
    reads.ask(0, cluster.replica(2), |_| true);
    reads.wait('b');
    reads.ask(0, cluster.replica(2), |_| true);
    assert!(!reads.is_due(cluster.replica(2)), "one at a time");
    cluster.settle();
    let index = cluster.replica(2).committed();
    let confirmed: Vec<_> =
        cluster.members[1].answered.iter().map(|context| ReadState { index, request_ctx: context.clone() }).collect();
    reads.confirm(&confirmed);
    assert_eq!(reads.ready(index), ['a']);
    assert!(reads.is_due(cluster.replica(2)));
    reads.ask(0, cluster.replica(2), |_| true);
    assert!(!reads.is_due(cluster.replica(2)));
}

#[test]
fn readers_who_have_given_up_are_not_kept_for_a_state_that_hangs() {
    let (mut cluster, mut reads) = (Cluster::elected(3), Reads::default());
    for reader in 0..1000 {
        reads.wait(reader);
        reads.ask(0, cluster.replica(2), |other| [0, reader].contains(other));
        cluster.settle();
        let request_ctx = cluster.members[1].answered.last().expect("an index").clone();
        reads.confirm(&[ReadState { index: 1, request_ctx }]);
    }
    let ready = reads.ready(1);
    assert!(ready.len() < 100 && ready.contains(&0) && ready.contains(&999), "{ready:?}");
}

/// A new leader drops the reads that come before it has committed an entry of its term; whoever asks as soon as he
/// knows of one is answered without waiting for any tick.
#[test]
fn reads_are_asked_for_once_a_new_leader_can_answer() {
    let mut cluster = Cluster::elected(3);
    cluster.replica(1).transfer_to(2);
    let (mut early, mut late) = ([const { None }; 3], [const { None }; 3]);
    for _ in 0..1000 {
        for id in 1..=3 {
            let replica = cluster.replica(id);
            let (at, elected) = (id as usize - 1, replica.term() == 2 && replica.leader() == 2);
            let asked = if replica.indexes_reads() { &mut late[at] } else { &mut early[at] };
            if elected && asked.is_none() {
                *asked = Some(replica.read_index());
            }
            cluster.act(id, true);
        }
        let Some(message) = cluster.wire.pop_front() else { break };
        cluster.replica(message.to).receive(message);
    }
    let answered = |cluster: &Cluster, at: usize, read: &Option<Vec<u8>>| {
        read.as_ref().map(|context| cluster.members[at].answered.contains(context))
    };
    assert_eq!(answered(&cluster, 1, &early[1]), Some(false), "the new leader's own");
    for (at, read) in late.iter().enumerate() {
        assert_eq!(answered(&cluster, at, read), Some(true), "member {}", at + 1);
    }
}

/// Has a member ask for an index, whatever its disk is at.
fn ask(cluster: &mut Cluster, id: u64) -> Vec<u8> {
    let context = cluster.replica(id).read_index();
    cluster.act(id, false);
    context
}

#[test]
fn a_follower_and_its_leader_are_enough_among_three() {
    let mut cluster = Cluster::elected(3);
    cluster.replica(1).propose(b"a".to_vec()).expect("a leader");
    cluster.act(1, false);
    assert_eq!(cluster.deliver(2), [], "its disk is at work");
    let context = ask(&mut cluster, 2);
    assert_eq!(cluster.deliver(1), [(MessageType::MsgReadIndexResp, 2)]);
    cluster.deliver(2);
    assert_eq!(cluster.member(2).answered, [context]);
}

/// R1.
#[test]
fn among_five_others_are_asked() {
    let mut cluster = Cluster::elected(5);
    ask(&mut cluster, 2);
    assert_eq!(cluster.deliver(1).iter().map(|(kind, _)| *kind).collect::<Vec<_>>(), [MessageType::MsgHeartbeat; 4]);
}

/// R1.
#[test]
fn a_learner_confirms_nothing() {
    let mut cluster = Cluster::elected(3);
    let change = ConfChange { change_type: ConfChangeType::AddLearnerNode, node_id: 3, ..ConfChange::default() };
    cluster.replica(1).propose_members(&change).expect("a leader");
    cluster.settle();
    ask(&mut cluster, 3);
    assert_eq!(cluster.deliver(1).iter().map(|(kind, _)| *kind).collect::<Vec<_>>(), [MessageType::MsgHeartbeat; 2]);
}

/// R1: it doesn't know yet what those before it committed.
#[test]
fn a_leader_that_has_committed_nothing_confirms_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.replica(1).campaign();
    while !cluster.replica(1).is_leader() {
        cluster.act(1, true);
        cluster.deliver(2);
        cluster.act(2, true);
        cluster.deliver(1);
    }
    cluster.act(1, true);
    cluster.deliver(2);
    ask(&mut cluster, 2);
    assert!(cluster.wire.iter().any(|message| message.msg_type == MessageType::MsgReadIndex));
    assert_eq!(cluster.deliver(1), []);
}
