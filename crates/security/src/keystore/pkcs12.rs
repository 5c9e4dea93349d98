//! PKCS#12 files (RFC 7292), with the entries that Java's `PKCS12KeyStore` finds in them. Private keys stay encrypted, since they may
//! have a password of their own.

use hmac::{Hmac, KeyInit, Mac};

use super::pbe::{self, Failure, Pkcs12Kdf, Purpose};
use super::{Contents, KeyEntry, ProtectedKey, Unreadable};
use crate::ber::Element;
use crate::hash::{Hash, with_hash};
use crate::trust::certificate::Certificate;

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const SHROUDED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const FRIENDLY_NAME: &str = "1.2.840.113549.1.9.20";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// The attribute by which `keytool` marks a trusted certificate.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";

#[derive(Default)]
struct Attributes {
    alias: Option<Vec<u8>>,
    key_id: Option<Vec<u8>>,
    is_trusted: bool,
}

#[derive(Default)]
struct Bags {
    keys: Vec<(ProtectedKey, Attributes)>,
    certificates: Vec<(Vec<u8>, Attributes)>,
}

/// Whether `data` looks like PKCS#12: it begins with a sequence and version 3, even if it is truncated.
pub fn has_magic(data: &[u8]) -> bool {
    let [0x30, length, rest @ ..] = data else { return false };
    let skipped = usize::from(length.saturating_sub(0x80));
    rest.get(skipped..).is_some_and(|rest| rest.starts_with(&[2, 1, 3]))
}

/// Reads a PKCS#12 file. Without a password, the integrity check is skipped, and so are the parts that the
/// empty password does not decrypt.
pub fn read(data: &[u8], password: Option<&str>) -> Result<Contents, Unreadable> {
    let (content, mac) = outer(data).ok_or(Unreadable::Damaged)?;
    if let Some((password, mac)) = password.zip(mac) {
        check_mac(mac, &content, password)?;
    }
    let (mut bags, mut is_partial) = (Bags::default(), false);
    for part in Element::first(&content).and_then(Element::children).ok_or(Unreadable::Damaged)? {
        let plain = match safe(part).ok_or(Unreadable::Damaged)? {
            (None, plain) => plain,
            (Some(algorithm), data) => match pbe::decrypt(algorithm, &data, password.unwrap_or_default()) {
                Err(Failure::Password) if password.is_none() => {
                    is_partial = true;
                    continue;
                }
                other => other?,
            },
        };
        bags.add(&plain).ok_or(Unreadable::Damaged)?;
    }
    Ok(Contents { is_partial, ..bags.entries() })
}

/// The authenticated content, and its MAC.
fn outer(data: &[u8]) -> Option<(Vec<u8>, Option<Element<'_>>)> {
    let fields = Element::first(data)?.children()?;
    let (None, content) = safe(*fields.get(1)?)? else { return None };
    Some((content, fields.get(2).copied()))
}

/// The bytes of a `ContentInfo`, and the algorithm if they are encrypted.
fn safe(info: Element<'_>) -> Option<(Option<Element<'_>>, Vec<u8>)> {
    let [kind, content] = info.fields()?;
    match kind.oid()?.as_str() {
        DATA => Some((None, content.inner()?.octets()?)),
        ENCRYPTED_DATA => {
            let [_version, encrypted] = content.inner()?.fields()?;
            let [_kind, algorithm, data] = encrypted.fields()?;
            Some((Some(algorithm), data.octets()?))
        }
        _ => None,
    }
}

fn check_mac(mac: Element<'_>, content: &[u8], password: &str) -> Result<(), Failure> {
    let fields = || {
        let [digest, salt] = mac.fields()?;
        let [algorithm, expected] = digest.fields()?;
        let iterations = mac.children()?.get(2).map_or(Some(1), |count| count.number())?;
        Some((algorithm.algorithm()?.0, expected.content, salt.content, iterations))
    };
    let (oid, expected, salt, iterations) = fields().ok_or(Failure::Malformed)?;
    let hash = Hash::of_oid(&oid).ok_or_else(|| Failure::Unsupported(format!("the MAC algorithm {oid}")))?;
    let kdf = Pkcs12Kdf { hash, salt, iterations: pbe::bounded(iterations)? };
    let is_right = |password: Vec<u8>| {
        let key = kdf.derive(&password, Purpose::Mac, hash.digest(&[]).len());
        with_hash!(hash, H => Hmac::<H>::new_from_slice(&key).is_ok_and(|mac| mac.chain_update(content).verify_slice(expected).is_ok()))
    };
    if pbe::pkcs12_passwords(password).any(is_right) { Ok(()) } else { Err(Failure::Password) }
}

impl Bags {
    /// Adds the bags of a `SafeContents`.
    fn add(&mut self, plain: &[u8]) -> Option<()> {
        for bag in Element::first(plain)?.children()? {
            let [kind, value] = bag.fields()?;
            let (value, attributes) = (value.inner()?, attributes(bag)?);
            match kind.oid()?.as_str() {
                KEY_BAG => self.keys.push((ProtectedKey::Plain(value.raw.to_vec()), attributes)),
                SHROUDED_KEY_BAG => self.keys.push((ProtectedKey::Pbe(value.raw.to_vec()), attributes)),
                CERTIFICATE_BAG => {
                    let [_kind, certificate] = value.fields()?;
                    self.certificates.push((certificate.inner()?.octets()?, attributes));
                }
                _ => {}
            }
        }
        Some(())
    }

    fn entries(mut self) -> Contents {
        self.keys.sort_by(|(_, one), (_, other)| one.alias.cmp(&other.alias));
        let all: Vec<Certificate<'_>> =
            self.certificates.iter().filter_map(|(der, _)| Certificate::parse(der).ok()).collect();
        let entry = |(key, attributes): &(ProtectedKey, Attributes)| KeyEntry {
            key: key.clone(),
            chain: self.own_certificate(attributes).map(|own| chain(own, &all)).unwrap_or_default(),
        };
        let trusted = self.certificates.iter().filter(|(_, attributes)| attributes.is_trusted);
        Contents {
            keys: self.keys.iter().map(entry).collect(),
            trusted: trusted.map(|(der, _)| der.clone()).collect(),
            has_unmarked: self.certificates.iter().any(|(_, attributes)| !attributes.is_trusted),
            is_partial: false,
        }
    }

    /// Finds a key's certificate by key id, then by alias. The only key of a file without ids belongs to the
    /// first certificate.
    fn own_certificate(&self, key: &Attributes) -> Option<&[u8]> {
        let find = |is_own: &dyn Fn(&Attributes) -> bool| {
            self.certificates.iter().find(|(_, attributes)| is_own(attributes))
        };
        let found = find(&|one| key.key_id.is_some() && one.key_id == key.key_id)
            .or_else(|| find(&|one| key.alias.is_some() && one.alias == key.alias))
            .or_else(|| find(&|one| self.keys.len() == 1 && key.key_id.is_none() && !one.is_trusted));
        found.map(|(der, _)| der.as_slice())
    }
}

fn attributes(bag: Element<'_>) -> Option<Attributes> {
    let mut found = Attributes::default();
    for attribute in bag.children()?.get(2).map_or(Some(Vec::new()), |set| set.children())? {
        let [kind, values] = attribute.fields()?;
        match kind.oid()?.as_str() {
            FRIENDLY_NAME => found.alias = values.inner()?.octets(),
            LOCAL_KEY_ID => found.key_id = values.inner()?.octets(),
            TRUSTED_KEY_USAGE => found.is_trusted = true,
            _ => {}
        }
    }
    Some(found)
}

/// `own` and its issuers, as far as the file has them.
fn chain(own: &[u8], all: &[Certificate<'_>]) -> Vec<Vec<u8>> {
    let mut chain = vec![own.to_vec()];
    let mut last = all.iter().find(|one| one.der == own);
    while let Some(certificate) = last.filter(|last| !last.names_issuer(last)) {
        let unused = || all.iter().filter(|one| chain.iter().all(|used| used != one.der));
        last = unused()
            .find(|one| certificate.names_issuer(one))
            .or_else(|| unused().find(|one| certificate.issuer == one.subject));
        chain.extend(last.map(|issuer| issuer.der.to_vec()));
    }
    chain
}

/// Fuzzing entry point: reads everything that needs no key derivation, whose cost the input would control.
pub fn parse(bytes: &[u8]) {
    let content = outer(bytes).map(|(content, _)| content).unwrap_or_default();
    let parts = Element::first(&content).and_then(Element::children).unwrap_or_default();
    let mut bags = Bags::default();
    for plain in parts.into_iter().filter_map(safe).map(|(_, plain)| plain).chain([bytes.to_vec()]) {
        let _is_read = bags.add(&plain);
    }
    let _contents = bags.entries();
}
