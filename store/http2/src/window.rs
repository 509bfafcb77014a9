//! How much the other side may send, on one stream or on all.
//!
//! Source: RFC 9113 §6.9.

use crate::frame::{Code, Fault, StreamId, WINDOW_UPDATE};
use crate::output::Output;

/// Its size is what he may send, what he has sent and nobody has read, and what he is owed.
pub(crate) struct Window {
    open: usize,
    owed: usize,
}

impl Window {
    pub(crate) fn new(bytes: u32) -> Self {
        Self { open: bytes as usize, owed: 0 }
    }

    /// So many bytes came.
    pub(crate) fn fill(&mut self, bytes: usize) -> Result<(), Fault> {
        self.open = self.open.checked_sub(bytes).ok_or(Fault(Code::FlowControl, "data beyond a window"))?;
        Ok(())
    }

    /// So many were read, perhaps none. He is told once that is much beside what he has left: seldom while all is read,
    /// and before he stands still if most isn't.
    pub(crate) fn release(&mut self, bytes: usize, stream: StreamId, out: &mut Output) {
        self.owed += bytes;
        if self.owed > self.open / 2 {
            out.frame(WINDOW_UPDATE, 0, stream, &(self.owed as u32).to_be_bytes());
            self.open += std::mem::take(&mut self.owed);
        }
    }
}
