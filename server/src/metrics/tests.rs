//! Tests the scraped metrics of a shard on a simulated disk, parsed as Prometheus parses them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_config::Protocol;
use thalweg_coordinator::group::{CommittedOffset, Identity, commit};
use thalweg_engine::io::sim::{SimOptions, SimWorld};
use thalweg_engine::meter::HistogramSnapshot;
use thalweg_metadata::{AdvertisedListener, Metadata, MetadataImage, TopicSpec};
use thalweg_protocol::batch::BatchBuilder;
use thalweg_statistics::Counters;
use thalweg_tiered::service::TopicStatistics;
use thalweg_zookeeper::testing::readiness;

use super::http::respond;
use super::sample::{Sample, TrafficSums, take_sample};
use super::*;
use crate::api::{APIS, k00_produce};
use crate::coordinator_tests::Rig;

const GROUP: &str = "a \"group\"\\ of\n{users}";

/// A parsed metric family.
#[derive(Debug, Default)]
struct Family {
    kind: String,
    /// The values by sample name and labels.
    samples: HashMap<(String, BTreeMap<String, String>), f64>,
}

/// Parses the Prometheus text format, and panics if the text is malformed.
fn parse(text: &str) -> BTreeMap<String, Family> {
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    let mut current = String::new();
    for line in text.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, help) = help.split_once(' ').unwrap();
            assert!(!help.is_empty() && !families.contains_key(name), "{line}");
            current = name.to_owned();
            families.insert(current.clone(), Family::default());
            continue;
        }
        let family = families.get_mut(&current).unwrap();
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap();
            assert!(name == current && family.samples.is_empty(), "{line}");
            family.kind = kind.to_owned();
            continue;
        }
        let (series, value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        let suffix = name.strip_prefix(&current).unwrap_or_else(|| panic!("{line} is in {current}"));
        let suffixes: &[&str] =
            if family.kind == "histogram" { &["_bucket", "_sum", "_count"] } else { &[""] };
        assert!(suffixes.contains(&suffix), "{line}");
        let replaced = family.samples.insert((name.to_owned(), parse_labels(labels)), value.parse().unwrap());
        assert_eq!(replaced, None, "{line} is there twice");
    }
    families
}

/// Parses the labels up to the closing brace, which must end the text.
fn parse_labels(mut text: &str) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    while text != "}" {
        let (name, rest) = text.split_once("=\"").unwrap();
        let (mut value, mut letters) = (String::new(), rest.char_indices());
        let end = loop {
            match letters.next().unwrap() {
                (at, '"') => break at + 1,
                (_, '\\') => value.push(match letters.next().unwrap().1 {
                    'n' => '\n',
                    escaped => escaped,
                }),
                (_, letter) => value.push(letter),
            }
        };
        assert_eq!(labels.insert(name.to_owned(), value), None, "{text}");
        text = rest[end..].strip_prefix(',').unwrap_or(&rest[end..]);
    }
    labels
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A broker with two topics, of which one has three records, and a group that consumed one of them.
fn source() -> (Rig, Source) {
    let rig = Rig::start(&SimWorld::new(SimOptions::new(1)));
    rig.run(async |shard| {
        for name in ["busy", "idle"] {
            shard
                .control_plane
                .auto_create_topics(vec![TopicSpec::with_defaults(name.to_owned())])
                .await
                .remove(0)
                .unwrap();
        }
        let busy = shard.metadata.image().partition("busy", 0).unwrap();
        let batch = (0..3).fold(BatchBuilder::new(), |batch, _| batch.record(0, None, Some(b"value")));
        shard.storage.log(busy).unwrap().append(Bytes::from(batch.build())).await.unwrap();
        let offset = CommittedOffset {
            offset: 1,
            leader_epoch: -1,
            metadata: text(""),
            commit_ms: 0,
            expire_ms: None,
        };
        let nobody = Identity { generation: -1, ..Identity::default() };
        commit(&shard.groups, text(GROUP), nobody, vec![(text("busy"), 0, offset)], 9).await.unwrap();
        let produce = shard.metrics.counters.requests(k00_produce::API.key).unwrap();
        produce.latency.observe(Duration::from_millis(3));
        let at = AdvertisedListener {
            listener: "A".into(),
            protocol: Protocol::Plaintext,
            host: "::1".into(),
            port: 9092,
        };
        shard.metadata.advertise(&[at]);
        let mut sample = take_sample(&shard.sampler, &mut TrafficSums::default()).await;
        // The simulated disk uses a different path, so replace it by the configured one.
        sample.directories[0].path.clone_from(&shard.config.log_dirs[0]);
        sample.tiered = Some(Vec::new());
        shard.metrics.set_serving(true);
        shard.metrics.sample_request.respond(sample);
    });
    let source = Source {
        metadata: Arc::clone(&rig.shard.metadata),
        shards: vec![Arc::clone(&rig.shard.metrics)],
        started: SystemTime::now(),
        driver: thalweg_engine::io::DriverChoice::Epoll.select().ok(),
    };
    (rig, source)
}

fn value(families: &BTreeMap<String, Family>, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    families[name].samples.get(&(name.to_owned(), labels)).copied()
}

#[test]
fn the_scraped_metrics_are_well_formed_and_reflect_the_traffic() {
    let (_rig, source) = source();
    let response = respond(&source, "/metrics");
    assert_eq!(response.status, "200 OK");
    let families = parse(&response.body);
    for (name, family) in &families {
        assert!(name.starts_with("thalweg_"), "{name}");
        assert_eq!(name.ends_with("_total"), family.kind == "counter", "{name}");
    }
    let of = |name, labels| value(&families, name, labels);
    assert_eq!(of("thalweg_group_lag_records", &[("group", GROUP), ("topic", "busy")]), Some(2.0));
    assert_eq!(of("thalweg_groups_by_type", &[("type", "classic"), ("state", "Empty")]), Some(1.0));
    assert_eq!(of("thalweg_topic_appended_records_total", &[("topic", "busy")]), Some(3.0));
    assert_eq!(of("thalweg_topic_appended_records_total", &[("topic", "idle")]), Some(0.0));
    assert_eq!(of("thalweg_requests_total", &[("api", "Produce"), ("outcome", "answered")]), Some(1.0));
    assert_eq!(of("thalweg_under_replicated_partitions", &[]), Some(0.0));
    assert_eq!(of("thalweg_leaders", &[]), of("thalweg_partitions", &[]));
    assert!(of("thalweg_leaders", &[]) >= Some(2.0));
}

#[test]
fn series_stay_within_the_configured_limit_and_include_the_busiest_topics() {
    let (_rig, source) = source();
    let view = source.view();
    let names = |max| topics::busiest(&view, max).iter().map(|topic| topic.topic.name.clone()).collect();
    let (one, all): (Vec<String>, Vec<String>) = (names(1), names(100));
    assert!(one == ["__consumer_offsets"] || one == ["busy"], "{one:?}");
    assert!(all.is_sorted() && all.contains(&"idle".to_owned()), "{all:?}");
    assert_eq!(lag::of_groups(&view, 0).lags, []);
}

#[test]
fn every_api_has_a_counter() {
    let counters = Counters::default();
    assert!(APIS.iter().all(|api| counters.requests(api.key).is_some()));
}

#[test]
fn probes_report_readiness_and_health() {
    let (_rig, source) = source();
    let status = |path| respond(&source, path).status;
    assert_eq!(
        (status("/healthz"), status("/readyz"), status("/none")),
        ("200 OK", "200 OK", "404 Not Found")
    );
    source.shards[0].set_serving(false);
    assert_eq!((status("/healthz"), status("/readyz")), ("200 OK", "503 Service Unavailable"));
}

#[test]
fn a_broker_that_no_controller_reaches_is_alive_and_not_ready() {
    let (_rig, source) = source();
    source.shards[0].set_not_ready(Some(readiness::UNREACHED));
    let (health, readiness) = (respond(&source, "/healthz"), respond(&source, "/readyz"));
    assert_eq!((health.status, readiness.status), ("200 OK", "503 Service Unavailable"));
    assert!(respond(&source, "/status.json").body.contains(readiness.body.trim()));
    assert_eq!(value(&parse(&respond(&source, "/metrics").body), "thalweg_ready", &[]), Some(0.0));
}

/// Querying the file systems directly would block every scrape while one of them hangs.
#[test]
fn disk_space_comes_from_the_shards_last_measurement() {
    let (rig, source) = source();
    let dir = rig.shard.config.log_dirs[0].display().to_string();
    let (_, simulated) = rig.shard.io.driver().disk_space("/data".as_ref()).unwrap();
    let families = parse(&respond(&source, "/metrics").body);
    let size = value(&families, "thalweg_disk_size_bytes", &[("directory", &dir)]);
    assert_eq!(size.map(|size| size.to_string()), Some(simulated.to_string()));
}

#[test]
fn a_directory_that_failed_or_did_not_open_is_named() {
    let image = MetadataImage::sample(1, &[("log.dirs", "/good,/bad,/missing")]);
    let directory = |path: &str, failure: Option<&str>| sample::Directory {
        path: path.into(),
        failure: failure.map(str::to_owned),
        awaited_writes: HistogramSnapshot::default(),
        space: None,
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
        started: SystemTime::now(),
        driver: thalweg_engine::io::DriverChoice::Epoll.select().ok(),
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

#[test]
fn the_metrics_documentation_lists_the_exported_metrics() {
    let (_rig, source) = source();
    let families: BTreeSet<String> = parse(&respond(&source, "/metrics").body).into_keys().collect();
    let page = include_str!("../../../docs/metrics.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `thalweg_")?.split_once('`'));
    let documented: BTreeSet<String> = rows.map(|(name, _)| format!("thalweg_{name}")).collect();
    assert_eq!(documented, families);
}

/// The metric names in `text`. A histogram's samples are named without their suffix.
fn named_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let names = words.filter(|word| word.starts_with("thalweg_"));
    let suffixes = ["_bucket", "_sum", "_count"];
    names
        .map(|name| suffixes.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name).to_owned())
        .collect()
}

#[test]
fn the_dashboard_and_the_alerts_query_only_existing_metrics() {
    let (_rig, source) = source();
    let families: BTreeSet<String> = parse(&respond(&source, "/metrics").body).into_keys().collect();
    let dashboard = include_str!("../../../config/grafana-dashboard.json");
    let panels =
        serde_json::from_str::<serde_json::Value>(dashboard).unwrap()["panels"].as_array().unwrap().len();
    assert!(panels > 10, "{panels}");
    for text in [dashboard, include_str!("../../../config/alerts.yml")] {
        let named = named_in(text);
        let unknown: Vec<&String> = named.difference(&families).collect();
        assert!(named.len() > 5 && unknown.is_empty(), "{unknown:?}");
    }
}

#[test]
fn the_status_page_lists_groups_topics_and_changed_settings() {
    let (_rig, source) = source();
    let response = respond(&source, "/status.json");
    let status: serde_json::Value = serde_json::from_str(&response.body).unwrap();
    let group = &status["groups"][0];
    assert_eq!((group["group"].as_str(), group["lag"].as_u64()), (Some(GROUP), Some(2)));
    let names = |of: &str| -> Vec<String> {
        let all = status[of].as_array().unwrap().iter();
        all.map(|one| one["name"].as_str().unwrap().to_owned()).collect()
    };
    assert!(names("topics").contains(&"idle".to_owned()));
    assert!(names("settings").contains(&"offsets.topic.num.partitions".to_owned()));
    assert!(!names("settings").contains(&"num.partitions".to_owned()));
    assert_eq!(status["complaints"].as_array().unwrap().len(), 0);
}

#[test]
fn a_standalone_broker_is_a_cluster_of_one_while_it_serves() {
    let (_rig, source) = source();
    let status =
        || serde_json::from_str::<serde_json::Value>(&respond(&source, "/status.json").body).unwrap();
    let cluster = status()["cluster"].take();
    let [broker] = cluster["brokers"].as_array().unwrap().as_slice() else { panic!("{cluster}") };
    assert_eq!((&broker["id"], &broker["leaders"]), (&cluster["controller"], &cluster["partitions"]));
    assert_eq!(broker["addresses"][0], "A://[::1]:9092");
    source.shards[0].set_serving(false);
    assert!(status()["cluster"].is_null());
    assert_eq!(status()["broker"]["controller"], false);
}

/// The broker's last sample still has the groups, which other brokers are taking over.
#[test]
fn a_broker_that_shuts_down_reports_no_groups() {
    let (_rig, source) = source();
    source.shards[0].set_serving(false);
    let families = parse(&respond(&source, "/metrics").body);
    assert!(
        families["thalweg_group_lag_records"].samples.is_empty()
            && families["thalweg_groups"].samples.is_empty()
    );
}

#[test]
fn the_lag_from_a_shard_that_does_not_respond_is_unknown() {
    let (_rig, source) = source();
    let mut view = source.view();
    view.responses[0].is_overdue = true;
    assert_eq!(
        lag::of_groups(&view, 1).lags,
        [lag::Lag { group: GROUP, topic: "busy", records: 0, unknown: 1 }]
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
