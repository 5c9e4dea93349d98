//! Tests the scraped metrics of a shard on a simulated disk, parsed as Prometheus parses them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_config::Protocol;
use thalweg_controller::testing::readiness;
use thalweg_coordinator::group::{CommittedOffset, Identity, commit};
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_metadata::{AdvertisedListener, TopicSpec};
use thalweg_metrics::Source;
use thalweg_metrics::testing::{busiest_topics, deliver_sample, lags, parse, respond, value};
use thalweg_protocol::batch::BatchBuilder;
use thalweg_statistics::Counters;

use crate::api::{APIS, k00_produce, table};
use crate::coordinator_tests::Rig;

const GROUP: &str = "a \"group\"\\ of\n{users}";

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
            topic_id: uuid::Uuid::nil(),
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
        shard.metrics.set_serving(true);
        deliver_sample(&shard.sampler).await;
    });
    let source = Source {
        metadata: Arc::clone(&rig.shard.metadata),
        shards: vec![Arc::clone(&rig.shard.metrics)],
        apis: table::names(|_| true),
        started: SystemTime::now(),
        driver: thalweg_engine_core::io::DriverChoice::Epoll.select().ok(),
    };
    (rig, source)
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
    let (one, all) = (busiest_topics(&source, 1), busiest_topics(&source, 100));
    assert!(one == ["__consumer_offsets"] || one == ["busy"], "{one:?}");
    assert!(all.is_sorted() && all.contains(&"idle".to_owned()), "{all:?}");
    assert_eq!(lags(&source, 0, &[]), []);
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
    assert_eq!(lags(&source, 1, &[0]), [(GROUP.to_owned(), "busy".to_owned(), 0, 1)]);
}
