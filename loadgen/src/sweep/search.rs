//! `--search-max`: finds the highest rate that a broker sustains. A first run without a rate limit gives the
//! upper bound for a binary search.
//!
//! A rate is sustained if p99, measured from each record's scheduled time, stays under the limit, and no
//! backlog grows: acknowledgements keep up with the schedule, and consumers keep up with the producers.

use serde_json::{Value, json};

use crate::compare::figure;
use crate::screen::time;
use crate::stats::range;
use crate::stored;

/// The fraction of the scheduled records that must be acknowledged within the measurement window. With a
/// growing backlog, fewer are.
const ACKED_FRACTION_MIN: f64 = 0.98;
/// The search ends when the bounds are this close to each other.
const PRECISION: f64 = 0.03;
const PROBES_MAX: u32 = 9;

/// The binary search for one point. Call [`Search::next`] for a rate to probe, and pass the result to [`Search::record_probe`].
#[derive(Debug)]
pub struct Search {
    p99_us_max: Option<f64>,
    /// The highest rate that was sustained and the lowest that was not, in records per second.
    good: f64,
    bad: f64,
    best: Option<Value>,
    /// The result of the latest probe whose rate was not sustained.
    refused: Option<Value>,
    probes: Vec<Value>,
}

impl Search {
    /// `unbounded` is the result of a run without a rate.
    pub fn new(unbounded: &Value, p99_us_max: Option<f64>) -> Self {
        // A closed loop with few requests in flight may not saturate the broker, so search above its rate too.
        let top = unbounded["records_per_second"].as_f64().unwrap_or(0.0) * 1.5;
        Self { p99_us_max, good: 0.0, bad: top.max(1.0), best: None, refused: None, probes: Vec::new() }
    }

    /// The next rate to try, in records per second; `None` when the search is finished.
    pub fn next(&self) -> Option<f64> {
        let open = self.probes.len() < PROBES_MAX as usize && (self.bad - self.good) / self.bad > PRECISION;
        open.then_some(((self.good + self.bad) / 2.0).max(1.0).round())
    }

    pub fn record_probe(&mut self, rate: f64, document: Value) {
        let result = &document["result"];
        let held = self.is_sustained(rate, &document);
        self.probes.push(json!({
            "rate": rate, "sustained": held, "records_per_second": result["records_per_second"],
            "p99_us": result["latencies"]["latency"]["p99"], "unsent_records": result["unsent_records"],
        }));
        if held {
            self.good = rate;
            self.best = Some(document);
        } else {
            self.bad = rate;
            self.refused = Some(document);
        }
    }

    fn is_sustained(&self, rate: f64, document: &Value) -> bool {
        let (config, result) = (&document["config"], &document["result"]);
        let number = |v: &Value| v.as_f64().unwrap_or(f64::NAN);
        let p99 = number(&result["latencies"]["latency"]["p99"]);
        // Consumers with `--replay` also read old records, so their rate is independent of the producers'.
        let follows = config["consumers"].as_u64().is_some_and(|n| n > 0) && config["replay"] != true;
        let consumed = number(&result["consumed_records_per_second"]) / stored::groups(config) as f64;
        let is_read = !follows || consumed >= rate * ACKED_FRACTION_MIN;
        is_read
            && result["unread_consumers"].as_u64().unwrap_or(0) == 0
            && number(&result["records_per_second"]) >= rate * ACKED_FRACTION_MIN
            && number(&result["unsent_records"]) == 0.0
            && self.p99_us_max.is_none_or(|max| p99 <= max)
    }

    /// The document of the highest rate that was sustained, or of the lowest tried if none was, with all probes in it;
    /// `None` before the first.
    pub fn finish(self) -> Option<Value> {
        let mut document = self.best.or(self.refused)?;
        document["search"] = json!({
            "sustained_records_per_second": self.good, "failed_records_per_second": self.bad,
            "p99_us_max": self.p99_us_max, "probes": self.probes,
        });
        Some(document)
    }
}

/// The result as text, from the `search` field of each repeat; `None` if there was no search.
pub fn answer(searches: &[Value]) -> Option<String> {
    let sustained: Vec<f64> =
        searches.iter().filter_map(|s| s["sustained_records_per_second"].as_f64()).collect();
    let (low, high) = range(&sustained)?;
    let bound = searches[0]["p99_us_max"].as_f64();
    let bound = bound.map_or(String::new(), |us| format!(" with p99 up to {}", time(us)));
    let probes = || searches.iter().filter_map(|s| s["probes"].as_array()).flatten();
    let failed = probes().filter(|p| p["sustained"] == false).filter_map(|p| p["rate"].as_f64());
    let tried = format!("{} rates tried", probes().count());
    Some(match (low, high, failed.reduce(f64::min)) {
        (_, 0.0, lowest) => format!(
            "sustains none of the {tried}{bound}; the figures are those of the lowest, {} records/s",
            figure(lowest.unwrap_or(0.0))
        ),
        (_, _, None) => format!("sustains {} records/s or more{bound}; {tried}", figure(low)),
        (_, _, Some(failed)) if sustained.len() == 1 => {
            format!("sustains {} records/s{bound}, but not {}; {tried}", figure(high), figure(failed))
        }
        _ => format!("sustains {} to {} records/s{bound}, by repeat; {tried}", figure(low), figure(high)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a broker with a maximum rate of `limit`, whose p99 rises steeply near that rate.
    fn simulated(rate: f64, limit: f64) -> Value {
        let acked = rate.min(limit);
        let p99 = if rate < limit { 200.0 / (1.0 - rate / limit) } else { 1e6 };
        json!({"result": {"records_per_second": acked, "unsent_records": if rate > limit { 1000 } else { 0 },
                          "latencies": {"latency": {"p99": p99}}}})
    }

    fn found(limit: f64, p99_us_max: Option<f64>) -> f64 {
        let mut search = Search::new(&simulated(f64::MAX, limit)["result"], p99_us_max);
        while let Some(rate) = search.next() {
            search.record_probe(rate, simulated(rate, limit));
        }
        let best = search.finish().unwrap();
        best["search"]["sustained_records_per_second"].as_f64().unwrap()
    }

    #[test]
    fn the_limit_of_a_broker_is_found_within_a_few_percent() {
        for limit in [1000.0, 123_456.0] {
            let rate = found(limit, None);
            assert!(rate <= limit * 1.02 && rate > limit * 0.95, "{rate} for {limit}");
        }
    }

    #[test]
    fn a_rate_that_consumers_cannot_follow_is_not_sustained() {
        let held = |consumed: f64, unread: u64, replay: bool| {
            let mut document = simulated(500.0, 1000.0);
            document["config"] = json!({ "consumers": 1, "replay": replay });
            document["result"]["consumed_records_per_second"] = json!(consumed);
            document["result"]["unread_consumers"] = json!(unread);
            Search::new(&document["result"], None).is_sustained(500.0, &document)
        };
        assert!(held(500.0, 0, false) && held(100.0, 0, true));
        assert!(!held(450.0, 0, false) && !held(500.0, 1, false) && !held(500.0, 1, true));
    }

    #[test]
    fn every_group_must_follow_a_sustained_rate() {
        for (consumed, expected) in [(1500.0, true), (1000.0, false)] {
            let mut document = simulated(500.0, 1000.0);
            document["config"] = json!({ "consumers": 1, "groups": 3 });
            document["result"]["consumed_records_per_second"] = json!(consumed);
            assert_eq!(Search::new(&document["result"], None).is_sustained(500.0, &document), expected);
        }
    }

    #[test]
    fn a_p99_limit_lowers_the_result_to_a_rate_that_meets_it() {
        // 200 / (1 - x) <= 400 up to half of the limit.
        let rate = found(100_000.0, Some(400.0));
        assert!((45_000.0..=50_000.0).contains(&rate), "{rate}");
    }

    #[test]
    fn the_result_has_a_description_even_if_no_rate_is_sustained() {
        let found = |p99_us_max| {
            let mut search = Search::new(&simulated(f64::MAX, 1000.0)["result"], p99_us_max);
            while let Some(rate) = search.next() {
                search.record_probe(rate, simulated(rate, 1000.0));
            }
            search.finish().unwrap()["search"].clone()
        };
        let words =
            |bounds: &[Option<f64>]| answer(&bounds.iter().map(|b| found(*b)).collect::<Vec<_>>()).unwrap();
        for (bounds, expected) in [
            (&[None][..], " records/s, but not "),
            (&[Some(400.0)], " records/s with p99 up to 400 us, but not "),
            (&[Some(400.0), Some(300.0)], " records/s with p99 up to 400 us, by repeat"),
            (&[Some(1.0)], "sustains none of the 9 rates tried with p99 up to 1 us; the figures are"),
        ] {
            assert!(words(bounds).contains(expected), "{}", words(bounds));
        }
        assert_eq!(answer(&[]), None);
    }
}
