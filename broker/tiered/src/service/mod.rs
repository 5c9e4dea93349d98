//! Uploads and deletes the segments of a shard's tiered partitions.
