//! Watches on the store.

use etcd_client::{Client, WatchOptions, WatchStream};

use super::{ANSWER_BYTES_MAX, Storage, StorageError};

impl Storage {
    /// Watches all keys under `prefix` from `revision` on (inclusive).
    /// Also returns whether the member that serves them may be asked how far it is.
    pub(crate) async fn watch(&self, prefix: &str, revision: i64) -> Result<(WatchStream, bool), StorageError> {
        let options =
            WatchOptions::new().with_prefix().with_start_revision(revision).with_prev_key().with_progress_notify();
        let watch = |client: &Client| {
            let mut watches = client.watch_client().max_decoding_message_size(ANSWER_BYTES_MAX);
            let mut maintenance = client.maintenance_client();
            async move {
                // First: a stream that is open must be read. An etcd with users tells its version only to root.
                let may_be_asked = maintenance.status().await.is_ok_and(|status| tells_progress(status.version()));
                Ok((watches.watch(self.place(prefix), Some(options)).await?, may_be_asked))
            }
        };
        self.members.ask_to_watch(watch).await
    }
}

/// An older etcd answers with its newest revision, ahead of events that it has yet to send. Source: kube-apiserver's
/// `storage/feature`, `RequestWatchProgress`.
fn tells_progress(version: &str) -> bool {
    let numbers: Vec<u32> = version.split(['.', '-']).map_while(|number| number.parse().ok()).collect();
    let [major, minor, patch, ..] = numbers[..] else { return false };
    matches!((major, minor, patch), (3, 4, 31..) | (3, 5, 13..) | (3, 6.., _) | (4.., _, _))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mended_etcd_is_asked_how_far_a_watch_is() {
        assert_eq!(["3.4.23", "3.5.12", "3.3.99", ""].map(tells_progress), [false; 4]);
        assert_eq!(["3.4.31", "3.5.13", "3.6.0", "3.7.0-alpha.0"].map(tells_progress), [true; 4]);
    }
}
