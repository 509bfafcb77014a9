//! Files of settings that may change while the server runs. One that is at fault stops the start, and later leaves all as it was.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::config::{ConfigError, read_yaml};

/// Between looks at a file.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Gives `take` what a file says at each look, until shutdown; it returns whether that was news. Each fault is told once.
pub(crate) async fn follow<Taken: Future<Output = Result<bool, ConfigError>>>(
    shutdown: &CancellationToken,
    setting: &'static str,
    file: &Path,
    take: impl Fn(Value) -> Taken,
) {
    let mut last_fault = None;
    while shutdown.run_until_cancelled(tokio::time::sleep(LOOK_EVERY)).await.is_some() {
        let taken = async { take(read_yaml(setting, file)?).await }.await.map_err(|error| error.to_string());
        match &taken {
            Ok(true) => tracing::info!(file = %file.display(), "the settings of {setting} have changed"),
            Err(fault) if last_fault.as_ref() != Some(fault) => {
                tracing::warn!(fault, "going on with the earlier settings of {setting}");
            }
            _ => {}
        }
        last_fault = taken.err();
    }
}
