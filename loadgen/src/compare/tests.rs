use super::*;

fn point(label: &str, partitions: u64, host: &str, rates: &[f64]) -> Point {
    Point {
        label: label.into(),
        measured: (1.0, 2.0),
        varied: [("partitions".to_string(), partitions.to_string())].into_iter().collect(),
        config: json!({ "partitions": partitions, "producers": 4 }),
        host: json!({ "name": host }),
        repeats: rates.iter().map(|r| json!({ "records_per_second": r, "warnings": [] })).collect(),
        ..Point::default()
    }
}

#[test]
fn different_workloads_are_refused_and_the_error_names_the_field() {
    let refused = Comparison::of(&[point("a", 1, "h", &[1.0])], &[point("b", 4, "h", &[1.0])]);
    let text = refused.err().unwrap();
    assert!(text.contains("partitions is 1 in A and 4 in B"), "{text}");
}

#[test]
fn payloads_and_commits_are_part_of_the_workload_and_an_unknown_replication_factor_is_a_warning() {
    let with = |key: &str, value: Value| {
        let mut point = point("p", 1, "h", &[1.0]);
        point.config[key] = value;
        [point]
    };
    for (key, value) in
        [("record_sizes", json!("1..9")), ("payload_content", json!("f")), ("commit", json!(true))]
    {
        let refused = Comparison::of(&with(key, Value::Null), &with(key, value)).err().unwrap();
        assert!(refused.contains(&format!("{key} is not set in A")), "{refused}");
    }
    assert!(Comparison::of(&with("commit", Value::Null), &with("commit", json!(false))).is_ok());
    let [unknown, three] = [0, 3].map(|factor| with("replication_factor", json!(factor)));
    let table = Comparison::of(&unknown, &three).unwrap().table();
    assert!(table.contains("warning: A does not record its replication_factor"), "{table}");
}

#[test]
fn a_share_group_is_part_of_the_workload() {
    let mut shared = point("b", 1, "h", &[1.0]);
    shared.config["share_max_records"] = json!(500);
    let refused = Comparison::of(&[point("a", 1, "h", &[1.0])], &[shared]).err().unwrap();
    assert!(refused.contains("A has no share group and B has a share group"), "{refused}");
}

#[test]
fn a_lag_is_part_of_the_workload() {
    let mut behind = point("b", 1, "h", &[1.0]);
    behind.config["lag_bytes"] = json!(1000);
    let refused = Comparison::of(&[point("a", 1, "h", &[1.0])], &[behind]).err().unwrap();
    assert!(refused.contains("A has no lag and B has a first read"), "{refused}");
}

#[test]
fn consumer_and_verification_options_are_part_of_the_workload() {
    let with = |key: &str, value: Value| {
        let mut point = point("p", 1, "h", &[1.0]);
        point.config[key] = value;
        point
    };
    for key in ["fetch_max_bytes", "partition_fetch_bytes", "replication_factor", "ledger"] {
        let refused = Comparison::of(&[with(key, json!(1))], &[with(key, json!(2))]);
        assert!(refused.err().unwrap().contains(&format!("{key} is 1 in A and 2 in B")));
        let table = Comparison::of(&[point("a", 1, "h", &[1.0])], &[with(key, json!(2))]).unwrap().table();
        assert!(table.contains(&format!("warning: A does not record its {key}")), "{table}");
    }
}

#[test]
fn rejected_or_unsent_records_cause_a_warning() {
    let (a, mut b) = (point("a", 1, "h", &[1.0]), point("b", 1, "h", &[1.0]));
    b.repeats[0]["produce_errors"] = json!({ "10": 3, "7": 1 });
    b.repeats[0]["unsent_records"] = json!(5);
    b.repeats[0]["censored_records"] = json!(0);
    let table = Comparison::of(&[a], &[b]).unwrap().table();
    assert!(table.contains("warning: B: 4 records were rejected\n"), "{table}");
    assert!(table.contains("warning: B: 5 records were due and never sent"), "{table}");
    assert!(!table.contains("no response") && !table.contains("warning: A"), "{table}");
    let search = |rate: f64| Point {
        searches: vec![json!({ "sustained_records_per_second": rate })],
        ..point("s", 1, "h", &[1.0])
    };
    let table = Comparison::of(&[search(5.0)], &[search(0.0)]).unwrap().table();
    assert!(table.contains("warning: B: no rate was sustained") && !table.contains("warning: A"), "{table}");
}

#[test]
fn a_broker_without_a_parameter_is_compared_with_each_of_its_values() {
    let with = |durability: &str, partitions: u64| {
        let mut point = point("thalweg", partitions, "h", &[2.0]);
        point.varied.insert("durability".into(), durability.into());
        point
    };
    let kafka = [point("kafka", 1, "h", &[1.0]), point("kafka", 4, "h", &[1.0])];
    let compared =
        Comparison::of(&kafka, &[with("disk", 1), with("os", 1), with("disk", 4), with("disk", 16)]).unwrap();
    let names: Vec<&str> = compared.points.iter().map(|(name, _)| name.as_str()).collect();
    let expected =
        ["durability=disk partitions=1", "durability=os partitions=1", "durability=disk partitions=4"];
    assert_eq!(names, expected);
    assert!(compared.table().contains("warning: 1 point is in B only"), "{}", compared.table());
}

#[test]
fn measurements_that_were_not_interleaved_cause_a_warning() {
    let at = |from: f64| Point { measured: (from, from + 10.0), ..point("p", 1, "h", &[1.0]) };
    let table = |a, b| Comparison::of(&[at(a)], &[at(b)]).unwrap().table();
    assert!(table(0.0, 10.0).contains("warning: A was measured before B"));
    assert!(table(20.0, 5.0).contains("warning: B was measured before A"));
    assert!(!table(0.0, 9.0).contains("measured before"));
}

#[test]
fn different_hosts_cause_a_warning_and_noise_is_not_reported_as_a_difference() {
    let a = [point("a", 1, "h", &[100.0, 103.0, 98.0]), point("a", 4, "h", &[200.0, 201.0, 203.0])];
    let b = [point("b", 1, "i", &[99.0, 104.0, 101.0]), point("b", 4, "i", &[300.0, 301.0, 299.0])];
    let compared = Comparison::of(&a, &b).unwrap();
    let table = compared.table();
    assert!(table.contains("hosts differ: name is \"h\" in A and \"i\" in B"), "{table}");
    assert_eq!(table.matches("within the noise").count(), 1, "{table}");
    assert_eq!(table.matches("B is higher").count(), 1, "{table}");
    assert_eq!(compared.json()["points"][1]["differences"][0]["verdict"], "higher");
}

#[test]
fn effective_settings_that_differ_are_named_briefly_with_guarantees_first() {
    let with = |value: &str, own_key: &str, server: Value| {
        let mut point = point("p", 1, "h", &[1.0]);
        point.config["topic_settings"] =
            json!({ "a": value, "b": value, "durability": value, "same": "1", own_key: "1" });
        point.server = json!({ "effective_settings": server });
        [point]
    };
    let (a, b) = (with("x", "only.a", json!({ "num.shards": "2" })), with("y", "only.b", json!({})));
    let expected = "the effective settings differ: durability is x in A and y in B; num.shards is 2 in A and not \
                    overridden in B; a is x in A and y in B; and 1 more";
    assert_eq!(Comparison::of(&a, &b).unwrap().warnings, [expected]);
    assert!(Comparison::of(&a, &a).unwrap().warnings.is_empty());
}

#[test]
fn different_rates_are_named_in_records_per_second() {
    let with = |rate: &str| [Point { config: json!({ "rate": rate }), ..point("p", 1, "h", &[1.0]) }];
    let refused = Comparison::of(&with("Records(142.0)"), &with("Max")).err().unwrap();
    assert!(refused.contains("rate is 142 records/s in A and unlimited in B"), "{refused}");
}

#[test]
fn an_interval_that_excludes_equality_is_not_called_noise() {
    let side = |rates: [[f64; 2]; 3]| [0, 1, 2].map(|at| point("p", at as u64 + 1, "h", &rates[at]));
    let a = side([[400.0, 500.0], [1000.0, 1000.1], [100.0, 110.0]]);
    let b = side([[160.0, 200.0], [1005.0, 1005.1], [101.0, 111.0]]);
    let compared = Comparison::of(&a, &b).unwrap();
    let table = compared.table();
    for words in ["B may be lower", "less than 1 % apart", "within the noise", "0 of 3 figures differ"] {
        assert_eq!(table.matches(words).count(), 1, "{table}");
    }
    assert_eq!(compared.json()["points"][0]["differences"][0]["unconfirmed"], true);
}

#[test]
fn a_refusal_names_its_cause_and_the_next_step() {
    let side = |factor: u32| {
        [1, 4].map(|partitions| {
            let mut point = point("p", partitions, "h", &[1.0]);
            point.config["replication_factor"] = json!(factor);
            point
        })
    };
    let mut sharded = side(1);
    for point in &mut sharded {
        point.varied.insert("shards".into(), "2".into());
    }
    let refused = [side(1), sharded].map(|a| Comparison::of(&a, &side(3)).err().unwrap());
    for text in &refused {
        assert!(
            text.contains("replication_factor is 1 in A and 3 in B") && text.contains("report A B"),
            "{text}"
        );
    }
    assert!(refused[1].contains("shards is swept in A only"), "{}", refused[1]);
}

#[test]
fn the_keys_in_which_the_brokers_properties_differ_are_named() {
    let with =
        |file: Value| [Point { server: json!({ "file_settings": file }), ..point("p", 1, "h", &[1.0]) }];
    let a = with(json!({ "min.insync.replicas": "1", "num.shards": "2", "same": "1" }));
    let b = with(json!({ "min.insync.replicas": "2", "same": "1" }));
    let expected = "the brokers' properties differ: num.shards is 2 in A and not set in B; min.insync.replicas is 1 \
                    in A and 2 in B (a sweep fits replication settings to --brokers)";
    assert_eq!(Comparison::of(&a, &b).unwrap().warnings, [expected]);
    assert!(Comparison::of(&a, &a).unwrap().warnings.is_empty());
}
