//! Page-aligned buffers for direct I/O.
//!
//! There are two kinds. [`AlignedBuf`] has one owner and is the destination of a direct read.
//! [`SharedRegion`] is filled from its front by one shard, while sends, segment writes and other shards
//! already read its filled part. Everything above `crate::io` sees `Bytes`.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::cell::Cell;
use std::ptr::NonNull;
use std::sync::Arc;

use bytes::Bytes;

use super::prefetch::{prefetch_counted, prefetch_range};
use super::slab::{Pool, PoolSlot, REGION_BYTES_MAX};
use crate::bounds::PAGE_BYTES;

thread_local! {
    static POOL: Arc<Pool> = Pool::new();
}

/// Enables prefaulting for this thread's buffer pool; see [`Pool::enable_prefault`].
pub(super) fn enable_prefault() {
    POOL.with(|pool| pool.enable_prefault());
}

/// Reverts `enable_prefault`, which a driver calls when it is created.
pub fn disable_prefault() {
    POOL.with(|pool| pool.disable_prefault());
}

/// Returns some of this thread's unused pooled memory to the kernel. With `is_shard_idle`, recently used memory is
/// returned too.
pub fn trim_recycled(is_shard_idle: bool) {
    POOL.with(|pool| pool.trim(is_shard_idle));
}

/// Initialised memory whose address and size are multiples of [`PAGE_BYTES`].
struct Region {
    start: NonNull<u8>,
    bytes: usize,
    /// The pool slot that the region is returned to. None if it was allocated from the heap.
    slot: Option<PoolSlot>,
}

// SAFETY: a Region is plain memory with a unique owner. Its wrappers below control the access to its bytes.
unsafe impl Send for Region {}
// SAFETY: as above; shared access goes only through `SharedRegion`, which never hands out unfilled bytes.
unsafe impl Sync for Region {}

impl Region {
    fn layout(bytes: usize) -> Layout {
        match Layout::from_size_align(bytes, PAGE_BYTES) {
            Ok(layout) => layout,
            Err(error) => panic!("region of {bytes} bytes: {error}"),
        }
    }

    fn zeroed(bytes: usize) -> Region {
        let bytes = bytes.max(1).next_multiple_of(PAGE_BYTES);
        let layout = Region::layout(bytes);
        // SAFETY: the layout has a non-zero size.
        let start = unsafe { alloc_zeroed(layout) };
        let Some(start) = NonNull::new(start) else { handle_alloc_error(layout) };
        Region { start, bytes, slot: None }
    }

    /// Like `zeroed`, but rounded up to a power of two, and the memory may still hold an earlier user's bytes.
    fn recycled(bytes: usize) -> Region {
        let bytes = bytes.max(PAGE_BYTES).next_power_of_two();
        if bytes > REGION_BYTES_MAX {
            return Region::zeroed(bytes);
        }
        match POOL.with(|pool| pool.take_if_busy(bytes)) {
            Some((start, slot)) => Region { start, bytes, slot: Some(slot) },
            None => Region::zeroed(bytes),
        }
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        if self.slot.is_some() {
            return;
        }
        // SAFETY: allocated in `zeroed` with this very layout, and freed once.
        unsafe { dealloc(self.start.as_ptr(), Region::layout(self.bytes)) }
    }
}

/// A page-aligned buffer with one owner. Its length is its capacity: always a multiple of [`PAGE_BYTES`].
pub struct AlignedBuf {
    region: Region,
}

impl AlignedBuf {
    /// A zeroed buffer of at least `bytes`, rounded up to whole pages.
    pub fn zeroed(bytes: usize) -> AlignedBuf {
        AlignedBuf { region: Region::zeroed(bytes) }
    }

    /// At least `bytes`, rounded up to a power of two, with unspecified contents: for
    /// buffers that are filled anyway.
    pub fn recycled(bytes: usize) -> AlignedBuf {
        AlignedBuf { region: Region::recycled(bytes) }
    }

    /// Copies `bytes` to `at` with non-temporal stores, which bypass the CPU caches. It is for memory that
    /// only the device reads next. The cache lines of a buffer that was written to disk before are in the
    /// cache of the core that transferred them (in a virtual machine, another core). An ordinary store waits
    /// to fetch its line from there, and a non-temporal one does not.
    ///
    /// # Panics
    /// If the bytes do not fit.
    pub fn copy_non_temporal(&mut self, at: usize, bytes: &[u8]) {
        super::stream::copy(&mut self[at..at + bytes.len()], bytes);
    }

    /// Turns the buffer into shared read-only bytes without copying; the memory is freed with the last slice.
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl std::ops::Deref for AlignedBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: the region is initialised over its whole length and owned by self.
        unsafe { std::slice::from_raw_parts(self.region.start.as_ptr(), self.region.bytes) }
    }
}

impl std::ops::DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and `&mut self` is exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.region.start.as_ptr(), self.region.bytes) }
    }
}

impl AsRef<[u8]> for AlignedBuf {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl std::fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AlignedBuf({} bytes)", self.len())
    }
}

/// A page-aligned region filled from the front by its one writer, and readable up to what was filled.
///
/// Bytes below `filled()` never change again, so views of them may live on any shard for any time.
pub struct SharedRegion {
    region: Arc<Region>,
    filled: Cell<usize>,
}

struct FilledView {
    region: Arc<Region>,
    start: usize,
    end: usize,
}

impl AsRef<[u8]> for FilledView {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: start <= end <= filled when the view was made; filled bytes are never written again.
        unsafe {
            std::slice::from_raw_parts(self.region.start.as_ptr().add(self.start), self.end - self.start)
        }
    }
}

impl SharedRegion {
    /// An empty region of at least `bytes`, rounded up to a power of two.
    pub fn with_capacity(bytes: usize) -> SharedRegion {
        SharedRegion { region: Arc::new(Region::recycled(bytes)), filled: Cell::new(0) }
    }

    /// Bytes that were filled so far.
    pub fn filled(&self) -> usize {
        self.filled.get()
    }

    /// Bytes the region can hold.
    pub fn capacity(&self) -> usize {
        self.region.bytes
    }

    /// Appends `bytes` after letting `patch` change them in place, and returns where they start.
    ///
    /// # Panics
    /// If the bytes do not fit. The caller has to start a new region first.
    pub fn append(&self, bytes: &[u8], patch: impl FnOnce(&mut [u8])) -> usize {
        let start = self.filled.get();
        assert!(bytes.len() <= self.capacity() - start, "append past the end of a region");
        // SAFETY: [start, start + len) lies in the region and above `filled`, where no view can reach;
        // SharedRegion is not Sync (Cell), so there is one writer.
        let target =
            unsafe { std::slice::from_raw_parts_mut(self.region.start.as_ptr().add(start), bytes.len()) };
        target.copy_from_slice(bytes);
        patch(target);
        self.filled.set(start + bytes.len());
        start
    }

    /// A shared view of `[start, end)`, without a copy.
    ///
    /// # Panics
    /// If the range is not within the filled part.
    pub fn view(&self, start: usize, end: usize) -> Bytes {
        assert!(start <= end && end <= self.filled(), "view of unfilled bytes");
        Bytes::from_owner(FilledView { region: Arc::clone(&self.region), start, end })
    }

    /// Starts loading the region's address and reference count into the CPU cache.
    #[inline]
    pub fn prefetch_header(&self) {
        prefetch_counted(Arc::as_ptr(&self.region));
    }

    /// Starts loading `bytes` from `start` on, filled or not.
    pub fn prefetch(&self, start: usize, bytes: usize) {
        prefetch_range(self.region.start.as_ptr().wrapping_add(start), bytes);
    }

    /// The filled bytes, borrowed.
    pub fn filled_bytes(&self) -> &[u8] {
        // SAFETY: filled bytes are initialised and never written again.
        unsafe { std::slice::from_raw_parts(self.region.start.as_ptr(), self.filled()) }
    }
}

impl std::fmt::Debug for SharedRegion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SharedRegion({} of {} bytes)", self.filled(), self.capacity())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_outlive_the_region_and_later_appends() {
        let region = SharedRegion::with_capacity(10);
        assert_eq!(region.capacity(), PAGE_BYTES);
        region.append(b"abc", |bytes| bytes[0] = b'x');
        let view = region.view(0, 3);
        assert_eq!(region.append(b"def", |_| ()), 3);
        drop(region);
        assert_eq!(&view[..], b"xbc");
        assert_eq!(view.as_ptr() as usize % PAGE_BYTES, 0);
    }

    #[test]
    #[should_panic(expected = "unfilled")]
    fn a_view_of_unfilled_bytes_is_refused() {
        SharedRegion::with_capacity(10).view(0, 1);
    }
}
