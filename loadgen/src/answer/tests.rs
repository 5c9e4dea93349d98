//! Answers for synthetic sweeps whose true effects are known.

mod limits;
mod statistics;

use std::collections::BTreeMap;

use base64::Engine as _;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Serializer, V2Serializer};
use serde_json::{Value, json};

use super::sentence::Kind;
use super::*;
use crate::compare::Comparison;
use crate::page::data::Page;
use crate::page::terminal;

fn pairs(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn planned(varied: &str, fixed: &str) -> scenario::Point {
    let settings = pairs(&format!("{varied} {fixed}"));
    scenario::Point { id: varied.to_string(), table: String::new(), varied: pairs(varied), settings }
}

fn repeat(mb_per_second: f64, p99_ms: f64) -> Value {
    let (mut histogram, mut bytes) = (Histogram::<u64>::new(3).unwrap(), Vec::new());
    histogram.record_n((p99_ms * 1e3) as u64, 100).unwrap();
    V2Serializer::new().serialize(&histogram, &mut bytes).unwrap();
    let encoded = base64::engine::general_purpose::STANDARD.encode(bytes);
    json!({
        "bytes_per_second": mb_per_second * 1e6, "segments": { "rolled": true },
        "latencies": { "latency": { "p99": p99_ms * 1e3, "histogram_v2_base64": encoded } },
    })
}

fn with_repeats(varied: &str, repeats: Vec<Value>) -> Point {
    Point { varied: pairs(varied), sweep_point: Some(varied.to_string()), repeats, ..Point::default() }
}

/// A point with one repeat for each of `factors`, by which its figures are multiplied.
fn point(varied: &str, (mb_per_second, p99_ms): (f64, f64), factors: &[f64]) -> Point {
    with_repeats(
        varied,
        factors.iter().map(|factor| repeat(mb_per_second * factor, p99_ms * factor)).collect(),
    )
}

const QUIET: [f64; 3] = [0.98, 1.0, 1.02];

/// Points with the given MB/s, and the same p99.
fn points(values: &[(&str, f64)]) -> Vec<Point> {
    values.iter().map(|(varied, value)| point(varied, (*value, 1.0), &QUIET)).collect()
}

/// Sets a field in each repeat.
fn set(point: &mut Point, field: &str, value: &Value) {
    point.repeats.iter_mut().for_each(|repeat| repeat[field] = value.clone());
}

fn answer(points: &[Point]) -> Answer {
    answers(points, |_| Plan::default()).answers.remove(0)
}

fn sentences(answer: &Answer) -> Vec<String> {
    answer.effects.iter().map(|effect| effect.sentence.to_string()).collect()
}

fn pasted(answer: &Answer) -> String {
    Vec::from_iter(answer.blocks.iter().map(|block| block.lines.join("|"))).join(" / ")
}

fn segments_by_shards() -> Vec<Point> {
    points(&[
        ("segment-bytes=1GiB shards=1", 300.0),
        ("segment-bytes=1GiB shards=2", 303.0),
        ("segment-bytes=1MiB shards=1", 100.0),
        ("segment-bytes=1MiB shards=2", 101.0),
    ])
}

#[test]
fn each_parameter_has_a_sentence_and_only_those_that_matter_are_pasted() {
    let found = answer(&segments_by_shards());
    let expected = [
        "Use segment.bytes=1GiB: 3.0x higher throughput than segment.bytes=1MiB.",
        "The thread count (shards) does not matter here: with 1 or 2 threads, throughput is the same within ±5 %.",
    ];
    assert_eq!(sentences(&found), expected);
    assert_eq!(
        pasted(&found),
        "# Defaults for topics|log.segment.bytes=1073741824 / --config segment.bytes=1073741824"
    );
    let levels = found.effects[0].levels.iter().map(|level| (level.label.as_str(), level.is_recommended));
    assert_eq!(Vec::from_iter(levels), [("1MiB", false), ("1GiB", true)]);
    assert!(found.doubts.is_empty());
}

#[test]
fn the_terminal_begins_with_the_answer_and_folds_the_table_away() {
    let page = Page::of("title", &segments_by_shards()).unwrap();
    let summary = terminal::summary(&page);
    assert!(
        summary.starts_with("Use segment.bytes=1GiB: ") && summary.contains("p99 (closed loop)"),
        "{summary}"
    );
    assert!(summary.lines().all(|line| line.chars().count() <= 100), "{summary}");
    assert!(
        !summary.contains("shards=1") && terminal::details(&page).contains("segment-bytes=1MiB shards=1")
    );
}

#[test]
fn a_point_has_the_same_figures_in_the_answer_the_table_and_a_comparison() {
    let all = [point("shards=1", (100.0, 1.0), &[0.25, 0.25, 1.0]), point("shards=2", (9.0, 0.2), &QUIET)];
    let page = Page::of("", &all).unwrap();
    let details = terminal::details(&page);
    let rows = Vec::from_iter(
        details.lines().filter(|line| line.starts_with("  1 ") || line.starts_with("shards=1")),
    );
    assert!(
        rows.len() == 2 && rows.iter().all(|row| row.contains(" 50.00 ") && row.contains(" 1.00 ms")),
        "{details}"
    );
    assert_eq!(page.points[0].figures["p99_us"], 1000.0);
    let compared = Comparison::of(&all[..1], &all[..1]).unwrap().table();
    assert!(
        compared.lines().any(|line| line.starts_with("  p99 us") && line.contains(" 1000 ")),
        "{compared}"
    );
}

#[test]
fn values_that_are_as_good_are_all_named() {
    let found =
        answer(&points(&[("partitions=256", 201.0), ("partitions=16", 200.0), ("partitions=1", 150.0)]));
    assert_eq!(
        sentences(&found),
        ["Use 16 or 256 partitions: up to 34 % higher throughput than 1 partition."]
    );
    assert!(pasted(&found).ends_with("--partitions 16"), "partitions cannot be removed");
}

#[test]
fn among_values_with_the_same_throughput_p99_decides() {
    let mut all = points(&[("partitions=1", 100.0), ("partitions=16", 201.0)]);
    all.push(point("partitions=256", (200.0, 7.0), &QUIET));
    let effect = answer(&all).effects.remove(0);
    assert_eq!(effect.sentence.headline, "Use 16 partitions");
    assert!(
        effect.remarks[0].starts_with("With 256 partitions") && effect.remarks[0].ends_with("7.0x higher.")
    );
}

#[test]
fn a_significant_effect_on_p99_is_mentioned() {
    let with =
        |mb: f64| answer(&[point("shards=1", (100.0, 1.0), &QUIET), point("shards=2", (mb, 3.0), &QUIET)]);
    assert_eq!(
        sentences(&with(150.0)),
        ["Use 2 threads (shards): 50 % higher throughput than 1 thread, but p99 is 3.0x higher."]
    );
    let same = &sentences(&with(100.0))[0];
    assert!(
        same.contains("does not matter for throughput") && same.contains("p99 is 3.0x lower with 1 thread"),
        "{same}"
    );
}

/// One thread is better at the first value of `name`, and two are better at the second.
fn crossing(name: &str) -> Answer {
    let varied =
        ["1 shards=1", "1 shards=2", "9 shards=1", "9 shards=2"].map(|rest| format!("{name}={rest}"));
    answer(&points(&Vec::from_iter(varied.iter().map(String::as_str).zip([200.0, 100.0, 400.0, 800.0]))))
}

#[test]
fn a_setting_that_depends_on_another_is_pasted_for_the_others_recommended_value() {
    let found = crossing("partitions");
    let expected = "The thread count (shards) depends on the partition count: use 1 thread with 1 partition, and 2 \
                    threads with 9 partitions.";
    assert_eq!(sentences(&found)[1], expected);
    assert_eq!(pasted(&found), "num.shards=2 / --partitions 9");
}

#[test]
fn a_workload_or_a_guarantee_is_never_recommended_and_has_its_own_settings() {
    for name in ["record-size", "durability", "acks", "server.durability", "replication-factor"] {
        let found = crossing(name);
        let effect = found.effects.iter().find(|effect| effect.parameter == name).unwrap();
        assert_eq!(effect.sentence.kind, Kind::Matters);
        assert!(effect.levels.iter().all(|level| !level.is_recommended));
        assert_eq!(pasted(&found), "num.shards=1 / num.shards=2");
        assert_eq!(found.blocks[1].title, format!("server.properties, with {name}=9"));
    }
}

#[test]
fn noise_is_inconclusive_and_not_the_absence_of_an_effect() {
    let with = |factors: &[f64]| {
        answer(&[point("shards=1", (100.0, 1.0), factors), point("shards=2", (150.0, 1.0), factors)])
    };
    for (found, advice) in
        [(with(&[0.5, 2.0]), "Use more --repeats"), (with(&[1.0]), "one repeat cannot tell")]
    {
        assert_eq!(found.effects[0].sentence.kind, Kind::Inconclusive);
        assert!(sentences(&found)[0].contains(advice) && found.blocks.is_empty(), "{found:?}");
    }
}

#[test]
fn a_value_that_no_other_can_beat_by_much_is_a_safe_choice_but_is_not_pasted() {
    let factors = [0.93, 1.0, 1.07];
    let found =
        answer(&[point("shards=1", (100.0, 1.0), &factors), point("shards=2", (90.0, 1.0), &factors)]);
    assert!(
        sentences(&found)[0].starts_with("1 thread is a safe choice") && found.blocks.is_empty(),
        "{found:?}"
    );
}

#[test]
fn a_segment_size_that_was_never_filled_is_never_recommended() {
    for name in ["segment-bytes", "topic.segment.bytes", "server.log.segment.bytes"] {
        let with_filled = |count: usize| {
            let varied = ["1MiB", "16MiB", "1GiB"].map(|size| format!("{name}={size}"));
            let mut all =
                points(&Vec::from_iter(varied.iter().map(String::as_str).zip([100.0, 200.0, 400.0])));
            let unfilled = json!({ "rolled": false, "bytes_per_partition": 5e5 });
            all[count..].iter_mut().for_each(|point| set(point, "segments", &unfilled));
            answer(&all)
        };
        let [none, one, two] = [0, 1, 2].map(with_filled);
        assert!(two.effects[0].remarks[0].contains("no segment was filled at 1GiB"));
        assert!(sentences(&one)[0].contains("1MiB and below: never rolling gave 4.0x higher throughput"));
        assert!(sentences(&none)[0].contains("16MiB or 1GiB (at most 488.3 KiB per partition)"));
        for found in [none, one, two] {
            assert!(
                found.blocks.is_empty() && found.effects[0].levels.iter().all(|level| !level.is_recommended)
            );
        }
    }
}

#[test]
fn partition_counts_at_which_no_segment_was_filled_do_not_dilute_the_effect_of_its_size() {
    let mut all = points(&[
        ("partitions=1 segment-bytes=1MiB", 100.0),
        ("partitions=1 segment-bytes=16MiB", 150.0),
        ("partitions=256 segment-bytes=1MiB", 90.0),
        ("partitions=256 segment-bytes=16MiB", 90.0),
    ]);
    all[2..].iter_mut().for_each(|point| set(point, "segments", &json!({ "rolled": false })));
    let effect = answer(&all).effects.remove(1);
    assert!(effect.sentence.reason.contains("gave 50 % higher"), "{effect:?}");
    assert!(
        effect.remarks.join(" ").contains("With 256 partitions, no 1MiB segment was filled."),
        "{effect:?}"
    );
}

#[test]
fn at_a_fixed_rate_the_lowest_p99_wins_unless_it_missed_the_rate() {
    let mut all = [("linger=0ms", 1.0), ("linger=5ms", 4.0), ("linger=9ms", 8.0)].map(|(varied, p99)| {
        Point { config: json!({ "rate": "Records(1000.0)" }), ..point(varied, (1.0, p99), &QUIET) }
    });
    assert_eq!(sentences(&answer(&all)), ["Use linger=0ms: 8.0x lower p99 than linger=9ms."]);
    all[0].repeats[1]["rate_held"] = json!(false);
    let found = answer(&all);
    assert_eq!(pasted(&found), "linger.ms=5");
    assert!(found.doubts[0].starts_with("The rate was not held at linger=0ms"), "{found:?}");
}

#[test]
fn a_missed_rate_decides_only_if_it_is_consistent() {
    let with = |count: usize, misses: usize| {
        let mut all = points(&[("shards=1", 1.0), ("shards=2", 1.0), ("shards=4", 1.0)][..count]);
        all.iter_mut().for_each(|point| point.config = json!({ "rate": "Records(1000.0)" }));
        all[0].repeats[..misses].iter_mut().for_each(|repeat| repeat["rate_held"] = json!(false));
        answer(&all)
    };
    assert_eq!(sentences(&with(3, 3)), ["Use 2 or 4 threads (shards): 1 thread did not hold the rate."]);
    assert_eq!(pasted(&with(2, 3)), "num.shards=2");
    assert!(sentences(&with(2, 1))[0].contains("may be chance") && with(2, 1).blocks.is_empty());
    assert!(sentences(&with(3, 1))[0].contains("with 2 or 4 threads, p99 is the same"));
}

#[test]
fn disturbed_and_partial_measurements_cast_doubt() {
    let codes = [
        ("throttled", "A quota"),
        ("foreign_writes", "Other producers"),
        ("load_generator_limit", "The load"),
    ];
    for (code, doubt) in codes {
        let mut all = segments_by_shards();
        all[..2].iter_mut().for_each(|point| set(point, "warning_codes", &json!([code])));
        all[3].is_partial = true;
        let doubts = answer(&all).doubts;
        assert!(doubts[0].starts_with(doubt) && doubts[0].contains("in 2 of 4 points"), "{doubts:?}");
        assert!(doubts[1].starts_with("A run had not ended"), "{doubts:?}");
    }
}

#[test]
fn shrinking_batches_of_keyed_producers_are_mentioned() {
    let mut all = points(&[("partitions=1", 100.0), ("partitions=256", 50.0)]);
    for (point, bytes) in all.iter_mut().zip([15_700, 900]) {
        point.config = json!({ "keyed": {} });
        set(point, "batching", &json!({ "bytes_per_batch": bytes }));
    }
    assert_eq!(
        answer(&all).effects[0].remarks,
        ["Batches shrink from 15.7 kB with 1 partition to 900 B with 256 partitions."]
    );
}

#[test]
fn points_that_failed_or_have_no_result_are_named_and_never_recommended() {
    let mut all = points(&[
        ("shards=1", 100.0),
        ("shards=2", 200.0),
        ("shards=3", 900.0),
        ("shards=4", 0.0),
        ("shards=5", 900.0),
    ]);
    set(&mut all[4], "failures", &json!(["the disk is full"]));
    let points = || (1..=6).map(|shards| planned(&format!("shards={shards}"), "")).collect();
    let plan = |_: &Point| Plan {
        points: points(),
        failed: [("shards=3".into(), String::new())].into(),
        ..Plan::default()
    };
    let found = answers(&all, plan).answers.remove(0);
    assert_eq!(pasted(&found), "num.shards=2");
    for words in ["failed: shards=3; shards=5", "no rate: shards=4", "no result: shards=6"] {
        assert!(found.doubts.join(" ").contains(words), "{:?}", found.doubts);
    }
    assert!(Page::of("", &all).unwrap().runs.is_empty());
    let single = answers(&all[..1], plan);
    assert!(single.answers.is_empty() && single.warnings[1].contains("failed: shards=3"), "{single:?}");
}

#[test]
fn parameters_that_advance_together_have_one_effect() {
    let rows = [
        ("partitions=1 producers=1", 1.0),
        ("partitions=2 producers=4", 2.0),
        ("partitions=3 producers=4", 3.0),
    ];
    let found = answer(&points(&rows));
    let expected = "partitions + producers matters: 3 partitions + producers=4 gives 3.0x higher throughput than 1 \
                    partition + producers=1.";
    assert_eq!(sentences(&found), [expected]);
    assert!(found.blocks.is_empty());
}

#[test]
fn settings_that_starve_the_consumers_do_not_win() {
    let mut all = points(&[("fetch-max-bytes=1KiB", 200.0), ("fetch-max-bytes=1MiB", 100.0)]);
    for (point, consumed) in all.iter_mut().zip([100, 1000]) {
        point.config = json!({ "consumers": 1 });
        set(point, "records_per_second", &json!(1000));
        set(point, "consumed_records_per_second", &json!(consumed));
    }
    assert_eq!(pasted(&answer(&all)), "fetch.max.bytes=1048576");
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
    let found = answers(&points(&values), plan).answers;
    assert_eq!(Vec::from_iter(found.iter().map(pasted)), ["num.shards=2", "num.shards=3"]);
}

#[test]
fn a_search_is_answered_in_records_per_second_with_its_limit_and_its_probes() {
    let mut all = points(&[("shards=1", 1.0), ("shards=2", 1.0)]);
    for (point, rate) in all.iter_mut().zip([1000.0, 2000.0]) {
        let search = |rate: f64| {
            let probes = json!([
                { "rate": 5000, "sustained": false, "p99_us": 90_000, "limit": "p99" },
                { "rate": rate, "sustained": true, "p99_us": 800, "end_to_end_p99_us": 900 },
            ]);
            json!({ "sustained_records_per_second": rate, "p99_us_max": 10_000, "probes": probes })
        };
        point.searches = QUIET.map(|factor| search(rate * factor)).into();
        point.config = json!({ "producers": 1 });
    }
    let summary = terminal::summary(&Page::of("", &all).unwrap());
    let expected = [
        "2.0x higher sustained rate",
        "records/s",
        "p99 up to 10.00 ms",
        "900 us  sustained",
        "not sustained: p99",
    ];
    assert!(expected.iter().all(|words| summary.contains(words)), "{summary}");
}

#[test]
fn the_workload_is_one_sentence_that_lists_what_varies() {
    let point = |producers: u64| Point {
        config: json!({
            "producers": producers, "consumers": 1, "record_size": 1024, "rate": "Records(500.0)", "acks": "leader",
            "compression": "zstd", "linger_us": 5000, "security_protocol": "SSL",
            "keyed": {}, "brokers": 3, "partitions": 4, "replication_factor": 3, "duration_seconds": 10.0,
            "topic_config": [["durability", "os"]], "topic_settings": { "min.insync.replicas": "2" },
        }),
        ..point("", (1.0, 1.0), &QUIET)
    };
    let expected = "1 or 2 keyed producers, records of 1.0 KiB, 500 records/s, linger 5 ms, compression zstd, acks=1, durability=os; \
                    1 consumer; 3 brokers, 4 partitions, replication factor 3, min.insync.replicas=2, SSL; 10 s x 3 repeats.";
    assert_eq!(workload::sentence(&[&point(1), &point(2)]), expected);
}

#[test]
fn a_segment_size_below_the_default_is_advised_only_if_the_default_was_measured() {
    let with = |largest: &str| answer(&points(&[("segment-bytes=1MiB", 100.0), (largest, 200.0)]));
    let small = with("segment-bytes=16MiB");
    assert!(
        sentences(&small)[0].starts_with("Avoid segment.bytes=1MiB and below") && small.blocks.is_empty()
    );
    assert!(small.effects[0].remarks[0].starts_with("Larger sizes"));
    assert!(pasted(&with("segment-bytes=1GiB")).ends_with("segment.bytes=1073741824"));
}

#[test]
fn a_value_that_the_workload_or_a_real_client_cannot_use_is_not_advised() {
    let lists = [
        ("partitions", ["64", "8", "1"]),
        ("in-flight", ["1", "5", "20"]),
        ("batch-bytes", ["1KiB", "1MiB", "2MiB"]),
        ("linger", ["9ms", "1ms", "100us"]),
    ];
    for (name, values) in lists {
        let varied = values.map(|value| format!("{name}={value}"));
        let mut all = points(&Vec::from_iter(varied.iter().map(String::as_str).zip([100.0, 200.0, 400.0])));
        all.iter_mut().for_each(|point| point.config = json!({ "consumers": 8 }));
        let found = answer(&all);
        assert_eq!(found.advice, pairs(&varied[1]));
        assert!(found.effects[0].remarks[0].starts_with("Not ranked"), "{:?}", found.effects[0].remarks);
    }
}

#[test]
fn the_lines_must_beat_the_current_settings_when_they_are_measured_again() {
    let all = points(&[
        ("partitions=1 shards=1", 50.0),
        ("partitions=1 shards=2", 100.0),
        ("partitions=8 shards=1", 100.0),
        ("partitions=8 shards=2", 200.0),
    ]);
    let with = |current: f64, advised: f64| {
        let sides = || points(&[("settings=current", current), ("settings=advised", advised)]).into_iter();
        let of_chosen = |side| Point { table: "point partitions=8 shards=2".into(), ..side };
        let found =
            answers(&all, |_| Plan { confirmations: sides().map(of_chosen).collect(), ..Plan::default() })
                .answers
                .remove(0);
        (
            pasted(&found).contains("num.shards=2"),
            pasted(&found).contains("--partitions 8"),
            found.baseline.unwrap(),
        )
    };
    assert_eq!(
        with(100.0, 200.0),
        (true, true, "Confirmed: 2 threads gave 2.0x higher throughput than the current settings.".into())
    );
    assert_eq!(
        with(400.0, 200.0),
        (false, true, "Keep your current settings: they gave 2.0x higher throughput than 2 threads.".into())
    );
    assert!(matches!(with(200.0, 201.0), (false, true, sentence) if sentence.contains("gained nothing")));
    assert!(answer(&all).baseline.unwrap().starts_with("Not confirmed"));
}

#[test]
fn faster_lines_are_withheld_if_the_records_would_take_more_space() {
    let all = points(&[("batch-bytes=16KiB", 100.0), ("batch-bytes=256KiB", 50.0)]);
    let side = |(mut side, bytes): (Point, f64)| {
        let batching = json!({ "bytes_per_batch": bytes, "records_per_batch": 10.0 });
        side.repeats.iter_mut().for_each(|repeat| repeat["batching"] = batching.clone());
        Point { table: "point batch-bytes=16KiB".into(), ..side }
    };
    let sides =
        || points(&[("settings=current", 50.0), ("settings=advised", 100.0)]).into_iter().zip([3e3, 4.8e3]);
    let found = answers(&all, |_| Plan { confirmations: sides().map(side).collect(), ..Plan::default() })
        .answers
        .remove(0);
    assert!(
        !pasted(&found).contains("batch.size") && found.baseline.unwrap().contains("60 % more disk space")
    );
}

#[test]
fn thread_counts_that_share_cores_with_the_load_are_ranked_by_their_cost_and_never_advised() {
    let mut all = points(&[("shards=1", 100.0), ("shards=2", 50.0)]);
    for (point, rate) in all.iter_mut().zip([1000, 500]) {
        point.server = json!({ "shares_cores": true });
        set(point, "records_per_second", &json!(rate));
    }
    assert_eq!(answer(&all).to_equalize, Some((vec!["shards=1".into(), "shards=2".into()], 250.0)));
    let at_equal_rate = |(id, cost): (&str, f64)| {
        let repeats = QUIET
            .map(|factor| json!({ "server_cpu_us_per_record": cost * factor, "rate_held": true }))
            .into();
        let (table, config) = (threads::TABLE.into(), json!({ "rate_records_per_second": 250 }));
        Point { table, config, repeats, varied: [("point".into(), id.into())].into(), ..Point::default() }
    };
    let plan = |_: &Point| Plan {
        confirmations: [("shards=1", 8.0), ("shards=2", 4.0)].map(at_equal_rate).into(),
        ..Plan::default()
    };
    let found = answers(&all, plan).answers.remove(0);
    assert!(
        sentences(&found)[0].contains("4.00 µs with 2 threads, and 8.00 µs with 1 thread. The first is"),
        "{:?}",
        sentences(&found)
    );
    assert_eq!(pasted(&found), "");
}

#[test]
fn a_sweep_beside_a_busy_program_advises_nothing_and_says_why() {
    for (other_cores, lines) in [(0.1, "--partitions 8"), (0.9, "")] {
        let mut all = points(&[("partitions=1", 50.0), ("partitions=8", 100.0)]);
        for point in &mut all {
            point.server = json!({ "shares_cores": false });
            let fields = json!({ "window_seconds": 2, "server_cpu_seconds": 1, "core_busy": [1, 1], "core_busy_less_own": 0.5 + other_cores });
            fields.as_object().unwrap().iter().for_each(|(field, value)| set(point, field, value));
        }
        let found = answer(&all);
        assert_eq!(
            (pasted(&found).as_str(), found.doubts.concat().contains("Other programs used 45 %")),
            (lines, lines.is_empty())
        );
    }
}

#[test]
fn only_the_values_in_contention_get_more_repeats() {
    let open = |values| answer(&points(values)).open_points;
    assert_eq!(
        open(&[("partitions=1", 50.0), ("partitions=8", 100.0), ("partitions=64", 99.0)]),
        ["partitions=8", "partitions=64"]
    );
    assert_eq!(open(&[("partitions=1", 50.0), ("partitions=8", 100.0)]), [""; 0]);
    assert_eq!(
        pasted(&answer(&points(&[("partitions=1", 50.0), ("partitions=8", 99.0), ("partitions=64", 100.0)]))),
        "--partitions 8"
    );
    let noisy = ["partitions=1", "partitions=8"].map(|varied| point(varied, (100.0, 1.0), &[0.5, 1.0, 2.0]));
    assert_eq!(answer(&noisy).open_points.len(), 2);
}
