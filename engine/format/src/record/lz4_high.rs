//! LZ4 high compression, for `compression.lz4.level`: a hash chain search with lazy matching. The output is an ordinary LZ4 frame.
//!
//! `lz4_flex` has only the fast compressor. liblz4 has both, but librdkafka bundles its own copy with the same symbols, and the
//! tools link both librdkafka and this crate.

/// Uncompressed size of a block. Every distance within one fits the format's 16 bits.
pub(crate) const BLOCK_BYTES: usize = 64 << 10;

/// Magic, independent blocks without checksums, blocks of 64 KiB, and the checksum of those two flag bytes.
pub(crate) const FRAME_HEADER: [u8; 7] = [0x04, 0x22, 0x4D, 0x18, 0x60, 0x40, 0x82];
pub(crate) const FRAME_END: [u8; 4] = [0; 4];

/// Set in the size of a block that is stored uncompressed.
const UNCOMPRESSED: u32 = 1 << 31;

const MATCH_BYTES_MIN: usize = 4;
/// The format requires that a block ends in this many literals, and that no match starts in its last `MATCHLESS_BYTES`.
const LAST_LITERAL_BYTES: usize = 5;
const MATCHLESS_BYTES: usize = 12;
/// A length of at least this continues after the token.
const TOKEN_LENGTH_MAX: usize = 15;

/// Higher levels act like this one, as in liblz4. That bounds the time for one block.
const LEVEL_MAX: i32 = 12;
const HASH_BITS: u32 = 15;

/// Appends `block`, of at most [`BLOCK_BYTES`], to a frame. Each level doubles the candidates that are tried for a match.
pub(crate) fn push_block(frame: &mut Vec<u8>, block: &[u8], level: i32) {
    assert!(block.len() <= BLOCK_BYTES);
    let compressed = compress(block, 1 << (level.clamp(1, LEVEL_MAX) - 1));
    let (flag, data) =
        if compressed.len() < block.len() { (0, &compressed[..]) } else { (UNCOMPRESSED, block) };
    frame.extend_from_slice(&(data.len() as u32 | flag).to_le_bytes());
    frame.extend_from_slice(data);
}

fn compress(block: &[u8], attempts: usize) -> Vec<u8> {
    let mut chains = HashChains::new(block, attempts);
    let (mut out, mut literals_from, mut at) = (Vec::with_capacity(block.len()), 0, 0);
    while at < block.len() {
        let Some(mut found) = chains.longer_match(at, MATCH_BYTES_MIN - 1) else {
            at += 1;
            continue;
        };
        while let Some(longer) = chains.longer_match(at + 1, found.length) {
            (at, found) = (at + 1, longer);
        }
        push_sequence(&mut out, &block[literals_from..at], Some(found));
        at += found.length;
        literals_from = at;
    }
    push_sequence(&mut out, &block[literals_from..], None);
    out
}

#[derive(Clone, Copy)]
struct Match {
    distance: u16,
    length: usize,
}

/// The earlier positions of a block, chained by the hash of their four bytes. A link is a position plus one; 0 ends a chain.
struct HashChains<'a> {
    block: &'a [u8],
    attempts: usize,
    heads: Vec<u16>,
    /// For each position that is chained so far, the link to the previous position with the same hash.
    links: Vec<u16>,
}

impl<'a> HashChains<'a> {
    fn new(block: &'a [u8], attempts: usize) -> HashChains<'a> {
        HashChains { block, attempts, heads: vec![0; 1 << HASH_BITS], links: Vec::with_capacity(block.len()) }
    }

    /// The longest match at `at` that has more than `length` bytes. `at` never decreases from one call to the next.
    fn longer_match(&mut self, at: usize, mut length: usize) -> Option<Match> {
        if at + MATCHLESS_BYTES > self.block.len() {
            return None;
        }
        self.chain_below(at);
        let wanted = &self.block[at..self.block.len() - LAST_LITERAL_BYTES];
        let (mut best, mut link) = (None, self.heads[self.hash(at)]);
        for _ in 0..self.attempts {
            let (Some(from), Some(next_byte)) = (usize::from(link).checked_sub(1), wanted.get(length)) else {
                break;
            };
            if self.block[from + length] == *next_byte {
                let common = wanted.iter().zip(&self.block[from..]).take_while(|(a, b)| a == b).count();
                if common > length {
                    length = common;
                    best = Some(Match { distance: (at - from) as u16, length });
                }
            }
            link = self.links[from];
        }
        best
    }

    fn chain_below(&mut self, end: usize) {
        for at in self.links.len()..end {
            let hash = self.hash(at);
            self.links.push(std::mem::replace(&mut self.heads[hash], (at + 1) as u16));
        }
    }

    fn hash(&self, at: usize) -> usize {
        let word = u32::from_le_bytes(std::array::from_fn(|index| self.block[at + index]));
        (word.wrapping_mul(0x9E37_79B1) >> (u32::BITS - HASH_BITS)) as usize
    }
}

/// Appends literals and a match. Only the last sequence of a block has no match.
fn push_sequence(out: &mut Vec<u8>, literals: &[u8], found: Option<Match>) {
    let match_length = found.map_or(0, |found| found.length - MATCH_BYTES_MIN);
    out.push(((literals.len().min(TOKEN_LENGTH_MAX) << 4) | match_length.min(TOKEN_LENGTH_MAX)) as u8);
    push_length_rest(out, literals.len());
    out.extend_from_slice(literals);
    if let Some(found) = found {
        out.extend_from_slice(&found.distance.to_le_bytes());
        push_length_rest(out, match_length);
    }
}

fn push_length_rest(out: &mut Vec<u8>, length: usize) {
    if let Some(rest) = length.checked_sub(TOKEN_LENGTH_MAX) {
        out.extend(std::iter::repeat_n(u8::MAX, rest / 255));
        out.push((rest % 255) as u8);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn frame(data: &[u8], level: i32) -> Vec<u8> {
        let mut frame = FRAME_HEADER.to_vec();
        data.chunks(BLOCK_BYTES).for_each(|block| push_block(&mut frame, block, level));
        [&frame[..], &FRAME_END].concat()
    }

    /// `length` bytes out of `alphabet` values, in runs of up to `run_max`.
    fn noise(seed: u64, length: usize, alphabet: u64, run_max: u64) -> Vec<u8> {
        let mut state = seed;
        let runs = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            std::iter::repeat_n(((state >> 56) % alphabet) as u8, 1 + ((state >> 32) % run_max) as usize)
        });
        runs.flatten().take(length).collect()
    }

    #[test]
    fn another_decoder_reads_every_frame() {
        let lengths = (0..300).chain([BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 2 * BLOCK_BYTES + 12]);
        for (seed, length) in (0..).zip(lengths) {
            for (alphabet, run_max) in [(1, 1), (6, 1), (256, 1), (256, 600)] {
                let (data, level) = (noise(seed, length, alphabet, run_max), 1 + (seed % 17) as i32);
                let mut decoded = Vec::new();
                lz4_flex::frame::FrameDecoder::new(&frame(&data, level)[..])
                    .read_to_end(&mut decoded)
                    .unwrap();
                assert!(decoded == data, "seed {seed}, alphabet {alphabet}, runs up to {run_max}");
            }
        }
    }

    /// Decoders that copy in wide steps rely on these rules, and reject a block that breaks them.
    #[test]
    fn a_block_ends_in_literals_and_has_no_late_match() {
        assert_eq!(compress(&[7; 12], 1), [&[0xC0][..], &[7; 12]].concat());
        assert_eq!(compress(&[7; 13], 1), [0x13, 7, 1, 0, 0x50, 7, 7, 7, 7, 7]);
    }

    #[test]
    fn incompressible_data_is_stored_as_it_is() {
        let data = noise(1, 5_000, 256, 1);
        assert_eq!(frame(&data, 12).len(), FRAME_HEADER.len() + 4 + data.len() + FRAME_END.len());
    }

    #[test]
    fn a_higher_level_compresses_better() {
        let data = noise(1, 30_000, 4, 1);
        let [low, middle, high, highest] = [1, 4, 12, 17].map(|level| frame(&data, level).len());
        assert!(low > middle && middle > high && high == highest, "{low}, {middle}, {high}, {highest}");
    }
}
