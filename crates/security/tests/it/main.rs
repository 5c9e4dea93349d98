//! Certificates and stores, generated at run time. The tests need `openssl`, and those in `java` a JDK.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod algorithms;
mod connection;
mod handshake;
mod java;
mod key;
mod pki;
mod shapes;
mod stores;
mod trust;
