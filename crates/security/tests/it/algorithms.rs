//! The test cases for signature algorithms and key types.

use std::rc::Rc;

use crate::pki::{Draft, Key, ca, der, draft, oid, sequence};
use crate::shapes::Shapes;

const NOT_SIGNED: &str = "not signed by";
const TWO_HASHES: &str = "different hash functions";

struct Kind {
    key: &'static str,
    /// Why a peer with such a key is refused.
    refusal: Option<&'static str>,
    /// The signatures of such a CA that are accepted, as for `Key::algorithm`.
    accepted: &'static str,
    /// The signatures that are rejected, each with the reason.
    refused: &'static [(&'static str, &'static str)],
}

const fn accepted(key: &'static str, accepted: &'static str) -> Kind {
    Kind { key, refusal: None, accepted, refused: &[] }
}

const fn dsa(key: &'static str, accepted: &'static str) -> Kind {
    Kind { key, refusal: Some("has a DSA key"), accepted, refused: &[] }
}

const fn weak(key: &'static str, refused: &'static [(&'static str, &'static str)]) -> Kind {
    Kind { key, refusal: Some(refused[0].1), accepted: "", refused }
}

const KINDS: &[Kind] = &[
    Kind {
        refused: &[
            ("md5", "MD5"),
            ("sha512-224 sha512-256", "SHA512/2"),
            ("sha3-224 sha3-256 sha3-384 sha3-512", "SHA-3"),
            ("pss:sha256:32:sha1", TWO_HASHES),
        ],
        ..accepted(
            "RSA:2048",
            "sha1 sha224 sha256 sha384 sha512 pss:sha1:20 pss:sha224:28 pss:sha256:32 pss:sha256:20 pss:sha256:0 pss:sha384:48 \
             pss:sha512:64 pss:sha512-224:28 pss:sha512-256:32 pss:sha3-224:28 pss:sha3-256:32 pss:sha3-384:48 pss:sha3-512:64",
        )
    },
    accepted("RSA:1024", "sha256"),
    weak("RSA:768", &[("sha256", "768 bits")]),
    accepted("RSA-PSS:1024", "sha256 pss:sha256:32 pss:sha384:48"),
    Kind {
        refused: &[("sha256 pss:sha256:20 pss:sha384:48", NOT_SIGNED)],
        ..accepted("RSA-PSS:2048:sha256:32", "pss:sha256:32 pss:sha256:40")
    },
    weak("RSA-PSS:768", &[("pss:sha256:32", "768 bits")]),
    Kind {
        refused: &[("sha3-224 sha3-256 sha3-384 sha3-512", "SHA-3")],
        ..accepted("EC:P-256", "sha1 sha224 sha384 sha512")
    },
    accepted("EC:P-384", "sha1 sha224 sha256 sha384 sha512"),
    accepted("EC:P-521", "sha1 sha224 sha256 sha384 sha512"),
    weak("EC:P-224", &[("sha256", "P-224")]),
    weak("EC:secp256k1", &[("sha256", "secp256k1")]),
    Kind {
        refused: &[("sha384 sha512", "withDSA"), ("sha3-256", "SHA-3")],
        ..dsa("DSA:2048:256", "sha1 sha224 sha256")
    },
    dsa("DSA:1024:160", "sha1 sha256"),
    dsa("DSA:1024:224", "sha256"),
    accepted("ED25519", "own"),
    accepted("ED448", "own"),
];

/// OpenSSL generates no DSA key this small, so its numbers are arbitrary.
fn small_dsa(s: &mut Shapes) {
    let number = |bytes: usize| der(2, &[vec![0], vec![0xff; bytes]].concat());
    let algorithm = sequence(&[oid("1.2.840.10040.4.1"), sequence(&[96, 20, 95].map(number))]);
    let key = Key::new("DSA:1024:160");
    let info = sequence(&[algorithm, der(3, &[vec![0], number(95)].concat())]);
    let middle = ca("middle").key(&Rc::new(Key { info, ..Key::clone(&key) }));
    s.below("intermediate's key is DSA:768", vec![middle, draft("alice")])
        .refused("DSA with 768 bits")
        .is_path_only = true;
}

pub fn algorithms(s: &mut Shapes) {
    small_dsa(s);
    for kind in KINDS {
        let (name, key) = (kind.key, Key::new(kind.key));
        // Java's minimum size for RSA keys does not cover keys that are restricted to PSS.
        let is_unsupported = name == "RSA-PSS:768";
        let is_dsa = name.starts_with("DSA");
        let anchor = ca("ca").key(&key).signed(&s.root.draft);
        let signed = |hash| Draft { hash, ..draft("alice") }.by(&anchor);
        for hash in kind.accepted.split_whitespace() {
            let (mut leaf, is_path_only) = (signed(hash), is_dsa || hash == "sha224");
            s.add(&format!("signed by {name} with {hash}"), &[&leaf], &[&anchor]).is_path_only = is_path_only;
            // Change the subject but keep the signature, which makes the certificate invalid.
            let at = leaf.der.windows(5).position(|five| five == b"alice").unwrap();
            leaf.der[at..at + 5].copy_from_slice(b"admin");
            let altered = s.add(&format!("altered after {name} with {hash}"), &[&leaf], &[&anchor]);
            altered.refused(NOT_SIGNED).is_path_only = is_path_only;
        }
        for (hashes, why) in kind.refused {
            for hash in hashes.split_whitespace() {
                let shape = s.add(&format!("signed by {name} with {hash}"), &[&signed(hash)], &[&anchor]);
                shape.refused(why).is_unsupported = is_unsupported || *why == TWO_HASHES;
            }
        }
        if let Some(hash) = kind.accepted.split_whitespace().next() {
            let drafts = vec![ca("middle").key(&key), Draft { hash, ..draft("alice") }];
            s.below(&format!("intermediate's key is {name}"), drafts).is_path_only = is_dsa;
        }
        let shape = s.leaf(&format!("key is {name}"), draft("alice").key(&key));
        (shape.refusals, shape.is_unsupported) = ([kind.refusal; 2], is_unsupported);
    }
}
