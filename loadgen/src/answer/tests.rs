use std::collections::BTreeMap;

use serde_json::json;

use super::*;

fn pairs(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn planned(varied: &str, fixed: &str) -> scenario::Point {
    let settings = pairs(&format!("{varied} {fixed}"));
    scenario::Point { id: varied.to_string(), table: String::new(), varied: pairs(varied), settings }
}

/// A point with one repeat for each of `factors`. `value` times the factor is its MB/s, and its p99 in milliseconds.
fn point(varied: &str, value: f64, factors: &[f64]) -> Point {
    let repeat =
        |x: f64| json!({ "bytes_per_second": x * 1e6, "latencies": { "latency": { "p99": x * 1e3 } } });
    Point {
        varied: pairs(varied),
        sweep_point: Some(varied.to_string()),
        repeats: factors.iter().map(|factor| repeat(value * factor)).collect(),
        ..Point::default()
    }
}

fn points(values: &[(&str, f64)]) -> Vec<Point> {
    values.iter().map(|(varied, value)| point(varied, *value, &[0.97, 1.0, 1.03])).collect()
}

fn answer(points: &[Point]) -> Answer {
    answers(points, |_| Plan::default()).remove(0)
}

fn effects(answer: &Answer) -> Vec<String> {
    answer
        .effects
        .iter()
        .map(|e| format!("{} {} {}: {}", e.parameter, e.average, e.largest, e.verdict))
        .collect()
}

#[test]
fn the_answer_lists_the_best_point_equivalent_points_and_parameter_effects() {
    let found = answer(&points(&[
        ("segment-bytes=1MiB shards=1", 100.0),
        ("segment-bytes=1MiB shards=2", 102.0),
        ("segment-bytes=16MiB shards=1", 300.0),
        ("segment-bytes=16MiB shards=2", 306.0),
    ]));
    assert_eq!(found.choices[0].heading, "Best: segment-bytes=16MiB shards=2");
    assert_eq!(
        Vec::from_iter(found.choices[0].equals.iter().map(|one| &one.0)),
        ["segment-bytes=16MiB shards=1"]
    );
    let expected =
        ["segment-bytes 3.00x 3.00x: best at 16MiB, worst at 1MiB", "shards 1.02x 1.02x: within the noise"];
    assert_eq!(effects(&found), expected);
    assert!(text(&found).contains("    log.segment.bytes=16777216\n"));
    assert!(found.choices[0].doubts.is_empty());
}

#[test]
fn each_workload_and_durability_guarantee_has_its_own_best_settings() {
    for name in ["record-size", "durability", "acks", "server.durability"] {
        let varied =
            ["a shards=1", "a shards=2", "b shards=1", "b shards=2"].map(|rest| format!("{name}={rest}"));
        let values: Vec<_> = varied.iter().map(String::as_str).zip([200.0, 100.0, 400.0, 800.0]).collect();
        let found = answer(&points(&values));
        let expected = [format!("Best for {name}=a: shards=1"), format!("Best for {name}=b: shards=2")];
        assert_eq!(Vec::from_iter(found.choices.iter().map(|choice| choice.heading.clone())), expected);
        assert_eq!(effects(&found)[1], "shards 1.00x 2.00x: its best value depends on the other parameters");
    }
}

#[test]
fn a_single_repeat_gives_no_noise_estimate() {
    let found = answer(&[point("shards=1", 100.0, &[1.0]), point("shards=2", 900.0, &[1.0])]);
    assert!(
        found.notes[0].contains("no estimate of the noise") && found.choices[0].verdict.contains("unknown")
    );
    assert!(effects(&found)[0].ends_with("may be noise"));
}

#[test]
fn at_a_fixed_rate_the_lowest_latency_is_best() {
    let mut all = points(&[("linger=0ms", 2.0), ("linger=5ms", 7.0)]);
    all.iter_mut().for_each(|point| point.config = json!({ "rate": "Records(1000.0)" }));
    assert_eq!(answer(&all).choices[0].heading, "Best: linger=0ms");
}

#[test]
fn points_that_failed_or_have_no_result_are_named_and_never_recommended() {
    let all = points(&[("shards=1", 100.0), ("shards=2", 200.0), ("shards=3", 900.0), ("shards=4", 0.0)]);
    let points = || (1..=5).map(|shards| planned(&format!("shards={shards}"), "")).collect();
    let found =
        answers(&all, |_| Plan { points: points(), failed: ["shards=3".to_string()].into() }).remove(0);
    assert_eq!(found.choices[0].heading, "Best: shards=2");
    for words in ["failed: shards=3", "no rate: shards=4", "no result: shards=5"] {
        assert!(text(&found).contains(words), "{}", text(&found));
    }
}

#[test]
fn parameters_that_advance_together_have_one_effect() {
    let found =
        answer(&points(&[("batch-bytes=1KB record-size=1", 1.0), ("batch-bytes=2KB record-size=2", 2.0)]));
    assert!(found.choices.is_empty() && found.notes.iter().any(|note| note.contains("none to recommend")));
    assert_eq!(effects(&found), ["batch-bytes + record-size 2.00x 2.00x: best at 2KB + 2, worst at 1KB + 1"]);
}

#[test]
fn a_large_difference_within_the_noise_is_called_inconclusive() {
    let found = answer(&[point("shards=1", 100.0, &[0.5, 2.0]), point("shards=2", 150.0, &[0.5, 2.0])]);
    assert!(text(&found).contains("Inconclusive: a difference of 1.5x"), "{}", text(&found));
}

#[test]
fn settings_that_starve_the_consumers_do_not_win() {
    let mut all = points(&[("fetch-max-bytes=1KiB", 200.0), ("fetch-max-bytes=1MiB", 100.0)]);
    for (point, consumed) in all.iter_mut().zip([100, 1000]) {
        point.config = json!({ "consumers": 1 });
        for repeat in &mut point.repeats {
            repeat["records_per_second"] = json!(1000);
            repeat["consumed_records_per_second"] = json!(consumed);
        }
    }
    assert_eq!(answer(&all).choices[0].heading, "Best: fetch-max-bytes=1MiB");
}

#[test]
fn unnamed_tables_with_different_workloads_are_ranked_separately() {
    let values =
        [("shards=1", 1.0), ("shards=2", 2.0), ("shards=3", 40.0), ("shards=4", 30.0), ("linger=0ms", 9.0)];
    let fixed = ["record-size=10", "record-size=10", "record-size=1000", "record-size=1000", ""];
    let plan = |_: &Point| Plan {
        points: values.iter().zip(fixed).map(|((varied, _), fixed)| planned(varied, fixed)).collect(),
        ..Plan::default()
    };
    let found = answers(&points(&values), plan);
    assert_eq!(
        Vec::from_iter(found.iter().map(|one| &one.choices[0].heading)),
        ["Best: shards=2", "Best: shards=3"]
    );
}
