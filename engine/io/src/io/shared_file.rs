//! A descriptor of an open file that every shard can send from.

use std::any::Any;
use std::sync::Arc;

use super::FileId;

/// A descriptor for sendfile that all shards can use. The file stays open until the last clone is dropped, on
/// any thread, and counts as [open elsewhere](super::FileUsers::is_open_elsewhere) for its other descriptors.
#[derive(Clone, Debug)]
pub struct SharedFile {
    id: FileId,
    _descriptor: Arc<dyn Any + Send + Sync>,
}

impl SharedFile {
    /// Dropping `descriptor` closes the file.
    pub fn new(id: FileId, descriptor: Arc<dyn Any + Send + Sync>) -> SharedFile {
        SharedFile { id, _descriptor: descriptor }
    }

    /// The file's id, for [`Driver::is_cached`](super::Driver::is_cached) of any driver. It cannot be used in
    /// an [`Op`](super::Op).
    pub fn id(&self) -> FileId {
        self.id
    }
}
