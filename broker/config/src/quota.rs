//! The sample windows over which client rates are measured.

use crate::error::ConfigError;
use crate::reader::Reader;

/// The period over which a rate is measured: a number of samples of equal length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Windows {
    /// `quota.window.num`, at least 1.
    pub samples: u32,
    /// `quota.window.size.seconds`, in ms.
    pub size_ms: u64,
}

impl Windows {
    /// The age at which a sample expires.
    #[inline]
    pub fn span_ms(self) -> u64 {
        u64::from(self.samples) * self.size_ms
    }

    /// The burst that a rate of `limit` per second allows after an idle period.
    #[inline]
    pub fn burst(self, limit: f64) -> f64 {
        limit * f64::from(self.samples.saturating_sub(1).max(1)) * self.size_ms as f64 / 1000.0
    }
}

/// The sample windows of client quotas and of controller mutation quotas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaConfig {
    /// `quota.window.num` and `quota.window.size.seconds`.
    pub clients: Windows,
    /// `controller.quota.window.num` and `controller.quota.window.size.seconds`.
    pub changes: Windows,
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<QuotaConfig, ConfigError> {
    let windows = |samples, seconds| {
        let samples = u32::try_from(reader.number(samples)?).unwrap_or(1);
        Ok::<_, ConfigError>(Windows { samples, size_ms: reader.unsigned(seconds)? * 1000 })
    };
    Ok(QuotaConfig {
        clients: windows("quota.window.num", "quota.window.size.seconds")?,
        changes: windows("controller.quota.window.num", "controller.quota.window.size.seconds")?,
    })
}
