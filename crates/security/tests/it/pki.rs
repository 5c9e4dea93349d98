//! Builds arbitrary certificates, including ones that no CA would issue.

use std::path::Path;
use std::process::Command;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use thalweg_security::Secret;
use thalweg_security::keystore::{Store, StoreKind, StoreSource};

pub use crate::key::Key;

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

/// Encodes a name such as `O=a/CN=b`, with the given ASN.1 string type.
pub fn name(text: &str, tag: u8) -> Vec<u8> {
    let part = |part: &str| {
        let (kind, value) = part.split_once('=').unwrap_or(("CN", part));
        let kind = oid(if kind == "CN" { "2.5.4.3" } else { "2.5.4.10" });
        der(0x31, &sequence(&[kind, der(tag, value.as_bytes())]))
    };
    sequence(&text.split_terminator('/').map(part).collect::<Vec<_>>())
}

/// Encodes a general name: `DNS:a`, `IP:1.2.3.4`, `IP:1.2.3.0.255.255.255.0`, `EMAIL:a@b`, `URI:a://b` or `DN:O=a`.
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

/// A certificate before it is signed.
#[derive(Clone)]
pub struct Draft {
    pub subject: Vec<u8>,
    pub key: Rc<Key>,
    pub version: u8,
    pub serial: u8,
    /// The first and the last year of validity, as two digits each.
    pub years: [u8; 2],
    pub hash: &'static str,
    pub extensions: Vec<Vec<u8>>,
}

#[derive(Clone)]
pub struct Issued {
    pub der: Vec<u8>,
    pub draft: Draft,
}

/// A version 3 certificate without extensions, with a new key.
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
