//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_core::canaries! {
    pub(crate) enum Canary {
        /// A stray log that cannot be renamed at the start keeps its name.
        StrayRenameNotRetried,
    }
}
