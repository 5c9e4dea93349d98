//! Keeps a renewed certificate out that would lock out peers which the current one serves.

use rustls::pki_types::UnixTime;
use thalweg_config::Store;
use thalweg_security::keystore;
use thalweg_security::trust::{Role, TrustStore, Untrusted, check_host, check_validity};

/// What peers require of a certificate, besides that it is valid.
#[derive(Default)]
pub(crate) struct Requirements {
    /// The host that they connect to.
    pub host: Option<String>,
    /// Whether they verify it with a trust store like this side's own, as the brokers of a cluster do.
    pub shares_trust: bool,
}

impl Requirements {
    /// Those of the brokers that this one connects to.
    pub(crate) const BROKERS: Requirements = Requirements { host: None, shares_trust: true };
}

/// A key store's certificate, and the requirements that it fails.
#[derive(Default)]
pub(super) struct Fitness {
    /// In DER. Empty if it cannot be read.
    pub certificate: Vec<u8>,
    failures: [Option<String>; 3],
}

impl Fitness {
    pub(super) fn of(
        [keys, trusted]: [Option<&Store>; 2],
        required: &Requirements,
        now: UnixTime,
    ) -> Fitness {
        let chain = keys.and_then(|store| keystore::identity(store).ok()).map(|identity| identity.chain);
        let Some((own, issuers)) = chain.as_deref().and_then(<[_]>::split_first) else {
            return Fitness::default();
        };
        let trusted =
            trusted.filter(|_| required.shares_trust).and_then(|store| TrustStore::load(store).ok());
        let with = |fix: &str, why: Option<Untrusted>| why.map(|why| format!("{why}. {fix}"));
        let failures = [
            with("It is loaded as soon as the file has a valid one", check_validity(own, now).err()),
            with(
                "Issue it again with that name, or set ssl.allow.san.changes=true",
                required.host.as_ref().and_then(|host| check_host(own, host).err()),
            ),
            with(
                "The other brokers would refuse it. Add its authority to the trust store of every broker first",
                trusted.and_then(|store| store.verify(own, issuers, Role::Server, now).err()),
            ),
        ];
        Fitness { certificate: own.to_vec(), failures }
    }

    /// Refuses a certificate that fails a requirement which this one has met. A change of the trust store alone is never refused,
    /// because it may revoke someone's access.
    pub(super) fn check_successor(&self, new: &Fitness) -> Result<(), String> {
        let lost = self
            .failures
            .iter()
            .zip(&new.failures)
            .find_map(|(old, new)| new.clone().filter(|_| old.is_none()));
        lost.filter(|_| new.certificate != self.certificate).map_or(Ok(()), Err)
    }
}
