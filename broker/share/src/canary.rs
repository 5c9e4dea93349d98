//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_core::canaries! {
    pub(crate) enum Canary {
        /// The response to a share acknowledgement is sent before the acknowledgement is stored.
        AcknowledgedBeforeStored,
        /// A share partition's new leader skips the records that were in flight.
        InFlightRecordsSkipped,
    }
}
