//! The safety rules of this crate that a test can disable, to prove that it would find their absence.

thalweg_engine_io::canaries! {
    pub(crate) enum Canary {
        /// A file is created by truncating one of that name that has another link or reader.
        SharedFileRecreated,
        /// A directory listing describes a symbolic link instead of its target.
        LinksNotFollowed,
    }
}
