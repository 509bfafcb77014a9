//! `keelson store snapshot`: backups, and members out of them.

use std::fs::{File, TryLockError};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use etcd_client::{Certificate, Client, ConnectOptions, Identity, SnapshotStreaming, TlsOptions};
use store_server::{Config, RestoreOptions};
use terminal::{tell, tell_aside};

use crate::store_args::founding_cluster;

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// After so long a member is pinged, and after as long again left.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Backups of the store
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a backup of a running member
    Save {
        /// The file to write
        file: PathBuf,
        #[command(flatten)]
        access: Access,
    },
    /// Check a backup as a whole and show what it holds
    Status {
        /// The backup
        file: PathBuf,
    },
    /// Make a member's folder out of a backup: of a new cluster with the backup's keys
    Restore {
        /// The backup
        file: PathBuf,
        #[command(flatten)]
        founding: Founding,
    },
}

/// How a member is reached, as etcdctl's flags say it.
#[derive(Debug, Clone, Args)]
pub(crate) struct Access {
    /// URLs of members
    #[arg(long, env = "ETCDCTL_ENDPOINTS", value_delimiter = ',', default_value = "http://127.0.0.1:2379")]
    endpoints: Vec<String>,
    #[command(flatten)]
    credentials: Credentials,
}

/// Who asks, and whom to trust, as etcdctl's flags say it.
#[derive(Debug, Clone, Args)]
pub(crate) struct Credentials {
    /// CA of the members' certificates
    #[arg(long, env = "ETCDCTL_CACERT")]
    cacert: Option<PathBuf>,
    /// Own certificate
    #[arg(long, env = "ETCDCTL_CERT", requires = "key")]
    cert: Option<PathBuf>,
    /// Key of the own certificate
    #[arg(long, env = "ETCDCTL_KEY", requires = "cert")]
    key: Option<PathBuf>,
    /// NAME:PASSWORD
    #[arg(long, env = "ETCDCTL_USER")]
    user: Option<String>,
}

/// The new cluster, as etcd's flags say it.
#[derive(Debug, Clone, Args)]
pub(crate) struct Founding {
    /// Name of this member
    #[arg(long, default_value = "default")]
    name: String,
    /// The folder to make [default: NAME.etcd]
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Every member, NAME=URL separated by commas [default: NAME=initial-advertise-peer-urls]
    #[arg(long)]
    initial_cluster: Option<String>,
    /// Tells the new cluster from the old one
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// URLs by which peers will reach this member
    #[arg(long, value_delimiter = ',', default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: Vec<String>,
    /// Raise the revision by so much, so that clients that saw later ones don't see it go back
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(i64).range(0..1 << 60), requires = "mark_compacted")]
    bump_revision: i64,
    /// Nobody may watch from a revision before the raised one; needed with --bump-revision
    #[arg(long, requires = "bump_revision")]
    mark_compacted: bool,
}

impl Credentials {
    /// How to connect to members at these URLs.
    pub(crate) fn options(&self, endpoints: &[String]) -> Result<ConnectOptions> {
        let read = |path: &Path| std::fs::read(path).with_context(|| format!("reading {}", path.display()));
        // A watch or a snapshot of a member that has gone silent would never end. etcd takes pings only beside a stream.
        let patient = ConnectOptions::new().with_connect_timeout(CONNECT_MAX).with_keep_alive(SILENCE_MAX, SILENCE_MAX);
        let mut options = patient.with_keep_alive_while_idle(false);
        let mut tls = TlsOptions::new();
        if let Some(path) = &self.cacert {
            tls = tls.ca_certificate(Certificate::from_pem(read(path)?));
        }
        if let Some((cert, key)) = self.cert.as_ref().zip(self.key.as_ref()) {
            tls = tls.identity(Identity::from_pem(read(cert)?, read(key)?));
        }
        if endpoints.iter().any(|url| url.starts_with("https://")) {
            options = options.with_tls(tls);
        }
        if let Some(user) = &self.user {
            let (name, password) = user.split_once(':').context("--user: NAME:PASSWORD is wanted")?;
            options = options.with_user(name, password);
        }
        Ok(options)
    }
}

impl Access {
    /// Connects.
    async fn connect(&self) -> Result<Client> {
        let options = self.credentials.options(&self.endpoints)?;
        let shown = self.endpoints.join(", ");
        Client::connect(&self.endpoints, Some(options)).await.with_context(|| format!("connecting to {shown}"))
    }
}

/// Runs a command.
pub(crate) async fn run(command: SnapshotCommand) -> Result<()> {
    match command {
        SnapshotCommand::Save { file, access } => save(&file, &access).await,
        SnapshotCommand::Status { file } => {
            let status = store_server::backup_status(&file)?;
            terminal::answer(&format!(
                "{:08x}, {}, {}, {} bytes\n",
                status.hash, status.revision, status.keys, status.size
            ))?;
            Ok(())
        }
        SnapshotCommand::Restore { file, founding } => restore(&file, founding),
    }
}

async fn save(file: &Path, access: &Access) -> Result<()> {
    // It is renamed into its place, and would take that of /dev/null or /dev/stdout.
    if std::fs::symlink_metadata(file).is_ok_and(|there| !there.is_file()) {
        bail!("{} is a folder, link or device; name a plain file, which is made or replaced", file.display());
    }
    let mut client = access.connect().await?;
    let pieces = client.snapshot().await.context("asking for a snapshot")?;
    // Added, as by etcdctl: `snap.1` and `snap.2` may be saved at once.
    let mut part = file.to_owned();
    part.as_mut_os_string().push(".part");
    let out = claim(&part)?;
    // What is left of one that failed may be what fills the disk.
    let bytes = receive(pieces, &out, &part).await.inspect_err(|_| _ = std::fs::remove_file(&part))?;
    std::fs::rename(&part, file).with_context(|| format!("renaming {}", part.display()))?;
    let folder = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(folder).and_then(|it| it.sync_all()).with_context(|| format!("syncing {}", folder.display()))?;
    tell(format_args!("saved {} bytes to {}", bytes, file.display()));
    Ok(())
}

/// Makes the file that a snapshot is received into, and keeps it locked: of two saves at once, the one would rename what the other
/// has half written into the place of the last good backup.
fn claim(part: &Path) -> Result<File> {
    let using = || format!("writing {}", part.display());
    let is_locked = |file: &File| matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    // Only a plain file is opened: a pipe would wait for somebody who writes.
    let earlier = part.is_file().then(|| File::open(part).ok()).flatten();
    if !earlier.as_ref().is_some_and(is_locked) {
        let out = store_server::private_file(part).with_context(using)?;
        if !is_locked(&out) {
            return Ok(out);
        }
    }
    bail!("another save is writing {}; wait for its end, or name another file", part.display())
}

/// Writes a snapshot durably; returns its bytes.
async fn receive(mut pieces: SnapshotStreaming, mut out: &File, part: &Path) -> Result<u64> {
    let using = || format!("writing {}", part.display());
    let (mut bytes, mut shown) = (0u64, 0);
    while let Some(piece) = pieces.message().await.context("receiving the snapshot")? {
        out.write_all(piece.blob()).with_context(using)?;
        bytes += piece.blob().len() as u64;
        let percent = bytes * 100 / (bytes + piece.remaining_bytes()).max(1);
        if percent >= shown + 10 {
            shown = percent - percent % 10;
            tell_aside(format_args!("{shown} % of {} MiB", (bytes + piece.remaining_bytes()) >> 20));
        }
    }
    // A snapshot is blocks of 512 bytes and a SHA-256 behind them.
    if bytes % 512 != 32 {
        bail!("the snapshot was cut off after {bytes} bytes; save it again");
    }
    out.sync_all().with_context(using)?;
    Ok(bytes)
}

fn restore(file: &Path, founding: Founding) -> Result<()> {
    let own = &founding.initial_advertise_peer_urls;
    let config = Config {
        initial_cluster: founding_cluster(founding.initial_cluster.as_deref(), &founding.name, own)?,
        data_dir: founding.data_dir.unwrap_or_else(|| PathBuf::from(format!("{}.etcd", founding.name))),
        name: founding.name,
        initial_cluster_token: founding.initial_cluster_token,
        ..Config::default()
    };
    let options = RestoreOptions { bump_revision: founding.bump_revision };
    let header = store_server::restore(file, &config, &options)?;
    tell(format_args!(
        "restored {} keys at revision {} to {}; start it with --name {} --data-dir {}",
        header.keys,
        header.revision + options.bump_revision,
        config.data_dir.display(),
        config.name,
        config.data_dir.display()
    ));
    Ok(())
}
