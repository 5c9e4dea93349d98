//! A log's offset and time indexes. [`Indexer`] owns what is known about their files, and the lock for writing them.

pub(super) mod cache;
mod indexer;
mod reader;
pub(super) mod search;
pub(super) mod writer;

pub(crate) use indexer::{IndexLock, Indexer};
