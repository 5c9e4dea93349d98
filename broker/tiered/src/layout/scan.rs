//! Finds the complete segments in the store without the list, for a restore.

use std::collections::BTreeMap;

use futures_util::future::try_join;
use futures_util::{StreamExt, stream};

use super::bounds::{MANIFEST_BYTES_MAX, SCAN_REQUESTS};
use super::manifest::Parsed;
use super::{IndexKind, ObjectError, Objects, invalid, name};
use crate::segment::RemoteSegment;
use crate::store::StoreError;

/// What the store has under the key prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The segments whose three objects are complete, as finished and in the order of their keys.
    pub segments: Vec<RemoteSegment>,
    /// A sentence about each segment that was left out.
    pub problems: Vec<String>,
}

enum Found {
    Segment(RemoteSegment),
    /// A segment under a longer prefix, as another cluster in the same bucket has.
    OtherPrefix(String),
    Problem(String),
}

impl Objects {
    /// Reads every manifest under the key prefix, twice, because its values enter the list for good and have no checksum. It
    /// needs no encryption key.
    ///
    /// # Errors
    /// If a request fails or two downloads differ, because a partial picture would look like lost data.
    pub async fn scan(&self) -> Result<Scan, ObjectError> {
        let sizes: BTreeMap<String, u64> =
            self.store.list(&self.config.key_prefix).await?.into_iter().collect();
        let keys = sizes.keys().filter_map(|key| key.strip_suffix(name::MANIFEST));
        let mut results = stream::iter(keys).map(|key| self.examine(key, &sizes)).buffered(SCAN_REQUESTS);
        let (mut scan, mut others) = (Scan::default(), BTreeMap::<String, usize>::new());
        while let Some(found) = results.next().await {
            match found? {
                Found::Segment(segment) => scan.segments.push(segment),
                Found::OtherPrefix(prefix) => *others.entry(prefix).or_default() += 1,
                Found::Problem(problem) => scan.problems.push(problem),
            }
        }
        for (prefix, count) in others {
            scan.problems.push(format!(
                "{count} segments are skipped, because they belong to rsm.config.key.prefix={prefix}"
            ));
        }
        for key in sizes.keys().filter_map(|key| key.strip_suffix(name::LOG)) {
            if !sizes.contains_key(&format!("{key}{}", name::MANIFEST)) {
                scan.problems.push(format!(
                    "{key} is skipped: it has no manifest, so its upload or deletion is unfinished"
                ));
            }
        }
        Ok(scan)
    }

    async fn examine(&self, key: &str, sizes: &BTreeMap<String, u64>) -> Result<Found, ObjectError> {
        let manifest_key = format!("{key}{}", name::MANIFEST);
        let get = |size: u64| self.store.get(&manifest_key, size as usize);
        let found = match sizes.get(&manifest_key).filter(|size| **size <= MANIFEST_BYTES_MAX as u64) {
            None => Err(format!("its manifest has more than {MANIFEST_BYTES_MAX} bytes")),
            Some(size) => match try_join(get(*size), get(*size)).await {
                Err(StoreError::NotFound(_)) => Err("it was deleted during the scan".to_owned()),
                both => {
                    let (json, again) = both?;
                    if json != again {
                        return Err(invalid(
                            &manifest_key,
                            "two downloads differ. Check the store, and try again",
                        ));
                    }
                    let parsed = self.offload(move || Parsed::parse(&json)).await?;
                    parsed
                        .map_err(|why| format!("its manifest is invalid: {why}"))
                        .and_then(|parsed| self.complete(key, parsed, sizes))
                }
            },
        };
        Ok(found.unwrap_or_else(|why| Found::Problem(format!("{key} is skipped: {why}"))))
    }

    fn complete(&self, key: &str, parsed: Parsed, sizes: &BTreeMap<String, u64>) -> Result<Found, String> {
        let Parsed { manifest, segment, .. } = parsed;
        let mut segment = segment.ok_or("its manifest does not describe the segment")?;
        let prefix =
            key.strip_suffix(&name::main_key(&segment)).ok_or("its manifest describes another segment")?;
        if prefix != self.config.key_prefix {
            return Ok(Found::OtherPrefix(prefix.to_owned()));
        }
        let size = |suffix: &str| sizes.get(&format!("{key}{suffix}")).copied();
        let log_bytes = manifest.stored(0..manifest.count()).end;
        let indexes_bytes = manifest.indexes.iter().map(|extent| u64::from(extent.size)).sum();
        for (suffix, expected) in [(name::LOG, log_bytes), (name::INDEXES, indexes_bytes)] {
            let found = size(suffix).ok_or_else(|| format!("its {suffix} object is missing"))?;
            if found != expected {
                return Err(format!("its {suffix} object has {found} bytes instead of {expected}"));
            }
        }
        segment.is_transaction_index_empty = manifest.index_bytes(IndexKind::Transactions) == 0;
        segment.custom = self.custom(&segment, log_bytes + indexes_bytes + size(name::MANIFEST).unwrap_or(0));
        Ok(Found::Segment(segment))
    }
}
