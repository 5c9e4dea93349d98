//! A cluster member's listeners under connection limits and stored settings. `tests/run secured` tests TLS with real files.

use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use thalweg_config::{describe_broker, resolve};
use thalweg_controller::testing::cluster;
use thalweg_controller::testing::node::{self, BrokerNode, path};
use thalweg_engine_core::reactor::Socket;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_metadata::{Alteration, ConfigEdit, ConfigResource, EditKind};

use super::rig::{Rig, run_on};
use crate::api::ConfigWriter;

const METADATA: (i16, i16) = (3, 1);
const SASL_HANDSHAKE: (i16, i16) = (17, 1);
const SASL_AUTHENTICATE: (i16, i16) = (36, 0);
const RESPONSE_BYTES_MAX: usize = 4096;

const BROKERS: u16 = 9092;
const CLIENTS: u16 = 9093;
const ONE: &str = "PLAINTEXT://127.0.0.1:9092";
const TWO: &str = "PLAINTEXT://127.0.0.1:9092,OUTER://127.0.0.1:9093";
const MAP: &str = "listener.security.protocol.map";
const OPEN: [(&str, &str); 2] = [("listeners", TWO), (MAP, "PLAINTEXT:PLAINTEXT,OUTER:PLAINTEXT")];
const JAAS: &str = "listener.name.outer.plain.sasl.jaas.config";
const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SECRET: (&str, &str) = ("password.encoder.secret", "secret");
/// The settings of a SASL listener without users.
const SASL: [(&str, &str); 3] = [
    ("listeners", TWO),
    (MAP, "PLAINTEXT:PLAINTEXT,OUTER:SASL_PLAINTEXT"),
    ("listener.name.outer.sasl.enabled.mechanisms", "PLAIN"),
];
const OLD_USERS: (&str, &str) =
    (JAAS, r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_al="old";"#);
const NODE: &str = "/config/brokers/1";

fn users(password: &str) -> String {
    format!(r#"{MODULE} user_al="{password}";"#)
}

fn encoded(secret: &str, password: &str) -> String {
    let config = resolve([(SECRET.0, secret)].into_iter().collect(), 1).unwrap().0;
    config.password_encoder.encode(password).unwrap()
}

fn config_node(settings: &[(&str, &str)]) -> String {
    let settings: std::collections::BTreeMap<_, _> = settings.iter().copied().collect();
    serde_json::json!({"version": 1, "config": settings}).to_string()
}

/// Runs `test` on a broker that starts with the dynamic settings `stored` in ZooKeeper.
fn run_stored(file: &[(&str, &str)], stored: &[(&str, &str)], test: impl AsyncFnOnce(Rig) + 'static) {
    let nodes = [("/config", ""), ("/config/brokers", ""), (NODE, &config_node(stored))];
    run_on(&SimWorld::new(SimOptions::new(1)), file, &nodes, test);
}

fn run(file: &[(&str, &str)], test: impl AsyncFnOnce(Rig) + 'static) {
    run_stored(file, &[], async |rig| {
        rig.send_metadata(1, &[]).await;
        test(rig).await;
    });
}

/// Sends a request and returns the response body, if any. `Peer` cannot be used here: it logs in on a thread,
/// which virtual time does not wait for.
async fn call(rig: &Rig, socket: &Socket, (key, version): (i16, i16), body: &[u8]) -> Option<BytesMut> {
    let request = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 6], body].concat();
    let exchange = async {
        socket.send_counting(vec![sized(&request).into()], false, |_| ()).await.ok()?;
        let mut response = BytesMut::with_capacity(RESPONSE_BYTES_MAX);
        while response.len() < 4 || response.len() < 4 + (&response[..]).get_u32() as usize {
            let (received, room) = (response.len(), RESPONSE_BYTES_MAX - response.len());
            (_, response) = socket.recv(response, room).await;
            (response.len() > received).then_some(())?;
        }
        Some(response.split_off(8))
    };
    rig.shard.io.timeout(Duration::from_secs(3), exchange).await.ok()?
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

impl Rig {
    async fn responds(&self, socket: &Socket) -> bool {
        call(self, socket, METADATA, &[0; 4]).await.is_some()
    }

    /// A connection that has received a response, after a login as `al` if there is a password.
    async fn served(&self, port: u16, password: Option<&str>) -> Option<Socket> {
        let socket = self.shard.io.connect(([127, 0, 0, 1], port).into()).await.ok()?;
        if let Some(password) = password {
            call(self, &socket, SASL_HANDSHAKE, b"\0\x05PLAIN").await?;
            call(self, &socket, SASL_AUTHENTICATE, &sized(format!("\0al\0{password}").as_bytes())).await?;
        }
        self.responds(&socket).await.then_some(socket)
    }

    async fn admits(&self, password: &str) -> bool {
        self.served(CLIENTS, Some(password)).await.is_some()
    }

    /// Alters the broker's settings. An empty value deletes the setting.
    async fn alter(&self, settings: &[(&str, &str)]) -> Result<(), String> {
        let edit = |(name, value): &(&str, &str)| ConfigEdit {
            name: (*name).to_owned(),
            kind: if value.is_empty() { EditKind::Delete } else { EditKind::Set },
            value: Some((*value).to_owned()),
        };
        let edits = settings.iter().map(edit).collect();
        let alteration = Alteration { resource: ConfigResource::Broker, edits, replaces: false };
        let altered =
            Rc::clone(&self.shard.listeners).alter_configs(None, vec![alteration], false).await.remove(0);
        altered.map_err(|error| error.to_string())
    }

    /// Stores settings as a tool does that writes to ZooKeeper directly.
    async fn store_directly(&self, settings: &[(&str, &str)]) {
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let cluster = cluster(&self.shard.lifecycle);
        cluster.alter_settings::<()>("brokers/1", |_| Ok(Some(settings.clone().collect()))).await.unwrap();
        self.pause(1).await;
    }

    async fn stored(&self) -> thalweg_controller::testing::Settings {
        cluster(&self.shard.lifecycle).settings("brokers/1").await.unwrap()
    }

    async fn registered(&self) -> String {
        self.pause(1).await;
        let data = self.zookeeper.tree.borrow().get(&path::broker(1)).map(|(data, _)| data.to_vec());
        data.map(|data| node::read::<BrokerNode>("", &data).unwrap().endpoints.join(",")).unwrap_or_default()
    }

    fn start_failure(&self) -> String {
        self.broker.outcome().unwrap_err().to_string()
    }
}

#[test]
fn a_listeners_connection_limit_is_enforced_and_can_be_altered_at_runtime() {
    const LIMIT: &str = "listener.name.outer.max.connections";
    run(&[OPEN[0], OPEN[1], (LIMIT, "1")], async |rig| {
        let _first = rig.served(CLIENTS, None).await.unwrap();
        assert!(rig.served(CLIENTS, None).await.is_none() && rig.served(BROKERS, None).await.is_some());
        rig.alter(&[(LIMIT, "2")]).await.unwrap();
        let _second = rig.served(CLIENTS, None).await.unwrap();
        assert!(rig.served(CLIENTS, None).await.is_none());
    });
}

#[test]
fn the_least_recently_used_client_is_evicted_for_a_broker_and_for_a_lower_limit() {
    run(&[OPEN[0], OPEN[1], ("max.connections", "3")], async |rig| {
        let mut peers = Vec::new();
        for _ in 0..3 {
            peers.push(rig.served(CLIENTS, None).await.unwrap());
            rig.pause(1).await;
        }
        assert!(rig.responds(&peers[0]).await);
        peers.push(rig.served(BROKERS, None).await.unwrap());
        let open = async || {
            let mut open = Vec::new();
            for peer in &peers {
                rig.pause(1).await;
                open.push(rig.responds(peer).await);
            }
            open
        };
        assert_eq!(open().await, [true, false, true, true]);
        assert!(rig.served(CLIENTS, None).await.is_none());
        rig.alter(&[("max.connections", "1")]).await.unwrap();
        assert_eq!(open().await, [false, false, false, true]);
    });
}

#[test]
fn the_only_listener_is_not_exempt_from_max_connections() {
    run(&[("max.connections", "1"), ("listener.name.plaintext.max.connections", "9")], async |rig| {
        let _first = rig.served(BROKERS, None).await.unwrap();
        assert!(rig.served(BROKERS, None).await.is_none());
    });
}

#[test]
fn a_listener_is_added_moved_and_removed_within_one_broker_epoch() {
    run(&[], async |rig| {
        let epoch = cluster(&rig.shard.lifecycle).broker_epoch();
        rig.alter(&OPEN).await.unwrap();
        let client = rig.served(CLIENTS, None).await.unwrap();
        assert_eq!(rig.registered().await, TWO);
        let moved = TWO.replace("9093", "9094");
        let advertised = moved.replace("127.0.0.1:9094", "outer.example:1");
        rig.alter(&[("listeners", &moved), ("advertised.listeners", &advertised)]).await.unwrap();
        assert_eq!(rig.registered().await, advertised);
        assert!(rig.served(CLIENTS, None).await.is_none() && rig.served(9094, None).await.is_some());
        assert!(rig.responds(&client).await);
        rig.alter(&[("listeners", ""), ("advertised.listeners", "")]).await.unwrap();
        assert!(!rig.responds(&client).await && rig.served(9094, None).await.is_none());
        assert_eq!(rig.registered().await, ONE);
        assert_eq!(cluster(&rig.shard.lifecycle).broker_epoch(), epoch);
    });
}

#[test]
fn a_change_that_cannot_be_applied_is_refused_and_not_stored() {
    run(&[SASL[0], SASL[1], SASL[2], OLD_USERS], async |rig| {
        let refusals: [(&[(&str, &str)], &str); 7] = [
            (&OPEN[1..], "Security protocol cannot be updated"),
            (&[("listeners", "OUTER://127.0.0.1:9093")], "inter.broker.listener.name"),
            (&[("advertised.listeners", "PLAINTEXT://a:1,OTHER://a:2")], "subset"),
            (&[("listeners", &TWO.replace("9093", "2181"))], "cannot listen"),
            (&[(JAAS, &users("new"))], "Password encoder secret not configured"),
            (&[(SASL[2].0, "OTHER")], "sasl.enabled.mechanisms"),
            (&[("listeners", TWO), (SASL[2].0, "PLAIN,SCRAM-SHA-256")], "existing listener OUTER"),
        ];
        for (settings, cause) in refusals {
            let refusal = rig.alter(settings).await.unwrap_err();
            assert!(refusal.contains(cause), "{refusal}");
        }
        assert!(rig.stored().await.is_empty() && rig.admits("old").await);
    });
}

#[test]
fn a_password_is_applied_at_once_stored_encoded_and_not_described() {
    run(&[SASL[0], SASL[1], SASL[2], OLD_USERS, SECRET], async |rig| {
        rig.alter(&[(JAAS, &users("hunter2")), SASL[2]]).await.unwrap();
        assert!(rig.admits("hunter2").await && !rig.admits("old").await);
        let stored = rig.stored().await.remove(JAAS).unwrap();
        assert!(!stored.contains("hunter2"));
        assert_eq!(rig.shard.config.password_encoder.decode(&stored).unwrap().0, users("hunter2"));
        let described = describe_broker(&rig.shard.metadata.image().config, 1);
        let value = |name: &str| described.iter().find(|key| key.name == name).unwrap().value.as_deref();
        assert_eq!((value(JAAS), value(SASL[2].0)), (None, Some("PLAIN")));
        // Send the password again with another change, as kafka-configs.sh does.
        rig.alter(&[(JAAS, &users("hunter2")), ("advertised.listeners", TWO)]).await.unwrap();
    });
}

#[test]
fn stored_settings_are_applied_at_the_start_and_encoded_with_the_new_secret() {
    let stored = encoded("before", &users("stored"));
    let file = [SECRET, ("password.encoder.old.secret", "before")];
    run_stored(&file, &[SASL[0], SASL[1], SASL[2], (JAAS, &stored)], async |rig| {
        assert_eq!(rig.registered().await, TWO);
        rig.send_metadata(1, &[]).await;
        assert!(rig.admits("stored").await);
        let new_secret_only = resolve([SECRET].into_iter().collect(), 1).unwrap().0.password_encoder;
        assert_eq!(new_secret_only.decode(&rig.stored().await[JAAS]).unwrap().0, users("stored"));
    });
}

#[test]
fn a_stored_security_setting_that_cannot_be_applied_stops_the_start() {
    let foreign = encoded("other", &users("stored"));
    for stored in [(JAAS, &*foreign), ("allow.everyone.if.no.acl.found", "false")] {
        let name = stored.0.to_owned();
        run_stored(&[SASL[0], SASL[1], SASL[2], OLD_USERS, SECRET], &[stored], async move |rig| {
            assert!(rig.start_failure().contains(&name));
            assert!(rig.registered().await.is_empty() && !rig.admits("old").await);
        });
    }
}

#[test]
fn stored_settings_that_stop_the_start_can_be_deleted_after_turning_them_off() {
    let file = [SASL[0], SASL[1], SASL[2], OLD_USERS, ("dynamic.listener.config.enable", "false")];
    run_stored(&file, &[(JAAS, &encoded("lost", &users("stored")))], async |rig| {
        rig.send_metadata(1, &[]).await;
        assert!(rig.admits("old").await);
        assert!(rig.alter(&[("advertised.listeners", TWO)]).await.is_err());
        rig.alter(&[(JAAS, "")]).await.unwrap();
        assert!(rig.stored().await.is_empty());
    });
}

#[test]
fn a_listener_refuses_new_connections_while_its_stored_settings_cannot_be_applied() {
    run(&[SASL[0], SASL[1], SASL[2], OLD_USERS, SECRET], async |rig| {
        let established = rig.served(CLIENTS, Some("old")).await.unwrap();
        rig.store_directly(&[(JAAS, &encoded("other", &users("new")))]).await;
        assert!(!rig.admits("old").await);
        assert!(rig.responds(&established).await && rig.served(BROKERS, None).await.is_some());
        rig.store_directly(&[]).await;
        assert!(rig.admits("old").await);
        rig.store_directly(&[(JAAS, &encoded(SECRET.1, &users("new")))]).await;
        assert!(rig.admits("new").await && !rig.admits("old").await);
    });
}
