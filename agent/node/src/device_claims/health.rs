//! What a driver says of how its devices are, for as long as that holds.
//!
//! Source: KEP-4680; kubelet `cm/dra/healthinfo.go`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::plugin_api::dra_health::dra_resource_health_client::DraResourceHealthClient;
use crate::plugin_api::dra_health::{DeviceHealth, HealthStatus, NodeWatchResourcesRequest};

/// How long a report holds unless it says, and how often it is looked whether one still does.
const HOLDS_FOR: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Pause before a driver that has stopped telling is asked again.
const ASK_AGAIN: Duration = Duration::from_secs(5);
const DEVICES_MAX: usize = 10_000;
/// What the API takes.
const MESSAGE_BYTES_MAX: usize = 1024;

/// A device's health in a word, and for a person.
type Said = (&'static str, String);

/// By `POOL/DEVICE`, with until when that holds.
#[derive(Default)]
pub(super) struct Reports(Mutex<BTreeMap<String, (Said, Instant)>>);

impl Reports {
    pub(super) fn of(&self, device: &str) -> Option<Said> {
        self.0.lock().get(device).map(|(said, _)| said.clone())
    }

    /// Takes in what was heard, and forgets what is too old. Returns whether that changed anything.
    fn update(&self, heard: Vec<DeviceHealth>, now: Instant) -> bool {
        let (mut all, mut is_news) = (self.0.lock(), false);
        for one in heard {
            let word = match one.health() {
                HealthStatus::Healthy => "Healthy",
                HealthStatus::Unhealthy => "Unhealthy",
                HealthStatus::Unknown => "Unknown",
            };
            let said = (word, one.message[..one.message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned());
            let seconds = u32::try_from(one.health_check_timeout_seconds).ok().filter(|seconds| *seconds > 0);
            let until = now + seconds.map_or(HOLDS_FOR, |seconds| Duration::from_secs(seconds.into()));
            let name = one.device.map(|it| format!("{}/{}", it.pool_name, it.device_name)).unwrap_or_default();
            if all.len() < DEVICES_MAX || all.contains_key(&name) {
                is_news |= all.insert(name, (said.clone(), until)).is_none_or(|(before, _)| before != said);
            }
        }
        all.extract_if(.., |_, (_, until)| *until <= now).count() > 0 || is_news
    }

    /// Listens to a driver, unless it has nothing of the kind to tell.
    pub(super) async fn follow(self: Arc<Self>, driver: Channel, changed: Arc<Notify>) {
        loop {
            let ended = self.listen(driver.clone(), &changed).await;
            if !std::mem::take(&mut *self.0.lock()).is_empty() {
                changed.notify_one();
            }
            if ended.is_err_and(|status| status.code() == Code::Unimplemented) {
                return;
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    async fn listen(&self, driver: Channel, changed: &Notify) -> Result<(), Status> {
        let mut client = DraResourceHealthClient::new(driver);
        let mut lists = client.node_watch_resources(NodeWatchResourcesRequest {}).await?.into_inner();
        loop {
            let heard = match tokio::time::timeout(LOOK_EVERY, lists.message()).await {
                Ok(list) => list?.ok_or_else(|| Status::aborted("the driver has ended the stream"))?.devices,
                Err(_) => Vec::new(),
            };
            if self.update(heard, Instant::now()) {
                changed.notify_one();
            }
        }
    }
}
