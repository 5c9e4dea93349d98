//! Connects a backup's cut to the transaction coordinator and to the broker's readiness.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_coordinator::TransactionCoordinator;
use thalweg_engine_core::reactor::sync::OwnedPermit;
use thalweg_lifecycle::backup::CutHost;
use thalweg_metadata::Pending;
use thalweg_metrics::ShardMetrics;

pub(super) struct BackupHost {
    pub transactions: Rc<TransactionCoordinator>,
    pub metrics: Arc<ShardMetrics>,
}

impl CutHost for BackupHost {
    fn is_serving(&self) -> bool {
        self.metrics.is_serving()
    }

    fn is_ready(&self) -> bool {
        self.metrics.not_ready().is_none()
    }

    fn pause_completions(&self) -> Pending<'_, OwnedPermit> {
        Box::pin(self.transactions.pause_completions())
    }
}
