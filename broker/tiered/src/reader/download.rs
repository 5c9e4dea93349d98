//! The cached parts of remote segments: manifests, indexes, and blocks of records.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join;
use thalweg_engine::format::transaction_index::AbortedTransaction;
use thalweg_engine::id::PartitionId;
use thalweg_engine::reactor::Io;
use thalweg_engine::reactor::sync::Semaphore;
use uuid::Uuid;

use super::RemoteError;
use super::aborted::decode_index;
use super::block::Block;
use super::bounds::{BLOCK_BYTES, INDEX_MEMORY_MIN};
use super::cache::{Cache, Download, Key};
use crate::layout::{IndexKind, Manifest, Objects};
use crate::segment::RemoteSegment;

/// A segment with its manifest.
#[derive(Clone)]
pub(super) struct Opened {
    pub segment: Arc<RemoteSegment>,
    manifest: Arc<Manifest>,
    pub block_bytes: usize,
}

impl Opened {
    fn new(segment: &Arc<RemoteSegment>, manifest: &Arc<Manifest>) -> Opened {
        let unit = if manifest.is_transformed() { manifest.chunk_bytes().max(1) } else { 1 };
        let block_bytes = ((BLOCK_BYTES / unit).max(1) * unit) as usize;
        Opened { segment: Arc::clone(segment), manifest: Arc::clone(manifest), block_bytes }
    }

    pub(super) fn size(&self) -> usize {
        self.segment.size_bytes as usize
    }

    /// The positions of the block that has `position`.
    pub(super) fn block_at(&self, position: usize) -> Range<usize> {
        let start = position - position % self.block_bytes;
        start..self.size().min(start + self.block_bytes)
    }

    pub(super) fn block_key(&self, position: usize) -> Key {
        key(&self.segment, (position / self.block_bytes) as u32)
    }

    fn index_key(&self, kind: IndexKind) -> Key {
        key(&self.segment, kind as u32)
    }

    fn index_bytes(&self, kind: IndexKind) -> usize {
        self.manifest.index_bytes(kind) as usize
    }
}

fn key(segment: &RemoteSegment, part: u32) -> Key {
    (segment.id.partition, segment.id.uuid, part)
}

/// One shard's caches.
pub(super) struct Downloads {
    io: Io,
    objects: Arc<Objects>,
    pub manifests: Rc<Cache<Arc<Manifest>>>,
    pub indexes: Rc<Cache<Bytes>>,
    pub transactions: Rc<Cache<Vec<AbortedTransaction>>>,
    pub blocks: Rc<Cache<Block>>,
    /// Limits the downloads that a reader waits for. Read-ahead has a limit of its own, so it never delays them.
    demand: RefCell<Semaphore>,
    demand_max: Cell<usize>,
}

impl Downloads {
    /// Call [`set_limits`](Self::set_limits) before the first use.
    pub(super) fn new(io: &Io, objects: Arc<Objects>, block_memory: usize) -> Downloads {
        Downloads {
            io: io.clone(),
            objects,
            manifests: Cache::new(io, 0),
            indexes: Cache::new(io, 0),
            transactions: Cache::new(io, 0),
            blocks: Cache::new(io, block_memory),
            demand: RefCell::new(Semaphore::new(1)),
            demand_max: Cell::new(1),
        }
    }

    pub(super) fn set_limits(&self, index_memory: usize, demand_max: usize) {
        let quarter = index_memory.max(INDEX_MEMORY_MIN) / 4;
        self.manifests.capacity.set(quarter);
        self.transactions.capacity.set(quarter);
        self.indexes.capacity.set(2 * quarter);
        if self.demand_max.replace(demand_max) != demand_max {
            self.demand.replace(Semaphore::new(demand_max));
        }
    }

    pub(super) async fn open(&self, segment: &Arc<RemoteSegment>) -> Result<Opened, RemoteError> {
        let manifest =
            self.manifests.get(key(segment, 0), 0, || self.limited(self.get_manifest(segment))).await?;
        Ok(Opened::new(segment, &manifest))
    }

    /// The segment if its manifest is cached. Otherwise this starts its download.
    pub(super) fn open_ahead(&self, segment: &Arc<RemoteSegment>) -> Option<Opened> {
        self.manifests.prefetch(key(segment, 0), 0, || self.get_manifest(segment));
        self.manifests.peek(&key(segment, 0)).map(|manifest| Opened::new(segment, &manifest))
    }

    /// The offset index or the time index. Their entries are only hints.
    pub(super) async fn index(&self, opened: &Opened, kind: IndexKind) -> Result<Rc<Bytes>, RemoteError> {
        let download = || self.limited(self.get_index(opened, kind));
        self.indexes.get(opened.index_key(kind), opened.index_bytes(kind), download).await
    }

    pub(super) fn offset_index_ahead(&self, opened: &Opened) -> Option<Rc<Bytes>> {
        let kind = IndexKind::Offset;
        self.indexes
            .prefetch(opened.index_key(kind), opened.index_bytes(kind), || self.get_index(opened, kind));
        self.indexes.peek(&opened.index_key(kind))
    }

    pub(super) async fn aborted(&self, opened: &Opened) -> Result<Rc<Vec<AbortedTransaction>>, RemoteError> {
        let bytes = opened.index_bytes(IndexKind::Transactions);
        self.transactions.get(key(&opened.segment, 0), bytes, || self.limited(self.get_aborted(opened))).await
    }

    pub(super) fn aborted_ahead(&self, opened: &Opened) {
        let bytes = opened.index_bytes(IndexKind::Transactions);
        self.transactions.prefetch(key(&opened.segment, 0), bytes, || self.get_aborted(opened));
    }

    pub(super) async fn block(&self, opened: &Opened, position: usize) -> Result<Rc<Block>, RemoteError> {
        let download = || self.limited(self.get_block(opened, position));
        self.blocks.get(opened.block_key(position), opened.block_at(position).len(), download).await
    }

    /// Returns false if there is no room for the block.
    pub(super) fn block_ahead(&self, opened: &Opened, position: usize) -> bool {
        let bytes = opened.block_at(position).len();
        self.blocks.prefetch(opened.block_key(position), bytes, || self.get_block(opened, position))
    }

    /// Downloads a block again, for a finding that no checksum covers.
    pub(super) async fn confirm(&self, opened: &Opened, block: &Block) -> Result<(), RemoteError> {
        if !block.is_confirmed.get() {
            let (again, _) = self.limited(self.get_block(opened, block.start)).await?;
            if again.bytes != block.bytes {
                let what = format!("two downloads from position {} differ", block.start);
                return Err(RemoteError::damaged(&opened.segment, what));
            }
            block.is_confirmed.set(true);
        }
        Ok(())
    }

    /// Drops what is cached of a segment, or of all segments of a partition.
    pub(super) fn discard(&self, id: PartitionId, segment: Option<Uuid>) {
        self.manifests.discard(id, segment);
        self.indexes.discard(id, segment);
        self.transactions.discard(id, segment);
        self.blocks.discard(id, segment);
    }

    fn limited<T: 'static>(&self, download: Download<T>) -> Download<T> {
        let permit = self.demand.borrow().acquire(1);
        Box::pin(async move {
            let _permit = permit.await;
            download.await
        })
    }

    fn get_manifest(&self, segment: &Arc<RemoteSegment>) -> Download<Arc<Manifest>> {
        let (objects, segment) = (Arc::clone(&self.objects), Arc::clone(segment));
        Box::pin(async move {
            let manifest = objects.manifest(&segment).await?;
            let (size, listed, bytes) = (manifest.size_bytes(), segment.size_bytes, manifest.memory_bytes());
            if size != listed {
                let what = format!("its manifest has a size of {size} bytes, expected {listed}");
                return Err(RemoteError::damaged(&segment, what));
            }
            Ok((manifest, bytes))
        })
    }

    fn get_index(&self, opened: &Opened, kind: IndexKind) -> Download<Bytes> {
        let (objects, Opened { segment, manifest, .. }) = (Arc::clone(&self.objects), opened.clone());
        Box::pin(async move {
            let index = objects.index(&segment, &manifest, kind).await?;
            let bytes = index.len();
            Ok((index, bytes))
        })
    }

    /// A transaction index has no checksum, and a wrong entry would show aborted records or hide committed ones. So it is
    /// downloaded twice, the second time with a second copy of the manifest.
    fn get_aborted(&self, opened: &Opened) -> Download<Vec<AbortedTransaction>> {
        let (io, objects, segment) =
            (self.io.clone(), Arc::clone(&self.objects), Arc::clone(&opened.segment));
        let first = self.get_index(opened, IndexKind::Transactions);
        Box::pin(async move {
            let second = async {
                let manifest = objects.manifest(&segment).await?;
                Ok(objects.index(&segment, &manifest, IndexKind::Transactions).await?)
            };
            let ((index, bytes), again) = try_join(first, second).await?;
            if index != again {
                return Err(RemoteError::damaged(&segment, "two downloads of its transaction index differ"));
            }
            Ok((decode_index(&io, &segment, &index).await?, bytes))
        })
    }

    fn get_block(&self, opened: &Opened, position: usize) -> Download<Block> {
        let range = opened.block_at(position);
        let (objects, Opened { segment, manifest, .. }) = (Arc::clone(&self.objects), opened.clone());
        Box::pin(async move {
            let bytes = objects.read(&segment, &manifest, range.start as u32..range.end as u32).await?;
            if bytes.len() != range.len() {
                let what = format!("the store returned {} bytes for positions {range:?}", bytes.len());
                return Err(RemoteError::damaged(&segment, what));
            }
            Ok((Block::new(range.start, bytes), range.len()))
        })
    }
}
