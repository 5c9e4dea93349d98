//! Notices that the store is gone, also while nothing is uploaded or read. It runs on the controller shard.
//!
//! It reads the manifest of a listed segment. A key that does not exist would not do: without the permission to list, S3 answers
//! that as it does wrong credentials. So a broker without remote segments sends no request.

use std::rc::Rc;

use super::RemoteLogs;
use super::bounds::{PROBE_INTERVAL, PROBE_RETRY_DELAY, PROBE_TIMEOUT};
use crate::layout::ObjectError;
use crate::store::StoreError;

impl RemoteLogs {
    /// Why the store cannot be read at present. Only the controller shard knows.
    pub fn store_error(&self) -> Option<String> {
        self.store_error.borrow().clone()
    }

    pub(super) async fn watch_store(self: Rc<Self>) {
        loop {
            self.io.sleep(PROBE_INTERVAL).await;
            let mut error = self.probe().await.err();
            if error.is_some() {
                // Retention may just have deleted that segment.
                self.io.sleep(PROBE_RETRY_DELAY).await;
                error = self.probe().await.err();
            }
            if let Some(error) = &error
                && self.may_log("remote_store_unreachable", "")
            {
                tracing::warn!(
                    event = "remote_store_unreachable",
                    "Cannot read from the object store: {error}. Test it with `thalweg doctor --config FILE`."
                );
            }
            self.store_error.replace(error);
        }
    }

    async fn probe(&self) -> Result<(), String> {
        let Some(segment) = self.list.any_finished_segment() else { return Ok(()) };
        match self.io.timeout(PROBE_TIMEOUT, self.shared.objects.manifest(&segment)).await {
            Ok(Err(ObjectError::Store(StoreError::NotFound(why)))) => Err(format!(
                "{why}, although broker {} has uploaded it. All brokers need the same store",
                segment.broker_id
            )),
            Ok(Err(ObjectError::Store(StoreError::Failed(why)))) => Err(why),
            // The store has responded. Readers report what is wrong with an object.
            Ok(_) => Ok(()),
            Err(_elapsed) => Err(format!("it has not responded for {} s", PROBE_TIMEOUT.as_secs())),
        }
    }
}
