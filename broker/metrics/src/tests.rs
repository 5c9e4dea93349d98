//! Tests the endpoint's responses for given samples and images. The server tests them with a running shard.

use std::sync::Arc;
use std::time::SystemTime;

use thalweg_engine_core::format::metadata_record::{PartitionRecord, TopicRecord};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::meter::HistogramSnapshot;
use thalweg_metadata::{Metadata, MetadataImage};
use thalweg_tiered::service::TopicStatistics;

use crate::sample::{self, Sample};
use crate::testing::{parse, respond, value};
use crate::{ShardMetrics, Source, exposition, tiered};

#[test]
fn a_directory_that_failed_or_did_not_open_is_named() {
    let image = MetadataImage::sample(1, &[("log.dirs", "/good,/bad,/missing")]);
    let directory = |path: &str, failure: Option<&str>| sample::Directory {
        path: path.into(),
        failure: failure.map(str::to_owned),
        write_latency: HistogramSnapshot::default(),
        delays: Default::default(),
        space: None,
        is_full: false,
    };
    let directories = vec![directory("/good", None), directory("/bad", Some("sync: EIO"))];
    let shard = ShardMetrics::default();
    shard.set_serving(true);
    shard.sample_request.respond(Sample { directories, ..Sample::default() });
    let response = respond(&source_of(image, shard), "/healthz");
    assert_eq!(response.status, "503 Service Unavailable");
    let lines: Vec<&str> = response.body.lines().collect();
    assert!(lines.len() == 2 && lines[0].contains("/bad") && lines[0].ends_with("sync: EIO"), "{lines:?}");
    assert!(lines[1].contains("/missing"), "{lines:?}");
}

#[test]
fn a_broker_reports_the_replication_state_of_the_partitions_that_it_leads() {
    // Of four partitions the broker leads one, and one has no leader. The third replica of each is out of sync.
    let source = source_of(MetadataImage::sample_cluster(), ShardMetrics::default());
    let families = parse(&respond(&source, "/metrics").body);
    let of = |name| value(&families, name, &[]);
    assert_eq!((of("thalweg_partitions"), of("thalweg_leaders")), (Some(4.0), Some(1.0)));
    assert_eq!(of("thalweg_under_replicated_partitions"), Some(1.0));
    assert_eq!(of("thalweg_under_min_isr_partitions"), Some(0.0));
    assert_eq!(of("thalweg_offline_partitions"), Some(1.0));
}

fn source_of(image: MetadataImage, shard: ShardMetrics) -> Source {
    Source {
        metadata: Arc::new(Metadata::new(image)),
        shards: vec![Arc::new(shard)],
        apis: Arc::default(),
        started: SystemTime::now(),
        driver: thalweg_engine_core::io::DriverChoice::Epoll.select().ok(),
    }
}

fn uploads(topic: &str, copy_bytes: u64, oldest_waiting_ms: u64) -> TopicStatistics {
    TopicStatistics { topic: topic.into(), copy_bytes, oldest_waiting_ms, ..TopicStatistics::default() }
}

/// A broker whose shards have reported these statistics.
fn tiered_source(settings: &[(&str, &str)], shards: Vec<Vec<TopicStatistics>>) -> Source {
    let shard = |statistics| {
        let shard = ShardMetrics::default();
        shard.set_serving(true);
        shard.sample_request.respond(Sample { tiered: Some(statistics), ..Sample::default() });
        Arc::new(shard)
    };
    let source = source_of(MetadataImage::sample(1, settings), ShardMetrics::default());
    Source { shards: shards.into_iter().map(shard).collect(), ..source }
}

#[test]
fn a_broker_without_tiered_storage_has_no_remote_metrics() {
    let shard = ShardMetrics::default();
    shard.set_serving(true);
    shard.sample_request.respond(Sample::default());
    let source = source_of(MetadataImage::sample(1, &[]), shard);
    assert!(parse(&respond(&source, "/metrics").body).keys().all(|name| !name.contains("remote")));
    assert_eq!(tiered::json(&source.view()), None);
}

#[test]
fn remote_series_are_bounded_and_prefer_topics_whose_uploads_fail_or_lag() {
    let failing = TopicStatistics { last_error: Some("<b>denied".to_owned()), ..uploads("failing", 1, 0) };
    let shards = vec![
        vec![uploads("late", 10, 1500), uploads("busy", 1000, 0)],
        vec![uploads("late", 100, 1000), failing],
    ];
    let source = tiered_source(&[("metrics.topics.max", "2"), ("metrics.kafka.partitions.max", "2")], shards);
    let mut text = exposition::Exposition::default();
    tiered::write_kafka_names(&mut text, &source.view());
    let families = parse(&(respond(&source, "/metrics").body + &text.finish()));
    let of = |name, labels| value(&families, name, labels);
    assert_eq!(of("thalweg_remote_copy_bytes_total", &[]), Some(1111.0));
    assert_eq!(of("thalweg_remote_copy_lag_seconds", &[]), Some(1.5));
    assert_eq!(of("thalweg_topic_remote_copy_lag_seconds", &[("topic", "late")]), Some(1.5));
    assert_eq!(of("thalweg_topic_remote_copy_lag_seconds", &[("topic", "busy")]), None);
    let kafkas = "kafka_server_brokertopicmetrics_remotecopybytes_total";
    assert_eq!(
        [&[][..], &[("topic", "late")], &[("topic", "busy")]].map(|labels| of(kafkas, labels)),
        [Some(1111.0), Some(110.0), None]
    );
    let status: serde_json::Value = serde_json::from_str(&respond(&source, "/status.json").body).unwrap();
    assert_eq!(
        (&status["tiered"]["count"], &status["tiered"]["topics"][0]["error"]),
        (&3.into(), &"<b>denied".into())
    );
}

#[test]
fn deleted_topics_count_in_the_remote_totals_and_have_no_series() {
    let source = tiered_source(&[], vec![vec![uploads("t", 3, 0), uploads("", 120, 0)]]);
    let families = parse(&respond(&source, "/metrics").body);
    assert_eq!(value(&families, "thalweg_remote_copy_bytes_total", &[]), Some(123.0));
    assert_eq!(families["thalweg_topic_remote_size_bytes"].samples.len(), 1);
}

/// The responses of all paths, from a broker with `settings` whose every problem involves the name `payroll`.
fn responses_naming_payroll(settings: &[(&str, &str)]) -> String {
    let failure = || Some("cannot write /data/payroll-0".to_owned());
    let topic_id = uuid::Uuid::from_u128(500);
    let offline = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: vec![1],
        isr: vec![1],
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: -1,
        leader_recovery_state: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: Vec::new(),
        eligible_leader_replicas: None,
        last_known_elr: None,
    };
    let records = [TopicRecord { name: "payroll".into(), topic_id }.into(), offline.into()];
    let common = [("log.dirs", "/data"), ("payroll.key", "a")];
    let image = MetadataImage::sample(1, &[&common, settings].concat()).after(&records);
    let directory = sample::Directory {
        path: "/data".into(),
        failure: failure(),
        write_latency: HistogramSnapshot::default(),
        delays: Default::default(),
        space: None,
        is_full: false,
    };
    let partition = sample::Partition {
        id: PartitionId { topic: topic_id, index: 0 },
        size_bytes: 1,
        high_watermark: 0,
        is_settled_leader: false,
        factor_during_move: None,
        lag: 0,
    };
    let shard = ShardMetrics::default();
    shard.set_serving(true);
    shard.sample_request.respond(Sample {
        directories: vec![directory],
        partitions: vec![partition],
        tiered: Some(vec![TopicStatistics { last_error: failure(), ..uploads("payroll", 1, 1) }]),
        ..Sample::default()
    });
    let source = source_of(image, shard);
    ["/status.json", "/metrics", "/healthz", "/readyz"].map(|path| respond(&source, path).body).concat()
}

#[test]
fn with_an_authorizer_problems_are_reported_without_names() {
    let acls = ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer");
    let hidden = responses_naming_payroll(&[acls]);
    assert!(!hidden.contains("payroll"), "{hidden}");
    for problem in
        ["log directory /data is offline", "tiered storage of (hidden) is failing", "Offline partitions"]
    {
        assert!(hidden.contains(problem), "{problem}");
    }
    let shown = responses_naming_payroll(&[acls, ("metrics.details.enable", "true")]);
    assert!(
        shown.contains(r#"thalweg_topic_size_bytes{topic="payroll"}"#) && shown.contains("/data/payroll-0")
    );
}

#[test]
fn secrets_are_not_on_the_status_page() {
    let image = MetadataImage::sample(1, &[("ssl.key.password", "hunter2"), ("my.key", "hunter2")]);
    let status = respond(&source_of(image, ShardMetrics::default()), "/status.json").body;
    assert!(status.contains("ssl.key.password") && status.contains("my.key") && !status.contains("hunter2"));
}

#[test]
fn super_users_and_urls_with_credentials_are_neither_described_nor_on_the_page() {
    const URL: &str = "sasl.oauthbearer.token.endpoint.url";
    for (name, value, is_shown) in [
        ("super.users", "User:hunter2", false),
        (URL, "https://al:hunter2@login.example/token", false),
        (URL, "https://login.example/token?client_secret=hunter2", false),
        (URL, "https://login.example/hunter2/token?tenant=a", true),
    ] {
        let image = MetadataImage::sample(1, &[(name, value)]);
        let described = format!("{:?}", thalweg_config::describe_broker(&image.config, 1));
        let status = respond(&source_of(image, ShardMetrics::default()), "/status.json").body;
        assert!(status.contains(name));
        assert_eq!([&described, &status].map(|text| text.contains("hunter2")), [is_shown; 2], "{value}");
    }
}

fn serving(sample: Sample) -> ShardMetrics {
    let shard = ShardMetrics::default();
    shard.set_serving(true);
    shard.sample_request.respond(sample);
    shard
}

#[test]
fn a_broker_is_in_sync_from_when_it_has_first_caught_up() {
    let behind = || {
        let mut image = MetadataImage::sample_cluster();
        image.broker.id = 3;
        image
    };
    let source = source_of(behind(), serving(Sample::default()));
    assert_eq!(respond(&source, "/readyz").status, "200 OK");
    let response = respond(&source, "/readyz/in-sync");
    assert!(
        response.status.starts_with("503") && response.body.contains("4 of its replicas"),
        "{response:?}"
    );
    let shards = || source.shards.clone();
    for image in [MetadataImage::sample_cluster(), behind()] {
        let later = Source { shards: shards(), ..source_of(image, ShardMetrics::default()) };
        assert_eq!(respond(&later, "/readyz/in-sync").status, "200 OK");
    }
}

#[test]
fn an_expired_certificate_and_a_broker_that_is_down_have_metrics() {
    let certificates = vec![("SSL".to_owned(), 100..200)];
    let source =
        source_of(MetadataImage::sample_cluster(), serving(Sample { certificates, ..Sample::default() }));
    let metrics = respond(&source, "/metrics").body;
    for line in ["thalweg_certificate_expiry_time_seconds{listener=\"SSL\"} 200", "thalweg_brokers_down 1"] {
        assert!(metrics.lines().any(|one| one == line), "{line}");
    }
    assert!(respond(&source, "/status.json").body.contains("The certificate of listener SSL has expired"));
}
