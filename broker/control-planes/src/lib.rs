//! The list of control planes. It is a crate so that the server and `kafka-storage.sh` share it without depending on each other.

#![forbid(unsafe_code)]

use thalweg_lifecycle::Selector;

/// The control planes, in the order in which selection tries them.
pub const CONTROL_PLANES: &[Selector] = &[
    thalweg_kraft::SELECTOR,
    thalweg_kraft::DIRECTORY_GUARD,
    thalweg_controller::SELECTOR,
    thalweg_standalone::SELECTOR,
];
