//! What is dropped, and that nobody misses it.

use super::*;

#[test]
fn who_answers_many_heartbeats_late_is_sent_his_entries_once_a_tick() {
    let mut cluster = Cluster::elected(3);
    cluster.crash(3);
    cluster.replica(1).propose(b"a".to_vec()).expect("a leader");
    cluster.settle();
    cluster.replica(1).unreachable(3);
    let (msg_type, term) = (MessageType::MsgHeartbeatResponse, cluster.replica(1).term());
    let late = Message { msg_type, term, from: 3, to: 1, ..Message::default() };
    let mut surplus = Surplus::default();
    let mut appends = |cluster: &mut Cluster| {
        surplus.tick();
        for _ in 0..100 {
            if !surplus.drops(cluster.replica(1), &late) {
                cluster.replica(1).receive(late.clone());
            }
        }
        cluster.act(1, true);
        cluster.wire.drain(..).filter(|message| message.msg_type == MessageType::MsgAppend).count()
    };
    // The first isn't an append again.
    assert_eq!([appends(&mut cluster), appends(&mut cluster)], [2, 1]);
    let confirming = Message { context: cluster.replica(1).read_index().into(), ..late.clone() };
    assert!(surplus.drops(cluster.replica(1), &late) && !surplus.drops(cluster.replica(1), &confirming));
}

#[test]
fn a_member_whose_state_stands_still_takes_no_entries_until_its_log_is_cut() {
    let data = bytes::Bytes::from(vec![0; 1 << 20]);
    let entries =
        Vec::from_iter((1..=1025).map(|index| Entry { index, term: 1, data: data.clone(), ..Entry::default() }));
    let mut log = Log::new(0, 0, ConfState::from((vec![1, 2, 3], vec![])));
    log.append(&entries);
    let (mut replica, mut surplus) = (Replica::new(2, 1, timing(2), 0, log), Surplus::default());
    let empty = Message { msg_type: MessageType::MsgAppend, ..Message::default() };
    let append = Message { entries: entries[..1].to_vec().into(), ..empty.clone() };
    assert!(surplus.drops(&replica, &append) && !surplus.drops(&replica, &empty));
    let heartbeat = Message { msg_type: MessageType::MsgHeartbeat, ..Message::default() };
    assert_eq!([(); 2].map(|()| surplus.drops(&replica, &heartbeat)), [false, true]);
    replica.compact_log(500);
    assert!(!surplus.drops(&replica, &append) && !surplus.drops(&replica, &heartbeat));
}
