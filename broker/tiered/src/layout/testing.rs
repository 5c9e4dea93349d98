//! Entry points for fuzzing. Each takes any bytes, and panics only if it finds a bug.

use super::chunk_sizes;
use super::manifest::Parsed;
use super::name::Custom;

/// The chunks of an accepted manifest cover the file and the object without a gap, and its last block has a checksum.
pub fn check_manifest(json: &[u8]) {
    let Ok(Parsed { manifest, .. }) = Parsed::parse(json) else { return };
    let count = manifest.count();
    for chunk in (0..count).take(100).chain(count.checked_sub(1)) {
        assert_eq!(manifest.covering(&manifest.original(chunk)), chunk..chunk + 1);
        assert!(!manifest.stored(chunk..chunk + 1).is_empty());
    }
    assert_eq!(count.checked_sub(1).map_or(0, |last| manifest.original(last).end), manifest.size_bytes);
    if let (Some(checksums), Some(last)) = (&manifest.checksums, manifest.size_bytes.checked_sub(1)) {
        drop(checksums.verify(checksums.covering(&(last..last + 1)).start, &[0]));
    }
}

/// Accepted chunk sizes survive a round trip. The bytes are tried with and without their outer encodings.
pub fn check_chunk_sizes(bytes: &[u8]) {
    let count = bytes.first_chunk().map_or(0, |count| u32::from_be_bytes(*count) as usize);
    if let Some(sizes) = chunk_sizes::unpack(bytes, count) {
        assert_eq!(chunk_sizes::unpack(&chunk_sizes::pack(&sizes), count), Some(sizes));
    }
    drop(chunk_sizes::decode(&String::from_utf8_lossy(bytes), bytes.len() % 8));
}

/// Accepted custom metadata survives a round trip.
pub fn check_custom_metadata(bytes: &[u8]) {
    if let Some(custom) = Custom::decode(bytes) {
        assert_eq!(Custom::decode(&custom.encode().unwrap_or_default()), Some(custom));
    }
}
