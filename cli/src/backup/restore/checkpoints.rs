//! Removes replaced topics from Thalweg's checkpoints. Otherwise startup and `thalweg verify` would report
//! their partitions as missing.

use std::collections::BTreeSet;
use std::path::Path;

use thalweg_engine_core::checkpoint::{self, BASE_NAME, Encoder};

use crate::backup::Result;
use crate::backup::files::{self, Access};

/// Rewrites the base and running checkpoints in `dir` that list any of `topics`. The caller syncs `dir`.
pub(in crate::backup) fn forget(dir: &Path, topics: &BTreeSet<String>) -> Result<()> {
    let is_checkpoint = |name: &&String| {
        let shard = name.rsplit_once('.').and_then(|(_, shard)| shard.parse().ok());
        **name == shard.map_or_else(|| BASE_NAME.to_owned(), checkpoint::running_name)
    };
    for path in files::list(dir)?.iter().filter(is_checkpoint).map(|name| dir.join(name)) {
        let content = files::read(&path)?.unwrap_or_default();
        // Skip a damaged checkpoint. Also skip one older than version 8: rewritten, it would claim files that
        // its release did not write.
        let Ok((stored, Some(identities))) = checkpoint::decode_with_identities(&content) else { continue };
        if stored.partitions.iter().any(|partition| topics.contains(&partition.name.topic)) {
            let mut encoder = Encoder::new(&stored);
            let entries = stored.partitions.iter().zip(&identities);
            for (partition, identity) in entries.filter(|(it, _)| !topics.contains(&it.name.topic)) {
                encoder.push_with(partition, identity);
            }
            Access::at(&path)?.replace(&path, &encoder.finish(stored.needed))?;
        }
    }
    Ok(())
}
