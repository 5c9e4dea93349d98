//! Metrics under Kafka's names in each mode, including the controller's.

use std::collections::BTreeSet;

use nix::errno::Errno;
use thalweg_controller::testing::Op;
use thalweg_controller::testing::node::path;
use thalweg_engine_core::error::IoFailure;
use thalweg_metrics::testing::{KAFKA_NAMES, Scraped};

use super::store::{led_by, old_topic};
use super::*;

const CONTROLLER_GAUGES: [&str; 4] =
    ["activecontrollercount", "activebrokercount", "globalpartitioncount", "offlinepartitionscount"];

impl Rig {
    fn with_kafka_names(mode: Mode) -> Rig {
        let mut rig = Rig::with(mode, &[KAFKA_NAMES]);
        if mode != Mode::Standalone {
            rig.add_broker(mode);
        }
        rig
    }

    fn scrape(&self, broker: usize) -> Scraped {
        let shard = Rc::clone(&self.brokers[broker - 1]);
        self.runner.run(broker, LIMIT, async move { Scraped::of(&shard.sampler).await }).unwrap()
    }
}

/// The name of a series, and the names of its labels.
type Shape<'a> = (&'a str, BTreeSet<&'a str>);

fn recorded_shapes(recording: &str) -> BTreeSet<Shape<'_>> {
    let lines = recording.lines().filter(|line| line.starts_with(char::is_alphabetic));
    lines.filter_map(|line| line.split(' ').next()).map(shape).collect()
}

fn shape(series: &str) -> Shape<'_> {
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    (name, labels.split(',').filter_map(|label| Some(label.split_once('=')?.0)).collect())
}

/// The expected names were recorded from real brokers with the JMX exporter. Under KRaft they include no
/// controller metrics.
#[test]
fn names_and_labels_are_those_of_kafka_in_each_mode() {
    for (mode, recording) in [
        (Mode::Standalone, include_str!("../../../../tests/system/kafka_metrics/single.txt")),
        (Mode::ZooKeeper, include_str!("../../../../tests/system/kafka_metrics/zookeeper.txt")),
        (Mode::KRaft, include_str!("../../../../tests/system/kafka_metrics/kraft.txt")),
    ] {
        let (recorded, rig) = (recorded_shapes(recording), Rig::with_kafka_names(mode));
        rig.create("t", 4);
        rig.settle();
        let scraped = rig.scrape(1);
        let ours: BTreeSet<_> = scraped.series().map(|(series, _)| shape(series)).collect();
        assert_eq!(ours.difference(&recorded).next(), None, "{mode:?}");
        let missing =
            recorded.iter().map(|(name, _)| *name).filter(|name| ours.iter().all(|(own, _)| own != name));
        // The kernel may lack I/O accounting.
        let missing: Vec<&str> = missing.filter(|name| !name.contains("linux_disk")).collect();
        assert!(missing.is_empty(), "{mode:?}: {missing:?}");
        let unique: BTreeSet<&str> = scraped.series().map(|(series, _)| series).collect();
        assert_eq!(unique.len(), scraped.series().count(), "{mode:?}");
    }
}

#[test]
fn the_metrics_documentation_lists_kafka_names() {
    let page = include_str!("../../../../docs/metrics.md").lines();
    let rows = page.filter(|row| row.starts_with("| `kafka_") || row.starts_with("| `process_"));
    let documented = rows.flat_map(|row| {
        let mut quoted = row.split('`').skip(1).step_by(2);
        let prefix = quoted.next().unwrap();
        quoted.map(move |name| format!("{prefix}{name}"))
    });
    let recording = include_str!("../../../../tests/system/kafka_metrics/single.txt");
    let recorded = recorded_shapes(recording).into_iter().map(|(name, _)| name.to_owned());
    assert_eq!(documented.collect::<BTreeSet<_>>(), recorded.collect());
}

#[test]
fn kafka_names_are_off_by_default() {
    assert_eq!(Rig::new(Mode::Standalone).scrape(1).series().next(), None);
}

/// The endpoint responds during a start that hangs, so only an alert on the state can fire.
#[test]
fn a_broker_that_starts_or_stops_reports_only_its_state_and_its_process() {
    let rig = Rig::with_kafka_names(Mode::Standalone);
    assert_eq!(rig.scrape(1).all(["brokerstate", "activecontrollercount"]), [3, 1]);
    let starting = Scraped::before_start(&rig.brokers[0].sampler.metadata);
    rig.brokers[0].metrics.set_serving(false);
    for (scraped, state) in [(starting, 1), (rig.scrape(1), 7)] {
        assert_eq!(scraped.get("brokerstate"), Some(state));
        assert!(scraped.series().any(|(series, _)| series == "process_start_time_seconds"));
        let is_of_process =
            |series: &str| series.starts_with("process_") || series.starts_with("kafka_server_kafkaserver_");
        assert_eq!(scraped.series().find(|(series, _)| !is_of_process(series)), None);
    }
}

#[test]
fn each_partition_and_each_replica_is_counted_once_in_a_cluster() {
    for mode in [Mode::ZooKeeper, Mode::Etcd, Mode::KRaft] {
        let rig = Rig::with_kafka_names(mode);
        rig.call(7, CreateTopicsRequest::default().with_topics(vec![topic("t", 4, 2)]));
        rig.settle();
        for broker in [1, 2] {
            let found =
                rig.scrape(broker).all(["partitioncount", "leadercount", "underreplicatedpartitions"]);
            assert_eq!(found, [4, 2, 0], "{mode:?}");
        }
    }
}

#[test]
fn only_the_active_zookeeper_controller_counts_offline_partitions_and_not_those_being_deleted() {
    let rig = Rig::with_kafka_names(Mode::ZooKeeper);
    rig.write(&[old_topic("down", &[3], Some(&led_by(3))), old_topic("up", &[3, 2], None)].concat());
    assert_eq!([1, 2].map(|broker| rig.scrape(broker).all(CONTROLLER_GAUGES)), [[1, 2, 2, 1], [0; 4]]);
    assert_eq!(rig.scrape(1).get("preferredreplicaimbalancecount"), Some(2));
    rig.write(&[Op::create(path::delete_topic("down"), "")]);
    assert_eq!(rig.scrape(1).all(["offlinepartitionscount", "preferredreplicaimbalancecount"]), [0, 1]);
}

/// The old controller's metadata still names it as the controller until its successor sends an update.
#[test]
fn a_replaced_controller_is_not_active() {
    let rig = Rig::with_kafka_names(Mode::ZooKeeper);
    let successor = r#"{"version":1,"brokerid":7,"timestamp":"1"}"#;
    rig.write(&[
        Op::delete(path::CONTROLLER),
        Op::create(path::CONTROLLER, successor),
        Op::set(path::CONTROLLER_EPOCH, "9", -1),
    ]);
    assert_eq!(rig.scrape(1).all(CONTROLLER_GAUGES), [0; 4]);
}

#[test]
fn unclean_elections_are_counted_once_and_outlast_a_controller_epoch() {
    let rig = Rig::with_kafka_names(Mode::ZooKeeper);
    let config = r#"{"version":1,"config":{"unclean.leader.election.enable":"true"}}"#;
    rig.store.change(&[Op::create(path::topic_config("t"), config)]);
    rig.write(&old_topic("t", &[3, 1], Some(&led_by(3))));
    assert_eq!(rig.scrape(1).get("uncleanleaderelections_total"), Some(1));
    rig.fail_over();
    assert_eq!([1, 2].map(|broker| rig.scrape(broker).all(["uncleanleaderelections_total"])), [[1], [0]]);
}

#[test]
fn the_partitions_of_a_standalone_broker_go_offline_with_their_directory() {
    let rig = Rig::with_kafka_names(Mode::Standalone);
    rig.create("t", 3);
    rig.brokers[0].storage.volumes()[0].fence(IoFailure::new("sync", "/data1", Errno::EIO.into()));
    let scraped = rig.scrape(1);
    let names = [
        "offlinelogdirectorycount",
        "offlinepartitionscount",
        "offlinereplicacount",
        "partitioncount",
        "leadercount",
    ];
    assert_eq!(scraped.all(names), [1, 3, 3, 3, 0]);
    assert_eq!(scraped.get(r#"log_size{topic="t",partition="0"}"#), None);
}
