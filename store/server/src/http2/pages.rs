//! Memory that is given out once, and then unmapped. The allocator's would be given out again, while packets still refer to it.
//!
//! It is cut from huge pages, where the system gives such: it looks those up, and counts who holds them, once instead of for each
//! 4 KiB.
//!
//! Invariant
//!   G1  No two [`Pages`] overlap, and each lies inside the block that it keeps mapped.

use std::ops::Range;
use std::sync::Arc;

use memmap2::{Advice, MmapMut, MmapRaw};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

const BLOCK_BYTES: usize = 2 << 20;
/// A packet holds 17 pages or parts of them.
const PAGE_BYTES: usize = 4 << 10;

/// Where pages come from.
pub(super) struct Supply {
    /// For blocks. One is held as long as any of its pages.
    room: Semaphore,
    /// The last one, and up to where it is given out.
    last: Mutex<Option<(Arc<Block>, usize)>>,
}

struct Block {
    map: MmapRaw,
    _room: SemaphorePermit<'static>,
}

pub(super) struct Pages {
    block: Arc<Block>,
    place: Range<usize>,
}

impl Supply {
    pub(super) const fn new(bytes_max: usize) -> Self {
        Self { room: Semaphore::const_new(bytes_max / BLOCK_BYTES), last: Mutex::new(None) }
    }

    /// So many bytes, if there is room.
    pub(super) fn take(&'static self, bytes: usize) -> Option<Pages> {
        let last_start = BLOCK_BYTES.checked_sub(bytes)?;
        let mut last = self.last.lock();
        let (block, from) =
            last.take().filter(|(_, given)| *given <= last_start).or_else(|| Some((self.block()?, 0)))?;
        *last = Some((block.clone(), from + bytes.next_multiple_of(PAGE_BYTES)));
        Some(Pages { block, place: from..from + bytes })
    }

    fn block(&'static self) -> Option<Arc<Block>> {
        let room = self.room.try_acquire().ok()?;
        let map =
            MmapMut::map_anon(BLOCK_BYTES).inspect_err(|error| tracing::debug!(%error, "no pages to lend")).ok()?;
        // A system may refuse either, and then makes small pages one by one.
        let _ = map.advise(Advice::HugePage);
        let _ = map.advise(Advice::PopulateWrite);
        Some(Arc::new(Block { map: map.into(), _room: room }))
    }
}

#[allow(unsafe_code, reason = "the parts of a mapping have different owners")]
impl AsRef<[u8]> for Pages {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: by G1 these bytes are mapped, and reached through `self` alone. They began as zeros.
        unsafe { std::slice::from_raw_parts(self.block.map.as_ptr().add(self.place.start), self.place.len()) }
    }
}

#[allow(unsafe_code, reason = "the parts of a mapping have different owners")]
impl AsMut<[u8]> for Pages {
    fn as_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above.
        unsafe { std::slice::from_raw_parts_mut(self.block.map.as_mut_ptr().add(self.place.start), self.place.len()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_pages_of_his_own_until_there_is_no_room() {
        static SUPPLY: Supply = Supply::new(2 * BLOCK_BYTES);
        assert!(SUPPLY.take(BLOCK_BYTES + 1).is_none());
        let mut all: Vec<_> = (1..100).map_while(|number| Some((number, SUPPLY.take(100_000)?))).collect();
        assert_eq!(all.len(), 40);
        all.iter_mut().for_each(|(number, pages)| pages.as_mut().fill(*number));
        assert!(all.iter().all(|(number, pages)| pages.as_ref() == [*number; 100_000]));
        all.truncate(21);
        assert!(SUPPLY.take(100_000).is_none(), "one holds its block");
        all.pop();
        assert!(SUPPLY.take(100_000).is_some_and(|pages| pages.as_ref() == [0; 100_000]));
    }
}
