//! A parsed X.509 certificate of any version, and the checks that need no other certificate.

use std::collections::BTreeSet;

use rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{
    FromDer, GeneralName, ParsedExtension, X509Certificate, X509Extension, X509Version,
};

use super::name::{Name, quoted};
use super::signature::{Algorithm, KeyKind, PublicKey};
use super::{Role, Untrusted};
use crate::ber::Element;

const KEY_USAGE: &str = "2.5.29.15";
const ALTERNATIVE_NAMES: &str = "2.5.29.17";
pub const NAME_CONSTRAINTS: &str = "2.5.29.30";
pub const POLICIES: &str = "2.5.29.32";
const NETSCAPE_TYPE: &str = "2.16.840.1.113730.1.1";
/// The extensions that path validation processes. Any other one must not be critical.
const PROCESSED: [&str; 9] = [
    KEY_USAGE,
    ALTERNATIVE_NAMES,
    "2.5.29.19", // basic constraints
    NAME_CONSTRAINTS,
    POLICIES,
    "2.5.29.33", // policy mappings
    "2.5.29.36", // policy constraints
    "2.5.29.37", // extended key usage
    "2.5.29.54", // inhibit anyPolicy
];
/// Server Gated Cryptography of Microsoft and Netscape, which Java accepts in place of serverAuth.
const GATED: [&str; 2] = ["1.3.6.1.4.1.311.10.3.3", "2.16.840.1.113730.4.1"];

/// The parsed value of a certificate's extension, by its variant of `ParsedExtension`.
macro_rules! extension {
    ($certificate:expr, $variant:ident) => {
        $certificate.x509.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            x509_parser::prelude::ParsedExtension::$variant(value) => Some(value),
            _ => None,
        })
    };
}
pub(super) use extension;

pub struct Certificate<'a> {
    pub der: &'a [u8],
    pub x509: X509Certificate<'a>,
    pub subject: Name,
    pub issuer: Name,
}

impl<'a> Certificate<'a> {
    /// # Errors
    /// [`Untrusted::Malformed`].
    pub fn parse(der: &'a [u8]) -> Result<Certificate<'a>, Untrusted> {
        let (_, x509) =
            X509Certificate::from_der(der).map_err(|error| Untrusted::Malformed(error.to_string()))?;
        Ok(Certificate { der, subject: Name::of(x509.subject()), issuer: Name::of(x509.issuer()), x509 })
    }

    /// The subject, for an error message.
    pub fn label(&self) -> String {
        quoted(self.x509.subject())
    }

    pub fn invalid(&self, why: impl Into<String>) -> Untrusted {
        Untrusted::Invalid { subject: self.label(), why: why.into() }
    }

    pub fn has_extensions(&self) -> bool {
        self.x509.version().0 >= X509Version::V3.0
    }

    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    pub fn find(&self, oid: &str) -> Option<&X509Extension<'a>> {
        self.x509.extensions().iter().find(|extension| extension.oid.to_id_string() == oid)
    }

    pub fn alternative_names(&self) -> &[GeneralName<'a>] {
        extension!(self, SubjectAlternativeName).map_or(&[], |names| &names.general_names)
    }

    /// The most specific common name (CN) of the subject.
    pub fn common_name(&self) -> Option<String> {
        let value = self.x509.subject().iter_common_name().last()?.attr_value();
        if value.tag() != Tag::BmpString {
            return Some(String::from_utf8_lossy(value.data).into_owned());
        }
        let units: Vec<u16> = value.data.as_chunks().0.iter().copied().map(u16::from_be_bytes).collect();
        String::from_utf16(&units).ok()
    }

    /// # Errors
    /// If the key's type or size is not accepted.
    pub fn key(&self) -> Result<PublicKey<'a>, Untrusted> {
        PublicKey::parse(self.x509.tbs_certificate.subject_pki.raw)
            .map_err(|kind| self.invalid(format!("has a key that is not accepted: {kind}")))
    }

    /// How many CAs may follow this one in a path. None if it is not a CA.
    pub fn path_length(&self) -> Option<usize> {
        let constraints = extension!(self, BasicConstraints).filter(|constraints| constraints.ca)?;
        Some(constraints.path_len_constraint.map_or(usize::MAX, |length| length as usize))
    }

    /// Checks that a certificate of version 3 may sign certificates.
    pub fn check_ca(&self) -> Result<(), Untrusted> {
        if self.path_length().is_none() {
            return Err(
                self.invalid("is not a CA certificate (basicConstraints=CA:TRUE), so it cannot sign others")
            );
        }
        let signs = extension!(self, KeyUsage).is_some_and(|usage| usage.key_cert_sign());
        if self.find(KEY_USAGE).is_some() && !signs {
            return Err(self.invalid("lacks keyCertSign in its key usage, so it cannot sign others"));
        }
        Ok(())
    }

    /// Whether name, key identifier and serial number are consistent with `issuer` having signed this certificate.
    pub fn names_issuer(&self, issuer: &Certificate<'_>) -> bool {
        let agrees =
            |wanted: Option<&[u8]>, actual: Option<&[u8]>| wanted.zip(actual).is_none_or(|(a, b)| a == b);
        self.issuer == issuer.subject
            && extension!(self, AuthorityKeyIdentifier).is_none_or(|wanted| {
                let key_id = extension!(issuer, SubjectKeyIdentifier).map(|id| id.0);
                let serial = issuer.has_extensions().then(|| issuer.x509.raw_serial());
                agrees(wanted.key_identifier.as_ref().map(|id| id.0), key_id)
                    && agrees(wanted.authority_cert_serial, serial)
            })
    }

    pub fn check_signature(&self, issuer: &Certificate<'_>, allows_sha1: bool) -> Result<(), Untrusted> {
        let fields = Element::first(self.der).and_then(Element::fields);
        let [signed, identifier] = fields.ok_or_else(|| self.invalid("is malformed"))?;
        let refused = |name: &str| {
            self.invalid(format!("is signed with {name}, which is not accepted: issue it again with SHA-256"))
        };
        let algorithm = Algorithm::of(identifier).map_err(|name| refused(&name))?;
        if algorithm.uses_sha1() && !allows_sha1 {
            return Err(refused("SHA-1"));
        }
        // The signed part repeats the algorithm, after the optional version and the serial number.
        let repeated =
            signed.children().and_then(|fields| fields.into_iter().filter(|field| field.tag != 0xa0).nth(1));
        if repeated.and_then(|repeated| Algorithm::of(repeated).ok()) != Some(algorithm) {
            return Err(self.invalid("names two different signature algorithms"));
        }
        match issuer.key()?.verifies(algorithm, signed.raw, &self.x509.signature_value.data) {
            true => Ok(()),
            false => Err(self.invalid(format!("is not signed by the key of {}", issuer.label()))),
        }
    }

    pub fn check_validity(&self, now: UnixTime) -> Result<(), Untrusted> {
        let (validity, now) = (self.x509.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        if now > validity.not_after.timestamp() {
            return Err(self.invalid(format!("expired on {}", validity.not_after)));
        }
        if now < validity.not_before.timestamp() {
            return Err(
                self.invalid(format!("is not valid before {}; check the clocks", validity.not_before))
            );
        }
        Ok(())
    }

    /// Checks that no restricting extension of this certificate would be ignored.
    pub fn check_extensions(&self) -> Result<(), Untrusted> {
        let mut seen = BTreeSet::new();
        for extension in self.x509.extensions() {
            let oid = extension.oid.to_id_string();
            let is_processed = PROCESSED.contains(&oid.as_str());
            let is_malformed = matches!(extension.parsed_extension(), ParsedExtension::ParseError { .. });
            let problem = match () {
                () if !self.has_extensions() => "an extension although it is not of version 3",
                () if !seen.insert(extension.oid.as_bytes()) => "a duplicate extension",
                () if extension.critical && !is_processed => "an unsupported critical extension",
                () if is_malformed && (is_processed || oid == NETSCAPE_TYPE) => "a malformed extension",
                () => continue,
            };
            return Err(self.invalid(format!("has {problem}: {oid:.64}")));
        }
        if self.subject.is_empty() && !self.find(ALTERNATIVE_NAMES).is_some_and(|names| names.critical) {
            return Err(self.invalid("has neither a subject nor a critical subjectAltName"));
        }
        Ok(())
    }

    /// Checks that the certificate's key usages allow it for this side of a TLS connection.
    pub fn check_usage(&self, role: Role) -> Result<(), Untrusted> {
        let is_server = role == Role::Server;
        if self.key()?.kind == KeyKind::Dsa {
            return Err(
                self.invalid("has a DSA key, which cannot sign a handshake: issue it for an RSA or EC key")
            );
        }
        if extension!(self, KeyUsage).is_some_and(|usage| !usage.digital_signature()) {
            return Err(self.invalid("lacks digitalSignature in its key usage"));
        }
        if let Some(usage) = extension!(self, ExtendedKeyUsage) {
            let is_gated = || usage.other.iter().any(|oid| GATED.contains(&oid.to_id_string().as_str()));
            if !(usage.any || if is_server { usage.server_auth || is_gated() } else { usage.client_auth }) {
                let wanted = if is_server { "serverAuth" } else { "clientAuth" };
                return Err(self.invalid(format!("lacks {wanted} in its extended key usage")));
            }
        }
        match extension!(self, NSCertType) {
            Some(kind) if !(if is_server { kind.ssl_server() } else { kind.ssl_client() }) => {
                Err(self.invalid("has a Netscape certificate type for another use"))
            }
            _ => Ok(()),
        }
    }
}
