//! The manifest's `transformedChunks`: the stored size of each chunk of a compressed segment.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The count, the base, the width and the last size.
const FIXED_BYTES: usize = 13;

pub(super) fn encode(sizes: &[u32]) -> std::io::Result<String> {
    Ok(STANDARD.encode(zstd::bulk::compress(&pack(sizes), zstd::DEFAULT_COMPRESSION_LEVEL)?))
}

/// Decodes exactly `count` sizes, which the caller has bounded.
pub(super) fn decode(text: &str, count: usize) -> Result<Vec<u32>, String> {
    let frame = STANDARD.decode(text).map_err(|error| format!("transformedChunks is not Base64: {error}"))?;
    let packed = zstd::bulk::decompress(&frame, FIXED_BYTES + 4 * count)
        .map_err(|error| format!("transformedChunks cannot be decompressed: {error}"))?;
    unpack(&packed, count)
        .ok_or_else(|| format!("transformedChunks does not have the sizes of {count} chunks"))
}

pub(super) fn pack(sizes: &[u32]) -> Vec<u8> {
    let mut out = (sizes.len() as u32).to_be_bytes().to_vec();
    let Some((last, others)) = sizes.split_last() else { return out };
    if let (Some(base), Some(greatest)) = (others.iter().min(), others.iter().max()) {
        let width = (4 - (greatest - base).leading_zeros() as usize / 8).max(1);
        out.extend(base.to_be_bytes());
        out.push(width as u8);
        others.iter().for_each(|size| out.extend(&(size - base).to_be_bytes()[4 - width..]));
    }
    out.extend(last.to_be_bytes());
    out
}

pub(super) fn unpack(packed: &[u8], count: usize) -> Option<Vec<u32>> {
    let (stated, rest) = packed.split_first_chunk()?;
    (u32::from_be_bytes(*stated) as usize == count).then_some(())?;
    if count == 0 {
        return rest.is_empty().then(Vec::new);
    }
    let (rest, last) = rest.split_last_chunk()?;
    let last = u32::from_be_bytes(*last);
    if count == 1 {
        return rest.is_empty().then(|| vec![last]);
    }
    let (base, rest) = rest.split_first_chunk()?;
    let (width, excesses) = rest.split_first().map(|(width, rest)| (usize::from(*width), rest))?;
    ((1..=4).contains(&width) && excesses.len() == (count - 1) * width).then_some(())?;
    let size = |excess: &[u8]| {
        excess.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)).checked_add(u32::from_be_bytes(*base))
    };
    excesses.chunks(width).map(size).chain([Some(last)]).collect()
}
