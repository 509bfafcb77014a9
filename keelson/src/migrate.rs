//! `keelson migrate`: a cluster of kube-apiserver's becomes one that `keelson server` can serve.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use apiserver_server::{Migrated, Migration, Prefix};
use clap::Args;
use terminal::tell;

use crate::server::StoreCredentials;

/// What etcd takes in a request, unless it is told more.
const REQUEST_BYTES_MAX: usize = 1536 << 10;

/// Arguments of `keelson migrate`; all but the first three are as kube-apiserver had them.
#[derive(Debug, Clone, Args)]
pub(crate) struct MigrateArgs {
    /// The --etcd-prefix of kube-apiserver, whose keys stay as they are
    #[arg(long, value_name = "PATH", default_value_t)]
    from: Prefix,
    /// The --etcd-prefix that the cluster is to have
    #[arg(long, value_name = "PATH", default_value = "/keelson")]
    to: Prefix,
    /// Only see whether all can be moved; kube-apiserver may go on meanwhile
    #[arg(long)]
    dry_run: bool,
    /// URLs of the store, separated by commas
    #[arg(long, visible_alias = "etcd-servers", value_delimiter = ',', required = true)]
    store: Vec<String>,
    #[command(flatten)]
    store_credentials: StoreCredentials,
    /// What lies encrypted, and by which keys; so it will afterwards
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// How long the Events that there are will be kept
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::store_args::duration)]
    event_ttl: Duration,
}

pub(crate) async fn run(args: MigrateArgs) -> Result<()> {
    let migration = Migration {
        store: args.store_credentials.towards(&args.store)?,
        from: args.from.clone(),
        to: args.to.clone(),
        encryption: args.encryption_provider_config.clone(),
        event_ttl: u32::try_from(args.event_ttl.as_secs()).context("--event-ttl")?.into(),
        is_dry_run: args.dry_run,
    };
    show(&args, &apiserver_server::migrate(migration).await?);
    Ok(())
}

fn show(MigrateArgs { from, to, dry_run, .. }: &MigrateArgs, migrated: &Migrated) {
    let Migrated { objects, bytes, largest: (most, largest), unserved } = migrated;
    objects.iter().for_each(|(resource, count)| tell(format_args!("{count:>9} {resource}")));
    for (folder, count) in unserved {
        tell(format_args!("{count:>9} keys of {from}/{folder} stay behind: they are of no resource that is served"));
    }
    let all = format!("{} objects, {:.1} MiB", objects.values().sum::<usize>(), *bytes as f64 / f64::from(1 << 20));
    if !dry_run {
        return tell(format_args!("moved {all}, from {from} to {to}: start the servers with --etcd-prefix={to}"));
    }
    if *most > REQUEST_BYTES_MAX {
        tell(format_args!("{largest} will take {most} bytes: the store's --max-request-bytes must be more"));
    }
    tell(format_args!("{all}, can be moved from {from} to {to}; nothing was written"));
}
