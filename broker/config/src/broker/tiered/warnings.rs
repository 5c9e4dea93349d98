//! The warnings about settings of tiered storage that are not applied as given. None contains the value of a secret.

use std::collections::BTreeMap;

use super::plugin::Plugin;
use super::resolve::{CACHE_CLASS, CACHE_SIZE, ENABLE, PREFETCH, has_other_cache};
use super::{Backend, TieredConfig, TieredStorage, backend};
use crate::keys::{limit, tiered_keys};
use crate::{BrokerConfig, Key};

/// Whether the warning for the setting `name`, if it needs one, is among the [`lines`].
pub(crate) fn covers(broker: &BrokerConfig, name: &str) -> bool {
    Plugin::new(&broker.properties).covers(name)
        || (broker.tiered.config().is_none() && tiered_keys::contains(name))
}

pub(crate) fn lines(broker: &BrokerConfig) -> Vec<String> {
    match &broker.tiered {
        TieredStorage::Off => {
            let set = broker.properties.iter().map(|(name, _)| name);
            let names: Vec<&str> = set.filter(|name| *name != ENABLE && covers(broker, name)).collect();
            let line = format!("{}: no effect: {ENABLE} is false.", names.join(", ").escape_debug());
            Vec::from_iter((!names.is_empty()).then_some(line))
        }
        TieredStorage::Unavailable(reason) => {
            vec![format!("{ENABLE}: no effect, so no topic is tiered and all records stay on disk: {reason}")]
        }
        TieredStorage::On(config) => of_plugin(broker, config),
    }
}

fn of_plugin(broker: &BrokerConfig, config: &TieredConfig) -> Vec<String> {
    let plugin = Plugin::new(&broker.properties);
    let (mut lines, mut unused) = (Vec::new(), BTreeMap::<&str, Vec<&str>>::new());
    for name in plugin.names() {
        match plugin.key(name).map(|key| (key, why_unused(key, config))) {
            None => lines.push(format!("{}: unknown key, ignored", name.escape_debug())),
            Some((_, Some(why))) => unused.entry(why).or_default().push(name),
            Some((key, None)) => {
                let warning = broker.properties.get(name).and_then(|text| key.limit_warning(text));
                lines.extend(warning.map(|line| line.replacen(key.name, name, 1)));
            }
        }
    }
    let no_effect =
        |(why, names): (&str, Vec<&str>)| limit::no_effect(&names.join(", ").escape_debug().to_string(), why);
    lines.extend(unused.into_iter().map(no_effect));
    lines.extend(of_cache(&plugin, config));
    lines
}

fn why_unused(key: &Key, config: &TieredConfig) -> Option<&'static str> {
    let starts = |start: &str| key.name.starts_with(start);
    let is_s3 = matches!(config.backend, Backend::S3(_));
    if !key.has_effect() {
        Some(key.doc)
    } else if is_s3 && key.name == backend::ROOT {
        Some("No effect: the store is an S3 bucket.")
    } else if !is_s3 && (starts("rsm.config.storage.s3.") || starts("rsm.config.storage.aws.")) {
        Some("No effect: the store is a directory.")
    } else if config.encryption.is_none() && starts("rsm.config.encryption.key.") {
        Some("No effect: encryption.enabled is false, so new segments are not encrypted.")
    } else if !config.compression
        && config.compression_heuristic
        && starts("rsm.config.compression.heuristic.")
    {
        Some("No effect: compression.enabled is false.")
    } else {
        None
    }
}

fn of_cache(plugin: &Plugin<'_>, config: &TieredConfig) -> impl Iterator<Item = String> {
    let (bytes, size) = (config.chunk_cache_bytes, plugin.name(CACHE_SIZE));
    let number = |key| plugin.number::<i64>(key).ok().flatten().filter(|_| plugin.is_set(key));
    let cache = if has_other_cache(plugin) {
        Some(format!(
            "{}: there is no disk cache, so chunks are cached in {bytes} bytes of memory. For another size, remove this key and set {size}",
            plugin.name(CACHE_CLASS)
        ))
    } else {
        (number(CACHE_SIZE) == Some(-1))
            .then(|| format!("{size}: the cache is always bounded, so {bytes} applies"))
    };
    let is_lowered = number(PREFETCH).is_some_and(|wanted| wanted.unsigned_abs() > config.prefetch_bytes);
    let prefetch = is_lowered.then(|| {
        format!(
            "{}: read-ahead uses at most half of the cache, so {} applies",
            plugin.name(PREFETCH),
            config.prefetch_bytes
        )
    });
    cache.into_iter().chain(prefetch)
}
