//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_core::canaries! {
    pub(crate) enum Canary {
        /// A setting is altered in the broker's cached copy, which then overwrites ZooKeeper's.
        SettingsOverwritten,
        /// The controller keeps the deletion mark of a topic that does not exist.
        StaleDeletionMarkKept,
        /// A controller's request is applied although later ones have overtaken it.
        LateRequestApplied,
    }
}
