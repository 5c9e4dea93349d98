//! Compression and encryption of chunks and indexes. All of it runs through [`Store::offload`](crate::store::Store::offload).

use std::sync::Arc;

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

const TAG_BYTES: usize = 16;
/// What encryption adds: the nonce in front, and the tag behind.
pub(super) const ENCRYPTION_BYTES: u32 = (NONCE_LEN + TAG_BYTES) as u32;

/// How a segment's chunks are encoded.
#[derive(Clone, Debug)]
pub(super) struct Codec {
    pub(super) is_compressed: bool,
    pub(super) cipher: Option<Arc<Cipher>>,
}

impl Codec {
    pub(super) fn is_transforming(&self) -> bool {
        self.is_compressed || self.cipher.is_some()
    }

    /// The smallest part of the original file that can be read on its own.
    pub(super) fn unit_bytes(&self, chunk_bytes: u32) -> u32 {
        if self.is_transforming() { chunk_bytes } else { 1 }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.cipher.as_ref().map_or(0, |cipher| size_of::<Cipher>() + cipher.aad.len())
    }

    /// Splits `original` into chunks, and encodes each.
    pub(super) fn encode(&self, original: &[u8], chunk_bytes: usize) -> std::io::Result<Vec<Bytes>> {
        let mut compressor = self.is_compressed.then(compressor).transpose()?;
        let encode = |chunk: &[u8]| {
            let frame = compressor.as_mut().map(|compressor| compressor.compress(chunk)).transpose()?;
            let chunk = frame.as_deref().unwrap_or(chunk);
            // A frame is copied, because it has room for the worst case, and waits until its part is full.
            self.cipher
                .as_ref()
                .map_or_else(|| Ok(Bytes::copy_from_slice(chunk)), |cipher| cipher.seal(chunk))
        };
        original.chunks(chunk_bytes).map(encode).collect()
    }

    pub(super) fn decode(&self, mut stored: Bytes, original_bytes: usize) -> Result<Bytes, String> {
        if let Some(cipher) = &self.cipher {
            stored = cipher.open(stored)?;
        }
        if self.is_compressed {
            // The capacity bounds the output, whatever the frame claims.
            let original = zstd::bulk::decompress(&stored, original_bytes);
            stored = original.map_err(|error| format!("it cannot be decompressed: {error}"))?.into();
        }
        match stored.len() {
            size if size == original_bytes => Ok(stored),
            size => Err(format!("it has {size} bytes instead of {original_bytes}")),
        }
    }
}

/// Its frames state their content size, as the plugin requires, and have a checksum.
fn compressor() -> std::io::Result<zstd::bulk::Compressor<'static>> {
    let mut compressor = zstd::bulk::Compressor::new(zstd::DEFAULT_COMPRESSION_LEVEL)?;
    compressor.include_contentsize(true)?;
    compressor.include_checksum(true)?;
    Ok(compressor)
}

/// AES-256-GCM with a segment's data key.
pub(super) struct Cipher {
    key: LessSafeKey,
    aad: Vec<u8>,
}

impl Cipher {
    /// None unless the key has 256 bits.
    pub(super) fn new(key: &[u8], aad: Vec<u8>) -> Option<Cipher> {
        Some(Cipher { key: LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?), aad })
    }

    pub(super) fn seal(&self, plain: &[u8]) -> std::io::Result<Bytes> {
        let mut nonce = [0; NONCE_LEN];
        getrandom::fill(&mut nonce).map_err(|error| std::io::Error::other(error.to_string()))?;
        let mut out = Vec::with_capacity(plain.len() + ENCRYPTION_BYTES as usize);
        out.extend(nonce);
        out.extend_from_slice(plain);
        let (nonce, aad) = (Nonce::assume_unique_for_key(nonce), Aad::from(&self.aad));
        let tag = self.key.seal_in_place_separate_tag(nonce, aad, &mut out[NONCE_LEN..]);
        let tag = tag.map_err(|_unspecified| std::io::Error::other("the chunk is too large for AES-GCM"))?;
        out.extend(tag.as_ref());
        Ok(out.into())
    }

    /// Decrypts in place, unless `stored` shares its memory.
    pub(super) fn open(&self, stored: Bytes) -> Result<Bytes, String> {
        let mut buffer = Vec::from(stored);
        let opened = buffer.split_first_chunk_mut().and_then(|(nonce, sealed)| {
            self.key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(&self.aad), sealed).ok()
        });
        let size = opened.ok_or("it cannot be decrypted, because its authentication tag is wrong")?.len();
        Ok(Bytes::from(buffer).slice(NONCE_LEN..NONCE_LEN + size))
    }
}

impl std::fmt::Debug for Cipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}
