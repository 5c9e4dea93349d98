//! Describes the workload of some points in one sentence. Where the points differ, it lists the alternatives.

use serde_json::Value;

use super::grouped;
use super::words::{counted, either, size};
use crate::stats;
use crate::stored::{self, Point};
use crate::sweep::search;
use crate::units::figure;

pub fn sentence(points: &[&Point]) -> String {
    let all = Points(points);
    let mut parts = Vec::from_iter(producers(all));
    parts.extend(consumers(all));
    parts.extend(cluster(all));
    let duration = all.each(|point| Some(format!("{} s", (window_seconds(point)? * 100.0).round() / 100.0)));
    let counts = Vec::from_iter(points.iter().map(|point| point.repeats.len() as f64));
    let repeats = match stats::range(&counts).unwrap_or_default() {
        (fewest, most) if fewest < most => format!("{fewest} to {most} repeats"),
        (count, _) => counted(&count.to_string(), "repeat"),
    };
    parts.push(duration.map_or(repeats.clone(), |duration| format!("{duration} x {repeats}")));
    parts.join("; ") + "."
}

/// The length of a window: as configured, unless the run was cut short.
fn window_seconds(point: &Point) -> Option<f64> {
    let is_short = point.is_partial || point.repeats.iter().any(|repeat| repeat["interrupted"] == true);
    let longest = point.values("/window_seconds").into_iter().reduce(f64::max);
    longest.filter(|_| is_short).or(point.config["duration_seconds"].as_f64())
}

fn alternatives(texts: impl Iterator<Item = String>) -> Option<String> {
    let distinct = grouped(texts, Clone::clone);
    (!distinct.is_empty()).then(|| either(distinct.into_iter().map(|mut same| same.remove(0))))
}

#[derive(Clone, Copy)]
struct Points<'a>(&'a [&'a Point]);

impl Points<'_> {
    /// The distinct descriptions of the points; `None` if there are none.
    fn each(self, describe: impl Fn(&Point) -> Option<String>) -> Option<String> {
        alternatives(self.0.iter().filter_map(|point| describe(point)))
    }

    /// A number in the points' configurations, unless it is 0 or unknown for all of them.
    fn count(self, key: &str) -> Option<String> {
        self.each(|point| Some(point.config[key].as_u64()?.to_string())).filter(|count| count != "0")
    }

    fn text(self, key: &str) -> Option<String> {
        self.each(|point| Some(point.config[key].as_str()?.to_string()))
    }

    /// `key=value` of a topic setting: as read back from the broker, or else as requested.
    fn setting(self, key: &str) -> Option<String> {
        let values = |point: &&Point| {
            let mut pairs = point.config["topic_config"].as_array().into_iter().flatten();
            let requested = pairs.find(|pair| pair[0] == key).and_then(|pair| pair[1].as_str());
            let effective = point.settings().remove(&format!("topic.{key}"));
            effective.unwrap_or_else(|| requested.map(str::to_string).into_iter().collect())
        };
        alternatives(self.0.iter().flat_map(values)).map(|values| format!("{key}={values}"))
    }

    fn any(self, key: &str, is_set: impl Fn(&Value) -> bool) -> bool {
        self.0.iter().any(|point| is_set(&point.config[key]))
    }
}

fn producers(all: Points<'_>) -> Option<String> {
    let keyed = all.each(|point| {
        Some(
            match &point.config["keyed"] {
                keyed if keyed["is_sticky"] == true => "sticky",
                Value::Object(_) => "keyed",
                _ => "unkeyed",
            }
            .into(),
        )
    });
    let noun =
        keyed.filter(|keyed| keyed != "unkeyed").map_or("producer".into(), |keyed| keyed + " producer");
    let mut parts = vec![counted(&all.count("producers")?, &noun)];
    parts.extend(all.count("instances").map(|count| format!("merged from {}", counted(&count, "instance"))));
    parts.extend(all.each(record_size).map(|sizes| format!("records of {sizes}")));
    parts.extend(all.each(|point| Some(format!("payloads from {}", point.config["payload_file"].as_str()?))));
    parts.extend(all.each(pace));
    parts.extend(all.each(|point| Some(format!("bursts of {}x", point.config["burst"]["factor"].as_f64()?))));
    parts.extend(all.each(|point| {
        let hot = &point.config["keyed"]["hot_keys"];
        Some(format!(
            "{} % of the records on {}",
            hot["percent"].as_u64()?,
            counted(&hot["keys"].to_string(), "key")
        ))
    }));
    let unacknowledged =
        all.each(|point| Some(point.config["keyed"]["buffer_records"].as_u64()?.to_string()));
    parts.extend(unacknowledged.map(|records| format!("up to {records} unacknowledged records each")));
    parts.extend(
        all.each(|point| point.config["batch_bytes"].as_f64().map(size))
            .map(|sizes| format!("batches of up to {sizes}")),
    );
    let linger = |point: &Point| {
        Some(format!("{} ms", point.config["linger_us"].as_f64().filter(|_| point.is_open_loop())? / 1e3))
    };
    parts.extend(all.each(linger).map(|times| format!("linger {times}")));
    parts.extend(
        all.text("compression")
            .filter(|codecs| codecs != "none")
            .map(|codecs| format!("compression {codecs}")),
    );
    let idempotent =
        all.each(|point| Some(if point.config["idempotent"] == true { "idempotent" } else { "not" }.into()));
    parts.extend(
        idempotent
            .filter(|text| text != "not")
            .map(|text| text.replace("not or idempotent", "idempotent or not")),
    );
    let acks = |point: &Point| match point.config["acks"].as_str()? {
        "none" => Some("0".into()),
        "leader" => Some("1".into()),
        other => Some(other.into()),
    };
    parts.extend(all.each(acks).map(|acks| format!("acks={acks}")));
    parts.extend(all.setting("durability"));
    parts.extend(all.count("transaction").map(|_| "transactions".into()));
    Some(parts.join(", "))
}

fn record_size(point: &Point) -> Option<String> {
    let distribution = point.config["record_sizes"].as_str().map(str::to_string);
    distribution.or_else(|| point.config["record_size"].as_f64().map(size))
}

fn pace(point: &Point) -> Option<String> {
    Some(match (point.searches.first(), point.offered_rate()) {
        (Some(first), _) => format!("the highest sustained rate{}", search::limits_text(first)),
        (None, Some(rate)) => format!("{} records/s", figure(rate)),
        (None, None) => "closed loop (no rate limit)".into(),
    })
}

fn consumers(all: Points<'_>) -> Option<String> {
    let Some(count) = all.count("consumers") else { return Some("no consumers".into()) };
    let groups =
        all.each(|point| Some(stored::groups(&point.config).to_string())).filter(|groups| groups != "1");
    let mut parts = vec![counted(&count, "consumer")];
    parts.extend(groups.map(|groups| format!("in each of {groups} groups")));
    parts.extend(all.any("share_group", Value::is_string).then(|| "in a share group".into()));
    parts.extend(all.any("commit", |commit| *commit == true).then(|| "with commits".into()));
    let processing = all.each(|point| point.config["processing_time_us"].as_f64().map(crate::screen::time));
    parts.extend(processing.map(|time| format!("taking {time} for each record")));
    parts.extend(all.any("replay", |replay| *replay == true).then(|| "replaying".into()));
    parts.extend(all.each(|point| point.config["lag_bytes"].as_f64().map(size)).map(|lag| lag + " behind"));
    Some(parts.join(" "))
}

fn cluster(all: Points<'_>) -> Option<String> {
    let is_swept = all.0.iter().any(|point| point.varied.contains_key("partitions"));
    let mut parts = Vec::from_iter(all.count("brokers").map(|count| counted(&count, "broker")));
    parts.extend(all.count("topics").filter(|count| count != "1").map(|count| format!("{count} topics")));
    parts.extend(all.count("partitions").filter(|_| !is_swept).map(|count| counted(&count, "partition")));
    parts.extend(all.count("replication_factor").map(|factor| format!("replication factor {factor}")));
    parts.extend(all.setting("min.insync.replicas"));
    parts.extend(all.text("security_protocol").filter(|protocols| protocols != "PLAINTEXT"));
    parts.extend(all.text("sasl_mechanism"));
    (!parts.is_empty()).then(|| parts.join(", "))
}
