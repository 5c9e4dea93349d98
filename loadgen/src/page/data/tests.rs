use super::*;
use crate::payload::SplitMix;

#[test]
fn the_curve_and_its_percentiles_are_those_of_the_histogram() {
    let mut random = SplitMix(3);
    let mut h = Histogram::<u64>::new_with_bounds(1, 3_600_000_000, 3).unwrap();
    for _ in 0..50_000 {
        h.record(100 + random.below(1000) * random.below(30)).unwrap();
    }
    let curve = Curve::of(&h);
    for (name, p) in PERCENTILES {
        assert_eq!(curve.percentiles[name], h.value_at_percentile(p));
    }
    for (x, us) in &curve.points {
        assert_eq!(*us, if *x >= 50_000.0 { h.max() } else { h.value_at_quantile(1.0 - 1.0 / x) });
    }
    assert!(curve.points.windows(2).all(|w| w[0].0 < w[1].0 && w[0].1 <= w[1].1));
}

#[test]
fn the_curve_passes_through_the_percentiles_of_the_table() {
    // All samples are distinct, so that an off-by-one error is visible.
    for samples in [20u64, 100, 1000, 100_000] {
        let mut h = Histogram::<u64>::new_with_bounds(1, 3_600_000_000, 5).unwrap();
        (1..=samples).for_each(|us| h.record(us).unwrap());
        let curve = Curve::of(&h);
        for (x, name) in [(10.0, "p90"), (100.0, "p99"), (1e3, "p99_9"), (1e4, "p99_99")] {
            if x < samples as f64 {
                let drawn = curve.points.iter().find(|(at, _)| *at == x).map(|(_, us)| *us);
                assert_eq!(drawn, Some(curve.percentiles[name]), "{name} of {samples}");
            }
        }
    }
}

/// The label, varied parameters and configuration of a point.
type Measured<'a> = (&'a str, &'a [(&'a str, &'a str)], Value);

/// Name and brokers of each card.
fn cards(points: &[Measured<'_>]) -> Vec<(String, String)> {
    let point = |(label, varied, config): &Measured<'_>| Point {
        label: label.to_string(),
        varied: varied.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(),
        config: config.clone(),
        ..Point::default()
    };
    let page = Page::of("", &points.iter().map(point).collect::<Vec<_>>()).unwrap();
    let brokers =
        |card: &Card| card.points.iter().map(|at| page.points[*at].broker.clone()).collect::<Vec<_>>();
    page.cards.iter().map(|card| (card.name.clone(), brokers(card).join(" "))).collect()
}

#[test]
fn a_card_groups_the_points_that_compare_would_pair() {
    let found = cards(&[
        ("thalweg", &[("acks", "all"), ("durability", "disk")], json!({ "acks": -1 })),
        ("thalweg", &[("acks", "1"), ("durability", "os")], json!({ "acks": 1 })),
        ("kafka", &[("acks", "all")], json!({ "acks": -1 })),
        // A result from an older version, which did not record its workload.
        ("old", &[("durability", "os")], json!({})),
    ]);
    let expected = [("acks=all durability=disk", "thalweg kafka"), ("acks=1 durability=os", "thalweg old")];
    assert_eq!(found, expected.map(|(name, brokers)| (name.to_string(), brokers.to_string())));
}

#[test]
fn every_measurement_is_on_a_card() {
    // `old` matches either of the other two, which do not match each other.
    let found = cards(&[
        ("one", &[("size", "1")], json!({ "acks": 1 })),
        ("old", &[("size", "1"), ("shards", "2")], json!({})),
        ("all", &[("size", "1"), ("shards", "2"), ("durability", "disk")], json!({ "acks": -1 })),
    ]);
    let expected = [("size=1", "one"), ("durability=disk shards=2 size=1", "old all")];
    assert_eq!(found, expected.map(|(name, brokers)| (name.to_string(), brokers.to_string())));
}

#[test]
fn brokers_are_shown_side_by_side_and_their_heat_maps_share_rows() {
    let point = |label: &str, varied: &[(&str, &str)], bucket: usize| Point {
        label: label.into(),
        varied: varied.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(),
        repeats: vec![
            json!({ "over_time": [Interval { latency: vec![(bucket, 1)], ..Interval::default() }] }),
        ],
        ..Point::default()
    };
    let points = [
        point("kafka", &[("size", "1")], 320),
        point("kafka", &[("size", "2")], 328),
        point("thalweg", &[("durability", "disk"), ("size", "1")], 336),
        point("thalweg", &[("durability", "disk"), ("size", "2")], 352),
    ];
    let page = Page::of("", &points).unwrap();
    let order: Vec<_> = page.points.iter().map(|p| (p.broker.as_str(), p.varied["size"].as_str())).collect();
    assert_eq!(order, [("kafka", "1"), ("thalweg", "1"), ("kafka", "2"), ("thalweg", "2")]);
    let cells: Vec<_> = page.points.iter().flat_map(|p| p.heat.cells.clone()).collect();
    assert_eq!(cells, [(0, 0, 1), (0, 2, 1), (0, 1, 1), (0, 4, 1)]);
    let edges: Vec<f64> = (40..=44).map(|row| buckets::low(row * SUBS_PER_ROW) as f64 / 1000.0).collect();
    assert_eq!(page.heat_rows_us, edges);
}
