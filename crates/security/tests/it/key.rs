//! Keys of every kind, and their signatures. OpenSSL does the arithmetic, except for the common P-256.

use std::rc::Rc;

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING as P256, EcdsaKeyPair, KeyPair};

use crate::pki::{der, oid, openssl, pem, sequence};

/// OpenSSL's name of a hash function, and the identifiers of it and of its signatures with RSA, ECDSA and DSA.
const HASHES: [(&str, [&str; 4]); 12] = [
    ("md5", ["", "pkcs1.4", "", ""]),
    ("sha1", ["1.3.14.3.2.26", "pkcs1.5", "1.2.840.10045.4.1", "1.2.840.10040.4.3"]),
    ("sha224", ["nist.2.4", "pkcs1.14", "1.2.840.10045.4.3.1", "nist.3.1"]),
    ("sha256", ["nist.2.1", "pkcs1.11", "1.2.840.10045.4.3.2", "nist.3.2"]),
    ("sha384", ["nist.2.2", "pkcs1.12", "1.2.840.10045.4.3.3", "nist.3.3"]),
    ("sha512", ["nist.2.3", "pkcs1.13", "1.2.840.10045.4.3.4", "nist.3.4"]),
    ("sha512-224", ["nist.2.5", "pkcs1.15", "", ""]),
    ("sha512-256", ["nist.2.6", "pkcs1.16", "", ""]),
    ("sha3-224", ["nist.2.7", "nist.3.13", "nist.3.9", "nist.3.5"]),
    ("sha3-256", ["nist.2.8", "nist.3.14", "nist.3.10", "nist.3.6"]),
    ("sha3-384", ["nist.2.9", "nist.3.15", "nist.3.11", "nist.3.7"]),
    ("sha3-512", ["nist.2.10", "nist.3.16", "nist.3.12", "nist.3.8"]),
];

fn identifier(short: &str) -> Vec<u8> {
    oid(&short.replace("nist", "2.16.840.1.101.3.4").replace("pkcs1", "1.2.840.113549.1.1"))
}

fn of_hash(hash: &str, column: usize) -> Vec<u8> {
    identifier(HASHES.iter().find(|(name, _)| *name == hash).unwrap().1[column])
}

/// Hash, salt length and the mask's hash, from `pss:sha256:32` or `pss:sha256:32:sha1`.
fn pss(signature: &str) -> Option<[&str; 3]> {
    let parts: Vec<&str> = signature.strip_prefix("pss:")?.split(':').collect();
    Some([parts[0], parts[1], parts.get(2).unwrap_or(&parts[0])])
}

/// The `AlgorithmIdentifier`. DER leaves out the defaults.
fn pss_algorithm([hash, salt, mask]: [&str; 3]) -> Vec<u8> {
    let named = |hash| sequence(&[of_hash(hash, 0), der(5, &[])]);
    let unless =
        |is_default: bool, tag, value: Vec<u8>| if is_default { Vec::new() } else { der(tag, &value) };
    let parameters = [
        unless(hash == "sha1", 0xa0, named(hash)),
        unless(mask == "sha1", 0xa1, sequence(&[identifier("pkcs1.8"), named(mask)])),
        unless(salt == "20", 0xa2, der(2, &[salt.parse().unwrap()])),
    ];
    sequence(&[identifier("pkcs1.10"), sequence(&parameters)])
}

#[derive(Debug, Clone)]
pub struct Key {
    /// The key type, such as `RSA:2048`, `DSA:2048:256`, `EC:P-521`, `ED25519`, `RSA-PSS:2048`, or with
    /// parameters `RSA-PSS:2048:sha256:32`.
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
        let options = match kind.split(':').collect::<Vec<_>>()[..] {
            ["EC", curve] => format!("-algorithm EC -pkeyopt group:{curve}"),
            ["DSA", p, q] => {
                let sizes = format!("-pkeyopt dsa_paramgen_bits:{p} -pkeyopt dsa_paramgen_q_bits:{q}");
                openssl(dir.path(), &format!("genpkey -genparam -out group -algorithm DSA {sizes}"));
                "-paramfile group".to_owned()
            }
            [rsa, bits] => format!("-algorithm {rsa} -pkeyopt rsa_keygen_bits:{bits}"),
            [rsa, bits, hash, salt] => format!(
                "-algorithm {rsa} -pkeyopt rsa_keygen_bits:{bits} -pkeyopt rsa_pss_keygen_md:{hash} \
                 -pkeyopt rsa_pss_keygen_mgf1_md:{hash} -pkeyopt rsa_pss_keygen_saltlen:{salt}"
            ),
            _ => format!("-algorithm {kind}"),
        };
        openssl(dir.path(), &format!("genpkey -out key {options}"));
        let pkcs8 = openssl(dir.path(), "pkcs8 -topk8 -nocrypt -in key -outform DER");
        Rc::new(Key { kind, pkcs8, info: openssl(dir.path(), "pkey -in key -pubout -outform DER") })
    }

    /// `signature` is OpenSSL's name of a hash function, or as for [`pss`]. EdDSA ignores it.
    pub fn algorithm(&self, signature: &str) -> Vec<u8> {
        if let Some(parameters) = pss(signature) {
            return pss_algorithm(parameters);
        }
        sequence(&match self.kind.split(':').next().unwrap() {
            "ED25519" => vec![oid("1.3.101.112")],
            "ED448" => vec![oid("1.3.101.113")],
            "EC" => vec![of_hash(signature, 2)],
            "DSA" => vec![of_hash(signature, 3)],
            _ => vec![of_hash(signature, 1), der(5, &[])],
        })
    }

    /// Signs `message`. Any PSS restriction of the key is ignored.
    pub fn sign(&self, signature: &str, message: &[u8]) -> Vec<u8> {
        if (self.kind, signature) == ("EC:P-256", "sha256") {
            let pair = EcdsaKeyPair::from_pkcs8(&P256, &self.pkcs8, &SystemRandom::new()).unwrap();
            return pair.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec();
        }
        let dir = tempfile::tempdir().unwrap();
        let key = match self.kind.starts_with("RSA-PSS") {
            true => pem("RSA PRIVATE KEY", &self.pkcs1()),
            false => pem("PRIVATE KEY", &self.pkcs8),
        };
        std::fs::write(dir.path().join("key"), key).unwrap();
        std::fs::write(dir.path().join("message"), message).unwrap();
        let options = match pss(signature) {
            _ if self.kind.starts_with("ED") => String::new(),
            Some([hash, salt, mask]) => format!(
                "-digest {hash} -pkeyopt rsa_padding_mode:pss -pkeyopt rsa_pss_saltlen:{salt} -pkeyopt rsa_mgf1_md:{mask}"
            ),
            None => format!("-digest {signature}"),
        };
        openssl(dir.path(), &format!("pkeyutl -sign -rawin -inkey key -in message {options}"))
    }

    /// The RSA key inside PKCS#8.
    pub fn pkcs1(&self) -> Vec<u8> {
        let (_, info) = x509_parser::der_parser::parse_der(&self.pkcs8).unwrap();
        info.as_sequence().unwrap()[2].as_slice().unwrap().to_vec()
    }
}
