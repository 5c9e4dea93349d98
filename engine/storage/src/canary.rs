//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_io::canaries! {
    pub(crate) enum Canary {
        /// A partition gets an empty log although records of its missing directory are held.
        HeldRecordsHidden,
        /// A log moves back to a directory whose journal still has entries of its earlier stay.
        OldEntriesKeptByMove,
        /// A log is created where an earlier one with its id has moved away from, and is not declared empty.
        MovedLogForgotten,
        /// A log that is created again counts its moves from 0.
        MovesRestarted,
    }
}
