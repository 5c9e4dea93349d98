//! Kafka's offset checkpoints of one log directory. Each file is read once, when it is first needed.

use std::cell::RefCell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine_format::format::offset_checkpoint;
use thalweg_engine_format::format::offset_checkpoint::PartitionOffset;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::TopicPartition;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::read_file;

/// One of the files, with what follows if it is corrupt.
#[derive(Clone, Copy)]
pub(super) struct OffsetFile {
    pub name: &'static str,
    pub without: &'static str,
}

pub(super) struct KafkasOffsets {
    io: Io,
    dir: PathBuf,
    by_file: RefCell<HashMap<&'static str, Rc<HashMap<TopicPartition, Offset>>>>,
}

impl KafkasOffsets {
    pub fn new(io: &Io, dir: &Path) -> KafkasOffsets {
        KafkasOffsets { io: io.clone(), dir: dir.to_path_buf(), by_file: RefCell::default() }
    }

    /// The offsets in a file. There are none if it is missing or corrupt.
    pub async fn of(
        &self,
        OffsetFile { name, without }: OffsetFile,
    ) -> Result<Rc<HashMap<TopicPartition, Offset>>, IoFailure> {
        if let Some(offsets) = self.by_file.borrow().get(name) {
            return Ok(Rc::clone(offsets));
        }
        let path = self.dir.join(name);
        let decoded = read_file(&self.io, &path).await?.map(|bytes| offset_checkpoint::decode(&bytes));
        let decoded = decoded.transpose().inspect_err(|fault| {
            tracing::warn!("Failed to read {}: {fault}. {without}", path.display());
        });
        let entries = decoded.ok().flatten().into_iter().flatten();
        let offsets = Rc::new(entries.map(PartitionOffset::into_pair).collect());
        self.by_file.borrow_mut().insert(name, Rc::clone(&offsets));
        Ok(offsets)
    }
}
