//! A shard's own copies of topic options.
//!
//! Appends and fetches clone the `Arc` of their log's options. If all partitions of a topic shared one, every core would write to
//! its reference count for each request.

use std::cell::RefCell;
use std::sync::Arc;

use thalweg_engine_format::options::LogOptions;

/// Remembers the latest copy, so that logs which get equal options one after the other share it.
#[derive(Default)]
pub(crate) struct LocalOptions(RefCell<Arc<LogOptions>>);

impl LocalOptions {
    pub(crate) fn copy_of(&self, options: Arc<LogOptions>) -> Arc<LogOptions> {
        let mut latest = self.0.borrow_mut();
        if *latest != options {
            *latest = Arc::new(Arc::unwrap_or_clone(options));
        }
        Arc::clone(&latest)
    }
}
