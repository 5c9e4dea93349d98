//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_io::canaries! {
    pub(crate) enum Canary {
        /// A partition gets an empty log although records of its missing directory are held.
        HeldRecordsHidden,
    }
}
