//! Decompresses the input as the body of a produced batch, with each codec. A stream that is stored as it is must give the same
//! bytes when it is read later.

use thalweg_engine_core::log::blocking::{decompress, decompress_produced};
use thalweg_protocol::batch::Codec;

const BYTES_MAX: usize = 4 << 20;

pub fn run(data: &[u8]) {
    // Random input has no valid header.
    let headers: [(Codec, &[u8]); 5] = [
        (Codec::Gzip, b"\x1f\x8b\x08"),
        (Codec::Snappy, b""),
        (Codec::Snappy, b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01"),
        (Codec::Lz4, b"\x04\x22\x4d\x18\x60\x40\x82"),
        (Codec::Zstd, b"\x28\xb5\x2f\xfd"),
    ];
    for (codec, header) in headers {
        for stream in [data, &[header, data].concat()] {
            if let Ok(Some(body)) = decompress_produced(codec, stream, BYTES_MAX) {
                assert!(decompress(codec, stream, BYTES_MAX) == Ok(body), "{codec:?}");
            }
        }
    }
}
