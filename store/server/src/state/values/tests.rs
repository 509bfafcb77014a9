//! A state beside its log, in files.

use prost::Message as _;
use raft::eraftpb::{ConfState, Entry};
use store_core::errors::RequestError;
use store_core::mvcc::Values as _;
use store_core::wire::command::Request;
use store_core::wire::{Command, CompactionRequest, PutRequest, RangeRequest};
use tempfile::TempDir;

use super::*;
use crate::state::{Kept, State, StateError};
use crate::wal::{self, Wal};

const MEMBER: u64 = 7;
/// Of a value: three dozen fill a segment.
const LARGE: usize = 1 << 20;

struct Member {
    dir: TempDir,
    state: State,
    wal: Wal,
    index: u64,
}

fn value(number: u64, bytes: usize) -> Bytes {
    number.to_be_bytes().into_iter().chain((8..).map(|at: usize| (at * 7) as u8)).take(bytes).collect::<Vec<_>>().into()
}

impl Member {
    fn open(dir: TempDir) -> Self {
        let state = State::open(&dir.path().join("state")).expect("opened");
        let applied = state.applied().expect("read");
        let log = dir.path().join("log");
        let (wal, entries) = wal::open(&log, applied, ConfState::from((vec![MEMBER], vec![]))).expect("opened");
        state.follow_log(log, MEMBER);
        // What the state lost is applied again.
        let again: Vec<Entry> = entries.entries().filter(|entry| entry.index > applied.0).cloned().collect();
        let index = again.last().map_or(applied.0, |entry| entry.index);
        state.apply(&again, |_| false).expect("applied");
        Self { dir, state, wal, index }
    }

    fn new() -> Self {
        Self::open(tempfile::tempdir().expect("a folder"))
    }

    /// What is left when its process is killed.
    fn crashed(self) -> TempDir {
        let Self { dir, state, wal, .. } = self;
        drop((state, wal));
        dir
    }

    fn run(&mut self, request: Request) {
        self.index += 1;
        let data = Command { request: Some(request), ..Command::default() }.encode_to_vec().into();
        let entry = Entry { index: self.index, term: 1, data, ..Entry::default() };
        self.wal.push(std::slice::from_ref(&entry), None);
        self.state.placed(self.wal.flush(true).expect("written"));
        let done = self.state.apply(&[entry], |_| true).expect("applied").pop().expect("of one entry").done;
        done.expect("a command").answer.expect("made");
    }

    fn put(&mut self, key: u64, number: u64, bytes: usize) {
        let (key, value) = (format!("key{key:04}").into(), value(number, bytes));
        self.run(Request::Put(PutRequest { key, value, ..PutRequest::default() }));
    }

    /// All keys, with the numbers of their values.
    fn check(&self, expected: &[(u64, u64, usize)]) {
        let all = RangeRequest { key: "a".into(), range_end: "z".into(), ..RangeRequest::default() };
        let (answer, _) = self.state.range(&all, |_| Ok(()), |_| Ok(())).expect("read");
        let keys: Vec<String> = expected.iter().map(|(key, ..)| format!("key{key:04}")).collect();
        assert!(answer.kvs.iter().map(|kv| &kv.key[..]).eq(keys.iter().map(String::as_bytes)));
        for (kv, (key, number, bytes)) in answer.kvs.iter().zip(expected) {
            assert!(kv.value == value(*number, *bytes), "key {key}");
            // As alone, and by who waits for nothing, if he gets it.
            let alone = RangeRequest { key: kv.key.clone(), ..RangeRequest::default() };
            assert_eq!(self.state.range(&alone, |_| Ok(()), |_| Ok(())).expect("read").0.kvs[0], *kv);
            if let Some(answer) = self.state.one_at_once(&alone, |_| Ok(())) {
                assert_eq!(answer.expect("read").0.kvs[0], *kv);
            }
        }
    }

    /// Segments that the state has a name for.
    fn segments(&self) -> Vec<PathBuf> {
        let files = std::fs::read_dir(self.state.disk().generation.path()).expect("a folder").flatten();
        let mut paths: Vec<PathBuf> =
            files.map(|file| file.path()).filter(|path| path.extension() == Some(ENDING.as_ref())).collect();
        paths.sort();
        paths
    }

    /// Flips a bit of a value in the first segment, and returns that.
    fn damage(&self, number: u64) -> PathBuf {
        let segment = self.segments().remove(0);
        let mut bytes = std::fs::read(&segment).expect("read");
        let place = bytes.windows(8).position(|window| window == number.to_be_bytes()).expect("the value is there");
        bytes[place + 50] ^= 1;
        std::fs::write(&segment, bytes).expect("written");
        segment
    }

    fn collect(&self) {
        while self.state.collect().expect("collected") {}
        self.state.flush().expect("flushed");
    }
}

/// The values are read wherever they are: in memory, in the log's segment, small ones in the database.
#[test]
fn values_stay_in_the_log_and_are_found_after_a_restart() {
    let mut member = Member::new();
    let written: Vec<(u64, u64, usize)> =
        (0..300).map(|key| (key, key, [10, 300, 3000, 40_000][key as usize % 4])).collect();
    written.iter().for_each(|(key, number, bytes)| member.put(*key, *number, *bytes));
    member.check(&written);
    member.state.flush().expect("flushed");
    let large: u64 =
        written.iter().filter(|(.., bytes)| *bytes >= STAYS_BYTES_MIN).map(|(.., bytes)| *bytes as u64).sum();
    assert_eq!(member.state.disk().values.bytes(), large);
    let member = Member::open(member.crashed());
    member.check(&written);
    member.state.read_values().expect("all are there");
}

/// L1: what a crash takes from the database is made again from the log; a segment that nothing names then goes.
#[test]
fn a_crash_before_a_flush_loses_no_value() {
    let mut member = Member::new();
    (0..5).for_each(|key| member.put(key, key, 3000));
    member.state.flush().expect("flushed");
    let dir = member.crashed();
    let mut member = Member::open(dir);
    (5..10).for_each(|key| member.put(key, key, 3000));
    assert_eq!(member.segments().len(), 2);
    let state = member.dir.path().join("state");
    // RocksDB writes what it has in memory when it is closed in order: a copy made before is what a kill leaves.
    let killed = tempfile::tempdir().expect("a folder");
    let mut copy = std::process::Command::new("cp");
    copy.arg("-a").args([&state, &member.dir.path().join("log")]).arg(killed.path());
    assert!(copy.status().expect("run").success());
    let killed = Member::open(killed);
    killed.check(&(0..10).map(|key| (key, key, 3000)).collect::<Vec<_>>());
    assert_eq!(killed.segments().len(), 1, "the second one's values are in the database now");
}

/// Once compaction has left few of a segment's values, they move, and its space is free after the next flush.
#[test]
fn what_compaction_leaves_moves_into_the_database() {
    let mut member = Member::new();
    member.put(0, 1000, LARGE);
    // Of the first segment only that one will be left, of the second all.
    (1..60).for_each(|number| member.put(1 + number % 20, number, LARGE));
    assert_eq!(member.segments().len(), 2);
    member.run(Request::Compact(CompactionRequest { revision: 60, physical: false }));
    let before = member.segments();
    while member.state.collect().expect("collected") {}
    assert_eq!(member.segments(), before, "L1: records on disk name both until they are flushed");
    member.state.flush().expect("flushed");
    assert_eq!(member.segments(), before[1..]);
    let left: Vec<_> = [(0, 1000, LARGE)].into_iter().chain((40..60).map(|n| (1 + n % 20, n, LARGE))).collect();
    member.check(&left);
    let member = Member::open(member.crashed());
    member.check(&left);
    member.collect();
    assert_eq!(member.segments(), before[1..]);
}

#[test]
fn many_small_values_keep_no_space_that_a_few_large_ones_had() {
    let mut member = Member::new();
    for number in 1..=40 {
        member.put(0, number, LARGE);
        [2 * number, 2 * number + 1].into_iter().for_each(|key| member.put(key, key, 300));
    }
    let before = member.segments();
    member.run(Request::Compact(CompactionRequest { revision: 121, physical: false }));
    member.collect();
    assert_eq!(member.segments(), before[1..]);
    member.check(&Vec::from_iter([(0, 40, LARGE)].into_iter().chain((2..82).map(|key| (key, key, 300)))));
}

/// Each time most of what it was found with is left.
#[test]
fn a_segment_goes_though_it_loses_its_values_between_restarts() {
    let mut member = Member::new();
    (0..40).for_each(|key| member.put(key, key, LARGE));
    let (before, mut revision) = (member.segments(), 41);
    for keys in [0..14, 14..21, 21..25, 25..28] {
        for key in keys {
            member.put(key, key, 10);
            revision += 1;
        }
        member.run(Request::Compact(CompactionRequest { revision, physical: false }));
        member.collect();
        member = Member::open(member.crashed());
    }
    assert_eq!(member.segments(), before[1..]);
    member.check(&Vec::from_iter((0..40).map(|key| (key, key, if key < 28 { 10 } else { LARGE }))));
}

/// As after a kill between a collection and the moving of what it left: the segment is found with all that it has.
#[test]
fn a_segment_that_is_found_three_times_as_large_as_its_values_goes() {
    let mut member = Member::new();
    (0..40).for_each(|key| member.put(key, key, LARGE));
    let (before, mut revision) = (member.segments(), 41);
    // Never half of what it was found with; ten values are left of 32 MiB.
    for keys in [0..14, 14..22] {
        for key in keys {
            member.put(key, key, 10);
            revision += 1;
        }
        member.run(Request::Compact(CompactionRequest { revision, physical: false }));
        member.collect();
        member = Member::open(member.crashed());
    }
    member.collect();
    assert_eq!(member.segments(), before[1..]);
}

/// Each flush is noted by RocksDB in some KiB.
#[test]
fn what_the_database_notes_of_itself_is_bounded() {
    let mut member = Member::new();
    for number in 0..200 {
        member.put(0, number, 10);
        member.state.flush().expect("flushed");
    }
    let files = std::fs::read_dir(member.state.disk().generation.path()).expect("a folder").flatten();
    let notes = files.filter(|file| file.file_name().to_string_lossy().starts_with("LOG"));
    let bytes: u64 = notes.map(|file| file.metadata().expect("a file").len()).sum();
    assert!(bytes < 1 << 20, "{bytes} bytes");
}

/// A copy of the state has all that it needs.
#[test]
fn a_copy_has_the_values() {
    let mut member = Member::new();
    (0..10).for_each(|key| member.put(key, key, 3000));
    let dir = tempfile::tempdir_in(member.dir.path()).expect("a folder");
    let copy = dir.path().join("state");
    std::fs::create_dir(&copy).expect("made");
    member.state.copy_to(&copy.join("1")).map(drop).unwrap_or_else(|error| panic!("{error}"));
    (0..10).for_each(|key| member.put(key, 100 + key, 3000));
    let copy = State::open(&copy).expect("opened");
    let found: Vec<Bytes> = (2..12).map(|main| copy.disk().value(Revision { main, sub: 0 }).expect("there")).collect();
    assert!(found.into_iter().eq((0..10).map(|number| value(number, 3000))));
}

/// Members compare what lies on their disks: what is in memory as well says nothing of that.
#[test]
fn hashes_are_of_what_is_on_disk() {
    let mut member = Member::new();
    (0..10).for_each(|key| member.put(key, key, 3000));
    member.run(Request::Compact(CompactionRequest { revision: 11, physical: false }));
    let read = |member: &Member| member.state.read_kept(Kept::of((0, 11))).map(drop);
    read(&member).expect("as it was written");
    let whole = member.state.hash_kv(0).expect("as it was written");
    member.damage(4);
    assert!(matches!(read(&member), Err(StateError::Unreadable(why)) if why.contains("checksum")));
    assert!(member.state.hash_kv(0).is_err(), "{whole:?}");
}

/// Nobody must be sent to empty a folder that is sound.
#[test]
fn what_the_system_refuses_is_told_in_its_words_and_not_as_damage() {
    let mut member = Member::new();
    member.put(0, 0, 3000);
    member.run(Request::Compact(CompactionRequest { revision: 2, physical: false }));
    let segment = member.segments().remove(0);
    std::fs::remove_file(&segment).and_then(|()| std::os::unix::fs::symlink(&segment, &segment)).expect("a loop");
    let told = member.state.read_kept(Kept::of((0, 2))).map(drop).expect_err("it can't be opened").to_string();
    assert!(told.contains("Too many levels of symbolic links") && !told.contains("damaged"), "{told}");
}

/// L2, and a segment that somebody deleted.
#[test]
fn what_is_damaged_or_gone_is_told() {
    let mut member = Member::new();
    (0..10).for_each(|key| member.put(key, key, 3000));
    member.state.flush().expect("flushed");
    let dir = member.crashed();
    let member = Member::open(dir);
    let segment = member.damage(4);
    assert!(member.state.disk().value(Revision { main: 5, sub: 0 }).is_ok_and(|found| found == value(3, 3000)));
    assert!(member.state.disk().value(Revision { main: 6, sub: 0 }).is_err_and(|error| error == RequestError::Disk));
    assert!(member.state.damage().is_some_and(|damage| damage.contains("checksum")));
    assert!(matches!(member.state.read_values(), Err(StateError::Unreadable(_))));
    std::fs::remove_file(&segment).expect("removed");
    let dir = member.crashed();
    let error = State::open(&dir.path().join("state")).map(drop).expect_err("it names a segment that is gone");
    assert!(matches!(error, StateError::Folder { .. }), "{error}");
}
