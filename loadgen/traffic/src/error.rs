//! The error that ends a run.

use std::io;

use crate::cluster::ClusterError;
use crate::ledger::LedgerError;

/// Why a run could not be performed.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("{0}")]
    Options(String),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("worker: {0}")]
    Worker(String),
}
