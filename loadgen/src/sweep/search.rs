//! `--search-max`: finds the highest rate that a broker sustains. A first run without a rate limit gives the
//! starting point. The rate then rises until it fails, and a binary search narrows the gap.
//!
//! A rate is sustained if p99, measured from each record's scheduled time, stays under the limits, and no
//! backlog grows: acknowledgements keep up with the schedule, and consumers keep up with the producers.
//! The run judges that, with its tolerance for the records that are in transit when the window ends.
//!
//! A pause can make any rate fail, but nothing makes a broker faster than it is. So one success proves a
//! rate, while the upper bound must fail twice. If it holds the second time, the search continues above it.

use std::time::Duration;

use serde_json::{Value, json};

use crate::screen::time;
use crate::stats::range;
use crate::stored;
use crate::units::figure;

/// The search ends when the bounds are this close to each other.
const PRECISION: f64 = 0.03;
/// The first rate, as a fraction of the rate without a limit.
const START_FRACTION: f64 = 0.75;
/// The factors by which the rate rises while none has failed. A closed loop with few requests in flight may
/// not saturate the broker, and a pause may have slowed it by any amount.
const GROWTH: [f64; 4] = [1.5, 1.5, 2.0, 4.0];
/// A search gives up if this many probes have all failed.
const FAILED_PROBES_MAX: usize = 9;
const PROBES_MAX: usize = 24;
const GAVE_UP: &str = "the search gave up at its limit of probes, so the highest rate may be higher: \
    use a longer --duration or a quieter machine";

/// The latency limits of a sustained rate.
#[derive(Debug, Clone, Copy, Default)]
pub struct Limits {
    pub p99_us: Option<f64>,
    pub end_to_end_p99_us: Option<f64>,
}

impl Limits {
    pub fn new(p99: Option<Duration>, end_to_end_p99: Option<Duration>) -> Self {
        let micros = |time: Duration| time.as_micros() as f64;
        Self { p99_us: p99.map(micros), end_to_end_p99_us: end_to_end_p99.map(micros) }
    }

    /// What a run at `rate` failed to meet, in a few words; `None` if it sustained the rate.
    fn violated(&self, rate: f64, document: &Value) -> Option<String> {
        let (config, result) = (&document["config"], &document["result"]);
        let number = |v: &Value| v.as_f64().unwrap_or(0.0);
        // Consumers with `--replay` also read old records, so their rate is independent of the producers'.
        let follows = config["consumers"].as_u64().is_some_and(|n| n > 0) && config["replay"] != true;
        let consumed = number(&result["consumed_records_per_second"]) / stored::groups(config) as f64;
        if result["rate_held"] != true {
            return Some("the rate was not held".into());
        }
        let needed = readable_rate(config, number(&result["records_per_second"]))
            - rate * number(&result["rate_tolerance"]);
        if (follows && consumed < needed) || number(&result["unread_consumers"]) > 0.0 {
            return Some("consumers fell behind".into());
        }
        let above = |kind: &str, name: &str, limit: Option<f64>| {
            let p99 = result["latencies"][kind]["p99"].as_f64();
            limit
                .filter(|max| p99.is_none_or(|p99| p99 > *max))
                .map(|max| format!("{name} above {}", time(max)))
        };
        above("latency", "p99", self.p99_us)
            .or_else(|| above("end_to_end", "end-to-end p99", self.end_to_end_p99_us))
    }
}

/// The part of the `produced` rate that consumers can read within the window. They get no aborted records, and each producer may have
/// a transaction open at its end, after one that was aborted.
fn readable_rate(config: &Value, produced: f64) -> f64 {
    let number = |name: &str| config[name].as_f64().filter(|value| *value > 0.0);
    let committed = produced * (1.0 - number("abort_every").map_or(0.0, f64::recip));
    let open = 2.0 * number("transaction").unwrap_or(0.0) * number("producers").unwrap_or(1.0);
    committed - number("duration_seconds").map_or(0.0, |seconds| open / seconds)
}

/// The search for one point. Call [`Search::next`] for a rate to probe, and pass the result to
/// [`Search::record_probe`]. All rates are in records per second.
#[derive(Debug)]
pub struct Search {
    limits: Limits,
    first_rate: f64,
    precision: f64,
    /// The highest rate that was sustained, and its result.
    good: f64,
    best: Option<Value>,
    /// The rate of every probe that failed.
    failed: Vec<f64>,
    /// The result of the latest probe that failed.
    refused: Option<Value>,
    probes: Vec<Value>,
}

impl Search {
    /// `unbounded` is the result of a run without a rate.
    pub fn new(unbounded: &Value, limits: Limits) -> Self {
        let first_rate = (unbounded["records_per_second"].as_f64().unwrap_or(0.0) * START_FRACTION).max(1.0);
        Self::from_rate(first_rate, limits, PRECISION)
    }

    pub fn from_rate(first_rate: f64, limits: Limits, precision: f64) -> Self {
        Self {
            limits,
            first_rate,
            precision,
            good: 0.0,
            best: None,
            failed: Vec::new(),
            refused: None,
            probes: Vec::new(),
        }
    }

    /// The lowest rate that has failed and was not sustained later.
    fn bound(&self) -> Option<f64> {
        self.failed.iter().copied().filter(|rate| *rate > self.good).reduce(f64::min)
    }

    fn is_bound_confirmed(&self) -> bool {
        self.failed.iter().filter(|rate| Some(**rate) == self.bound()).count() >= 2
    }

    /// The next rate to try; `None` when the search is finished.
    pub fn next(&self) -> Option<f64> {
        let probes = self.probes.len();
        let Some(bound) = self.bound() else {
            let growth = GROWTH[probes.saturating_sub(1).min(GROWTH.len() - 1)];
            let rate = if probes == 0 { self.first_rate } else { self.good * growth };
            return (probes < PROBES_MAX).then_some(rate.ceil());
        };
        let middle = ((self.good + bound) / 2.0).floor();
        // The last probe is kept for the confirmation.
        let probes_max = if self.best.is_some() { PROBES_MAX } else { FAILED_PROBES_MAX };
        match is_open(self.good, bound, self.precision) && probes + 1 < probes_max {
            true => Some(middle),
            false => (!self.is_bound_confirmed() && probes < PROBES_MAX).then_some(bound),
        }
    }

    /// `overload` is the reason if the run failed because the broker did not keep up. Returns what the probe has failed to meet.
    pub fn record_probe(&mut self, rate: f64, document: Value, overload: Option<String>) -> Option<String> {
        let limit = self.limits.violated(rate, &document).or(overload);
        let (result, latencies) = (&document["result"], &document["result"]["latencies"]);
        let end_to_end = Some(&latencies["end_to_end"]).filter(|it| it["count"] != 0).map(|it| &it["p99"]);
        self.probes.push(json!({
            "rate": rate, "sustained": limit.is_none(), "limit": limit,
            "records_per_second": result["records_per_second"], "unsent_records": result["unsent_records"],
            "p50_us": latencies["latency"]["p50"], "p99_us": latencies["latency"]["p99"],
            "end_to_end_p99_us": end_to_end,
        }));
        if limit.is_none() {
            (self.good, self.best) = (rate, Some(document));
        } else {
            self.failed.push(rate);
            self.refused = Some(document);
        }
        limit
    }

    pub fn json(&self) -> Value {
        json!({
            "sustained_records_per_second": self.good, "failed_records_per_second": self.bound(),
            "is_bound_confirmed": self.is_bound_confirmed(), "p99_us_max": self.limits.p99_us,
            "end_to_end_p99_us_max": self.limits.end_to_end_p99_us, "probes": self.probes,
        })
    }

    /// The result of the highest rate that was sustained, or of the lowest tried if none was, with all probes
    /// in it; `None` before the first probe.
    pub fn finish(self) -> Option<Value> {
        let search = self.json();
        let mut document = self.best.or(self.refused)?;
        document["search"] = search;
        Some(document)
    }
}

/// Whether a probe between a sustained rate and a failed one is still needed, and possible.
fn is_open(good: f64, bound: f64, precision: f64) -> bool {
    (bound - good) / bound > precision && ((good + bound) / 2.0).floor() > good
}

/// Whether a search found a rate, but ran out of probes before it reached its precision.
fn has_given_up(search: &Value) -> bool {
    let good = search["sustained_records_per_second"].as_f64().unwrap_or(0.0);
    // The last probe is not made if the bound is already confirmed.
    search["probes"].as_array().is_some_and(|probes| probes.len() + 1 >= PROBES_MAX)
        && good > 0.0
        && search["failed_records_per_second"].as_f64().is_none_or(|bound| is_open(good, bound, PRECISION))
}

/// The doubts about the rate in a search's result.
pub fn warnings(document: &Value) -> Vec<String> {
    let given_up = has_given_up(&document["search"]).then(|| GAVE_UP.to_string());
    given_up.into_iter().chain(imprecision(document)).collect()
}

/// A warning if the window of a search's result is so short that the tolerance for records in transit exceeds
/// the precision.
fn imprecision(document: &Value) -> Option<String> {
    let result = &document["result"];
    let has_rate = document["search"]["sustained_records_per_second"].as_f64()? > 0.0;
    let tolerance = result["rate_tolerance"].as_f64().filter(|it| has_rate && *it > PRECISION)?;
    Some(format!(
        "--duration is too short for a precision of {:.0} %: the sustained rate may be about {:.0} % too high; use {:.0}s or more",
        PRECISION * 100.0,
        (tolerance / (1.0 - tolerance) * 100.0).ceil(),
        (result["window_seconds"].as_f64()? * tolerance / PRECISION).ceil()
    ))
}

/// The result as text, from the `search` field of each repeat; `None` if there was no search.
pub fn answer(searches: &[Value]) -> Option<String> {
    let sustained: Vec<f64> =
        searches.iter().filter_map(|s| s["sustained_records_per_second"].as_f64()).collect();
    let (low, high) = range(&sustained)?;
    let limits = limits_text(&searches[0]);
    let probes = || searches.iter().filter_map(|s| s["probes"].as_array()).flatten();
    let rate = |probe: &Value| probe["rate"].as_f64().unwrap_or(0.0);
    let failed = probes().filter(|probe| probe["sustained"] == false && rate(probe) > low);
    let bound = failed.min_by(|a, b| rate(a).total_cmp(&rate(b))).map(|probe| {
        let why = probe["limit"].as_str().map_or(String::new(), |limit| format!(" ({limit})"));
        format!("{} records/s{why}", figure(rate(probe)))
    });
    let tried = match searches.iter().filter(|search| has_given_up(search)).count() {
        0 => format!("{} probes", probes().count()),
        n if n == searches.len() => format!("{} probes; {GAVE_UP}", probes().count()),
        n => format!("{} probes; in {n} of {} repeats, {GAVE_UP}", probes().count(), searches.len()),
    };
    Some(match bound {
        Some(bound) if high == 0.0 => {
            format!("sustains none of the rates tried{limits}; the figures are those of the lowest, {bound}")
        }
        None => format!("sustains {} records/s or more{limits}; {tried}", figure(low)),
        Some(bound) if sustained.len() == 1 => {
            format!("sustains {} records/s{limits}, but not {bound}; {tried}", figure(high))
        }
        _ if figure(low) == figure(high) => {
            format!("sustains {} records/s{limits} in each repeat; {tried}", figure(low))
        }
        _ => format!("sustains {} to {} records/s{limits}, by repeat; {tried}", figure(low), figure(high)),
    })
}

/// The latency limits of a search, as the end of a phrase; empty if it has none.
pub fn limits_text(search: &Value) -> String {
    let limits = [("p99_us_max", "p99"), ("end_to_end_p99_us_max", "end-to-end p99")];
    let text = |(field, name)| Some(format!("{name} up to {}", time(search[field].as_f64()?)));
    let texts: Vec<String> = limits.into_iter().filter_map(text).collect();
    if texts.is_empty() { String::new() } else { format!(" with {}", texts.join(" and ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a broker with a maximum rate of `limit`, whose p99 rises steeply near that rate.
    fn simulated(rate: f64, limit: f64) -> Value {
        let p99 = if rate < limit { 200.0 / (1.0 - rate / limit) } else { 1e6 };
        json!({"result": {"records_per_second": rate.min(limit), "unsent_records": if rate > limit { 1000 } else { 0 },
                          "rate_held": rate <= limit, "rate_tolerance": 0.02,
                          "latencies": {"latency": {"p99": p99}, "end_to_end": {"p99": 2.0 * p99}}}})
    }

    /// A pause spoils the run with the number `paused`. The run without a rate has the number 0.
    fn search(limit: f64, limits: Limits, paused: Option<usize>) -> Value {
        let run = |number, rate: f64| {
            simulated(rate, if paused == Some(number) { rate.min(limit) / 100.0 } else { limit })
        };
        let mut search = Search::new(&run(0, f64::MAX)["result"], limits);
        while let Some(rate) = search.next() {
            search.record_probe(rate, run(search.probes.len() + 1, rate), None);
        }
        search.finish().unwrap()["search"].take()
    }

    #[test]
    fn repeats_that_found_the_same_rate_are_not_described_as_a_range() {
        let text = answer(&vec![search(1000.0, Limits::default(), None); 2]).unwrap();
        assert!(text.contains("records/s in each repeat") && !text.contains(" to "), "{text}");
    }

    fn p99(us: f64) -> Limits {
        Limits { p99_us: Some(us), ..Limits::default() }
    }

    fn sustained(search: &Value) -> f64 {
        search["sustained_records_per_second"].as_f64().unwrap()
    }

    #[test]
    fn the_limit_is_found_and_confirmed_whichever_run_a_pause_spoils() {
        for limit in [20.0, 1000.0, 123_456.0] {
            for paused in (0..12).map(Some).chain([None]) {
                let found = search(limit, Limits::default(), paused);
                assert!((limit * 0.95..=limit).contains(&sustained(&found)), "{limit}, {paused:?}: {found}");
                assert_eq!(found["is_bound_confirmed"], true, "{limit}, {paused:?}: {found}");
            }
        }
    }

    #[test]
    fn a_search_without_a_failure_ends_and_claims_no_bound() {
        let mut search = Search::new(&json!({ "records_per_second": 10.0 }), Limits::default());
        while let Some(rate) = search.next() {
            search.record_probe(rate, simulated(rate, f64::MAX), None);
        }
        let found = search.finish().unwrap()["search"].take();
        assert!(found["failed_records_per_second"].is_null() && found["is_bound_confirmed"] == false);
        assert!(answer(&[found]).unwrap().contains("records/s or more"));
    }

    #[test]
    fn a_search_that_runs_out_of_probes_says_that_it_gave_up() {
        // Every rate but the first fails once, and holds when it is probed again.
        let mut noisy = Search::new(&json!({ "records_per_second": 1000.0 }), Limits::default());
        while let Some(rate) = noisy.next() {
            let holds = noisy.probes.is_empty() || noisy.failed.contains(&rate);
            noisy.record_probe(rate, simulated(rate, if holds { f64::MAX } else { 1.0 }), None);
        }
        let document = noisy.finish().unwrap();
        assert_eq!(warnings(&document), [GAVE_UP], "{document}");
        let (noisy, quiet) = (document["search"].clone(), search(1000.0, Limits::default(), None));
        assert!(answer(std::slice::from_ref(&noisy)).unwrap().ends_with(GAVE_UP));
        assert!(!answer(std::slice::from_ref(&quiet)).unwrap().contains("gave up"));
        assert!(answer(&[noisy, quiet]).unwrap().contains("in 1 of 2 repeats, the search gave up"));
    }

    #[test]
    fn a_probe_that_failed_through_overload_is_not_sustained() {
        let mut search = Search::new(&json!({ "records_per_second": 100.0 }), Limits::default());
        search.record_probe(75.0, simulated(75.0, 100.0), Some("timeouts".into()));
        assert_eq!((search.next(), &search.probes[0]["limit"]), (Some(37.0), &json!("timeouts")));
    }

    #[test]
    fn a_rate_that_consumers_cannot_follow_is_not_sustained() {
        let held = |consumed: f64, unread: u64, replay: bool| {
            let mut document = simulated(500.0, 1000.0);
            document["config"] = json!({ "consumers": 1, "replay": replay });
            document["result"]["consumed_records_per_second"] = json!(consumed);
            document["result"]["unread_consumers"] = json!(unread);
            Limits::default().violated(500.0, &document).is_none()
        };
        assert!(held(500.0, 0, false) && held(100.0, 0, true));
        assert!(!held(450.0, 0, false) && !held(500.0, 1, false) && !held(500.0, 1, true));
    }

    #[test]
    fn records_in_transit_fail_no_probe_but_a_short_window_is_a_warning() {
        let document = json!({
            "config": { "consumers": 1 }, "search": { "sustained_records_per_second": 563 },
            "result": { "records_per_second": 530, "consumed_records_per_second": 500, "window_seconds": 0.5,
                        "rate_held": true, "rate_tolerance": 0.07 },
        });
        assert_eq!(Limits::default().violated(563.0, &document), None);
        assert!(imprecision(&document).unwrap().ends_with("about 8 % too high; use 2s or more"));
        let mut long = document;
        long["result"]["rate_tolerance"] = json!(0.02);
        assert_eq!(imprecision(&long), None);
    }

    #[test]
    fn every_group_must_follow_a_sustained_rate() {
        for (consumed, expected) in [(1500.0, true), (1000.0, false)] {
            let mut document = simulated(500.0, 1000.0);
            document["config"] = json!({ "consumers": 1, "groups": 3 });
            document["result"]["consumed_records_per_second"] = json!(consumed);
            assert_eq!(Limits::default().violated(500.0, &document).is_none(), expected);
        }
    }

    #[test]
    fn a_p99_limit_lowers_the_result_to_a_rate_that_meets_it() {
        // 200 / (1 - x) <= 400 up to half of the limit, and the end-to-end latency is twice that.
        for limits in [p99(400.0), Limits { end_to_end_p99_us: Some(800.0), ..p99(800.0) }] {
            let rate = sustained(&search(100_000.0, limits, None));
            assert!((45_000.0..=50_000.0).contains(&rate), "{rate}");
        }
    }

    #[test]
    fn the_answer_names_the_rate_and_the_limits_even_if_no_rate_is_sustained() {
        let both = Limits { end_to_end_p99_us: Some(800.0), ..p99(900.0) };
        for (limits, expected) in [
            (&[Limits::default()][..], " records/s (the rate was not held); "),
            (&[p99(400.0)], " records/s with p99 up to 400 us, but not "),
            (&[both], " records/s with p99 up to 900 us and end-to-end p99 up to 800 us, but not "),
            (&[p99(400.0), p99(300.0)], " records/s with p99 up to 400 us, by repeat"),
            (&[p99(1.0)], "sustains none of the rates tried with p99 up to 1 us; the figures are"),
        ] {
            let text =
                answer(&limits.iter().map(|it| search(1000.0, *it, None)).collect::<Vec<_>>()).unwrap();
            assert!(text.contains(expected), "{text}");
        }
        assert_eq!(answer(&[]), None);
    }

    /// Every rate failed as "consumers fell behind".
    #[test]
    fn aborted_and_open_transactions_are_no_consumer_lag() {
        let violated = |config: Value, consumed: f64| {
            let result = serde_json::json!({ "rate_held": true, "records_per_second": 1000, "consumed_records_per_second": consumed });
            Limits { p99_us: None, end_to_end_p99_us: None }
                .violated(1000.0, &serde_json::json!({ "config": config, "result": result }))
        };
        let aborting = serde_json::json!({ "consumers": 1, "producers": 1, "transaction": 100, "abort_every": 2, "duration_seconds": 2 });
        assert_eq!(violated(aborting.clone(), 450.0), None);
        assert!(violated(aborting, 350.0).is_some());
        assert!(violated(serde_json::json!({ "consumers": 1, "duration_seconds": 2 }), 950.0).is_some());
    }
}
