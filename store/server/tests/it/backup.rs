//! Backups: saved by etcdctl, restored into a new cluster.

use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, Client, GetOptions, PutOptions};
use store_server::{BackupError, RestoreOptions, backup_status, restore};

use crate::cluster::{Cluster, eventually};

/// Keys with a history, a deletion, a compaction and a lease. Every third value is large enough to stay in the log.
async fn fill(client: &mut Client) {
    for n in 0..200 {
        let value = format!("value {n} ").repeat(if n % 3 == 0 { 100 } else { 1 });
        client.put(format!("k{:02}", n % 20), value, None).await.expect("a put");
    }
    client.delete("k07", None).await.expect("a delete");
    client.compact(100, None).await.expect("compacted");
    let lease = client.lease_grant(1000, None).await.expect("a lease").id();
    client.put("leased", "v", Some(PutOptions::new().with_lease(lease))).await.expect("a put");
}

/// All keys with their numbers, as of a revision.
async fn everything(client: &mut Client, revision: i64) -> Vec<String> {
    let options = GetOptions::new().with_all_keys().with_revision(revision);
    let found = client.get("", Some(options)).await.expect("a read");
    found.kvs().iter().map(|kv| format!("{kv:?}")).collect()
}

async fn save(cluster: &Cluster) -> PathBuf {
    let (url, file) = (cluster.url(cluster.members.len() / 2), cluster.dir.path().join("backup"));
    let saved = file.clone();
    let etcdctl = move || {
        let arguments = ["--endpoints", &url, "snapshot", "save"];
        Command::new("etcdctl").env("ETCDCTL_API", "3").args(arguments).arg(&saved).output().expect("etcdctl")
    };
    let output = tokio::task::spawn_blocking(etcdctl).await.expect("no panic");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    file
}

fn restore_all(cluster: &Cluster, file: &Path, options: &RestoreOptions) {
    for member in &cluster.members {
        restore(file, &member.config, options).expect("restored");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_was_broken_off_becomes_no_empty_store() {
    let mut cluster = Cluster::new(1);
    let folder = cluster.members[0].config.data_dir.clone();
    std::fs::create_dir_all(folder.join("restoring/state/1")).expect("a folder");
    cluster.start(0);
    let said = format!("{:?}", cluster.end(0).await.expect_err("refused"));
    assert!(said.contains("Unfinished"), "{said}");
    assert_eq!(std::fs::read_dir(folder).expect("a folder").count(), 1, "nothing stands in the way of the next");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_becomes_a_new_cluster() {
    let cluster = Cluster::started(3).await;
    let mut client = cluster.client(0).await;
    fill(&mut client).await;
    let revision = client.get("k01", None).await.expect("a read").header().expect("a header").revision();
    let (now, before) = (everything(&mut client, 0).await, everything(&mut client, 150).await);
    let mut hashes = std::collections::BTreeSet::new();
    for at in 0..3 {
        let hash = eventually("a hash", || async { cluster.client(at).await.hash_kv(revision).await }).await;
        hashes.insert(hash.hash());
    }
    assert_eq!(hashes.len(), 1, "members agree");
    let file = save(&cluster).await;
    let status = backup_status(&file).expect("a status");
    assert_eq!((status.revision, status.keys), (revision, 20));
    assert_eq!(Some(&status.hash), hashes.first(), "the backup is what the members had");

    let mut restored = Cluster::new(3);
    restore_all(&restored, &file, &RestoreOptions::default());
    let again = restore(&file, &restored.members[0].config, &RestoreOptions::default());
    assert!(matches!(again, Err(BackupError::Occupied(_))), "{again:?}");
    (0..3).for_each(|at| restored.start(at));
    restored.wait_for_leader().await;
    let mut client = restored.client(2).await;
    assert_eq!(everything(&mut client, 0).await, now);
    assert_eq!(everything(&mut client, 150).await, before);
    assert_eq!(client.leases().await.expect("leases").leases().len(), 1);
    let put = client.put("k01", "after", None).await.expect("a put");
    assert_eq!(put.header().expect("a header").revision(), revision + 1);
    assert_eq!(client.member_list().await.expect("members").members().len(), 3);
}

/// By their logs they can't be told apart: each would serve its own keys as the cluster's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_begin_with_other_keys_are_of_other_clusters() {
    let (source, mut restored) = (Cluster::started(1).await, Cluster::new(5));
    for (value, members) in [("older", 0..1), ("newer", 1..4)] {
        source.client(0).await.put("k", value, None).await.expect("a put");
        let file = save(&source).await;
        for member in &restored.members[members] {
            restore(&file, &member.config, &RestoreOptions::default()).expect("restored");
        }
    }
    // As if this one's restore had been cut off before its last step. The fifth begins empty.
    std::fs::remove_file(restored.members[3].config.data_dir.join("identity")).expect("removed");
    (0..5).for_each(|at| restored.start(at));
    let mut ids = Vec::new();
    for at in 0..5 {
        let status = eventually("a status", || async { restored.client(at).await.status().await }).await;
        ids.push(status.header().expect("a header").cluster_id());
    }
    assert_eq!([ids[2], ids[3]], [ids[1]; 2]);
    assert!(ids[0] != ids[1] && !ids[..4].contains(&ids[4]), "{ids:x?}");
    let read = eventually("a read", || async { restored.client(3).await.get("k", None).await }).await;
    assert_eq!(read.kvs()[0].value(), b"newer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_lies_beside_a_backup_or_a_folder_is_left_alone() {
    let cluster = Cluster::new(1);
    let (file, config) = (cluster.dir.path().join("none.snap"), &cluster.members[0].config);
    let others = [file.with_extension("unpacked"), config.data_dir.with_extension("part")];
    others.iter().for_each(|folder| std::fs::create_dir_all(folder).expect("a folder"));
    assert!(backup_status(&file).is_err() && restore(&file, config, &RestoreOptions::default()).is_err());
    assert_eq!(others.map(|folder| folder.exists()), [true; 2]);
}

/// As a disk is that was mounted for it, the folder can't be replaced by another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_restored_onto_a_disk_of_its_own_and_no_other_user_reads_it() {
    let cluster = Cluster::started(1).await;
    fill(&mut cluster.client(0).await).await;
    let mut restored = Cluster::new(1);
    let (disk, folder) = (restored.dir.path().join("disk"), restored.members[0].config.data_dir.clone());
    std::fs::create_dir_all(disk.join("lost+found")).and_then(|()| symlink(&disk, &folder)).expect("a disk");
    restore_all(&restored, &save(&cluster).await, &RestoreOptions::default());
    restored.start(0);
    restored.wait_for_leader().await;
    assert_eq!(everything(&mut restored.client(0).await, 0).await, everything(&mut cluster.client(0).await, 0).await);
    let inside = ["state", "log", "copies"].map(|name| disk.join(name));
    for folder in inside.iter().chain([&cluster.members[0].config.data_dir]) {
        assert_eq!(folder.metadata().expect("a folder").mode() & 0o777, 0o700, "{}", folder.display());
    }
}

/// It has the number of the member whose log's segments are in the backup, and begins a log of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_restored_in_its_place_keeps_what_is_written_then() {
    let mut cluster = Cluster::started(1).await;
    fill(&mut cluster.client(0).await).await;
    let file = save(&cluster).await;
    cluster.stop(0).await;
    std::fs::remove_dir_all(&cluster.members[0].config.data_dir).expect("removed");
    restore_all(&cluster, &file, &RestoreOptions::default());
    cluster.start(0);
    cluster.wait_for_leader().await;
    let mut client = cluster.client(0).await;
    client.put("new", "after ".repeat(200), None).await.expect("a put");
    let written = everything(&mut client, 0).await;
    // Nothing is in memory any more.
    cluster.stop(0).await;
    cluster.start(0);
    cluster.wait_for_leader().await;
    assert_eq!(everything(&mut cluster.client(0).await, 0).await, written);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_has_not_the_alarms_of_the_old_one() {
    let cluster = Cluster::started(1).await;
    let mut client = cluster.client(0).await;
    let mut raised = AlarmOptions::new();
    raised.with_member(cluster.id(0).await);
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, Some(raised)).await.expect("raised");
    client.put("k", "v", None).await.expect_err("no space");
    let mut restored = Cluster::new(1);
    restore_all(&restored, &save(&cluster).await, &RestoreOptions::default());
    restored.start(0);
    restored.wait_for_leader().await;
    restored.client(0).await.put("k", "v", None).await.expect("a put");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_fails_costs_nothing_else() {
    let cluster = Cluster::started(1).await;
    let copies = cluster.members[0].config.data_dir.join("copies");
    std::fs::remove_dir(&copies).expect("an empty folder");
    std::fs::write(&copies, "in the way").expect("written");
    let mut client = cluster.client(0).await;
    let refused = client.snapshot().await.map(|_| ()).expect_err("no room for a copy");
    assert!(refused.to_string().contains("can't be copied"), "{refused}");
    client.put("k", "v", None).await.expect("the member goes on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raised_revision_is_never_seen_to_go_back() {
    let cluster = Cluster::started(3).await;
    let mut client = cluster.client(0).await;
    fill(&mut client).await;
    let now = everything(&mut client, 0).await;
    let file = save(&cluster).await;
    let mut restored = Cluster::new(1);
    restore_all(&restored, &file, &RestoreOptions { bump_revision: 1_000_000 });
    restored.start(0);
    restored.wait_for_leader().await;
    let mut client = restored.client(0).await;
    assert_eq!(everything(&mut client, 0).await, now);
    let put = client.put("k01", "after", None).await.expect("a put");
    assert!(put.header().expect("a header").revision() > 1_000_000);
    let old = client.get("k01", Some(GetOptions::new().with_revision(200))).await.expect_err("compacted");
    assert!(old.to_string().contains("has been compacted"), "{old}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_has_what_another_member_has_acknowledged() {
    let (cluster, link) = Cluster::started_with_link(3, 2).await;
    cluster.hand_over(0).await;
    let (mut writer, mut saver) = (cluster.client(0).await, cluster.client(2).await);
    link.close();
    writer.put("k", "may still pass", None).await.expect("a put");
    let written = writer.put("k", "doesn't", None).await.expect("a put").header().expect("a header").revision();
    link.reopen();
    let piece = saver.snapshot().await.expect("a backup").message().await.expect("a piece").expect("not the end");
    assert_eq!(piece.header().expect("a header").revision(), written);
}
