//! Ranges of Services' addresses: which addresses are in use is asked of the API, and only when a range goes.

use std::net::IpAddr;
use std::sync::Arc;

use controllers_core::queue::Key;
use controllers_core::service_range::{self, Observed};
use k8s_openapi::api::networking::v1::{IPAddress, ServiceCIDR};
use kube::api::ListParams;
use kube::{Api, Client};

use crate::execute::{ExecuteError, Made, Writer, execute};
use crate::owner::{Worked, after};

/// Addresses read at once.
const PAGE: u32 = 5_000;

async fn addresses(client: &Client) -> Result<Vec<IpAddr>, ExecuteError> {
    let (api, mut all) = (Api::<IPAddress>::all(client.clone()), Vec::new());
    let mut page = ListParams::default().limit(PAGE);
    loop {
        let read = api.list_metadata(&page).await?;
        all.extend(read.items.iter().filter_map(|address| address.metadata.name.as_ref()?.parse::<IpAddr>().ok()));
        match read.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page.continue_token = Some(token),
            None => return Ok(all),
        }
    }
}

/// Says that a range is ready, or lets it go.
pub(crate) async fn keep(
    writer: Writer,
    key: Key,
    range: Arc<ServiceCIDR>,
    all: Vec<Arc<ServiceCIDR>>,
    (now, unix): (String, i64),
) -> Worked {
    let addresses = if service_range::is_going(&range) { addresses(&writer.client).await } else { Ok(Vec::new()) };
    let addresses = match addresses {
        Ok(addresses) => addresses,
        Err(error) => return Worked { key, made: Made::default(), result: Err(error), again: None },
    };
    let (writes, again) = service_range::reconcile(&Observed { range, all, addresses, now, unix });
    let (made, result) = execute(&writer, &writes).await;
    Worked { key, made, result, again: after(again) }
}
