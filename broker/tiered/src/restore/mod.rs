//! Rebuilds a log directory from the object store alone.
