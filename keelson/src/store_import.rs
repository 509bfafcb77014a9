//! `keelson store import`: what a running etcd holds becomes a backup, out of which `snapshot restore` makes members.
//!
//! Keys are read in pages at one revision, then changes from there on; [`store_server::Import`] keeps both with how
//! far it is, so that it goes on after whatever ended it.

mod shown;
mod source;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use store_server::{Import, ImportError, KeyValue};
use terminal::{tell, tell_aside};
use tokio_util::sync::CancellationToken;

use crate::store_snapshot::Credentials;
use shown::Shown;
use source::{Changes, Source, Trouble};

/// How often keys are read from the beginning because the source compacted the revision being read.
const STARTS_MAX: usize = 3;
/// Keys asked for at once, at first and at most.
const PAGE_KEYS: i64 = 500;
const PAGE_KEYS_MAX: i64 = 10_000;
/// Pages are made about as large.
const PAGE_BYTES: u64 = 4 << 20;
/// How long the next of the changes that the source has made may take to come.
const CHANGES_MAX: Duration = Duration::from_secs(30);
/// How long deletions at the pinned revision are waited for where nothing was written since: there may be none.
const PIN_MAX: Duration = Duration::from_secs(2);

/// The source, and the backup to be made of it.
#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArgs {
    /// URLs of the etcd (3.4 to 3.6) to read; the others are asked if one is gone
    #[arg(long, env = "ETCDCTL_ENDPOINTS", value_delimiter = ',', required = true)]
    from: Vec<String>,
    /// The backup to make, for `keelson store snapshot restore FILE`. Until it is whole, FILE.import holds what came:
    /// the same command goes on with it
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Go on with changes as they are made, until Ctrl-C: stop who writes, press it, and nothing is missing
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    credentials: Credentials,
}

/// Imports.
pub(crate) async fn run(args: &ImportArgs, until: CancellationToken) -> Result<()> {
    let mut import = Import::open(&args.to)?;
    let mut source = Source::new(&args.from, &args.credentials)?;
    let mut work = Work { import: &mut import, source: &mut source, until: &until, shown: Shown::new() };
    let leases_and_keys = match work.all(args.follow).await {
        Ok(done) => done,
        Err(error) => return Err(interrupted(import, &error)),
    };
    let users = source.users().await;
    let (leases, keys) = leases_and_keys;
    let header = import.finish(&leases, keys)?;
    tell(format_args!(
        "imported {} keys and {} leases at revision {} to {}",
        header.keys,
        leases.len(),
        header.revision,
        args.to.display()
    ));
    match users {
        Ok(names) if names.is_empty() => {}
        Ok(names) => {
            tell(format_args!("{names} aren't imported: etcd tells nobody its password hashes. Make them anew."))
        }
        Err(error) => tell(format_args!("users and roles aren't imported, nor could they be listed: {error:#}")),
    }
    tell(format_args!(
        "on each machine: keelson store snapshot restore {} --name NAME --initial-cluster ...",
        args.to.display()
    ));
    Ok(())
}

/// Keeps what came, if anything did.
fn interrupted(mut import: Import, error: &anyhow::Error) -> anyhow::Error {
    let folder = import.folder().to_owned();
    let kept = if import.progress().pinned == 0 {
        drop(import);
        std::fs::remove_dir_all(&folder).with_context(|| format!("removing {}", folder.display()))
    } else {
        import.flush().with_context(|| format!("keeping what came in {}", folder.display()))
    };
    let is_in_vain =
        matches!(error.downcast_ref(), Some(ImportError::OtherSource { .. } | ImportError::OtherHistory(_)));
    match kept {
        Err(worse) => anyhow!("{error:#}; {worse:#}"),
        Ok(()) if folder.exists() && !is_in_vain => {
            anyhow!("{error:#}; what came is kept in {}: the same command goes on with it", folder.display())
        }
        Ok(()) => anyhow!("{error:#}"),
    }
}

struct Work<'a> {
    import: &'a mut Import,
    source: &'a mut Source,
    until: &'a CancellationToken,
    shown: Shown,
}

impl Work<'_> {
    /// Brings everything; returns the leases, and how many keys the source has at the revision of the last change.
    async fn all(&mut self, follow: bool) -> Result<(BTreeSet<i64>, u64)> {
        for start in 1..=STARTS_MAX {
            match self.once(follow).await {
                Ok(done) => return Ok(done),
                Err(Trouble::Compacted) => {
                    let pinned = self.import.progress().pinned;
                    tell_aside(format_args!(
                        "the source has compacted revision {pinned}, which was being read: beginning anew ({start})"
                    ));
                    self.import.begin(0, 0)?;
                }
                // etcd sends a thousand revisions at once to who is behind, and would at every try.
                Err(Trouble::TooLarge(what)) if self.import.progress().paged => {
                    tell_aside(format_args!(
                        "{what}: the source sends more at once than is taken: beginning anew ({start})"
                    ));
                    self.import.begin(0, 0)?;
                }
                Err(Trouble::TooLarge(what)) => bail!("{what}: the source sends more at once than is taken"),
                Err(Trouble::Failed(error)) => return Err(error),
            }
        }
        bail!(
            "the source changes faster than it can be read: let it compact less often meanwhile \
             (kube-apiserver: --etcd-compaction-interval=0; etcd: --auto-compaction-retention), read it from nearby, or stop who writes"
        )
    }

    async fn once(&mut self, follow: bool) -> Result<(BTreeSet<i64>, u64), Trouble> {
        self.begin().await?;
        self.pages().await?;
        let mut changes = self.watch().await?;
        if follow {
            self.follow(&mut changes).await?;
        }
        self.settle(&mut changes).await
    }

    async fn begin(&mut self) -> Result<(), Trouble> {
        let now = self.source.count(0).await?;
        self.import.check_source(now.cluster_id)?;
        let progress = self.import.progress();
        if progress.pinned == 0 {
            self.import.begin(now.cluster_id, now.revision)?;
            tell_aside(format_args!("reading {} keys at revision {}", now.keys, now.revision));
        } else {
            tell_aside(format_args!("going on at {} keys of revision {}", progress.keys, progress.pinned));
            self.check_history().await?;
        }
        self.shown.begin(self.import.progress());
        Ok(())
    }

    /// Whether the source still has the history that came: by a sample.
    async fn check_history(&mut self) -> Result<(), Trouble> {
        let Some((at, held)) = self.import.sample()? else { return Ok(()) };
        let is_same = at <= self.source.count(0).await?.revision
            && match self.source.page(&held.key, at, 1).await {
                // Nobody can tell. Whether what is still needed has gone too shows when it is asked for.
                Err(Trouble::Compacted) => true,
                page => page?.kvs == [held],
            };
        if is_same {
            return Ok(());
        }
        Err(ImportError::OtherHistory(self.import.folder().display().to_string()).into())
    }

    async fn pages(&mut self) -> Result<(), Trouble> {
        let mut limit = PAGE_KEYS;
        while !self.import.progress().paged {
            if self.until.is_cancelled() {
                return Err(anyhow!("interrupted").into());
            }
            let progress = self.import.progress();
            let page = match self.source.page(&progress.next_key, progress.pinned, limit).await {
                Err(Trouble::TooLarge(_)) if limit > 1 => {
                    limit /= 2;
                    continue;
                }
                page => page?,
            };
            let total = progress.keys + page.remaining;
            limit = next_limit(limit, &page.kvs);
            self.import.page(page.kvs, page.more)?;
            self.shown.page(self.import.progress(), total);
        }
        Ok(())
    }

    /// Changes behind those that are there.
    async fn watch(&mut self) -> Result<Changes, Trouble> {
        let progress = self.import.progress();
        let from = if progress.pin_watched { progress.watched + 1 } else { progress.pinned };
        self.source.watch(from).await
    }

    async fn take(&mut self, next: Result<Vec<KeyValue>, Trouble>, changes: &mut Changes) -> Result<(), Trouble> {
        match next {
            Ok(kvs) => self.import.changes(kvs)?,
            Err(Trouble::Failed(error)) => {
                tell_aside(format_args!("watching the source ended ({error:#}): asking again"));
                // etcd refuses a token that has run out within the stream, so a watch with it seems to begin.
                self.source.turn_to_next().await;
                self.check_history().await?;
                *changes = self.watch().await?;
            }
            Err(trouble) => return Err(trouble),
        }
        Ok(())
    }

    /// Takes changes as they are made, until somebody says that it is enough.
    async fn follow(&mut self, changes: &mut Changes) -> Result<(), Trouble> {
        self.bring_leases().await?;
        let target = self.source.count(0).await?.revision;
        self.catch_up(changes, target).await?;
        tell_aside(format_args!(
            "all is there up to revision {target}, and changes follow: stop who writes, then press Ctrl-C"
        ));
        let until = self.until.clone();
        loop {
            let next = tokio::select! {
                () = until.cancelled() => return Ok(()),
                next = changes.next() => next,
            };
            self.take(next, changes).await?;
            self.shown.follow(self.import.progress());
        }
    }

    /// Takes changes up to a revision.
    async fn catch_up(&mut self, changes: &mut Changes, target: i64) -> Result<(), Trouble> {
        let (mut deadline, mut watched) = (tokio::time::Instant::now() + CHANGES_MAX, self.import.progress().watched);
        loop {
            let progress = self.import.progress();
            if progress.watched > watched {
                (deadline, watched) = (tokio::time::Instant::now() + CHANGES_MAX, progress.watched);
            }
            let (reached, deadline) = match (progress.watched >= target, progress.pin_watched) {
                (true, true) => return Ok(()),
                (true, false) => (true, tokio::time::Instant::now() + PIN_MAX),
                (false, _) => (false, deadline),
            };
            match tokio::time::timeout_at(deadline, changes.next()).await {
                Ok(next) => self.take(next, changes).await?,
                Err(_) if reached => return Ok(()),
                Err(_) => return Err(anyhow!("changes up to revision {target} don't come from the source").into()),
            }
        }
    }

    /// Brings what is still missing, so that all is there at one revision.
    async fn settle(&mut self, changes: &mut Changes) -> Result<(BTreeSet<i64>, u64), Trouble> {
        // All of them: one may have ended and been granted again, under its number and for longer.
        let mut leases = self.source.leases().await?;
        self.bring_times(leases.iter().copied().collect()).await?;
        let target = self.source.count(0).await?.revision;
        self.catch_up(changes, target).await?;
        // Those that keys of meanwhile may have, and those that ended when their keys were still there.
        leases.extend(self.bring_leases().await?);
        let there = self.source.count(self.import.progress().watched).await?;
        Ok((leases, there.keys))
    }

    /// Brings leases that aren't known yet; returns all.
    async fn bring_leases(&mut self) -> Result<BTreeSet<i64>, Trouble> {
        let ids = self.source.leases().await?;
        self.bring_times(self.import.unknown_leases(&ids)?).await?;
        Ok(ids)
    }

    async fn bring_times(&mut self, leases: Vec<i64>) -> Result<(), Trouble> {
        let mut found = Vec::new();
        for id in leases {
            found.push((id, self.source.granted_ttl(id).await?));
        }
        Ok(self.import.leases(&found)?)
    }
}

/// How many keys to ask for so that a page is about as large as it should be.
fn next_limit(limit: i64, kvs: &[KeyValue]) -> i64 {
    let bytes: usize = kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
    let each = (bytes as u64 / (kvs.len() as u64).max(1)).max(1);
    let fitting = i64::try_from(PAGE_BYTES / each).unwrap_or(i64::MAX);
    fitting.clamp(1, limit.saturating_mul(2)).min(PAGE_KEYS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_grow_slowly_and_shrink_at_once() {
        let page = |count, bytes: usize| vec![KeyValue { value: vec![0; bytes].into(), ..KeyValue::default() }; count];
        assert_eq!(next_limit(500, &page(500, 100)), 1000);
        assert_eq!(next_limit(8000, &page(8000, 1)), PAGE_KEYS_MAX);
        assert_eq!(next_limit(500, &page(50, 1 << 20)), 4);
        assert_eq!(next_limit(4, &page(1, 8 << 20)), 1);
        assert_eq!(next_limit(500, &page(0, 0)), 1000);
    }
}
