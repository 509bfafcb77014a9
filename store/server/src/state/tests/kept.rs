//! The hash of what a compaction keeps.

use super::*;
use crate::state::Slice;

/// Of a key that is written again and again, and a few others at the seams between slices: the hash, and how many slices it took.
fn compared(is_collected: bool) -> (store_core::divergence::Hash, usize) {
    const PUTS: i64 = 40_000;
    let mut member = Member::new();
    for revision in 2..=PUTS {
        let key = if (16_000..16_004).contains(&revision) { revision.to_string() } else { "again".to_owned() };
        member.run(&Asker::Member, Request::Put(PutRequest { key: key.into(), ..PutRequest::default() }));
    }
    member.run(&Asker::Member, Request::Compact(CompactionRequest { revision: PUTS, physical: false }));
    while is_collected && member.state.collect().expect("collected") {}
    let (mut kept, mut slices) = (Kept::of((0, PUTS)), 1);
    loop {
        match member.state.read_kept(kept).expect("read") {
            Slice::More(more) => (kept, slices) = (more, slices + 1),
            Slice::Done { hash, .. } => return (hash, slices),
            Slice::Overtaken => panic!("there was one compaction"),
        }
    }
}

/// Whoever applies waits for a slice, also while it finds nothing but tombstones.
#[test]
fn what_was_collected_is_passed_in_slices_and_makes_no_difference() {
    let ((before, _), (after, slices)) = (compared(false), compared(true));
    assert_eq!((after, slices), (before, 3));
}
