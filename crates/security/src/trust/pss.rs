//! RSASSA-PSS (RFC 4055): the parameters of a signature, which a key may also carry as a restriction.

use crate::ber::Element;
use crate::hash::{Hash, with_hash};

const MGF1: &str = "1.2.840.113549.1.1.8";

/// Java's TLS accepts SHA-3 and SHA-512/t only inside PSS, whose parameters it does not filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Digest {
    Classic(Hash),
    Sha3_224,
    Sha3_256,
    Sha3_384,
    Sha3_512,
}

impl Digest {
    fn of(identifier: Element<'_>) -> Option<Digest> {
        Some(match identifier.algorithm()?.0.as_str() {
            "2.16.840.1.101.3.4.2.7" => Digest::Sha3_224,
            "2.16.840.1.101.3.4.2.8" => Digest::Sha3_256,
            "2.16.840.1.101.3.4.2.9" => Digest::Sha3_384,
            "2.16.840.1.101.3.4.2.10" => Digest::Sha3_512,
            other => Digest::Classic(Hash::of_oid(other)?),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pss {
    digest: Digest,
    salt_bytes: usize,
}

impl Pss {
    /// The parameters that TLS uses, in which the salt is as long as the hash.
    pub const SHA256: Pss = Pss { digest: Digest::Classic(Hash::Sha256), salt_bytes: 32 };
    pub const SHA384: Pss = Pss { digest: Digest::Classic(Hash::Sha384), salt_bytes: 48 };
    pub const SHA512: Pss = Pss { digest: Digest::Classic(Hash::Sha512), salt_bytes: 64 };

    /// # Errors
    /// The name of the parameters, if they are not supported.
    pub fn of(parameters: Option<Element<'_>>) -> Result<Pss, &'static str> {
        match parameters.and_then(parse).ok_or("RSASSA-PSS with unknown parameters")? {
            (pss, mask) if pss.digest == mask => Ok(pss),
            // The crate `rsa` uses one hash function for both the message and the mask.
            _ => Err("RSASSA-PSS with different hash functions for the message and for MGF1"),
        }
    }

    pub fn uses_sha1(self) -> bool {
        self.digest == Digest::Classic(Hash::Sha1)
    }

    /// Whether a key with these parameters may make such a signature. The key's salt length is a minimum.
    pub fn permits(self, signature: Pss) -> bool {
        self.digest == signature.digest && self.salt_bytes <= signature.salt_bytes
    }

    pub fn verifies(self, key: &rsa::PublicKey, message: &[u8], signature: &[u8]) -> bool {
        macro_rules! verify {
            ($hash:ty) => {{
                let padding = rsa::pss::Pss::<$hash>::new_with_salt(self.salt_bytes);
                key.verify(padding, &<$hash as sha2::Digest>::digest(message), signature).is_ok()
            }};
        }
        match self.digest {
            Digest::Classic(hash) => with_hash!(hash, H => verify!(H)),
            Digest::Sha3_224 => verify!(sha3::Sha3_224),
            Digest::Sha3_256 => verify!(sha3::Sha3_256),
            Digest::Sha3_384 => verify!(sha3::Sha3_384),
            Digest::Sha3_512 => verify!(sha3::Sha3_512),
        }
    }
}

/// Parses the parameters (RFC 4055, section 3.1). The second value is the hash function of the mask.
fn parse(parameters: Element<'_>) -> Option<(Pss, Digest)> {
    let sha1 = Digest::Classic(Hash::Sha1);
    let (mut digest, mut mask, mut salt_bytes) = (sha1, sha1, 20);
    for field in parameters.children()? {
        let value = field.inner()?;
        match field.tag {
            0xa0 => digest = Digest::of(value)?,
            0xa1 => mask = Digest::of(value.algorithm().filter(|(oid, _)| oid == MGF1)?.1?)?,
            0xa2 => salt_bytes = usize::from(u16::try_from(value.number()?).ok()?),
            0xa3 if value.number()? == 1 => {}
            _ => return None,
        }
    }
    Some((Pss { digest, salt_bytes }, mask))
}
