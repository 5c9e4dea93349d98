//! Tests of cluster membership on a simulated network, with a ZooKeeper that loses connections and sessions.

mod features;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_config::{ClusterConfig, ConnectString, Protocol, resolve};
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_metadata::AdvertisedListener;
use thalweg_metadata::acl::{Entry, Operation, PatternKind, Permission, Resource, ResourceKind};
use thalweg_net::Connector;
use thalweg_node_store::{Credentials, Op};
use thalweg_security::Secret;
use thalweg_security::digest_md5::Login;
use thalweg_zookeeper::Access;
use thalweg_zookeeper::simulated::SimulatedZooKeeper;

use super::session_store::SessionStore;
use super::*;
use crate::error::ClusterError;
use crate::node;
use crate::node::{BrokerNode, ConfigNode, path};

const LIMIT: Duration = Duration::from_secs(600);

struct Rig {
    runner: SimRunner,
    server: Rc<SimulatedZooKeeper>,
}

impl Rig {
    fn new(seed: u64) -> Rig {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::varied(seed)), 2);
        let server = SimulatedZooKeeper::start(runner.io(1), "127.0.0.1:2181".parse().unwrap());
        Rig { runner, server }
    }

    fn run<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> T {
        self.runner.run(0, LIMIT, work).unwrap()
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        (0..2).for_each(|shard| self.runner.io(shard).shutdown());
    }
}

fn config() -> ClusterConfig {
    resolve([("zookeeper.connect", "127.0.0.1:2181/k")].into_iter().collect(), 1).unwrap().0.cluster
}

fn member(broker_id: Option<i32>, cluster_id: Option<&str>, left: Option<Credentials>) -> JoinOptions {
    JoinOptions {
        address: crate::address::StoreAddress::ZooKeeper(ConnectString::parse("127.0.0.1:2181/k").unwrap()),
        broker_id,
        reserved_broker_id_max: 1000,
        cluster_id: cluster_id.map(str::to_owned),
        proposed_cluster_id: "proposed".to_owned(),
        cluster_id_variable: None,
        login: None,
        connector: Arc::new(Connector::plain("PLAINTEXT")),
        store: SessionStore::Memory(Arc::new(left.into())),
    }
}

fn broker() -> BrokerNode {
    let endpoint = AdvertisedListener {
        listener: "PLAINTEXT".into(),
        protocol: Protocol::Plaintext,
        host: "127.0.0.1".into(),
        port: 9092,
    };
    BrokerNode::new(&[endpoint], None, 1)
}

/// The other broker would reach itself at that address. 192.0.2.0/24 is reserved for documentation, so no machine has it.
#[test]
fn a_broker_on_loopback_does_not_join_one_on_another_machine() {
    let rig = Rig::new(1);
    let io = rig.runner.io(0).clone();
    rig.run(async move {
        let (listener, protocol) = ("PLAINTEXT".into(), Protocol::Plaintext);
        let endpoint = AdvertisedListener { listener, protocol, host: "192.0.2.7".into(), port: 9092 };
        let remote = Cluster::join(&io, &config(), member(Some(3), None, None)).await.unwrap();
        remote.register(BrokerNode::new(&[endpoint], None, 1)).await;
        let check = async |is_on_loopback| {
            member(Some(4), None, None).check(&io, &config(), &[], is_on_loopback).await
        };
        assert!(matches!(check(true).await, Err(ClusterError::Loopback { other: 3, .. })));
        assert!(check(false).await.is_ok());
    });
}

#[test]
fn the_first_broker_sets_the_cluster_id_and_broker_ids_are_generated() {
    let rig = Rig::new(1);
    let io = rig.runner.io(0).clone();
    rig.run(async move {
        let first = Cluster::join(&io, &config(), member(Some(3), None, None)).await.unwrap();
        assert_eq!((first.cluster_id(), first.id(), first.broker_epoch()), ("proposed", 3, None));
        let second = Cluster::join(&io, &config(), member(None, Some("proposed"), None)).await.unwrap();
        let third = Cluster::join(&io, &config(), member(None, None, None)).await.unwrap();
        assert_eq!((second.id(), third.id()), (1001, 1002));
        let other = Cluster::join(&io, &config(), member(Some(4), Some("another"), None)).await;
        let message = other.err().unwrap().to_string();
        assert!(message.contains("another") && message.contains("proposed"), "{message}");
    });
}

/// Otherwise the first start would store ZooKeeper's cluster id, and the second start would be refused because of it.
#[test]
fn a_new_member_refuses_a_cluster_whose_id_differs_from_its_environment_variable() {
    let rig = Rig::new(1);
    let io = rig.runner.io(0).clone();
    rig.run(async move {
        let wanting = |broker_id, id: &str| JoinOptions {
            proposed_cluster_id: id.to_owned(),
            cluster_id_variable: Some("CLUSTER_ID"),
            ..member(Some(broker_id), None, None)
        };
        let first = Cluster::join(&io, &config(), wanting(1, "mine")).await.unwrap();
        assert_eq!(first.cluster_id(), "mine");
        assert!(Cluster::join(&io, &config(), wanting(2, "mine")).await.is_ok());
        let other = Cluster::join(&io, &config(), wanting(3, "other")).await;
        assert!(matches!(other, Err(ClusterError::UnwantedCluster { .. })));
    });
}

#[test]
fn a_member_writes_nothing_to_a_zookeeper_without_its_cluster() {
    let rig = Rig::new(1);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let stored = Arc::default();
        let member = JoinOptions {
            store: SessionStore::Memory(Arc::clone(&stored)),
            ..member(Some(3), Some("ours"), None)
        };
        assert!(matches!(
            member.check(&io, &config(), &[], false).await,
            Err(ClusterError::NoCluster { .. })
        ));
        assert!(matches!(Cluster::join(&io, &config(), member).await, Err(ClusterError::NoCluster { .. })));
        assert!(server.tree.borrow().children("/").is_empty() && stored.lock().unwrap().is_none());
    });
}

#[test]
fn a_running_member_does_not_use_a_zookeeper_that_comes_back_empty_until_its_data_is_restored() {
    let rig = Rig::new(1);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let cluster = Cluster::join(&io, &config(), member(Some(3), None, None)).await.unwrap();
        cluster.register(broker()).await;
        server.sessions().into_iter().for_each(|session| server.end_session(session));
        let backup = server.tree.take();
        // The broker must neither register nor treat missing nodes as deleted.
        assert!(io.timeout(Duration::from_secs(30), cluster.settings("brokers/3")).await.is_err());
        assert!(server.tree.borrow().children("/").is_empty() && cluster.broker_epoch().is_none());
        server.tree.replace(backup);
        io.sleep(Duration::from_secs(10)).await;
        assert!(cluster.broker_epoch().is_some());
    });
}

#[test]
fn an_id_or_an_address_is_refused_while_its_broker_runs_and_free_once_that_has_gone() {
    let rig = Rig::new(1);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let running = Cluster::join(&io, &config(), member(Some(3), None, None)).await.unwrap();
        running.register(broker()).await;
        let (epoch, own) = (running.broker_epoch(), running.zk.credentials());
        let check = async |id, port, left| {
            member(id, Some("proposed"), left)
                .check(&io, &config(), &[("127.0.0.1".to_owned(), port)], true)
                .await
        };
        assert!(matches!(check(Some(3), 1, None).await, Err(ClusterError::IdTaken { id: 3, .. })));
        assert!(matches!(check(Some(4), 9092, None).await, Err(ClusterError::AddressTaken { by: 3, .. })));
        assert!(check(Some(4), 1, None).await.is_ok() && check(Some(3), 9092, Some(own)).await.is_ok());
        let late = Cluster::join(&io, &config(), member(Some(4), None, None)).await.unwrap();
        assert!(matches!(late.check_addresses(&broker()).await, Err(ClusterError::AddressTaken { .. })));
        assert_eq!(running.broker_epoch(), epoch);
        let there = io.clone();
        let expire = async move {
            there.sleep(Duration::from_secs(18)).await;
            server.change(&[Op::delete("/k/brokers/ids/3")]);
        };
        io.spawn("expiry", expire).detach();
        assert!(check(None, 9092, None).await.is_ok());
    });
}

#[test]
fn a_broker_registers_again_with_a_higher_epoch_after_its_session_expires() {
    for seed in 0..20 {
        let rig = Rig::new(seed);
        let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
        rig.run(async move {
            let cluster = Cluster::join(&io, &config(), member(Some(3), None, None)).await.unwrap();
            server.loss.set(0.05);
            cluster.register(broker()).await;
            let first = cluster.broker_epoch().unwrap();
            let epoch = || server.tree.borrow().get("/k/brokers/ids/3").map(|(_, stat)| stat.czxid);
            assert_eq!(epoch(), Some(first));
            let session = server.tree.borrow().get("/k/brokers/ids/3").unwrap().1.owner;
            server.end_session(session);
            server.disconnect();
            while epoch().is_none() || cluster.broker_epoch() != epoch() {
                io.sleep(Duration::from_millis(50)).await;
            }
            assert!(cluster.broker_epoch().unwrap() > first);
        });
    }
}

#[test]
fn a_log_directory_that_hangs_does_not_keep_a_broker_from_registering_again() {
    let rig = Rig::new(1);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let frozen = JoinOptions { store: SessionStore::Frozen, ..member(Some(3), None, None) };
        let cluster = Cluster::join(&io, &config(), frozen).await.unwrap();
        cluster.register(broker()).await;
        let first = cluster.broker_epoch();
        let session = server.tree.borrow().get("/k/brokers/ids/3").unwrap().1.owner;
        server.end_session(session);
        server.disconnect();
        io.sleep(Duration::from_secs(30)).await;
        assert!(cluster.broker_epoch() > first);
    });
}

/// A Kafka broker would exit with `NodeExists` until the old session has expired.
#[test]
fn a_killed_broker_registers_again_at_once_but_another_broker_with_its_id_waits() {
    let rig = Rig::new(4);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        // A killed broker leaves an unused session behind.
        let options = thalweg_zookeeper::Options {
            servers: ConnectString::parse("127.0.0.1:2181/k").unwrap(),
            session_timeout: Duration::from_secs(60),
            tls: None,
            login: None,
            access: |_| Access::Everybody,
            in_flight_max: 10,
            resume: None,
        };
        let killed = thalweg_zookeeper::ZooKeeper::start(&io, options);
        killed.ensure_chroot().await.unwrap();
        killed.ensure(&[path::BROKERS]).await.unwrap();
        killed.create(Op::ephemeral(path::broker(3), "")).await.unwrap();
        killed.create(Op::ephemeral(path::broker(5), "")).await.unwrap();
        let left = killed.credentials();
        drop(killed);
        let duplicate = Cluster::join(&io, &config(), member(Some(5), None, None)).await.unwrap();
        assert!(io.timeout(Duration::from_secs(20), duplicate.register(broker())).await.is_err());
        let started = io.now();
        let heir = Cluster::join(&io, &config(), member(Some(3), None, Some(left))).await.unwrap();
        heir.register(broker()).await;
        assert!(io.now().since(started) < Duration::from_secs(20));
        duplicate.register(broker()).await;
        heir.leave().await;
        assert!(server.tree.borrow().get("/k/brokers/ids/3").is_none());
        assert!(server.tree.borrow().get("/k/brokers/ids/5").is_some());
    });
}

#[test]
fn changed_settings_reach_every_broker() {
    let rig = Rig::new(5);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let one = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
        let two = Cluster::join(&io, &config(), member(Some(2), None, None)).await.unwrap();
        server.change(&[Op::create("/k/brokers/topics/t", "")]);
        assert!(one.settings("topics/t").await.unwrap().is_empty());
        for value in ["5", "6"] {
            one.edit_settings("topics/t", &[("retention.ms".to_owned(), Some(value.to_owned()))])
                .await
                .unwrap();
            two.some_changed_settings().await;
            assert_eq!(two.next_changed_settings().as_deref(), Some("topics/t"));
            assert_eq!(two.settings("topics/t").await.unwrap()["retention.ms"], value);
        }
        let stored = server.tree.borrow().get("/k/config/topics/t").unwrap().0.to_vec();
        assert_eq!(node::read::<ConfigNode>("", &stored).unwrap().version, 1);
    });
}

#[test]
fn concurrent_edits_of_one_entity_are_all_kept() {
    for seed in 0..5 {
        let rig = Rig::new(seed);
        let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
        rig.run(async move {
            let one = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
            let two = Cluster::join(&io, &config(), member(Some(2), None, None)).await.unwrap();
            server.loss.set(0.02);
            let edits = (0..20).map(|key| {
                let (cluster, edit) =
                    (if key % 2 == 0 { &one } else { &two }, (key.to_string(), Some(String::new())));
                async move { cluster.edit_settings("users/u/clients/c", &[edit]).await.unwrap() }
            });
            thalweg_runtime::join_all(edits.collect()).await;
            assert_eq!(one.settings("users/u/clients/c").await.unwrap().len(), 20);
        });
    }
}

#[test]
fn notifications_that_were_already_read_are_removed_when_they_expire() {
    let rig = Rig::new(5);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    let world = rig.runner.world().clone();
    rig.run(async move {
        let cluster = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
        let notices_after_an_edit = async || {
            cluster.edit_settings("clients/c", &[]).await.unwrap();
            cluster.read_changed_settings().await.unwrap();
            server.tree.borrow().children("/k/config/changes").len()
        };
        assert_eq!((notices_after_an_edit().await, notices_after_an_edit().await), (1, 2));
        world.step_wall_clock(16 * 60_000);
        assert_eq!(notices_after_an_edit().await, 1);
    });
}

#[test]
fn a_change_whose_notification_was_removed_during_a_lost_session_is_found() {
    let rig = Rig::new(5);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let cluster = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
        server.sessions().into_iter().for_each(|session| server.end_session(session));
        server.change(&[Op::create("/k/config/topics/t", "")]);
        cluster.some_changed_settings().await;
        assert!(std::iter::from_fn(|| cluster.next_changed_settings()).eq([GROUPS, "topics/t"]));
    });
}

#[test]
fn the_controller_resigns_when_its_node_is_replaced_or_names_another_broker() {
    let other = &br#"{"version":1,"brokerid":7,"timestamp":"1"}"#[..];
    let replaced = vec![Op::delete("/k/controller"), Op::create("/k/controller", other)];
    for change in [replaced, vec![Op::delete("/k/controller")], vec![Op::set("/k/controller", other, -1)]] {
        let rig = Rig::new(6);
        let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
        rig.run(async move {
            let cluster = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
            cluster.register(broker()).await;
            io.sleep(Duration::from_secs(5)).await;
            assert!(cluster.active().is_some());
            server.change(&change);
            io.sleep(Duration::from_secs(5)).await;
            // If `/controller` ends up vacant, the broker is elected again in a new epoch.
            let expected = if change.len() == 2 { (false, Some(1)) } else { (true, Some(2)) };
            assert_eq!((cluster.active().is_some(), cluster.connection_state().controller_epoch), expected);
        });
    }
}

#[test]
fn changed_acls_reach_every_broker_and_none_is_lost() {
    let rig = Rig::new(8);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let one = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
        let two = Cluster::join(&io, &config(), member(Some(2), None, None)).await.unwrap();
        one.ensure_acl_nodes().await.unwrap();
        two.some_changed_acls().await;
        assert_eq!(two.changed_acls().await.unwrap(), ChangedAcls::All);
        let resource = |pattern| Resource { kind: ResourceKind::Topic, pattern, name: "t".to_owned() };
        let entry = |user: i32| Entry {
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        for pattern in PatternKind::ALL {
            let resource = resource(*pattern);
            let (of_one, of_two) = (resource.clone(), resource.clone());
            let adding = io.spawn("add", {
                let one = Rc::clone(&one);
                async move {
                    for user in 0..10 {
                        one.alter_acls(&of_one, |now| now.extend([entry(user)])).await.unwrap();
                    }
                }
            });
            for user in 10..20 {
                two.alter_acls(&of_two, |now| now.extend([entry(user)])).await.unwrap();
            }
            adding.await;
            two.some_changed_acls().await;
            assert_eq!(two.changed_acls().await.unwrap(), ChangedAcls::These([resource.clone()].into()));
            assert!(two.acls(&resource).await.unwrap().into_iter().eq({
                let mut all: Vec<_> = (0..20).map(entry).collect();
                all.sort();
                all
            }));
        }
        assert_eq!(one.resources_with_acls().await.unwrap().len(), 2);
        one.alter_acls(&resource(PatternKind::Literal), |now| now.clear()).await.unwrap();
        assert!(server.tree.borrow().get("/k/kafka-acl/Topic/t").is_none());
        assert!(two.acls(&resource(PatternKind::Literal)).await.unwrap().is_empty());
    });
}

/// A broker failed between a change and its notification. The repeated command found nothing to do, so the other brokers
/// went on enforcing the revoked ACL, or accepting the removed token.
#[test]
fn a_change_of_acls_or_tokens_and_its_notification_are_one_transaction() {
    let rig = Rig::new(8);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let one = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
        one.ensure_acl_nodes().await.unwrap();
        one.ensure_token_nodes().await.unwrap();
        let zxid = || server.tree.borrow().zxid;
        let count = |folder: &str| server.tree.borrow().children(folder).len();
        let resource =
            Resource { kind: ResourceKind::Group, pattern: PatternKind::Literal, name: "g".into() };
        let (operation, permission) = (Operation::Read, Permission::Allow);
        let entry = Entry { principal: "User:a".into(), host: "*".into(), operation, permission };
        let before = zxid();
        one.alter_acls(&resource, |now| now.extend([entry.clone()])).await.unwrap();
        one.alter_acls(&resource, |now| now.clear()).await.unwrap();
        assert_eq!((zxid() - before, count("/k/kafka-acl-changes")), (2, 2));

        server.change(&[Op::create(format!("/k{TOKENS}/t"), "")]);
        let before = zxid();
        one.remove_token("t").await.unwrap();
        assert_eq!((zxid() - before, count("/k/delegation_token/token_changes")), (1, 1));

        // Kafka stores the ACLs of the group `g/h` there.
        one.alter_acls(&resource, |now| now.extend([entry.clone()])).await.unwrap();
        server.change(&[Op::create("/k/kafka-acl/Group/g/h", "")]);
        one.alter_acls(&resource, |now| now.clear()).await.unwrap();
        assert!(one.acls(&resource).await.unwrap().is_empty());
    });
}

#[test]
fn an_unreadable_acl_node_denies_everything_until_it_is_repaired() {
    let rig = Rig::new(9);
    let io = rig.runner.io(0).clone();
    rig.run(async move {
        let one = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
        one.ensure_acl_nodes().await.unwrap();
        one.changed_acls().await.unwrap();
        let resource = Resource { kind: ResourceKind::Topic, pattern: PatternKind::Literal, name: "t".to_owned() };
        let node = "/kafka-acl/Topic/t";
        one.zk.create(Op::create(node, r#"{"version":1,"acls":[{"principal":"#)).await.unwrap();
        let enforced = one.enforced_acls(&resource).await.unwrap();
        let rules: Vec<_> = enforced.iter().map(|it| (&*it.principal, &*it.host, it.operation, it.permission)).collect();
        assert_eq!(rules, [("User:*", "*", Operation::All, Permission::Deny)]);
        assert!(matches!(one.require_readable_acls(), Err(ClusterError::UnreadableAcls { path, .. }) if path == node));

        one.some_changed_acls().await;
        one.zk.set(node, br#"{"version":1,"acls":[]}"#, 0).await.unwrap();
        one.some_changed_acls().await;
        assert_eq!(one.changed_acls().await.unwrap(), ChangedAcls::These([resource.clone()].into()));
        assert!(one.enforced_acls(&resource).await.unwrap().is_empty() && one.require_readable_acls().is_ok());

        one.zk.create(Op::create("/kafka-acl-changes/acl_changes_0000000007", "?")).await.unwrap();
        assert_eq!(one.changed_acls().await.unwrap(), ChangedAcls::All);
    });
}

#[test]
fn the_controller_is_known_while_there_is_one() {
    let rig = Rig::new(6);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let cluster = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
        let known = async |wanted| {
            while cluster.controller() != wanted {
                io.sleep(Duration::from_millis(10)).await;
            }
        };
        known(None).await;
        let elected = br#"{"version":1,"brokerid":7,"timestamp":"1"}"#;
        server.change(&[Op::create("/k/controller", &elected[..])]);
        known(Some(7)).await;
        server.change(&[Op::delete("/k/controller")]);
        known(None).await;
    });
}

#[test]
fn zookeeper_set_acl_requires_authentication_and_protects_the_nodes() {
    let rig = Rig::new(5);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let login =
            |password: &str| Some(Login { user: "kafka".to_owned(), password: Secret(password.to_owned()) });
        let protecting = ClusterConfig { sets_acls: true, ..config() };
        server.login.replace(login("right"));
        for (login, reason) in
            [(None, "zookeeper.set.acl=true"), (login("wrong"), "refuses this broker's login")]
        {
            let refused =
                Cluster::join(&io, &protecting, JoinOptions { login, ..member(Some(3), None, None) }).await;
            let refused = refused.err().unwrap().to_string();
            assert!(refused.contains(reason) && !refused.contains("wrong"), "{refused}");
        }
        let member = JoinOptions { login: login("right"), ..member(Some(3), None, None) };
        let cluster = Cluster::join(&io, &protecting, member).await.unwrap();
        cluster.register(broker()).await;
        let access = server.access.borrow();
        for (path, expected) in [
            ("/k", Access::CreatorAndReaders),
            ("/k/consumers", Access::Everybody),
            ("/k/brokers/ids/3", Access::CreatorAndReaders),
            ("/k/config/topics", Access::CreatorAndReaders),
            ("/k/config/users", Access::Creator),
            ("/k/config/brokers", Access::Creator),
        ] {
            assert_eq!(access.get(path), Some(&expected), "{path}");
        }
    });
}

#[test]
fn a_groups_settings_reach_other_brokers_by_a_notification_that_kafka_skips_and_leave_no_node_behind() {
    let rig = Rig::new(1);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let writer = Cluster::join(&io, &config(), member(Some(1), None, None)).await.unwrap();
        let reader = Cluster::join(&io, &config(), member(Some(2), None, None)).await.unwrap();
        for value in [Some("earliest".to_owned()), None] {
            reader.read_changed_settings().await.unwrap();
            while reader.next_changed_settings().is_some() {}
            let key = "share.auto.offset.reset";
            writer.edit_settings("groups/g", &[(key.to_owned(), value.clone())]).await.unwrap();
            reader.some_changed_settings().await;
            assert_eq!(reader.next_changed_settings().as_deref(), Some("groups/g"));
            assert_eq!(reader.settings("groups/g").await.unwrap().remove(key), value);
        }
        let tree = server.tree.borrow();
        assert!(tree.children("/k/config/groups").is_empty());
        let (notification, _) = tree.get("/k/config/changes/config_change_0000000000").unwrap();
        assert!(serde_json::from_slice::<serde_json::Value>(notification).is_err());
    });
}

#[test]
fn the_cordon_flag_is_in_the_first_registration_and_is_cleared_without_a_new_broker_epoch() {
    let rig = Rig::new(1);
    let (io, server) = (rig.runner.io(0).clone(), Rc::clone(&rig.server));
    rig.run(async move {
        let cluster = Cluster::join(&io, &config(), member(Some(3), None, None)).await.unwrap();
        let registered = || {
            let tree = server.tree.borrow();
            let (data, stat) = tree.get("/k/brokers/ids/3").unwrap();
            (node::read::<BrokerNode>("", data).unwrap().thalweg_cordoned, stat.czxid)
        };
        cluster.set_cordoned(true);
        cluster.register(broker()).await;
        let epoch = cluster.broker_epoch().unwrap();
        assert_eq!(registered(), (true, epoch));
        cluster.set_cordoned(false);
        io.sleep(Duration::from_secs(5)).await;
        assert_eq!(registered(), (false, epoch));
    });
}
