//! The conditions under which a point was measured: its kind of load, and what disturbed it. Results of older
//! versions lack the fields that state them, so they are then derived from the other figures.

use serde_json::Value;

use super::Point;
use crate::measured::ACKED_FRACTION_MIN;

impl Point {
    /// Whether the producers sent at a fixed rate.
    pub fn is_open_loop(&self) -> bool {
        self.config["rate"].as_str().is_some_and(|rate| rate != "Max")
    }

    /// Whether the point's throughput is the consumers' rate: they started with a lag, or nothing was produced.
    pub fn is_read_only(&self) -> bool {
        self.has_lag() || self.config["producers"] == 0
    }

    /// The mean size of a record's value, in bytes.
    pub fn record_bytes(&self) -> f64 {
        let measured = self.values("/mean_value_bytes");
        match measured.len() {
            0 => self.config["record_size"].as_f64().unwrap_or(1.0),
            count => measured.iter().sum::<f64>() / count as f64,
        }
    }

    /// The fixed rate in records per second; `None` in a closed loop.
    pub fn offered_rate(&self) -> Option<f64> {
        self.config["rate_records_per_second"].as_f64().or_else(|| {
            let (unit, number) = self.config["rate"].as_str()?.strip_suffix(')')?.split_once('(')?;
            Some(number.parse::<f64>().ok()? / if unit == "Bytes" { self.record_bytes() } else { 1.0 })
        })
    }

    pub fn has_missed_rate(&self) -> bool {
        self.repeats_below_rate() > 0
    }

    /// How many repeats fell short of the fixed rate. A search is expected to try rates that are too high.
    pub fn repeats_below_rate(&self) -> usize {
        let is_short = |repeat: &Value| {
            let rates = repeat["records_per_second"].as_f64().zip(self.offered_rate());
            repeat["unsent_records"].as_u64().is_some_and(|records| records > 0)
                || !self.has_lag() && rates.is_some_and(|(rate, offered)| rate < ACKED_FRACTION_MIN * offered)
        };
        let is_missed =
            |repeat: &Value| repeat["rate_held"].as_bool().map_or_else(|| is_short(repeat), |held| !held);
        self.repeats.iter().filter(|repeat| self.searches.is_empty() && is_missed(repeat)).count()
    }

    /// Whether any repeat has this entry in its `warning_codes`.
    pub fn has_warning(&self, code: &str) -> bool {
        let codes = self.repeats.iter().filter_map(|repeat| repeat["warning_codes"].as_array());
        codes.flatten().any(|found| found == code)
    }

    pub fn is_limited_by_load_generator(&self) -> bool {
        match self.repeats.iter().all(|repeat| repeat["warning_codes"].is_array()) {
            true => self.has_warning("load_generator_limit"),
            false => self.warnings().any(|warning| warning.starts_with("load generator")),
        }
    }

    /// Whether the broker's topics have Kafka's settings, and not Thalweg's.
    pub fn is_of_jvm(&self) -> bool {
        let settings = &self.config["topic_settings"];
        settings["segment.jitter.ms"].is_string() && settings["durability"].is_null()
    }

    pub fn has_failures(&self) -> bool {
        self.repeats.iter().any(|repeat| repeat["failures"].as_array().is_some_and(|list| !list.is_empty()))
    }

    /// The bytes that an average partition received in the measured time of each repeat.
    pub fn bytes_per_partition(&self) -> impl Iterator<Item = f64> {
        let count = |key: &str| self.config[key].as_f64().unwrap_or(1.0).max(1.0);
        let partitions = count("partitions") * count("topics");
        self.repeats.iter().map(move |repeat| {
            let written = repeat["window_acked_batch_bytes"].as_f64().unwrap_or(0.0);
            repeat["segments"]["bytes_per_partition"].as_f64().unwrap_or(written / partitions)
        })
    }

    /// In how many repeats a typical partition filled a segment.
    pub fn filled_repeats(&self, segment_bytes: u64) -> usize {
        let has_rolled = |(repeat, bytes): &(&Value, f64)| {
            repeat["segments"]["rolled"].as_bool().unwrap_or(*bytes >= segment_bytes as f64)
        };
        self.repeats.iter().zip(self.bytes_per_partition()).filter(has_rolled).count()
    }

    /// How many of the point's searches sustained no rate at all.
    pub fn failed_searches(&self) -> usize {
        self.sustained_rates().into_iter().filter(|rate| *rate == 0.0).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn older_results_show_a_missed_rate_and_an_unfilled_segment_by_their_figures() {
        let point = |rate: &str, repeat: Value| Point {
            config: json!({ "rate": rate, "record_size": 100, "partitions": 4 }),
            repeats: vec![repeat],
            ..Point::default()
        };
        let slow = json!({ "records_per_second": 900, "window_acked_batch_bytes": 4000 });
        assert!(point("Records(1000.0)", slow.clone()).has_missed_rate());
        assert!(point("Bytes(100000.0)", slow.clone()).has_missed_rate());
        assert!(!point("Bytes(90000.0)", slow.clone()).has_missed_rate());
        assert!(
            !point("Records(1000.0)", json!({ "records_per_second": 900, "rate_held": true }))
                .has_missed_rate()
        );
        let closed = point("Max", slow);
        assert!(
            !closed.has_missed_rate() && closed.filled_repeats(1000) == 1 && closed.filled_repeats(1001) == 0
        );
        assert!(point("Max", json!({ "segments": { "rolled": true } })).filled_repeats(1001) > 0);
    }
}
