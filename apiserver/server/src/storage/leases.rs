//! Leases of the store: keys that go by themselves.

use etcd_client::{Client, Error as EtcdError};

use super::{Storage, StorageError};

impl Storage {
    /// Grants a lease of `seconds`.
    pub(crate) async fn grant_lease(&self, seconds: i64) -> Result<i64, StorageError> {
        let grant = |client: &Client| {
            let mut leases = client.lease_client();
            async move { leases.grant(seconds, None).await }
        };
        Ok(self.retry(grant).await?.id())
    }

    /// Lets a lease last its whole time from now on; `false` if it is over already.
    pub(crate) async fn renew_lease(&self, id: i64) -> Result<bool, StorageError> {
        let renew = |client: &Client| {
            let mut leases = client.lease_client();
            // To open the stream renews it once.
            async move {
                match leases.keep_alive(id).await {
                    Err(EtcdError::LeaseKeepAliveError(_)) => Ok(false),
                    opened => opened.map(|_| true),
                }
            }
        };
        self.retry(renew).await
    }

    /// Ends a lease, and the keys that are under it.
    pub(crate) async fn revoke_lease(&self, id: i64) -> Result<(), StorageError> {
        let revoke = |client: &Client| {
            let mut leases = client.lease_client();
            async move { leases.revoke(id).await }
        };
        self.members.ask(revoke).await.map(drop)
    }
}
