//! `ssl.cipher.suites`: which of the TLS library's cipher suites may be used, by their Java (IANA) names.

use rustls::SupportedCipherSuite;
use rustls::crypto::CryptoProvider;

/// The suites that a setting allows; by default, all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CipherSuites {
    /// The suite names in order of preference. They may include suites that are not implemented, such as
    /// those with CBC.
    names: Vec<String>,
}

impl CipherSuites {
    /// Reads a comma-separated list. An empty one allows all suites.
    pub fn parse(list: &str) -> CipherSuites {
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        CipherSuites { names: names.map(str::to_owned).collect() }
    }

    /// The crypto provider, limited to these suites.
    pub fn provider(&self) -> CryptoProvider {
        let mut provider = crate::provider();
        if !self.names.is_empty() {
            let rank = |suite: &SupportedCipherSuite| self.names.iter().position(|one| *one == name(suite));
            provider.cipher_suites.retain(|suite| rank(suite).is_some());
            provider.cipher_suites.sort_by_key(rank);
        }
        provider
    }

    /// Those of the enabled `versions` (TLS 1.2, TLS 1.3) that have at least one allowed suite. Java disables
    /// the others too.
    ///
    /// # Errors
    /// If no version remains. The message lists the implemented suites.
    pub fn versions(&self, versions: (bool, bool)) -> Result<(bool, bool), String> {
        let suites = self.provider().cipher_suites;
        let has = |is_13: bool| suites.iter().any(|suite| suite.tls13().is_some() == is_13);
        match (versions.0 && has(false), versions.1 && has(true)) {
            (false, false) => Err(format!(
                "none of these cipher suites is supported with the enabled TLS versions. Add one of {}",
                implemented().join(", ")
            )),
            left => Ok(left),
        }
    }

    /// The listed suites that are not implemented.
    pub fn unsupported(&self) -> Vec<&str> {
        let implemented = implemented();
        self.names.iter().filter(|name| !implemented.contains(name)).map(String::as_str).collect()
    }
}

fn implemented() -> Vec<String> {
    crate::provider().cipher_suites.iter().map(name).collect()
}

fn name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: &str = "TLS_AES_128_GCM_SHA256";
    const OLD: &str = "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
    const CBC: &str = "TLS_RSA_WITH_AES_128_CBC_SHA";

    #[test]
    fn only_the_listed_suites_are_offered_in_their_order() {
        let suites = CipherSuites::parse(&format!("{OLD}, {CBC},{NEW},"));
        assert_eq!(suites.provider().cipher_suites.iter().map(name).collect::<Vec<_>>(), [OLD, NEW]);
        assert_eq!(suites.unsupported(), [CBC]);
        assert_eq!(CipherSuites::parse("").provider().cipher_suites.len(), implemented().len());
    }

    #[test]
    fn a_version_without_a_suite_is_disabled() {
        let versions = |list, enabled| CipherSuites::parse(list).versions(enabled);
        assert_eq!(versions(OLD, (true, true)), Ok((true, false)));
        assert_eq!(versions(NEW, (true, true)), Ok((false, true)));
        assert!(versions(CBC, (true, true)).unwrap_err().contains(NEW));
        assert!(versions(OLD, (false, true)).is_err());
    }
}
