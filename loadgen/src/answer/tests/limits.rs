//! Answers for sweeps that support less than their averages suggest.

use super::*;

/// Sizes of 16KiB, 1MiB and 1GiB with these MB/s. Only the first `filled` of them rolled.
fn sizes(rates: [f64; 3], filled: usize, factors: &[f64]) -> Vec<Point> {
    let size = |(size, rate)| point(&format!("segment-bytes={size}"), (rate, 1.0), factors);
    let mut all = Vec::from_iter(["16KiB", "1MiB", "1GiB"].into_iter().zip(rates).map(size));
    let unfilled = json!({ "rolled": false, "bytes_per_partition": 4096 });
    all[filled..].iter_mut().for_each(|point| set(point, "segments", &unfilled));
    all
}

fn at_fixed_rate(values: &[(&str, f64)]) -> Vec<Point> {
    let config = json!({ "rate": "Records(1000.0)" });
    let of =
        |(varied, p99): &(&str, f64)| Point { config: config.clone(), ..point(varied, (1.0, *p99), &QUIET) };
    values.iter().map(of).collect()
}

#[test]
fn a_filled_size_is_pasted_only_if_it_beats_never_rolling() {
    let cases = [
        ([70.0, 140.0, 140.0], 2, "Avoid segment.bytes=16KiB and below"),
        ([70.0, 110.0, 140.0], 2, "Avoid segment.bytes=1MiB and below"),
        ([70.0, 70.0, 140.0], 2, "Avoid segment.bytes=1MiB and below"),
        ([70.0, 140.0, 140.0], 1, "Avoid segment.bytes=16KiB and below"),
        ([140.0, 70.0, 140.0], 2, "Avoid segment.bytes=1MiB"),
    ];
    for (rates, filled, headline) in cases {
        let found = answer(&sizes(rates, filled, &QUIET));
        assert_eq!(found.effects[0].sentence.headline, headline);
        assert!(found.blocks.is_empty() && found.effects[0].remarks[0].contains("no segment was filled"));
    }
    assert!(pasted(&answer(&sizes([70.0, 140.0, 100.0], 2, &QUIET))).ends_with("segment.bytes=1048576"));
}

#[test]
fn rolls_are_called_cheap_only_if_the_noise_is_small() {
    let remark = |rates, factors: &[f64]| answer(&sizes(rates, 1, factors)).effects[0].remarks[0].clone();
    assert!(remark([100.0; 3], &QUIET).starts_with("Rolling at 16KiB costs at most 5 %"));
    let noisy = remark([50.0, 100.0, 100.0], &[0.5, 2.0]);
    assert!(noisy.contains("inconclusive: never rolling measured 2.0x higher throughput"), "{noisy}");
}

#[test]
fn unfilled_segments_are_stated_once_and_as_each_repeat_has_them() {
    let mut all = sizes([100.0; 3], 2, &QUIET);
    set(&mut all[2], "warnings", &json!(["a partition got 1 MiB, too little to fill a segment of 1024 MiB"]));
    all[2].repeats[0]["segments"] = json!({ "rolled": true, "bytes_per_partition": 3u64 << 29 });
    let page = Page::of("", &all).unwrap();
    let remark = &page.answers[0].effects[0].remarks[0];
    assert!(remark.contains("in only 1 of 3 measurements at 1GiB (at most 1.5 GiB per"), "{remark}");
    assert!(page.warnings.is_empty());
    assert_eq!(Page::of("", &all[2..]).unwrap().warnings.len(), 1);
}

#[test]
fn of_two_cures_for_one_slow_combination_only_one_is_pasted() {
    let found = answer(&at_fixed_rate(&[
        ("in-flight=1 linger=0ms", 41.0),
        ("in-flight=1 linger=20ms", 40.0),
        ("in-flight=5 linger=0ms", 120.0),
        ("in-flight=5 linger=20ms", 40.0),
    ]));
    let expected = [
        "in-flight gains nothing with linger=20ms: in-flight=1 gives 42 % lower p99 than in-flight=5 on average, \
         with a gain only if you use linger=0ms.",
        "Use linger=20ms: 43 % lower p99 than linger=0ms on average, with a gain only if you use in-flight=5.",
    ];
    assert_eq!(sentences(&found), expected);
    assert_eq!(pasted(&found), "linger.ms=20");
}

#[test]
fn settings_that_gain_only_together_are_both_pasted() {
    let found = answer(&points(&[
        ("partitions=1 shards=1", 100.0),
        ("partitions=1 shards=2", 100.0),
        ("partitions=8 shards=1", 100.0),
        ("partitions=8 shards=2", 200.0),
    ]));
    assert!(pasted(&found).starts_with("num.shards=2 / --partitions 8"), "{found:?}");
}

#[test]
fn a_missed_rate_is_left_out_of_the_average_p99_or_mentioned() {
    let mut all = at_fixed_rate(&[
        ("linger=0ms producers=1", 2.0),
        ("linger=5ms producers=1", 1.0),
        ("linger=0ms producers=2", 400.0),
        ("linger=5ms producers=2", 400.0),
    ]);
    set(&mut all[2], "rate_held", &json!(false));
    assert_eq!(answer(&all).effects[0].remarks, ["The p99 with linger=0ms includes a missed rate."]);
    set(&mut all[3], "rate_held", &json!(false));
    let effect = answer(&all).effects.remove(0);
    assert_eq!(effect.sentence.reason, "2.0x lower p99 than linger=0ms.");
    assert_eq!(effect.remarks, ["Combinations in which no value held the rate are left out."]);
}

#[test]
fn a_value_that_did_not_take_effect_was_not_tested() {
    type Spoil = fn(&mut Point);
    let cases: [(&str, Spoil); 6] = [
        ("partitions", |p| p.config = json!({ "partitions": 1 })),
        ("replication-factor", |p| p.config = json!({ "replication_factor": 1 })),
        ("topic.segment.ms", |p| p.config = json!({ "topic_settings": { "segment.ms": "1" } })),
        ("shards", |p| p.server = json!({ "effective_settings": { "num.shards": "1" } })),
        ("server.a.b", |p| p.setting_warnings = vec!["broker setting a.a, a.b: no effect: why".into()]),
        ("topic.a.b", |p| p.setting_warnings = vec!["topic setting a.b: no effect. Why".into()]),
    ];
    for (name, spoil) in cases {
        let of = |value: u32| point(&format!("{name}={value}"), (f64::from(value), 1.0), &QUIET);
        let mut all = [8, 1, 2].map(of);
        spoil(&mut all[0]);
        let two = answer(&all[..2]);
        assert!(
            sentences(&two)[0].contains("was not tested: the broker ") && two.blocks.is_empty(),
            "{two:?}"
        );
        let three = answer(&all);
        assert_eq!(three.effects[0].levels[2].flaw, Some("not applied"));
        assert!(sentences(&three)[0].contains("2.0x higher") && !pasted(&three).contains('8'), "{three:?}");
    }
}

#[test]
fn a_value_that_sustains_no_rate_loses_and_has_no_throughput() {
    let mut all = points(&[("linger=25ms", 9.0), ("linger=300ms", 1.0)]);
    for (point, rate) in all.iter_mut().zip([9000.0, 0.0]) {
        point.searches = QUIET.map(|factor| json!({ "sustained_records_per_second": rate * factor })).into();
        set(point, "records_per_second", &json!(74));
    }
    let page = Page::of("", &all).unwrap();
    assert_eq!(sentences(&page.answers[0]), ["Use linger=25ms: linger=300ms sustained no rate."]);
    assert_eq!(pasted(&page.answers[0]), "linger.ms=25");
    assert_eq!([0, 1].map(|at| page.points[at].records_per_second), [74.0, 0.0]);
    all[1].searches[0] = json!({ "sustained_records_per_second": 5000 });
    assert!(sentences(&answer(&all))[0].contains("may be chance") && answer(&all).blocks.is_empty());
}

#[test]
fn settings_that_change_without_being_swept_are_flagged() {
    let with = |name: &str, values: [&str; 2]| {
        let mut all = points(&[(&format!("{name}=disk"), 1.0), (&format!("{name}=os"), 1.0)]);
        for (point, value) in all.iter_mut().zip(values) {
            point.config = json!({ "producers": 1, "topic_settings": { "durability": value } });
        }
        all
    };
    for name in ["durability", "server.durability"] {
        assert!(answer(&with(name, ["disk", "os"])).doubts.is_empty());
    }
    let mut repeats_differ = with("acks", ["disk", "disk"]);
    repeats_differ[0].later_settings = [("topic.durability".into(), ["os".into()].into())].into();
    for found in [answer(&with("acks", ["disk", "os"])), answer(&repeats_differ)] {
        assert!(found.doubts[0].contains("durability was disk or os"), "{found:?}");
        assert!(found.workload.contains("durability=disk or os"), "{found:?}");
    }
}

#[test]
fn an_outlier_is_named_instead_of_a_meaningless_bound() {
    let all = [point("shards=1", (1.0, 1.0), &QUIET), point("shards=2", (1.0, 1.0), &[1.0, 1.0, 50.0])];
    assert!(
        sentences(&answer(&all))[0].contains("varies too much between repeats, most of all at shards=2.")
    );
}

#[test]
fn an_unfinished_sweep_is_to_be_resumed() {
    let with = |repeats: usize| {
        let of = |varied| Point { planned_repeats: Some(repeats), ..point(varied, (1.0, 1.0), &[1.0]) };
        let plan = |_: &Point| Plan {
            points: vec![planned("shards=1", ""), planned("shards=2", "")],
            ..Plan::default()
        };
        answers(&["shards=1", "shards=2"].map(of), plan).answers.remove(0)
    };
    assert!(with(3).doubts[0].starts_with("The sweep is unfinished after 2 of 6 measurements."));
    assert!(sentences(&with(3))[0].ends_with("Resume the sweep."));
    assert!(with(1).doubts.is_empty() && sentences(&with(1))[0].contains("--repeats"));
}

#[test]
fn a_gain_in_one_slice_is_quoted_with_the_figure_of_the_chart() {
    let with = |elsewhere: f64| {
        let found = answer(&points(&[
            ("producers=1 shards=1", 112.0),
            ("producers=1 shards=2", 100.0),
            ("producers=2 shards=1", elsewhere),
            ("producers=2 shards=2", 100.0),
            ("producers=3 shards=1", elsewhere),
            ("producers=3 shards=2", 100.0),
        ]));
        found.effects[1].sentence.reason.clone()
    };
    assert_eq!(with(97.0), "2 % higher throughput than 2 threads on average, most clearly with producers=1.");
    assert_eq!(with(95.0), "higher throughput than 2 threads if you use producers=1, though not on average.");
}

#[test]
fn a_setting_gains_nothing_only_if_the_intervals_exclude_a_gain() {
    let with = |middle: f64, factors: &[f64]| {
        let rates =
            [(1, 1, 400.0), (8, 1, middle), (64, 1, 400.0), (1, 2, 200.0), (8, 2, 50.0), (64, 2, 20.0)];
        let of = |(partitions, shards, mb)| {
            point(&format!("partitions={partitions} shards={shards}"), (mb, 1.0), factors)
        };
        let found = answer(&rates.map(of));
        assert_eq!(pasted(&found), "num.shards=1");
        sentences(&found).remove(0)
    };
    assert!(with(400.0, &QUIET).starts_with("The partition count gains nothing with 1 thread"));
    for noisy in [with(400.0, &[0.85, 1.15]), with(600.0, &[0.85, 1.15])] {
        assert!(
            noisy.starts_with("The partition count is inconclusive with 1 thread") && !noisy.contains("only"),
            "{noisy}"
        );
    }
}

#[test]
fn a_difference_that_rounds_to_nothing_is_not_quoted() {
    for other in [100.0, 100.2] {
        let found =
            answer(&[point("shards=1", (100.0, 1.0), &[1.0]), point("shards=2", (other, 1.0), &[1.0])]);
        assert!(
            sentences(&found)[0].contains("2 threads measured about the same throughput as 1 thread"),
            "{found:?}"
        );
    }
}

#[test]
fn batches_at_different_rates_are_not_compared() {
    let mut all = points(&[("shards=1", 1.0), ("shards=2", 1.0)]);
    for (point, size) in all.iter_mut().zip([9000, 1000]) {
        point.config = json!({ "keyed": {} });
        point.searches = vec![json!({ "sustained_records_per_second": size }); 3];
        set(point, "batching", &json!({ "bytes_per_batch": size }));
    }
    assert!(answer(&all).effects[0].remarks.is_empty());
}

#[test]
fn a_report_says_why_it_does_not_compare_two_sweeps() {
    let with = |varied: &str, factor: u32| {
        let of = |label: &str, varied: &str, factor: u32| Point {
            label: label.into(),
            config: json!({ "replication_factor": factor }),
            ..point(varied, (1.0, 1.0), &QUIET)
        };
        Page::of("", &[of("one", "shards=1", 1), of("two", varied, factor)]).unwrap().comparisons.remove(0)
    };
    assert!(with("shards=1", 3).ends_with("workloads differ: replication_factor is 1 in A and 3 in B."));
    assert!(with("shards=2", 1).ends_with("share no parameter combination."));
}
