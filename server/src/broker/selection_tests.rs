//! Tests which configurations the control planes refuse, and that a new control plane needs only an entry in
//! the list of selectors.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::{BrokerConfig, Check, ConfigError, DynamicConfig, Key, Kind, Value, describe_broker};
use thalweg_lifecycle::{
    BrokerContext, ControlPlaneFactory, FatalError, Lifecycle, Selection, Selector, StopRequest, configure,
    identity, select,
};
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;

/// The selectors that claim nothing.
const BUILT_IN: [Selector; 3] =
    [thalweg_kraft::DIRECTORY_GUARD, thalweg_controller::SELECTOR, thalweg_standalone::SELECTOR];

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";

/// The single-node settings from Kafka 4's `server.properties`.
const SINGLE_NODE: [(&str, &str); 7] = [
    (ROLES, "broker,controller"),
    ("node.id", "1"),
    (BOOTSTRAP, "localhost:9093"),
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
    ("controller.listener.names", "CONTROLLER"),
    ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT"),
];

const BROKER_ONLY: [(&str, &str); 3] = [(ROLES, "broker"), (BOOTSTRAP, ""), (VOTERS, "2@b:9093,3@c:9093")];

/// [`SINGLE_NODE`] with `changes`, and the warnings about it.
fn configured(
    selectors: &[Selector],
    changes: &[(&str, &str)],
) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
    configure(selectors, SINGLE_NODE.iter().chain(changes).copied().collect(), 1)
}

fn refusal(changes: &[(&str, &str)]) -> Option<String> {
    configured(&BUILT_IN, changes).err().map(|error| error.to_string())
}

/// Selects a control plane for empty log directories.
fn selected(selectors: &[Selector], config: &BrokerConfig) -> Box<dyn ControlPlaneFactory> {
    let dir = tempfile::tempdir().unwrap();
    let identity = identity::read(config, &[dir.path().to_owned()]).unwrap();
    select(selectors, config, &identity, &StopRequest::default()).unwrap()
}

#[test]
fn an_unknown_mode_is_refused_with_the_known_ones() {
    for mode in ["raft", "Standalone", "alone", ""] {
        let expected = format!(
            "Invalid value {mode} for configuration cluster.mode: String must be one of: auto, standalone, zookeeper, etcd"
        );
        assert_eq!(refusal(&[("cluster.mode", mode)]), Some(expected));
    }
}

#[test]
fn zookeeper_connect_is_checked_only_where_it_is_used() {
    assert!(
        refusal(&[("cluster.mode", "zookeeper")])
            .unwrap()
            .starts_with("cluster.mode=zookeeper needs zookeeper.connect")
    );
    let malformed = ("zookeeper.connect", "zoo1:port");
    assert!(refusal(&[malformed]).unwrap().starts_with("zookeeper.connect=zoo1:port: "));
    assert_eq!(refusal(&[malformed, ("cluster.mode", "standalone")]), None);
}

#[test]
fn a_members_control_plane_listener_is_not_better_secured_than_its_inter_broker_listener() {
    let key = "control.plane.listener.name";
    let refusal_with = |inter_broker, mode| {
        refusal(&[
            ("listeners", "PLAINTEXT://:9092,SSL://:9094,CONTROLLER://:9093"),
            ("advertised.listeners", "PLAINTEXT://localhost:9092,SSL://localhost:9094"),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SSL"),
            ("ssl.keystore.location", "/key"),
            ("zookeeper.connect", "zoo1"),
            (key, "SSL"),
            ("inter.broker.listener.name", inter_broker),
            ("cluster.mode", mode),
        ])
    };
    assert_eq!(refusal_with("SSL", "auto"), None);
    assert_eq!(refusal_with("PLAINTEXT", "standalone"), None);
    assert!(refusal_with("PLAINTEXT", "auto").unwrap().starts_with(&format!("{key}=SSL uses SSL, ")));
}

/// A control plane for KRaft brokers, with a mode and a key that no other crate knows.
struct Dummy {
    replicas: Option<Value>,
}

const REPLICAS: Key =
    Key::new("dummy.replicas", Kind::Int, Some("1"), "A key of the dummy's own.").check(Check::Min(1));

const DUMMY: Selector = Selector {
    modes: &["dummy"],
    keys: &[
        REPLICAS,
        Key::new(ROLES, Kind::List, None, "Roles."),
        Key::new(VOTERS, Kind::List, None, "Voters."),
    ],
    claims: Some(|config| config.properties.list(ROLES) == ["broker"]),
    check: |_| Ok(()),
    check_format: |_, _| Ok(()),
    select: |input| {
        let replicas = input.config.value(&REPLICAS).map_err(FatalError::new)?;
        Ok(Selection::Selected(Box::new(Dummy { replicas })))
    },
};

const WITH_DUMMY: [Selector; 4] = [DUMMY, BUILT_IN[0], BUILT_IN[1], BUILT_IN[2]];

impl ControlPlaneFactory for Dummy {
    fn replicates(&self) -> bool {
        self.replicas != Some(Value::Number(1))
    }

    fn may_have_listener_settings(&self, _: &BrokerContext) -> Result<bool, FatalError> {
        Ok(false)
    }

    fn preflight(&self, _: &BrokerContext) -> Result<(), FatalError> {
        Ok(())
    }

    fn build(&self, _: &Rc<Shard>, _: &Arc<BrokerContext>, _: &Arc<MemoryBudget>) -> Rc<dyn Lifecycle> {
        unreachable!("these tests start no shard")
    }
}

#[test]
fn an_added_selector_gets_a_configuration_that_the_others_refuse() {
    for mode in ["auto", "dummy"] {
        let settings = [&BROKER_ONLY[..], &[(REPLICAS.name, "3"), ("cluster.mode", mode)]].concat();
        assert!(refusal(&settings).is_some());
        let (config, _) = configured(&WITH_DUMMY, &settings).unwrap();
        // Without zookeeper.connect, only the dummy replicates, and only if it has read its key.
        assert!(selected(&WITH_DUMMY, &config).replicates());
    }
}

#[test]
fn a_control_planes_keys_are_validated_described_and_read_only() {
    let with = |replicas| configured(&WITH_DUMMY, &[&BROKER_ONLY[..], &[(REPLICAS.name, replicas)]].concat());
    let refused = with("0").unwrap_err().to_string();
    assert_eq!(refused, "Invalid value 0 for configuration dummy.replicas: Value must be at least 1");
    let (config, warnings) = with("3").unwrap();
    for key in DUMMY.keys {
        assert!(warnings.iter().all(|line| !line.contains(key.name)), "{warnings:?}");
        let described = describe_broker(&config, 1).into_iter().filter(|one| one.name == key.name);
        let described: Vec<_> = described.map(|one| (one.value, one.documentation, one.read_only)).collect();
        assert_eq!(described, [(config.properties.get(key.name).map(str::to_owned), Some(key.doc), true)]);
    }
    let broker = [(REPLICAS.name.to_owned(), "2".to_owned())].into();
    assert!(config.with_dynamic(DynamicConfig { broker, ..DynamicConfig::default() }).is_err());
}

#[test]
fn an_added_selector_changes_nothing_for_a_configuration_that_it_does_not_claim() {
    let settings = [(REPLICAS.name, "3")];
    let (config, warnings) = configured(&WITH_DUMMY, &settings).unwrap();
    assert_eq!(warnings, configured(&BUILT_IN, &settings).unwrap().1);
    assert!(!selected(&WITH_DUMMY, &config).replicates());
    assert!(configured(&WITH_DUMMY, &[(ROLES, "controller")]).is_err());
}
