//! The properties file of a sweep's own brokers: the tuning keys of `--server-config`, and replication
//! settings that fit the number of brokers.

use super::Settings;
use super::out_file::SIGNATURE;

pub const REPLICATION_FACTOR: &str = "default.replication.factor";
pub const MIN_IN_SYNC: &str = "min.insync.replicas";
/// The usual replication factor of a production cluster.
const REPLICAS_USUAL: u32 = 3;
/// The keys for the replication factor and the minimum of in-sync replicas: of new topics, and of each
/// internal topic.
const REPLICATION_KEYS: [(&str, Option<&str>); 4] = [
    (REPLICATION_FACTOR, Some(MIN_IN_SYNC)),
    ("offsets.topic.replication.factor", None),
    ("transaction.state.log.replication.factor", Some("transaction.state.log.min.isr")),
    ("share.coordinator.state.topic.replication.factor", Some("share.coordinator.state.topic.min.isr")),
];

/// The content of the file. Addresses, directories and swept settings are on each broker's command line.
#[derive(Debug, Clone, Default)]
pub struct Properties {
    pub settings: Settings,
    /// The user's settings that were lowered to fit the cluster, as `KEY=VALUE` with the new value.
    pub lowered: Vec<String>,
}

impl Properties {
    /// `replicas_min` is the lowest replication factor that any point names.
    pub fn derive(tuning: &Settings, brokers: u32, replicas_min: Option<u32>) -> Self {
        let mut this = Self { settings: tuning.clone(), lowered: Vec::new() };
        for (factor_key, in_sync_key) in REPLICATION_KEYS {
            let mut factor = this.fit(factor_key, brokers.min(REPLICAS_USUAL), brokers);
            if factor_key == REPLICATION_FACTOR {
                factor = factor.min(replicas_min.unwrap_or(factor));
            }
            if let Some(key) = in_sync_key {
                this.fit(key, factor.saturating_sub(1).clamp(1, REPLICAS_USUAL - 1), factor);
            }
        }
        // Without this, each measurement with a consumer group would wait three seconds for more members.
        this.settings.entry("group.initial.rebalance.delay.ms".into()).or_insert("0".into());
        // By default, Thalweg binds a fixed port for its metrics, which a running broker may need.
        this.settings.insert("metrics.listener".into(), String::new());
        this
    }

    /// Sets `key` to `default` if it is unset, or lowers it to `max`. Returns its value.
    fn fit(&mut self, key: &str, default: u32, max: u32) -> u32 {
        let text = self.settings.entry(key.to_string()).or_insert_with(|| default.to_string());
        // The broker reports a value that is not a number.
        let value = text.parse().unwrap_or(default);
        if value > max {
            *text = max.to_string();
            self.lowered.push(format!("{key}={max}"));
        }
        value.min(max)
    }

    pub fn text(&self) -> String {
        let mut text = format!("# {SIGNATURE} The command line of each broker has its other settings.\n");
        for (key, value) in &self.settings {
            text.extend([key, "="]);
            thalweg_properties::escape(value, &mut text);
            text.push('\n');
        }
        text
    }
}

/// Whether `key` counts replicas, so that its value cannot exceed the number of brokers.
pub fn counts_replicas(key: &str) -> bool {
    REPLICATION_KEYS.iter().any(|(factor, in_sync)| *factor == key || *in_sync == Some(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn derived(file: &[(&str, &str)], brokers: u32, replicas_min: Option<u32>) -> (String, usize) {
        let tuning = file.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let Properties { settings, lowered } = Properties::derive(&tuning, brokers, replicas_min);
        (format!("{} of {}", settings[MIN_IN_SYNC], settings[REPLICATION_FACTOR]), lowered.len())
    }

    #[test]
    fn replication_fits_the_cluster_and_keeps_the_users_values_where_it_can() {
        let production = [(REPLICATION_FACTOR, "3"), (MIN_IN_SYNC, "2")];
        assert_eq!(derived(&[], 1, None), ("1 of 1".into(), 0));
        assert_eq!(derived(&[], 2, None), ("1 of 2".into(), 0));
        assert_eq!(derived(&[], 5, None), ("2 of 3".into(), 0));
        assert_eq!(derived(&[], 3, Some(1)), ("1 of 3".into(), 0));
        assert_eq!(derived(&[(MIN_IN_SYNC, "3")], 3, None), ("3 of 3".into(), 0));
        assert_eq!(derived(&production, 3, None), ("2 of 3".into(), 0));
        assert_eq!(derived(&production, 1, None), ("1 of 1".into(), 2));
    }
}
