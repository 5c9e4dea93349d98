//! The limits of all layers, at their released paths.

mod deprecated;

pub use deprecated::*;
pub use thalweg_engine_core::bounds::*;

pub use crate::embedded::bounds::*;
