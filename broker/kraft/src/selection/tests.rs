use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use thalweg_config::ClusterIdVariable;
use thalweg_engine_core::handover::{GUARD_NAME, KRAFT_MARK_NAME};
use thalweg_lifecycle::{StopRequest, configure, identity};

use super::*;

const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qg";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
const STANDALONE: (&str, &str) = ("cluster.mode", "standalone");

/// The combined-mode settings from Kafka 4's `server.properties`.
const COMBINED: [(&str, &str); 7] = [
    (ROLES, "broker,controller"),
    ("node.id", "1"),
    (BOOTSTRAP, "localhost:9093"),
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092"),
    ("controller.listener.names", "CONTROLLER"),
    ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT"),
];

const BROKER: [(&str, &str); 2] = [(ROLES, "broker"), ("listeners", "PLAINTEXT://:9092")];

/// Stands for the control planes that come after the guard.
const OTHER: Selector = Selector {
    modes: &["standalone", "zookeeper"],
    keys: &[],
    claims: None,
    check: |_| Ok(()),
    select: |_| Ok(Selection::Declined("other".to_owned())),
    check_format: |_, _| Ok(()),
};

/// A node with the log directories `a` and `b`.
struct Node {
    root: tempfile::TempDir,
    cluster_id_variable: Option<ClusterIdVariable>,
}

impl Node {
    fn empty() -> Node {
        Node { root: tempfile::tempdir().unwrap(), cluster_id_variable: None }
    }

    fn formatted() -> Node {
        Node::empty().with_id("a", "F0IWB2FASWqXX--cVHmhvg").with_id("b", "JEXY6aqzQY-32P5TStzaFg")
    }

    fn with_id(self, dir: &str, id: &str) -> Node {
        self.with(
            &format!("{dir}/meta.properties"),
            &format!("version=1\nnode.id=1\ncluster.id={CLUSTER}\ndirectory.id={id}\n"),
        )
    }

    fn with(self, name: &str, content: &str) -> Node {
        let path = self.root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
        self
    }

    fn with_kafkas_metadata(self, dir: &str) -> Node {
        self.with(&format!("{dir}/__cluster_metadata-0/quorum-state"), "{}")
            .with(&format!("{dir}/__cluster_metadata-0/partition.metadata"), "")
    }

    /// Runs the selection, and asserts that it changes no file. Returns `kraft`, `other`, or the error
    /// message with `~` for the root.
    fn start(&self, changes: &[(&str, &str)]) -> String {
        let (root, before) = (self.root.path().display().to_string(), tree(self.root.path()));
        let settings = COMBINED.iter().chain(&[("log.dirs", "~/a,~/b")]).chain(changes);
        let settings: Vec<_> = settings.map(|(key, value)| (*key, value.replace('~', &root))).collect();
        let outcome = self.select(settings.iter().map(|(key, value)| (*key, value.as_str())).collect());
        assert_eq!(tree(self.root.path()), before);
        match outcome {
            Ok(()) => "kraft".to_owned(),
            Err(error) if error.to_string().ends_with(": other") => "other".to_owned(),
            Err(error) => error.to_string().replace(&root, "~"),
        }
    }

    fn select(&self, properties: thalweg_config::Properties) -> Result<(), Box<dyn std::error::Error>> {
        let selectors = [SELECTOR, DIRECTORY_GUARD, OTHER];
        let (config, _) = configure(&selectors, properties, 1)?;
        let mut identity = identity::read(&config, &config.log_dirs)?;
        if let Some(variable) = self.cluster_id_variable.clone() {
            identity = identity.with_cluster_id(variable)?;
        }
        Ok(thalweg_lifecycle::select(&selectors, &config, &identity, &StopRequest::default()).map(drop)?)
    }

    #[track_caller]
    fn refuses(&self, changes: &[(&str, &str)], parts: &[&str]) {
        let said = self.start(changes);
        assert!(parts.iter().all(|part| said.contains(part)), "{said}");
    }
}

fn tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        all.insert(path.clone(), fs::read(&path).unwrap_or_default());
        if path.is_dir() {
            all.extend(tree(&path));
        }
    }
    all
}

fn broker<'a>(changes: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    [&BROKER[..], changes].concat()
}

#[test]
fn the_broker_role_selects_kraft_unless_the_mode_is_standalone() {
    let node = Node::formatted();
    assert_eq!(node.start(&BROKER), "kraft");
    assert_eq!(node.start(&broker(&[("cluster.mode", "kraft")])), "kraft");
    assert_eq!(node.start(&broker(&[STANDALONE])), "other");
    assert_eq!(node.with_kafkas_metadata("a").start(&BROKER), "kraft");
}

#[test]
fn a_broker_needs_its_role_and_id_and_no_zookeeper() {
    let node = Node::formatted();
    node.refuses(&[("cluster.mode", "kraft")], &["needs process.roles=broker"]);
    node.refuses(&broker(&[("zookeeper.connect", "zoo1")]), &["Remove zookeeper.connect"]);
    node.refuses(&broker(&[("node.id", "-1")]), &["node.id"]);
}

/// An unmounted disk looks like an empty one.
#[test]
fn an_unformatted_directory_is_refused_with_the_command_that_formats_it() {
    Node::empty().refuses(&BROKER, &["No meta.properties found in ~/a", "--cluster-id CLUSTER_ID"]);
    let command = format!("format --cluster-id {CLUSTER} --config FILE --ignore-formatted");
    Node::empty().with_id("a", "F0IWB2FASWqXX--cVHmhvg").refuses(&BROKER, &["found in ~/b", &command]);
}

/// A clean shutdown would store 500 as the log start offset, below which Kafka deletes remote segments.
#[test]
fn a_log_with_records_that_are_only_in_remote_storage_is_refused() {
    let tiered = broker(&[("remote.log.storage.system.enable", "true")]);
    let starting_at = |offset: i64| {
        Node::formatted()
            .with("b/log-start-offset-checkpoint", &format!("0\n2\ngone 0 0\ncold 3 {offset}\n"))
            .with("b/cold-3/00000000000000000000.log.deleted", "")
            .with("b/cold-3/00000000000000000500.log", "")
    };
    starting_at(0).refuses(&tiered, &["~/b/cold-3 are only in remote storage", "rsm.config"]);
    assert_eq!(starting_at(500).start(&tiered), "kraft");
    assert_eq!(starting_at(0).start(&BROKER), "kraft");
    let stopped_by_kafka = starting_at(0).with("b/.kafka_cleanshutdown", r#"{"version":0,"brokerEpoch":29}"#);
    stopped_by_kafka.refuses(&BROKER, &["~/b/cold-3 are only in remote storage"]);
    let with_store =
        broker(&[("remote.log.storage.system.enable", "true"), ("rsm.config.storage.root", "/store")]);
    assert_eq!(stopped_by_kafka.start(&with_store), "kraft");
    // After Thalweg's own shutdown its checkpoints decide, so segments that an operator has removed stop nothing.
    let own_marker = String::from_utf8(thalweg_engine_core::format::clean_shutdown::encode(29)).unwrap();
    let stopped = starting_at(0).with("b/.kafka_cleanshutdown", &own_marker).with("b/thalweg-checkpoint", "");
    assert_eq!(stopped.start(&tiered), "kraft");
}

#[test]
fn a_container_formats_only_at_its_first_start() {
    let cluster_id_variable = Some(ClusterIdVariable { variable: "CLUSTER_ID", id: CLUSTER.to_owned() });
    let node = Node { cluster_id_variable, ..Node::empty() };
    assert_eq!(node.start(&BROKER), "kraft");
    node.with_id("a", "F0IWB2FASWqXX--cVHmhvg").refuses(&BROKER, &["No meta.properties found in ~/b"]);
}

#[test]
fn a_directory_of_another_node_or_cluster_is_refused() {
    Node::formatted().refuses(&broker(&[("node.id", "2")]), &["belongs to broker.id=1"]);
    let node = Node::formatted().with("b/meta.properties", "version=1\nnode.id=1\ncluster.id=other\n");
    node.refuses(&BROKER, &["different brokers or clusters"]);
}

#[test]
fn duplicate_and_reserved_directory_ids_are_refused() {
    Node::formatted()
        .with_id("b", "F0IWB2FASWqXX--cVHmhvg")
        .refuses(&BROKER, &["Duplicate directory ID", "~/a and ~/b"]);
    for id in [0, 2, 99].map(|id| thalweg_engine_core::format::topic_id::format(uuid::Uuid::from_u128(id))) {
        Node::formatted().with_id("b", &id).refuses(&BROKER, &["Invalid reserved directory ID", "~/b"]);
    }
}

#[test]
fn a_zookeeper_brokers_directories_are_accepted_if_they_name_their_cluster() {
    let with = |file: &str| Node::empty().with("a/meta.properties", file).with("b/meta.properties", file);
    let member = with(&format!("version=0\nbroker.id=1\ncluster.id={CLUSTER}\n"));
    assert_eq!(
        member.with("a/thalweg.session", "{}").with("a/thalweg-checkpoint", "").start(&BROKER),
        "kraft"
    );
    with("version=0\nbroker.id=1\n").refuses(&BROKER, &["has no cluster.id"]);
}

#[test]
fn a_standalone_brokers_directory_is_refused() {
    let node = Node::formatted()
        .with("a/thalweg-checkpoint", "")
        .with("a/__cluster_metadata-0/partition.metadata", "");
    node.refuses(&BROKER, &["~/a holds the metadata of a standalone broker"]);
    assert_eq!(node.start(&[]), "other");
    assert_eq!(node.with_kafkas_metadata("a").start(&BROKER), "kraft", "Kafka's own log was put back");
}

#[test]
fn a_controller_is_refused_with_the_script_that_runs_one() {
    Node::formatted().refuses(&[(ROLES, "controller")], &["kafka-controller-start.sh"]);
}

#[test]
fn a_single_combined_node_that_kafka_has_not_run_is_left_to_the_other_control_planes() {
    for node in [Node::empty(), Node::formatted().with("a/__cluster_metadata-0/0-0.checkpoint", "")] {
        assert_eq!(node.start(&[]), "other");
        assert_eq!(node.start(&[(BOOTSTRAP, "127.0.0.1:9093")]), "other");
        assert_eq!(node.start(&[(BOOTSTRAP, ""), (VOTERS, "1@kafka:9093")]), "other");
    }
}

#[test]
fn a_combined_node_of_a_larger_cluster_is_refused_with_the_key_that_lists_other_nodes() {
    for (key, value) in [
        (VOTERS, "1@a:9093,2@b:9093,3@c:9093"),
        (VOTERS, "2@localhost:9093"),
        (BOOTSTRAP, "localhost:9093,localhost:9094"),
        (BOOTSTRAP, "192.0.2.1:9093"),
    ] {
        let setting = format!("{key}={value} names other nodes");
        Node::empty().refuses(&[(key, value)], &[&setting, "kafka-controller-start.sh"]);
        Node::formatted()
            .with_kafkas_metadata("a")
            .refuses(&[(key, value)], &[&setting, "To split this node"]);
        Node::empty().refuses(&[(key, value), (ROLES, "")], &[&setting, "Set process.roles=broker"]);
    }
}

#[test]
fn quorum_settings_are_ignored_for_a_zookeeper_or_explicitly_standalone_broker() {
    let (node, voters) = (Node::empty(), (VOTERS, "2@b:9093,3@c:9093"));
    assert_eq!(node.start(&[voters, (ROLES, ""), ("zookeeper.connect", "zoo1")]), "other");
    assert_eq!(node.start(&[voters, ("cluster.mode", "standalone")]), "other");
}

#[test]
fn a_combined_node_that_kafka_has_run_gets_the_steps_to_split_it() {
    Node::formatted().with_kafkas_metadata("b").refuses(
        &[],
        &[
            "`mkdir ~/b-controller && cp ~/b/meta.properties ~/b-controller && mv ~/b/__cluster_metadata-0 ~/b-controller`",
            "`log.dirs=~/b-controller` `metadata.log.dir=~/b-controller` `listeners=CONTROLLER://:9093`, and remove `advertised",
            "`process.roles=broker` `listeners=PLAINTEXT://:9092` `advertised.listeners=PLAINTEXT://localhost:9092`.",
        ],
    );
    Node::empty()
        .with_kafkas_metadata("it's")
        .refuses(&[("log.dirs", "~/it's/")], &[r#"mkdir "~/it's-controller" &&"#]);
}

/// A Kafka broker would refuse to start with a voter's id.
#[test]
fn the_broker_of_a_split_node_has_the_id_of_a_voter() {
    assert_eq!(Node::formatted().start(&broker(&[(BOOTSTRAP, ""), (VOTERS, "1@localhost:9093")])), "kraft");
}

#[test]
fn a_separate_metadata_directory_becomes_the_controllers_as_it_is() {
    let (node, separate) = (Node::formatted().with_kafkas_metadata("m"), ("metadata.log.dir", "~/m"));
    node.refuses(&[separate], &["(1) Stop Kafka on this node.", "`log.dirs=~/m`"]);
    assert_eq!(node.start(&[separate, STANDALONE]), "other");
}

#[test]
fn kafkas_metadata_log_is_refused_in_every_other_mode() {
    let node = Node::formatted().with_kafkas_metadata("a");
    for settings in
        [&[(ROLES, "")][..], &broker(&[STANDALONE]), &[(ROLES, ""), ("zookeeper.connect", "zoo1")]]
    {
        node.refuses(settings, &["~/a/__cluster_metadata-0 is the metadata log of a Kafka node"]);
    }
}

#[test]
fn a_kraft_brokers_directory_leaves_its_cluster_only_on_request() {
    for name in [format!("b/{KRAFT_MARK_NAME}"), format!("b/{GUARD_NAME}/README")] {
        let node = Node::formatted().with(&name, "");
        for settings in [&[][..], &[(ROLES, "")], &[(ROLES, ""), ("zookeeper.connect", "zoo1")]] {
            node.refuses(settings, &["~/b belongs to a broker of a KRaft cluster"]);
        }
        assert_eq!(node.start(&[STANDALONE]), "other");
    }
}
