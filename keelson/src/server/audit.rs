//! Which requests are noted, and where: kube-apiserver's flags for it.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use apiserver_server::{AuditLog, AuditWebhook, Auditing};
use clap::{ArgGroup, Args};

/// The flags.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("audited").multiple(true).requires("audit_policy_file"))]
pub(crate) struct AuditArgs {
    /// Which requests are noted, and how much of them: a `Policy` of `audit.k8s.io`
    #[arg(long, value_name = "FILE", requires = "audited")]
    audit_policy_file: Option<PathBuf>,
    /// Where they are noted, a line of JSON each; `-`: standard output
    #[arg(long, value_name = "FILE", group = "audited")]
    audit_log_path: Option<PathBuf>,
    /// MiB after which another audit log is begun; 0: never
    #[arg(long, default_value_t = 100)]
    audit_log_maxsize: u64,
    /// Earlier audit logs that are kept; 0: all
    #[arg(long, default_value_t = 10)]
    audit_log_maxbackup: usize,
    /// Days for which earlier audit logs are kept; 0: for ever
    #[arg(long, default_value_t = 0)]
    audit_log_maxage: u32,
    /// Who is sent the same events, as a kubeconfig; no request waits for him
    #[arg(long, value_name = "FILE", group = "audited")]
    audit_webhook_config_file: Option<PathBuf>,
    /// Events that he is sent together
    #[arg(long, value_name = "EVENTS", default_value = "400")]
    audit_webhook_batch_max_size: NonZeroUsize,
    /// How long the first of them waits for the others
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = crate::store_args::duration)]
    audit_webhook_batch_max_wait: Duration,
}

impl AuditArgs {
    /// What they say together.
    pub(super) fn settings(&self) -> Option<Auditing> {
        Some(Auditing {
            policy: self.audit_policy_file.clone()?,
            log: self.audit_log_path.clone().map(|file| AuditLog {
                file,
                bytes_max: self.audit_log_maxsize.saturating_mul(1 << 20),
                backups_max: self.audit_log_maxbackup,
                days_max: self.audit_log_maxage,
            }),
            webhook: self.audit_webhook_config_file.clone().map(|kubeconfig| AuditWebhook {
                kubeconfig,
                batch_max: self.audit_webhook_batch_max_size,
                wait_max: self.audit_webhook_batch_max_wait,
            }),
        })
    }
}
