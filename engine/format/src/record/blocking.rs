//! Decompression and the conversion of old formats for tools, which have no shard to yield to.
//!
//! `bytes_max` limits the decompressed size. An error describes why the bytes are invalid, or that they exceed the limit.

use std::pin::pin;
use std::task::{self, Poll, Waker};

use thalweg_protocol::batch::Codec;
use thalweg_protocol::message_set::Message;

use super::decoder::Decoder;
use super::decompress::{Context, decompress_in};
use super::old_format::{batch_of, decompress_set};

/// Decompresses the body of a batch.
pub fn decompress(codec: Codec, body: &[u8], bytes_max: usize) -> Result<Vec<u8>, String> {
    run(decompress_in(Context { io: None, bytes_max }, codec, body))
}

/// Decompresses the body of a batch by the rules for produced batches. None if a broker would compress it again, because not
/// every client can read it.
pub fn decompress_produced(codec: Codec, body: &[u8], bytes_max: usize) -> Result<Option<Vec<u8>>, String> {
    let (mut decoder, mut out) =
        (Decoder::new(codec, body, bytes_max).map_err(|it| it.to_string())?, Vec::new());
    while let Some(piece) = decoder.step().map_err(|it| it.to_string())? {
        out.extend_from_slice(piece.bytes);
    }
    Ok((!decoder.is_irregular()).then_some(out))
}

/// Decompresses the message set inside a wrapper message.
pub fn decompress_message_set(
    codec: Codec,
    message: &Message<'_>,
    bytes_max: usize,
) -> Result<Vec<u8>, String> {
    run(decompress_set(Context { io: None, bytes_max }, codec, message))
}

/// Converts a message of format 0 or 1 to a batch of format 2. `checks_crc` applies to the messages inside a compressed one.
pub fn up_convert(message: &Message<'_>, checks_crc: bool, bytes_max: usize) -> Result<Vec<u8>, String> {
    run(batch_of(Context { io: None, bytes_max }, message, checks_crc))
}

fn run<T>(work: impl Future<Output = T>) -> T {
    match pin!(work).poll(&mut task::Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("only a shard's context yields"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_the_callers() {
        let text = vec![7; 3 << 20];
        let snappy = snap::raw::Encoder::new().compress_vec(&text).unwrap();
        for (codec, body) in [(Codec::Zstd, zstd::encode_all(&text[..], 1).unwrap()), (Codec::Snappy, snappy)]
        {
            assert!(decompress(codec, &body, text.len()).unwrap() == text);
            assert!(decompress(codec, &body, text.len() - 1).is_err());
        }
    }
}
