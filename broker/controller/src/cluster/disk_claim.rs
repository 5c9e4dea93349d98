//! Writes this broker's [`DiskRecord`], unless another process has registered with its id since the directories were compared.
//!
//! The first write is part of the registration. So of two processes with one id, only the one that gets the id changes the
//! record, and neither registers on the strength of an outdated comparison.

use std::cell::{Cell, RefCell};

use thalweg_engine_core::reactor::sync::Notify;
use thalweg_node_store::{Op, Session, StoreError};

use crate::disks::{DiskRecord, record_path};
use crate::node;

/// The record that this process stores for its broker id.
#[derive(Default)]
pub(crate) struct DiskClaim {
    /// The counter of the stored record that the directories were compared with.
    compared: Cell<u64>,
    record: RefCell<Option<DiskRecord>>,
    is_lost: Cell<bool>,
    losses: Notify,
}

impl DiskClaim {
    /// Claims the id with `record`, which follows from a comparison with the stored record that had the counter `compared`.
    pub(crate) fn begin(&self, compared: u64, record: DiskRecord) {
        self.compared.set(compared);
        self.is_lost.set(false);
        self.update(record);
    }

    pub(crate) fn update(&self, record: DiskRecord) {
        self.record.replace(Some(record));
    }

    pub(crate) fn record(&self) -> Option<DiskRecord> {
        self.record.borrow().clone()
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.get()
    }

    /// Resolves once another process is known to have written the record.
    pub(crate) async fn lost(&self) {
        loop {
            let lost = self.losses.notified();
            if self.is_lost() {
                return;
            }
            lost.await;
        }
    }

    /// The write of the record. None without a record.
    ///
    /// # Errors
    /// [`StoreError::BadVersion`] if the claim is lost.
    pub(super) async fn operation(&self, store: &Session, broker: i32) -> Result<Option<Op>, StoreError> {
        let path = record_path(broker);
        loop {
            if self.record.borrow().is_none() {
                return Ok(None);
            }
            let Some((data, stat)) = store.get(&path, false).await? else {
                store.ensure(&[&path]).await?;
                continue;
            };
            let Some(own) = self.record() else { return Ok(None) };
            // A store that was restored has an earlier run's record, whose counter is no greater.
            let is_later = |stored: DiskRecord| stored.run != own.run && stored.counter > self.compared.get();
            if DiskRecord::decode(broker, &data).map_or(true, |stored| stored.is_some_and(is_later)) {
                self.is_lost.set(true);
                self.losses.notify_all();
                return Err(StoreError::BadVersion);
            }
            return Ok(Some(Op::set(path, node::write(&own), stat.version)));
        }
    }

    /// Writes the record of a registered broker.
    pub(crate) async fn store(&self, store: &Session, broker: i32) -> Result<(), StoreError> {
        while let Some(operation) = self.operation(store, broker).await? {
            match store.write(operation).await {
                Err(StoreError::BadVersion) => {}
                written => return written.map(drop),
            }
        }
        Ok(())
    }
}
