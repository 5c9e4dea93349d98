//! A journal that no other shard shares takes disk space in a log directory only once its shard has a partition there.
//!
//! Until then the shard has no journal file, and a small reserve file. The journal file is complete before the partition accepts its first
//! append, so a later shortage of space or descriptors does not stop commits.

use std::rc::Rc;

use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::sync::oneshot;
use thalweg_engine_journal::journal::Lane;

use super::Volume;

impl Volume {
    /// Whether the durable journal has a file.
    pub(super) fn is_in_use(&self) -> bool {
        self.lanes.durable.get().is_some_and(|journal| journal.has_files())
    }

    /// Starts creating the journal's first file, if there is none. The future only waits, and may be dropped.
    pub fn begin_use(self: &Rc<Self>) -> impl Future<Output = Result<(), IoFailure>> + use<> {
        let prepared = (!self.is_in_use()).then(|| {
            let (volume, (sender, prepared)) = (Rc::clone(self), oneshot());
            let prepare = async move {
                sender.send(volume.journal(Lane::Durable).prepare().await);
                // That task enlarges the reserve file.
                volume.seat.wake_checkpoint_writer();
            };
            self.io.spawn("journal open", prepare).detach();
            prepared
        });
        async move {
            match prepared {
                // The sender is dropped without a result only if the shard has stopped.
                Some(prepared) => prepared.await.unwrap_or(Ok(())),
                None => Ok(()),
            }
        }
    }
}
