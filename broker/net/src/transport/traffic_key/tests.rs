//! Tests the exported keys against the TLS library, with a small model of kernel TLS (Linux, net/tls/tls_sw.c).

use std::collections::HashSet;
use std::io::{Read, Write};

use ring::aead::{
    AES_128_GCM, AES_256_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey,
};
use rustls::ClientConnection;
use thalweg_security::records::{decrypt, pending};

use super::*;
use crate::transport::rig::{sides, suites};

const DATA: u8 = 23;
const TAG_BYTES: usize = 16;

fn algorithm(cipher: TlsCipher) -> &'static Algorithm {
    match cipher {
        TlsCipher::Aes128Gcm => &AES_128_GCM,
        TlsCipher::Aes256Gcm => &AES_256_GCM,
        TlsCipher::Chacha20Poly1305 => &CHACHA20_POLY1305,
    }
}

/// Whether records carry an explicit nonce.
fn has_explicit_nonce(key: &TlsKey) -> bool {
    key.version == TlsVersion::Tls12 && key.cipher != TlsCipher::Chacha20Poly1305
}

/// The nonce and the additional authenticated data of the next record, which has `length` bytes.
fn next(key: &TlsKey, length: usize) -> ([u8; 12], Vec<u8>) {
    let mut nonce = key.nonce;
    if !has_explicit_nonce(key) {
        nonce[4..].iter_mut().zip(key.sequence.to_be_bytes()).for_each(|(byte, other)| *byte ^= other);
    }
    let [high, low] = (length as u16).to_be_bytes();
    let header = [DATA, 3, 3, high, low];
    let signed = match key.version {
        TlsVersion::Tls12 => [&key.sequence.to_be_bytes()[..], &header].concat(),
        TlsVersion::Tls13 => header.to_vec(),
    };
    (nonce, signed)
}

fn advance_sequence(key: &mut TlsKey) {
    key.sequence += 1;
    if has_explicit_nonce(key) {
        let [_, _, _, _, explicit @ ..] = key.nonce;
        key.nonce[4..].copy_from_slice(&(u64::from_be_bytes(explicit) + 1).to_be_bytes());
    }
}

fn seal(key: &mut TlsKey, text: &[u8]) -> Vec<u8> {
    let is_12 = key.version == TlsVersion::Tls12;
    let mut body = if is_12 { text.to_vec() } else { [text, &[DATA]].concat() };
    let (nonce, signed) = next(key, if is_12 { body.len() } else { body.len() + TAG_BYTES });
    let cipher = LessSafeKey::new(UnboundKey::new(algorithm(key.cipher), &key.key).unwrap());
    cipher
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(signed), &mut body)
        .unwrap();
    let explicit_nonce = if has_explicit_nonce(key) { &nonce[4..] } else { &[] };
    advance_sequence(key);
    let length = (explicit_nonce.len() + body.len()) as u16;
    [&[DATA, 3, 3][..], &length.to_be_bytes(), explicit_nonce, &body].concat()
}

fn open(key: &mut TlsKey, record: &[u8]) -> Vec<u8> {
    let mut body = record[5..].to_vec();
    if has_explicit_nonce(key) {
        key.nonce[4..].copy_from_slice(&body[..8]);
        body.drain(..8);
    }
    let is_12 = key.version == TlsVersion::Tls12;
    let (nonce, signed) = next(key, if is_12 { body.len() - TAG_BYTES } else { body.len() });
    let cipher = LessSafeKey::new(UnboundKey::new(algorithm(key.cipher), &key.key).unwrap());
    let text =
        cipher.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(signed), &mut body).unwrap();
    advance_sequence(key);
    if is_12 { text.to_vec() } else { text.strip_suffix(&[DATA]).unwrap().to_vec() }
}

fn read_plaintext(client: &mut ClientConnection, record: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    decrypt(client, record, |some| text.extend_from_slice(some)).unwrap();
    text
}

#[test]
fn kernel_tls_continues_the_session_with_every_cipher() {
    let mut seen = Vec::new();
    for suite in suites() {
        let (mut client, mut server) = sides(suite);
        while client.is_handshaking() || server.is_handshaking() {
            decrypt(&mut server, &pending(&mut client), |_| ()).unwrap();
            decrypt(&mut client, &pending(&mut server), |_| ()).unwrap();
        }
        // Send a few more records, so that the two directions have different sequence numbers.
        for text in ["a", "b", "c"] {
            server.writer().write_all(text.as_bytes()).unwrap();
            assert_eq!(read_plaintext(&mut client, &pending(&mut server)), text.as_bytes());
        }
        let server = server.into();
        let known = Suite::of(&server).unwrap();
        let (mut sends, mut receives) = known.keys(server).unwrap();
        for text in [&b"one"[..], &[7; 5000], b""] {
            assert_eq!(read_plaintext(&mut client, &seal(&mut sends, text)), text, "{suite:?}");
            client.writer().write_all(b"answer").unwrap();
            assert_eq!(open(&mut receives, &pending(&mut client)), b"answer", "{suite:?}");
        }
        assert!(client.reader().read(&mut [0; 9]).is_err(), "nothing is left over");
        seen.push((known.version, known.cipher));
    }
    assert_eq!(seen.iter().map(|seen| format!("{seen:?}")).collect::<HashSet<_>>().len(), 6, "{seen:?}");
}

/// With AES-GCM, an attacker who sees two records with the same nonce can forge others. The library XORs its
/// first nonce with the sequence number, whereas the kernel increments the nonce that it is given.
#[test]
fn no_nonce_is_reused() {
    for low in [0_u64, 1, 2, 5, 0xfe, 0xff, u64::MAX - 3, u64::MAX] {
        let mut first = [9; 12];
        first[4..].copy_from_slice(&low.to_be_bytes());
        for used in 0..40 {
            let before: HashSet<u64> = (0..used).map(|number| low ^ number).collect();
            let [salt @ .., _, _, _, _, _, _, _, _] = unused_nonce(first, used);
            let [_, _, _, _, explicit @ ..] = unused_nonce(first, used);
            let next = u64::from_be_bytes(explicit);
            assert_eq!(salt, [9; 4]);
            let comes_again = (0..1000).any(|count| before.contains(&next.wrapping_add(count)));
            assert!(!comes_again, "{used} records from {low:x}, then {next:x}");
        }
    }
}
