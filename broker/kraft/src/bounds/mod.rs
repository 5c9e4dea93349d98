//! The limits of this control plane, by the part that they bound.

pub(crate) mod directory;
pub(crate) mod forward;
pub(crate) mod isr;
pub(crate) mod lifecycle;
pub(crate) mod observer;
