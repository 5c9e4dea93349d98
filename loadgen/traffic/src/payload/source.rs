//! Where the values of a run come from. A value is a function of its record's number, so a batch can be rebuilt.

use std::sync::Arc;

use super::{PayloadFile, Sizes, SplitMix, TIMED_HEADER_BYTES, fill_value};

#[derive(Debug, Clone)]
pub enum Source {
    Generated { sizes: Sizes, compressible_percent: Option<u8> },
    File(Arc<PayloadFile>),
}

impl Source {
    /// Text of one size.
    pub fn fixed(bytes: usize) -> Self {
        Self::Generated { sizes: Sizes::fixed(bytes as u64), compressible_percent: None }
    }

    /// Whether all values are generated with one size, so that a producer can build its batch once.
    pub fn is_uniform(&self) -> bool {
        matches!(self, Self::Generated { sizes, .. } if sizes.min() == sizes.max())
    }

    pub fn mean_bytes(&self) -> f64 {
        match self {
            Self::Generated { sizes, .. } => sizes.mean(),
            Self::File(file) => file.sizes().sum::<usize>() as f64 / file.sizes().len() as f64,
        }
    }

    pub fn bytes_max(&self) -> usize {
        match self {
            Self::Generated { sizes, .. } => sizes.max() as usize,
            Self::File(file) => file.sizes().max().unwrap_or(0),
        }
    }

    /// Whether a send time must travel in a record header: a file's values are sent unchanged, and the smallest
    /// values of a distribution may have no room for it.
    pub fn needs_time_header(&self) -> bool {
        match self {
            Self::Generated { sizes, .. } => !self.is_uniform() && sizes.min() < TIMED_HEADER_BYTES as u64,
            Self::File(_) => true,
        }
    }

    /// The size of value `number`. A file's values are used in order, so that they repeat as rarely as possible.
    pub fn bytes(&self, number: u64) -> usize {
        match self {
            Self::Generated { sizes, .. } => sizes.draw(number) as usize,
            Self::File(file) => file.value(number).len(),
        }
    }

    /// Writes value `number` over `out`, which has its size.
    pub fn fill(&self, number: u64, out: &mut [u8]) {
        match self {
            Self::Generated { compressible_percent, .. } => {
                fill_value(SplitMix(!number).next_u64(), *compressible_percent, out)
            }
            Self::File(file) => out.copy_from_slice(file.value(number)),
        }
    }
}
