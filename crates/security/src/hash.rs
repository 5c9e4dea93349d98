//! The hash functions that certificates and key stores name.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
    Sha512_224,
    Sha512_256,
}

/// Evaluates `$body` with the type `$name` standing for the implementation of `$hash`.
macro_rules! with_hash {
    ($hash:expr, $name:ident => $body:expr) => {
        with_hash!(@each $hash, $name, $body, sha1::Sha1, sha2::Sha224, sha2::Sha256, sha2::Sha384, sha2::Sha512,
            sha2::Sha512_224, sha2::Sha512_256)
    };
    (@each $hash:expr, $name:ident, $body:expr, $($library:ident::$kind:ident),*) => {
        match $hash {
            $($crate::hash::Hash::$kind => {
                type $name = $library::$kind;
                $body
            })*
        }
    };
}
pub(crate) use with_hash;

impl Hash {
    pub fn of_oid(oid: &str) -> Option<Hash> {
        Some(match oid {
            "1.3.14.3.2.26" => Hash::Sha1,
            "2.16.840.1.101.3.4.2.1" => Hash::Sha256,
            "2.16.840.1.101.3.4.2.2" => Hash::Sha384,
            "2.16.840.1.101.3.4.2.3" => Hash::Sha512,
            "2.16.840.1.101.3.4.2.4" => Hash::Sha224,
            "2.16.840.1.101.3.4.2.5" => Hash::Sha512_224,
            "2.16.840.1.101.3.4.2.6" => Hash::Sha512_256,
            _ => return None,
        })
    }

    pub fn digest(self, message: &[u8]) -> Vec<u8> {
        with_hash!(self, H => <H as sha2::Digest>::digest(message).to_vec())
    }

    pub fn block_bytes(self) -> usize {
        if matches!(self, Hash::Sha1 | Hash::Sha224 | Hash::Sha256) { 64 } else { 128 }
    }
}
