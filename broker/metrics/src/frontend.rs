//! What the server tells this crate about its APIs, its listeners and its connections.

use std::collections::BTreeMap;
use std::ops::Range;

use thalweg_net::Encryption;

/// An API, with the name that labels its series.
#[derive(Clone, Copy)]
pub struct ApiName {
    pub key: i16,
    pub name: &'static str,
}

/// The connections of one shard.
pub trait ConnectionCounts {
    fn open(&self) -> usize;

    /// The open connections by listener name.
    fn open_by_listener(&self) -> BTreeMap<String, usize>;

    /// The TLS connections, by whether the kernel or user space encrypts them.
    fn encrypted(&self) -> [(Encryption, usize); 2];

    /// The bytes of unsent responses.
    fn unsent_bytes(&self) -> usize;
}

/// The listeners, as one shard knows them.
pub trait ServedCertificates {
    /// Each TLS listener's name, and when the certificate that it presents is valid, in seconds since 1970. Only shard 0 has them.
    fn validities(&self) -> Vec<(String, Range<i64>)>;
}
