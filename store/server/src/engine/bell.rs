//! A stream's place among the member's [`Bells`](store_core::watch::Bells).

use std::sync::Arc;

use bytes::Bytes;
use store_core::watch::Quiet;
use tokio::sync::Notify;

use super::Engine;

/// Wakes a stream when a change is in one of its ranges, until it is dropped.
pub(crate) struct Bell {
    engine: Arc<Engine>,
    stream: i64,
    rung: Arc<Notify>,
}

impl Bell {
    pub(crate) fn new(engine: &Arc<Engine>) -> Self {
        let rung = Arc::<Notify>::default();
        let stream = engine.bells.lock().open(rung.clone());
        Self { engine: engine.clone(), stream, rung }
    }

    /// Waits until it rings; if it did while nobody waited, not at all.
    pub(crate) async fn rung(&self) {
        self.rung.notified().await;
    }

    pub(crate) fn published(&self) -> i64 {
        self.engine.bells.lock().published()
    }

    /// What had nothing for the stream since it asked last, and what is published.
    pub(crate) fn ask(&self) -> (Quiet, i64) {
        let mut bells = self.engine.bells.lock();
        (bells.ask(self.stream), bells.published())
    }

    /// Rings for a range from now on; returns what had nothing for the others.
    pub(crate) fn watch(&self, key: &Bytes, range_end: &Bytes) -> Quiet {
        self.engine.bells.lock().watch(self.stream, key, range_end)
    }

    pub(crate) fn unwatch(&self, key: &Bytes, range_end: &Bytes) {
        self.engine.bells.lock().unwatch(self.stream, key, range_end);
    }
}

impl Drop for Bell {
    fn drop(&mut self) {
        self.engine.bells.lock().close(self.stream);
    }
}
