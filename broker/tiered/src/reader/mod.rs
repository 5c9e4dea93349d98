//! Reads records from remote segments.
