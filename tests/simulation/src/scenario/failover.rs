//! The controller loses power after each write of an admin operation in turn, before it gets the store's response.
//!
//! The operator repeats the request. The cluster must then converge twice: without the failed broker, and with it.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_controller::testing::Op;
use thalweg_controller::testing::node::path;

use super::Stage;
use crate::check;
use crate::client::{Client, Reply, Resource};
use crate::cluster::Cluster;
use crate::history::Partition;
use crate::workload::{create_topic, eventually, wait_for_metadata};

/// The settings of the brokers.
pub const SETTINGS: [(&str, &str); 3] = [
    ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("auto.leader.rebalance.enable", "false"),
];

const TOPIC: &str = "t";
const TOPIC_SETTINGS: [(&str, &str); 2] = [("retention.ms", "-1"), ("min.insync.replicas", "1")];
const ALTERED: (&str, &str) = ("segment.ms", "123456789");

/// An operation that has not written again for this long has ended.
const QUIET_MS: u64 = 1_500;

/// A broker that never starts, so that a reassignment to it lasts.
const ABSENT_BROKER: i32 = 9;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    CreateTopic,
    AddPartitions,
    DeleteTopic,
    /// One of the replicas is down, so the controller also records the deletion for it.
    DeleteTopicWithoutBroker,
    Reassign,
    CancelReassignment,
    Elect,
    AlterSetting,
    CreateAcl,
    DeleteAcl,
}

/// The controller, which fails, and the other two brokers.
type Brokers = [i32; 3];

pub async fn a_topic_is_created_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::CreateTopic, 3).await;
}

pub async fn partitions_are_added_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::AddPartitions, 2).await;
}

pub async fn a_topic_is_deleted_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::DeleteTopic, 3).await;
}

pub async fn a_topic_is_deleted_without_a_broker_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::DeleteTopicWithoutBroker, 4).await;
}

pub async fn a_reassignment_ends_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::Reassign, 3).await;
}

pub async fn a_reassignment_is_cancelled_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::CancelReassignment, 2).await;
}

pub async fn a_leader_is_elected_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::Elect, 1).await;
}

pub async fn a_setting_is_altered_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::AlterSetting, 1).await;
}

pub async fn an_acl_is_created_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::CreateAcl, 1).await;
}

pub async fn an_acl_is_deleted_whenever_the_controller_fails(stage: Stage) {
    fail_after_each_write(stage, Operation::DeleteAcl, 1).await;
}

/// Every round uses the same topic name. The last is the first in which the operation ends before the chosen write.
async fn fail_after_each_write(mut stage: Stage, operation: Operation, writes_min: usize) {
    let cluster = Rc::clone(&stage.cluster);
    for write in 1.. {
        let controller = cluster.nodes().controller().expect("a controller");
        let brokers = [controller, controller % 3 + 1, (controller + 1) % 3 + 1];
        operation.prepare(&mut stage, brokers).await;
        tracing::warn!("{operation:?}: broker {controller} fails after write {write}");
        cluster.cut_power_after_writes(controller, write);
        let _unknown = operation.request(&mut stage.client, brokers, controller).await;
        let has_failed = cluster.within_ms(QUIET_MS, || !cluster.is_running(controller)).await;
        cluster.tripwire.take();
        let repeat = async |client: &mut Client| operation.request(client, brokers, brokers[1]).await;
        eventually(&mut stage.client, &format!("{operation:?} after write {write}"), repeat).await;
        operation.verify(&mut stage, brokers).await;
        check::no_leftover_logs(&cluster).await;
        cluster.brokers().for_each(|id| cluster.start(id));
        check::settle(&cluster).await;
        check::no_leftover_logs(&cluster).await;
        assert_eq!(stage.strays(), [], "{operation:?} after write {write} leaves logs on disk");
        stage.delete_topic(TOPIC).await;
        if !has_failed {
            return assert!(write > writes_min, "{operation:?} has only {} writes", write - 1);
        }
    }
}

fn partition(index: i32) -> Partition {
    Partition { topic: TOPIC.to_owned(), partition: index }
}

/// The controller leads the first partition.
fn on_all([controller, first, second]: Brokers) -> [Vec<i32>; 2] {
    [vec![controller, first, second], vec![first, second, controller]]
}

async fn wait_until(cluster: &Cluster, what: &str, condition: impl FnMut() -> bool) {
    assert!(cluster.within_ms(30_000, condition).await, "this does not happen: {what}");
}

impl Operation {
    async fn prepare(self, stage: &mut Stage, brokers: Brokers) {
        let ([_, first, second], cluster) = (brokers, Rc::clone(&stage.cluster));
        let assignments = match self {
            Operation::CreateTopic => return,
            Operation::Reassign | Operation::CancelReassignment => vec![vec![first]],
            _ => on_all(brokers).to_vec(),
        };
        for partition in create_topic(&cluster, TOPIC, &assignments, &TOPIC_SETTINGS).await {
            stage.write(&partition).await;
        }
        match self {
            Operation::DeleteTopic => cluster.history.borrow_mut().partitions.clear(),
            Operation::DeleteTopicWithoutBroker => {
                cluster.history.borrow_mut().partitions.clear();
                cluster.stop(second).await;
            }
            Operation::CancelReassignment => {
                let entry =
                    format!(r#"{{"topic":"{TOPIC}","partition":0,"replicas":[{second},{ABSENT_BROKER}]}}"#);
                let plan = format!(r#"{{"version":1,"partitions":[{entry}]}}"#);
                cluster.nodes().change(&[Op::create(path::REASSIGN_PARTITIONS, plan)]);
                let has_joined =
                    || cluster.observer.state(&partition(0)).is_some_and(|state| state.isr.len() == 2);
                wait_until(&cluster, "the added replica joins the ISR", has_joined).await;
            }
            Operation::Elect => {
                let reordered = [second, first, brokers[0]];
                stage.client.reassign(&partition(1), Some(&reordered)).await.expect("a reassignment");
            }
            Operation::CreateAcl => stage.client.delete_acls(first, TOPIC).await.expect("no ACL"),
            Operation::DeleteAcl => stage.client.create_acl(first, TOPIC).await.expect("an ACL"),
            _ => {}
        }
        cluster.sleep_ms(300).await;
    }

    /// Sends the request, to `broker` if any broker takes it. Succeeds also if an earlier one has taken effect.
    async fn request(self, client: &mut Client, brokers: Brokers, broker: i32) -> Reply<()> {
        let (reply, is_done) = match self {
            Operation::CreateTopic => (
                client.create_topic(TOPIC, &on_all(brokers), &TOPIC_SETTINGS).await,
                ResponseError::TopicAlreadyExists,
            ),
            Operation::AddPartitions => {
                (client.add_partitions(TOPIC, 4, &on_all(brokers)).await, ResponseError::InvalidPartitions)
            }
            Operation::DeleteTopic | Operation::DeleteTopicWithoutBroker => {
                (client.delete_topic(TOPIC).await, ResponseError::UnknownTopicOrPartition)
            }
            Operation::CancelReassignment => {
                (client.reassign(&partition(0), None).await, ResponseError::NoReassignmentInProgress)
            }
            Operation::Reassign => return client.reassign(&partition(0), Some(&brokers[2..])).await,
            Operation::Elect => return client.elect_preferred_leaders().await,
            Operation::AlterSetting => {
                return client.alter_setting(broker, Resource::Topic(TOPIC), ALTERED.0, ALTERED.1).await;
            }
            Operation::CreateAcl => return client.create_acl(broker, TOPIC).await,
            Operation::DeleteAcl => return client.delete_acls(broker, TOPIC).await,
        };
        if reply == Err(is_done) { Ok(()) } else { reply }
    }

    /// Checks the operation's effect, and that every partition takes records, while the failed broker is still down.
    async fn verify(self, stage: &mut Stage, [_, first, second]: Brokers) {
        let cluster = Rc::clone(&stage.cluster);
        let assignments = || cluster.observer.assignments(TOPIC);
        match self {
            Operation::CreateTopic => wait_for_metadata(&mut stage.client, TOPIC).await,
            Operation::AddPartitions => assert_eq!(assignments().map(|(all, _)| all.len()), Some(4)),
            Operation::DeleteTopic | Operation::DeleteTopicWithoutBroker => {
                wait_until(&cluster, "the deletion ends", || assignments().is_none()).await;
                create_topic(&cluster, TOPIC, &on_all([first, second, 6 - first - second]), &TOPIC_SETTINGS)
                    .await;
            }
            Operation::Reassign | Operation::CancelReassignment => {
                let target = vec![if self == Operation::Reassign { second } else { first }];
                let has_ended =
                    || assignments().is_some_and(|(all, is_moving)| !is_moving && all[&0] == target);
                wait_until(&cluster, "the reassignment ends", has_ended).await;
            }
            Operation::Elect => stage.wait_for_leader(&partition(1), second).await,
            Operation::AlterSetting | Operation::CreateAcl | Operation::DeleteAcl => {
                for broker in [first, second] {
                    let is_applied = async |client: &mut Client| match self.is_applied(client, broker).await?
                    {
                        true => Ok(()),
                        false => Err(ResponseError::RequestTimedOut),
                    };
                    eventually(&mut stage.client, &format!("{self:?} at broker {broker}"), is_applied).await;
                }
            }
        }
        for index in assignments().expect("the topic").0.into_keys() {
            cluster.history.borrow_mut().partitions.entry(partition(index)).or_default();
            stage.write(&partition(index)).await;
        }
    }

    async fn is_applied(self, client: &mut Client, broker: i32) -> Reply<bool> {
        Ok(match self {
            Operation::AlterSetting => {
                client.setting(broker, Resource::Topic(TOPIC), ALTERED.0).await?.as_deref() == Some(ALTERED.1)
            }
            _ => client.has_acl(broker, TOPIC).await? == (self == Operation::CreateAcl),
        })
    }
}
