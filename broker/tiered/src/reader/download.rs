//! Downloads the parts of remote segments into the caches: manifests, indexes, and blocks of records.
//!
//! Invariants: space is reserved before a download starts. A download is a task of its own, so it outlives its readers,
//! who share it. A failure is never cached.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, try_join};
use thalweg_engine_core::format::transaction_index::AbortedTransaction;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{OwnedPermit, Semaphore};

use super::RemoteError;
use super::aborted::decode_index;
use super::block::Block;
use super::bounds::AHEAD_DOWNLOADS_MAX;
use super::cache::{Cache, Class, Key, Part, Slot};
use crate::layout::{IndexKind, Manifest, ObjectError, Objects};
use crate::segment::RemoteSegment;

/// A segment with its manifest.
pub(super) struct Opened {
    objects: Arc<Objects>,
    pub segment: Arc<RemoteSegment>,
    manifest: Arc<Manifest>,
    pub block_bytes: usize,
}

impl Opened {
    async fn download(objects: Arc<Objects>, segment: Arc<RemoteSegment>) -> Result<Opened, RemoteError> {
        let manifest = objects.manifest(&segment).await?;
        Ok(Opened { objects, segment, block_bytes: manifest.block_bytes() as usize, manifest })
    }

    async fn index(&self, kind: IndexKind) -> Result<Bytes, RemoteError> {
        Ok(self.objects.index(&self.segment, &self.manifest, kind).await?)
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
        key(&self.segment, Part::Block(position / self.block_bytes))
    }
}

fn key(segment: &RemoteSegment, part: Part) -> Key {
    (segment.id.partition, segment.id.uuid, part)
}

/// One shard's downloads and caches.
pub(super) struct Downloads {
    io: Io,
    objects: Arc<Objects>,
    /// It has the manifests too.
    pub indexes: Rc<RefCell<Cache>>,
    pub blocks: Rc<RefCell<Cache>>,
    /// Limits the downloads that a reader waits for. Read-ahead has a limit of its own, so it never delays them.
    demand: RefCell<Semaphore>,
    demand_max: Cell<usize>,
    ahead: Semaphore,
}

impl Downloads {
    /// The caches have no capacity yet.
    pub(super) fn new(io: &Io, objects: Arc<Objects>) -> Downloads {
        Downloads {
            io: io.clone(),
            objects,
            indexes: Rc::default(),
            blocks: Rc::default(),
            demand: RefCell::new(Semaphore::new(1)),
            demand_max: Cell::new(1),
            ahead: Semaphore::new(AHEAD_DOWNLOADS_MAX),
        }
    }

    pub(super) fn limit_demand(&self, demand_max: usize) {
        if self.demand_max.replace(demand_max) != demand_max {
            self.demand.replace(Semaphore::new(demand_max));
        }
    }

    pub(super) fn open(&self, segment: &Arc<RemoteSegment>) -> Wanted<'_, Opened> {
        let download = Opened::download(Arc::clone(&self.objects), Arc::clone(segment));
        self.wanted(key(segment, Part::Manifest), 0, async move {
            download.await.map(|opened| (opened.manifest.memory_bytes(), opened))
        })
    }

    /// The offset index or the time index. Their entries are only hints.
    pub(super) async fn index(&self, opened: &Rc<Opened>, kind: IndexKind) -> Result<Rc<Bytes>, RemoteError> {
        let (opened, bytes) = (Rc::clone(opened), opened.manifest.index_bytes(kind));
        let key = key(&opened.segment, Part::Index(kind));
        self.wanted(key, bytes, async move { Ok((bytes, opened.index(kind).await?)) }).get().await
    }

    /// A transaction index has no checksum, and a wrong entry would show aborted records or hide committed ones. So it is
    /// downloaded twice, the second time with a second copy of the manifest.
    pub(super) fn aborted(&self, opened: &Rc<Opened>) -> Wanted<'_, Vec<AbortedTransaction>> {
        let (io, opened, kind) = (self.io.clone(), Rc::clone(opened), IndexKind::Transactions);
        self.wanted(key(&opened.segment, Part::Aborted), opened.manifest.index_bytes(kind), async move {
            let reopened = Opened::download(Arc::clone(&opened.objects), Arc::clone(&opened.segment));
            let (index, again) =
                try_join(opened.index(kind), async { reopened.await?.index(kind).await }).await?;
            if index != again {
                let what = "two downloads of its transaction index differ";
                return Err(RemoteError::damaged(&opened.segment, what));
            }
            Ok((index.len(), decode_index(&io, &opened.segment, &index).await?))
        })
    }

    pub(super) fn block(&self, opened: &Rc<Opened>, position: usize) -> Wanted<'_, Block> {
        let (opened, Range { start, end }) = (Rc::clone(opened), opened.block_at(position));
        self.wanted(opened.block_key(position), end - start, async move {
            match opened.objects.read(&opened.segment, &opened.manifest, start as u32..end as u32).await {
                Ok(bytes) => Ok((bytes.len(), Block::new(start, bytes))),
                Err(ObjectError::Invalid(what)) => Err(RemoteError::damaged(&opened.segment, what)),
                Err(error) => Err(error.into()),
            }
        })
    }

    /// Downloads a block again, for a finding that no batch's CRC covers.
    pub(super) async fn confirm(&self, opened: &Rc<Opened>, block: &Block) -> Result<(), RemoteError> {
        if !block.is_confirmed.get() {
            let _turn = self.turn().await;
            let (_, again) = self.block(opened, block.start).download.await?;
            if again.bytes != block.bytes {
                let what = format!("two downloads from position {} differ", block.start);
                return Err(RemoteError::damaged(&opened.segment, what));
            }
            block.is_confirmed.set(true);
        }
        Ok(())
    }

    /// Drops the chosen parts of a partition's segments.
    pub(super) fn discard(&self, id: PartitionId, is_chosen: &dyn Fn(&Key) -> bool) {
        self.indexes.borrow_mut().discard(id, is_chosen);
        self.blocks.borrow_mut().discard(id, is_chosen);
    }

    fn turn(&self) -> impl Future<Output = OwnedPermit> + use<> {
        self.demand.borrow().acquire(1)
    }

    fn wanted<T>(
        &self,
        key: Key,
        bytes: usize,
        download: impl Future<Output = Result<(usize, T), RemoteError>> + 'static,
    ) -> Wanted<'_, T> {
        let cache = if matches!(key, (_, _, Part::Block(_))) { &self.blocks } else { &self.indexes };
        Wanted { downloads: self, cache, key, bytes, download: Box::pin(download) }
    }
}

/// A part of a segment, which may be cached.
pub(super) struct Wanted<'a, T> {
    downloads: &'a Downloads,
    cache: &'a Rc<RefCell<Cache>>,
    key: Key,
    /// Its size, as far as that is known before the download.
    bytes: usize,
    /// Yields the real size and the value. It does nothing until it is polled.
    download: LocalBoxFuture<'static, Result<(usize, T), RemoteError>>,
}

impl<T: 'static> Wanted<'_, T> {
    /// The cached value, or the result of a running or new download.
    pub(super) async fn get(self) -> Result<Rc<T>, RemoteError> {
        let downloads = self.downloads;
        let known = self.cache.borrow_mut().touch(self.key, Class::Read, downloads.io.cached_now());
        let slot = known.unwrap_or_else(|| self.start(Class::Read, downloads.turn()));
        slot.done.wait().await;
        let value = slot.result.get().expect("the result is set before the latch").clone()?;
        Ok(value.downcast().expect("each part has one type"))
    }

    /// Starts a download that will be needed soon. Returns false if there is no room for it.
    pub(super) fn prefetch(self) -> bool {
        let (mut cache, now) = (self.cache.borrow_mut(), self.downloads.io.cached_now());
        if let Some(class) = cache.class(&self.key) {
            // It is still wanted. Otherwise a slow reader would evict its own next block for a later one.
            return class != Class::Ahead || cache.touch(self.key, class, now).is_some();
        }
        let turn = self.downloads.ahead.try_acquire(1).filter(|_| cache.make_room_ahead(self.bytes, now));
        drop(cache);
        turn.map(|turn| self.start(Class::Ahead, std::future::ready(turn))).is_some()
    }

    /// The value if it is cached. Otherwise this starts its download, if there is room.
    pub(super) fn ahead(self) -> Option<Rc<T>> {
        let (cache, key) = (self.cache, self.key);
        self.prefetch();
        cache.borrow().peek(&key)?.downcast().ok()
    }

    fn start(self, class: Class, turn: impl Future<Output = OwnedPermit> + 'static) -> Rc<Slot> {
        let Wanted { downloads, cache, key, bytes, download } = self;
        let slot = Rc::new(Slot::default());
        cache.borrow_mut().insert(key, &slot, bytes, class, downloads.io.cached_now());
        let (io, cache, filled) = (downloads.io.clone(), Rc::clone(cache), Rc::clone(&slot));
        let task = async move {
            let _turn = turn.await;
            let result = download.await;
            let bytes = result.as_ref().ok().map(|(bytes, _)| *bytes);
            cache.borrow_mut().settle(key, &filled, bytes, io.cached_now());
            filled.result.get_or_init(|| result.map(|(_, value)| Rc::new(value) as Rc<dyn Any>));
            filled.done.set();
        };
        downloads.io.spawn("remote download", task).detach();
        slot
    }
}
