//! Decides what to upload, serve and delete. It does no I/O.
