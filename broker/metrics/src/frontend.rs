//! What the server tells this crate about its APIs and its connections.

use std::collections::BTreeMap;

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
