use std::io::{Read, Write};

use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::bounds::{DECODE_TURN_WORK, SNAPPY_WHOLE_BLOCK_BYTES_MAX};

/// The output, and whether the stream is irregular.
fn decode(codec: Codec, body: &[u8]) -> Result<(Vec<u8>, bool), DecodeError> {
    let (mut decoder, mut output) = (Decoder::new(codec, body, 16 << 20)?, Vec::new());
    while let Some(piece) = decoder.step()? {
        output.extend_from_slice(piece.bytes);
    }
    Ok((output, decoder.is_irregular()))
}

fn text(bytes: usize) -> Vec<u8> {
    let line = |n: usize| format!("record {} of many{:1$}\n", n * n % 977, n % 90).into_bytes();
    (0..).flat_map(line).take(bytes).collect()
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let builder = flate2::GzBuilder::new().filename("name").comment("comment").extra(*b"extra");
    let mut encoder = builder.write(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

fn lz4(frame: FrameInfo, text: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

fn raw_snappy(text: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(text).unwrap()
}

fn xerial(text: &[u8]) -> Vec<u8> {
    let mut framed = [XERIAL_MAGIC, [0, 0, 0, 1, 0, 0, 0, 1]].concat();
    for block in text.chunks(32 << 10).map(raw_snappy) {
        framed.extend(u32::try_from(block.len()).unwrap().to_be_bytes());
        framed.extend(block);
    }
    framed
}

fn streams(text: &[u8]) -> [(Codec, Vec<u8>); 6] {
    let checked = FrameInfo::new().block_checksums(true).content_checksum(true);
    [
        (Codec::Gzip, gzip(text)),
        (Codec::Snappy, raw_snappy(text)),
        (Codec::Snappy, xerial(text)),
        (Codec::Lz4, lz4(FrameInfo::new(), text)),
        (Codec::Lz4, lz4(checked.content_size(Some(text.len() as u64)), text)),
        (Codec::Zstd, ::zstd::encode_all(text, 1).unwrap()),
    ]
}

#[test]
fn every_codec_is_decompressed_in_small_and_large_sizes() {
    for text in [1, 4, 5000, SNAPPY_WHOLE_BLOCK_BYTES_MAX + 1].map(text) {
        for (codec, stream) in streams(&text) {
            assert!(decode(codec, &stream) == Ok((text.clone(), false)), "{codec:?}, {} bytes", text.len());
        }
    }
}

#[test]
fn a_truncated_stream_never_gives_the_whole_output() {
    let text = text(300);
    for (codec, stream) in streams(&text) {
        for end in 0..stream.len() {
            let decoded = decode(codec, &stream[..end]);
            assert!(!decoded.is_ok_and(|(output, _)| output == text), "{codec:?}, {end} bytes");
        }
    }
}

#[test]
fn lz4_with_linked_blocks_is_refused() {
    let linked = lz4(FrameInfo::new().block_mode(BlockMode::Linked), b"short");
    assert!(decode(Codec::Lz4, &linked).unwrap_err().to_string().contains("Dependent block stream"));
}

#[test]
fn an_lz4_block_that_ends_with_a_match_is_refused() {
    // Four literals, a match of 15 bytes, and then one literal instead of five.
    let block = [0x4b, b'a', b'b', b'c', b'd', 4, 0, 0x10, b'z'];
    let frame = [&[0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82][..], &[9, 0, 0, 0], &block, &[0; 4]].concat();
    assert!(decode(Codec::Lz4, &frame).unwrap_err().to_string().contains("too near its end"));
}

#[test]
fn the_last_match_of_a_full_lz4_block_starts_twelve_bytes_before_its_end() {
    for (literals, is_valid) in [(7u8, false), (8, true)] {
        // One literal, a long match, a match of four bytes, and the literals: 64 KiB in all.
        let long = (64 << 10) - 1 - 4 - usize::from(literals) - 19;
        let long = [vec![255; long / 255], vec![(long % 255) as u8]].concat();
        let end = [vec![0x00, 1, 0, literals << 4], vec![b'z'; literals.into()]].concat();
        let block = [&[0x1f, b'a', 1, 0][..], &long, &end].concat();
        let header = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
        let frame = [&header[..], &(block.len() as u32).to_le_bytes(), &block, &[0; 4]].concat();
        assert_eq!(
            decode(Codec::Lz4, &frame).ok().map(|(output, _)| output.len()),
            is_valid.then_some(64 << 10)
        );
    }
}

#[test]
fn a_gzip_match_before_the_start_of_the_output_is_refused() {
    let mut checksum = flate2::Crc::new();
    checksum.update(&[0; 3]);
    // A last block with fixed codes: a match of three bytes at distance 1, and the end of the block.
    let deflated = [0x03, 0x02, 0x00];
    let header = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0];
    let stream = [&header[..], &deflated, &checksum.sum().to_le_bytes(), &[3, 0, 0, 0]].concat();
    assert!(decode(Codec::Gzip, &stream).unwrap_err().to_string().contains("deflate stream is corrupt"));
}

#[test]
fn faults_that_only_kafka_ignores_make_a_stream_irregular() {
    let mut wrong_checksum = lz4(FrameInfo::new().content_checksum(true), b"ab");
    *wrong_checksum.last_mut().unwrap() ^= 1;
    for (codec, stream) in [
        (Codec::Gzip, [gzip(b"a"), gzip(b"b")].concat()),
        (Codec::Gzip, [gzip(b"ab"), vec![0; 30]].concat()),
        (Codec::Snappy, [xerial(b"a"), xerial(b"b")].concat()),
        (Codec::Snappy, [xerial(b"ab"), vec![0; 3]].concat()),
        (Codec::Lz4, [lz4(FrameInfo::new(), b"ab"), lz4(FrameInfo::new(), b"c")].concat()),
        (Codec::Lz4, wrong_checksum),
        (
            Codec::Zstd,
            [b"\x50\x2a\x4d\x18\0\0\0\0".to_vec(), ::zstd::encode_all(&b"ab"[..], 1).unwrap()].concat(),
        ),
    ] {
        assert_eq!(decode(codec, &stream), Ok((b"ab".to_vec(), true)), "{codec:?}");
    }
}

#[test]
fn only_the_first_snappy_header_may_have_a_version_below_1() {
    for version in [0, -1, i32::MIN] {
        let mut stream = xerial(b"b");
        stream[XERIAL_MAGIC.len()..][..4].copy_from_slice(&version.to_be_bytes());
        assert_eq!(decode(Codec::Snappy, &stream), Ok((b"b".to_vec(), true)), "{version}");
        assert!(decode(Codec::Snappy, &[xerial(b"a"), stream].concat()).is_err(), "{version}");
    }
}

#[test]
fn a_declared_size_above_the_limit_is_refused_before_any_output() {
    let zeros = vec![0; 1 << 20];
    let zstd = ::zstd::bulk::compress(&zeros, 1).unwrap();
    for (codec, stream) in [(Codec::Zstd, zstd), (Codec::Snappy, raw_snappy(&zeros))] {
        let first = Decoder::new(codec, &stream, 1 << 19).and_then(|mut it| it.step().map(|_| ()));
        assert_eq!(first, Err(DecodeError::TooLarge { bytes_max: 1 << 19 }), "{codec:?}");
    }
}

#[test]
fn no_step_takes_much_more_than_a_turn() {
    let mut zeros = Vec::new();
    std::io::repeat(0).take(8 << 20).read_to_end(&mut zeros).unwrap();
    // Four empty blocks with fixed codes take five bytes, and each makes the decoder build its tables.
    let empty_blocks = [0x02, 0x08, 0x20, 0x80, 0x00].repeat(4000);
    let idle = [&[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0][..], &empty_blocks, &[0x03, 0x00], &[0; 8]].concat();
    let small_blocks = FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB);
    for (codec, stream) in [
        (Codec::Gzip, idle),
        (Codec::Gzip, gzip(&zeros)),
        (Codec::Snappy, raw_snappy(&zeros)),
        (Codec::Lz4, lz4(small_blocks, &zeros)),
        (Codec::Zstd, ::zstd::encode_all(&zeros[..], 1).unwrap()),
    ] {
        let (mut decoder, mut total) = (Decoder::new(codec, &stream, usize::MAX).unwrap(), 0);
        while let Some(piece) = decoder.step().unwrap() {
            assert!(piece.work <= DECODE_TURN_WORK, "{codec:?}: {}", piece.work);
            total += piece.work;
        }
        assert!(total > DECODE_TURN_WORK, "{codec:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_large_snappy_block_gets_the_verdict_of_the_library(damage in vec(any::<(prop::sample::Index, u8)>(), 0..3)) {
        static BLOCK: std::sync::LazyLock<Vec<u8>> =
            std::sync::LazyLock::new(|| raw_snappy(&text(SNAPPY_WHOLE_BLOCK_BYTES_MAX + 9999)));
        let mut block = BLOCK.clone();
        for (at, byte) in damage {
            *at.get_mut(&mut block[4..]) = byte;
        }
        let expected = snap::raw::Decoder::new().decompress_vec(&block).ok();
        prop_assert!(decode(Codec::Snappy, &block).ok().map(|(output, _)| output) == expected);
    }
}

proptest! {
    #[test]
    fn a_damaged_stream_leaves_nothing_behind_for_the_next_one(
        text in vec(0..4u8, 1..400),
        damage in vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        for (codec, stream) in streams(&text) {
            let mut damaged = stream.clone();
            damage.iter().for_each(|(at, byte)| *at.get_mut(&mut damaged) = *byte);
            let _any_verdict = decode(codec, &damaged);
            prop_assert_eq!(decode(codec, &stream), Ok((text.clone(), false)));
        }
    }
}
