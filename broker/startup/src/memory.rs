//! Fits the defaults of `num.shards` and `cache.bytes` to the memory of the machine or container, and warns of settings
//! that exceed it.

use thalweg_config::BrokerConfig;

const MIB: u64 = 1 << 20;

/// By default, there is at most one shard for this much memory.
const MEMORY_PER_SHARD_BYTES: u64 = 256 * MIB;

/// What a shard takes under full load, besides its share of `cache.bytes`.
const LOADED_SHARD_BYTES: u64 = 128 * MIB;

/// The default of `cache.bytes` is at most the memory divided by this, but not below the setting's minimum.
const CACHE_SHARE: u64 = 4;
const CACHE_BYTES_MIN: u64 = 16 * MIB;

/// How many of `cores` get a shard by default.
pub(crate) fn usable_cores(cores: usize, memory_bytes: u64) -> usize {
    cores.min(usize::try_from(memory_bytes / MEMORY_PER_SHARD_BYTES).unwrap_or(usize::MAX)).max(1)
}

/// Lowers `cache.bytes` unless it is set. Returns a warning if the broker may still need more than `memory_bytes`.
pub(crate) fn fit(config: &mut BrokerConfig, memory_bytes: u64) -> Option<String> {
    if config.properties.get("cache.bytes").is_none() {
        config.cache_bytes = config.cache_bytes.min((memory_bytes / CACHE_SHARE).max(CACHE_BYTES_MIN));
    }
    let (shards, cache_bytes) = (config.shards, config.cache_bytes);
    let needed = cache_bytes.saturating_add(u64::from(shards) * LOADED_SHARD_BYTES);
    (needed > memory_bytes).then(|| {
        format!(
            "num.shards={shards} and cache.bytes={cache_bytes} need about {} MiB under full load, but the machine or container \
             has {} MiB. The broker may be killed for lack of memory: lower them, or give it more",
            needed / MIB,
            memory_bytes / MIB
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shards, the cache in MiB, and whether there is a warning, on eight cores.
    fn fitted(memory_mib: u64, settings: &[(&str, &str)]) -> (u16, u64, bool) {
        let cores = usable_cores(8, memory_mib * MIB);
        let mut config = thalweg_config::resolve(settings.iter().copied().collect(), cores).unwrap().0;
        let warning = fit(&mut config, memory_mib * MIB);
        (config.shards, config.cache_bytes / MIB, warning.is_some())
    }

    #[test]
    fn the_defaults_fit_a_container() {
        assert_eq!(fitted(256, &[]), (1, 64, false));
        assert_eq!(fitted(512, &[]), (2, 128, false));
        assert_eq!(fitted(1024, &[]), (4, 256, false));
        assert_eq!(fitted(64 << 10, &[]), (8, 256, false));
    }

    #[test]
    fn settings_are_obeyed_with_a_warning_if_they_do_not_fit() {
        assert_eq!(fitted(256, &[("num.shards", "2")]), (2, 64, true));
        assert_eq!(fitted(256, &[("cache.bytes", "268435456")]), (1, 256, true));
        assert_eq!(fitted(512, &[("cache.bytes", "268435456")]), (2, 256, false));
        assert_eq!(fitted(32, &[]), (1, 16, true));
    }
}
