//! Makes keys and certificates of any shape, also those that no CA would issue.

use std::path::Path;
use std::process::Command;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING as P256, EcdsaKeyPair, KeyPair};
use thalweg_security::Secret;
use thalweg_security::keystore::{Store, StoreKind, StoreSource};

/// Runs `openssl` in `dir`, and returns its output.
pub fn openssl(dir: &Path, arguments: &str) -> Vec<u8> {
    let mut command = Command::new("openssl");
    let done =
        command.args(arguments.split_whitespace()).current_dir(dir).output().expect("openssl is installed");
    assert!(done.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&done.stderr));
    done.stdout
}

pub fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(content.len()).unwrap().to_be_bytes();
    let header: &[u8] = match content.len() {
        0..0x80 => &[tag, low],
        0x80..0x100 => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    [header, content].concat()
}

pub fn sequence(fields: &[Vec<u8>]) -> Vec<u8> {
    der(0x30, &fields.concat())
}

pub fn oid(text: &str) -> Vec<u8> {
    der(6, text.parse::<x509_parser::asn1_rs::Oid<'_>>().unwrap().as_bytes())
}

pub const UTF8: u8 = 0x0c;
pub const PRINTABLE: u8 = 0x13;

/// From `O=a/CN=b`, with the given type of string.
pub fn name(text: &str, tag: u8) -> Vec<u8> {
    let part = |part: &str| {
        let (kind, value) = part.split_once('=').unwrap_or(("CN", part));
        let kind = oid(if kind == "CN" { "2.5.4.3" } else { "2.5.4.10" });
        der(0x31, &sequence(&[kind, der(tag, value.as_bytes())]))
    };
    sequence(&text.split_terminator('/').map(part).collect::<Vec<_>>())
}

/// From `DNS:a`, `IP:1.2.3.4`, `IP:1.2.3.0.255.255.255.0`, `EMAIL:a@b`, `URI:a://b` or `DN:O=a`.
pub fn general_name(text: &str) -> Vec<u8> {
    match text.split_once(':').unwrap() {
        ("EMAIL", address) => der(0x81, address.as_bytes()),
        ("DNS", host) => der(0x82, host.as_bytes()),
        ("DN", text) => der(0xa4, &name(text, UTF8)),
        ("URI", uri) => der(0x86, uri.as_bytes()),
        (_, bytes) => der(0x87, &bytes.split('.').map(|byte| byte.parse().unwrap()).collect::<Vec<u8>>()),
    }
}

pub fn pem(label: &str, der: &[u8]) -> String {
    let base64 = BASE64.encode(der);
    let lines: Vec<_> = base64.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

pub fn pem_of(certificates: &[Issued]) -> String {
    certificates.iter().map(|one| pem("CERTIFICATE", &one.der)).collect()
}

pub fn inline(text: String) -> Store {
    Store {
        kind: StoreKind::Pem,
        source: StoreSource::Text(Secret(text)),
        password: None,
        key_password: None,
    }
}

/// The key of the first certificate, and the chain.
pub fn key_store(chain: &[Issued]) -> Store {
    inline(pem("PRIVATE KEY", &chain[0].draft.key.pkcs8) + &pem_of(chain))
}

pub struct Key {
    /// Such as `RSA:2048`, `EC:P-521` or `ED25519`.
    pub kind: &'static str,
    pub pkcs8: Vec<u8>,
    pub info: Vec<u8>,
}

impl Key {
    pub fn new(kind: &'static str) -> Rc<Key> {
        if kind == "EC:P-256" {
            let pkcs8 = EcdsaKeyPair::generate_pkcs8(&P256, &SystemRandom::new()).unwrap().as_ref().to_vec();
            let pair = EcdsaKeyPair::from_pkcs8(&P256, &pkcs8, &SystemRandom::new()).unwrap();
            let info =
                rustls::sign::public_key_to_spki(&rustls::pki_types::alg_id::ECDSA_P256, pair.public_key());
            return Rc::new(Key { kind, pkcs8, info: info.to_vec() });
        }
        let dir = tempfile::tempdir().unwrap();
        let algorithm =
            kind.replace("RSA:", "RSA -pkeyopt rsa_keygen_bits:").replace("EC:", "EC -pkeyopt group:");
        openssl(dir.path(), &format!("genpkey -out key -algorithm {algorithm}"));
        let pkcs8 = openssl(dir.path(), "pkcs8 -topk8 -nocrypt -in key -outform DER");
        Rc::new(Key { kind, pkcs8, info: openssl(dir.path(), "pkey -in key -pubout -outform DER") })
    }

    /// `hash` is OpenSSL's name, or `pssN` for SHA-256 with N bytes of salt.
    fn algorithm(&self, hash: &str) -> Vec<u8> {
        let rsa = |number: u8| oid(&format!("1.2.840.113549.1.1.{number}"));
        let sha2 = ["sha224", "sha256", "sha384", "sha512"].iter().position(|known| *known == hash);
        if let Some(salt) = hash.strip_prefix("pss") {
            let sha256 = sequence(&[oid("2.16.840.1.101.3.4.2.1"), der(5, &[])]);
            let (mask, salt) = (sequence(&[rsa(8), sha256.clone()]), der(2, &[salt.parse().unwrap()]));
            return sequence(&[rsa(10), sequence(&[der(0xa0, &sha256), der(0xa1, &mask), der(0xa2, &salt)])]);
        }
        sequence(&match (self.kind.split(':').next().unwrap(), sha2) {
            ("ED25519", _) => vec![oid("1.3.101.112")],
            ("ED448", _) => vec![oid("1.3.101.113")],
            ("EC", Some(index)) => vec![oid(&format!("1.2.840.10045.4.3.{}", index + 1))],
            ("EC", None) => vec![oid("1.2.840.10045.4.1")],
            (_, Some(index)) => vec![rsa([14, 11, 12, 13][index]), der(5, &[])],
            (_, None) => vec![rsa(if hash == "md5" { 4 } else { 5 }), der(5, &[])],
        })
    }

    fn sign(&self, hash: &str, message: &[u8]) -> Vec<u8> {
        if (self.kind, hash) == ("EC:P-256", "sha256") {
            let pair = EcdsaKeyPair::from_pkcs8(&P256, &self.pkcs8, &SystemRandom::new()).unwrap();
            return pair.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec();
        }
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("key"), pem("PRIVATE KEY", &self.pkcs8)).unwrap();
        std::fs::write(dir.path().join("message"), message).unwrap();
        let options = match hash.strip_prefix("pss") {
            _ if self.kind.starts_with("ED") => String::new(),
            Some(salt) => {
                format!("-digest sha256 -pkeyopt rsa_padding_mode:pss -pkeyopt rsa_pss_saltlen:{salt}")
            }
            None => format!("-digest {hash}"),
        };
        openssl(dir.path(), &format!("pkeyutl -sign -rawin -inkey key -in message {options}"))
    }
}

/// A certificate before it is signed.
#[derive(Clone)]
pub struct Draft {
    pub subject: Vec<u8>,
    pub key: Rc<Key>,
    pub version: u8,
    pub serial: u8,
    /// First and last year, in two digits.
    pub years: [u8; 2],
    pub hash: &'static str,
    pub extensions: Vec<Vec<u8>>,
}

#[derive(Clone)]
pub struct Issued {
    pub der: Vec<u8>,
    pub draft: Draft,
}

/// Version 3 without extensions, with a new key.
pub fn draft(subject: &str) -> Draft {
    let (subject, key) = (name(subject, UTF8), Key::new("EC:P-256"));
    Draft { subject, key, version: 3, serial: 1, years: [20, 49], hash: "sha256", extensions: Vec::new() }
}

pub fn ca(subject: &str) -> Draft {
    draft(subject).critical("2.5.29.19", sequence(&[der(1, &[0xff])]))
}

pub fn ca_with_path_length(subject: &str, length: u8) -> Draft {
    draft(subject).critical("2.5.29.19", sequence(&[der(1, &[0xff]), der(2, &[length])]))
}

impl Draft {
    pub fn with(mut self, id: &str, value: Vec<u8>) -> Draft {
        self.extensions.push(sequence(&[oid(id), der(4, &value)]));
        self
    }

    pub fn critical(mut self, id: &str, value: Vec<u8>) -> Draft {
        self.extensions.push(sequence(&[oid(id), der(1, &[0xff]), der(4, &value)]));
        self
    }

    pub fn names(self, names: &str) -> Draft {
        self.with("2.5.29.17", sequence(&names.split_whitespace().map(general_name).collect::<Vec<_>>()))
    }

    pub fn key(self, key: &Rc<Key>) -> Draft {
        Draft { key: Rc::clone(key), ..self }
    }

    pub fn version(self, version: u8) -> Draft {
        Draft { version, ..self }
    }

    pub fn years(self, first: u8, last: u8) -> Draft {
        Draft { years: [first, last], ..self }
    }

    pub fn self_signed(self) -> Issued {
        self.clone().signed(&self)
    }

    pub fn by(self, issuer: &Issued) -> Issued {
        self.signed(&issuer.draft)
    }

    pub fn signed(self, issuer: &Draft) -> Issued {
        let algorithm = issuer.key.algorithm(self.hash);
        let time = |year: u8| der(0x17, format!("{year:02}0101000000Z").as_bytes());
        let signed = sequence(&[
            if self.version > 1 { der(0xa0, &der(2, &[self.version - 1])) } else { Vec::new() },
            der(2, &[self.serial]),
            algorithm.clone(),
            issuer.subject.clone(),
            sequence(&self.years.map(time)),
            self.subject.clone(),
            self.key.info.clone(),
            if self.extensions.is_empty() { Vec::new() } else { der(0xa3, &sequence(&self.extensions)) },
        ]);
        let signature = der(3, &[&[0][..], &issuer.key.sign(self.hash, &signed)].concat());
        Issued { der: sequence(&[signed, algorithm, signature]), draft: self }
    }
}
