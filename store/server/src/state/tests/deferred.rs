//! Changes that RocksDB wasn't given yet.

use super::*;

/// Changes that RocksDB has.
fn written(member: &Member) -> usize {
    let disk = member.state.disk();
    disk.db.iterator_cf(disk.family(disk::RECORDS), rocksdb::IteratorMode::Start).count()
}

/// W1.
#[test]
fn whoever_looks_finds_all_that_was_applied() {
    let looks: [fn(&Disk, Revision) -> bool; 7] = [
        |disk, at| disk.stored_value(at).is_ok(),
        |disk, at| disk.each(&[at], &mut |_, _| {}).is_ok(),
        |disk, at| disk.records(at, at.main).count() == 1,
        |disk, at| disk.has_change(at).is_ok_and(|has| has),
        |disk, at| disk.applied().is_ok_and(|(index, _)| index.cast_signed() == at.main - 1),
        |disk, _| disk.flush().is_ok(),
        |disk, _| disk.write(WriteBatch::default()).is_ok(),
    ];
    let mut member = Member::new();
    for (before, look) in looks.into_iter().enumerate() {
        let at = member.run(&Asker::Nobody, put("k")).changes[0].at;
        assert_eq!(written(&member), before);
        assert!(look(&member.state.disk(), at) && written(&member) == before + 1, "look {before}");
    }
}

/// S1. RocksDB flushes what it has when it is closed, as it may at any time.
#[test]
fn a_crash_leaves_the_state_of_some_applied_index() {
    let mut member = Member::new();
    (0..200).for_each(|_| _ = member.run(&Asker::Nobody, put("k")));
    assert_eq!(written(&member), 128, "no more gather");
    member.run(&Asker::Nobody, Request::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 }));
    member.run(&Asker::Nobody, put("lost"));
    drop(member.state);
    let state = State::open(&member.dir.path().join("state")).expect("opened");
    assert_eq!((state.applied().expect("read").0, state.revision()), (201, 201));
    assert_eq!((state.read().key_count(), state.read().lease_ttl(7)), (1, Some(60)));
}

/// W2. One write meets a handle that only reads; the database itself would take the next.
#[test]
fn nothing_is_written_behind_a_write_that_failed() {
    let swap = |member: &mut Member, db| {
        let disk = Arc::get_mut(&mut member.state.current.get_mut().disk).expect("nobody else has it");
        std::mem::replace(&mut disk.db, db)
    };
    let mut member = Member::new();
    member.run(&Asker::Nobody, put("lost"));
    let (options, path) = (rocksdb::Options::default(), member.state.disk().db.path().to_owned());
    let families = rocksdb::DB::list_cf(&options, &path).expect("listed");
    let refusing = rocksdb::DB::open_cf_for_read_only(&options, &path, families, false).expect("opened");
    let healthy = swap(&mut member, refusing);
    assert!(member.state.applied().is_err() && member.state.damage().is_some());
    swap(&mut member, healthy);
    member.run(&Asker::Nobody, put("behind"));
    assert!(member.state.flush().is_err());
    assert_eq!(written(&member), 0);
}
