//! Whose turn it is among the endpoints of each backend.

use std::sync::atomic::{AtomicUsize, Ordering};

use proxy_core::ingress::{Backend, Routes};

/// Routes, and a count of requests for each of their backends.
#[derive(Default)]
pub(super) struct Turns {
    pub(super) routes: Routes,
    /// By the backend's number.
    counts: Vec<AtomicUsize>,
}

impl Turns {
    /// Counts begin anywhere: routes are made anew at any change, which must not favour the first endpoints.
    pub(super) fn new(routes: Routes) -> Self {
        let counts = (0..routes.backends()).map(|_| AtomicUsize::new(rand::random::<u16>().into())).collect();
        Self { routes, counts }
    }

    /// One more than the last time for this backend.
    pub(super) fn next(&self, backend: &Backend) -> usize {
        self.counts.get(backend.number).map_or(0, |count| count.fetch_add(1, Ordering::Relaxed))
    }
}
