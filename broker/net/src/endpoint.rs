//! The address of a listener.

/// A host and port, as advertised to clients and other brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}
