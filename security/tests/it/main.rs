//! Certificates and stores, generated at run time. The tests need `openssl`, and those in `java` a JDK.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod connection;
mod java;
mod pki;
mod shapes;
mod stores;
mod trust;
