//! The limits of the KRaft control plane, one module per component.

pub(crate) mod directory;
pub(crate) mod forward;
pub(crate) mod isr;
pub(crate) mod lifecycle;
pub(crate) mod observer;
