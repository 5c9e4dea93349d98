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
    /// The complete segments whose records or indexes are in an archive storage class. They are not in `segments`.
    pub archived: Vec<RemoteSegment>,
    /// A sentence about each segment that was left out.
    pub problems: Vec<String>,
}

enum Found {
    Segment(RemoteSegment),
    Archived(RemoteSegment),
    /// A segment under a longer prefix, as another cluster in the same bucket has.
    OtherPrefix(String),
    Problem(String),
}

impl Objects {
    /// Reads every manifest under the key prefix, twice, because its values enter the list for good and have no checksum. It
    /// needs no encryption key, and ignores the objects of other programs.
    ///
    /// # Errors
    /// If a request fails or two downloads differ, because a partial picture would look like lost data.
    pub async fn scan(&self) -> Result<Scan, ObjectError> {
        let sizes: BTreeMap<String, u64> =
            self.store.list(&self.config.key_prefix).await?.into_iter().collect();
        let keys = |suffix: &'static str| {
            sizes.keys().filter_map(move |key| key.strip_suffix(suffix)).filter(|key| name::is_main_key(key))
        };
        let mut results =
            stream::iter(keys(name::MANIFEST)).map(|key| self.examine(key, &sizes)).buffered(SCAN_REQUESTS);
        let (mut scan, mut others) = (Scan::default(), BTreeMap::<String, usize>::new());
        while let Some(found) = results.next().await {
            match found? {
                Found::Segment(segment) => scan.segments.push(segment),
                Found::Archived(segment) => scan.archived.push(segment),
                Found::OtherPrefix(prefix) => *others.entry(prefix).or_default() += 1,
                Found::Problem(problem) => scan.problems.push(problem),
            }
        }
        for (prefix, count) in others {
            scan.problems.push(format!(
                "{count} segments are skipped, because they belong to rsm.config.key.prefix={prefix}"
            ));
        }
        for key in keys(name::LOG).filter(|key| self.longer_prefix(key).is_none()) {
            if !sizes.contains_key(&format!("{key}{}", name::MANIFEST)) {
                scan.problems.push(format!(
                    "{key} is skipped: it has no manifest, so its upload or deletion is unfinished"
                ));
            }
        }
        Ok(scan)
    }

    /// The folder of a segment that lies below the key prefix's own. Its objects are another cluster's, and may be unreadable.
    fn longer_prefix<'a>(&self, key: &'a str) -> Option<&'a str> {
        let (slash, _) = key.rmatch_indices('/').nth(2)?;
        (slash >= self.config.key_prefix.len()).then(|| &key[..=slash])
    }

    async fn examine(&self, key: &str, sizes: &BTreeMap<String, u64>) -> Result<Found, ObjectError> {
        if let Some(prefix) = self.longer_prefix(key) {
            return Ok(Found::OtherPrefix(prefix.to_owned()));
        }
        let manifest_key = format!("{key}{}", name::MANIFEST);
        let get = |size: u64| self.store.get(&manifest_key, size as usize);
        let found = match sizes.get(&manifest_key).filter(|size| **size <= MANIFEST_BYTES_MAX as u64) {
            None => Err(format!("its manifest has more than {MANIFEST_BYTES_MAX} bytes")),
            Some(size) => match try_join(get(*size), get(*size)).await {
                Err(StoreError::NotFound(_)) => Err("it was deleted during the scan".to_owned()),
                Err(StoreError::Archived(_)) => {
                    Err("its manifest is archived. Copy its objects back to a readable storage class"
                        .to_owned())
                }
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
        Ok(match found {
            Ok(Found::Segment(segment)) if self.is_archived(key, sizes).await? => Found::Archived(segment),
            Ok(found) => found,
            Err(why) => Found::Problem(format!("{key} is skipped: {why}")),
        })
    }

    /// Only a read tells: a listing shows neither the archive tiers of Intelligent-Tiering nor a temporary copy. Lifecycle rules
    /// skip small objects by default, so the manifest says nothing about the others.
    async fn is_archived(&self, key: &str, sizes: &BTreeMap<String, u64>) -> Result<bool, ObjectError> {
        let first_byte = |suffix: &str| {
            let key = format!("{key}{suffix}");
            self.store.get_range(&key, 0..sizes.get(&key).map_or(0, |size| *size.min(&1)))
        };
        match try_join(first_byte(name::LOG), first_byte(name::INDEXES)).await {
            Ok(_) => Ok(false),
            Err(StoreError::Archived(_)) => Ok(true),
            Err(error) => Err(error.into()),
        }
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
