//! Enables and disables consumer groups (KIP-848) and share groups in the image as brokers join and leave,
//! and logs why. Runs on the controller shard.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use thalweg_metadata::{CONTROLLER_SHARD, OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use thalweg_node_store::StoreError;
use thalweg_runtime::call_on;

use super::member::ClusterMember;
use crate::bounds::GROUP_SUPPORT_RETRY_INTERVAL;
use crate::cluster::{Cluster, GroupSupport};
use crate::error::ClusterError;
use crate::node::path;

const GROUPS: &str = "Consumer groups with group.protocol=consumer and share groups";

/// The brokers' support for the new group types, or why it could not be read from ZooKeeper.
type SupportResult = Result<GroupSupport, String>;

/// Decides the features, before the listeners open, and keeps them current for as long as the shard runs.
pub(super) async fn start(member: &Rc<ClusterMember>) {
    let Some(cluster) = member.cluster.get().map(Rc::clone) else { return };
    let mut last = refresh(member, &cluster, None).await;
    let here = Rc::clone(member);
    let follow = async move {
        while let Some(finding) = last {
            match finding {
                Ok(_) => cluster.group_support_changed().await,
                Err(_) => here.io.sleep(GROUP_SUPPORT_RETRY_INTERVAL).await,
            }
            last = refresh(&here, &cluster, Some(&finding)).await;
        }
    };
    member.io.spawn("features", follow).detach();
}

/// Reads the brokers' support again, and updates the features. None once the session is closed.
async fn refresh(
    member: &ClusterMember,
    cluster: &Cluster,
    last: Option<&SupportResult>,
) -> Option<SupportResult> {
    let finding = match cluster.group_support().await {
        Err(ClusterError::Store(StoreError::Closed)) => return None,
        finding => finding.map_err(|error| error.to_string()),
    };
    member.metadata.allow_features(finding.as_ref().is_ok_and(GroupSupport::is_complete));
    if let Ok(support) = &finding {
        member.metadata.set_has_kafka_brokers(!support.is_complete());
        member.ensemble.has_group_records.store(support.has_records, Ordering::Relaxed);
    }
    let message = describe(&finding);
    match &finding {
        _ if last.is_some_and(|last| describe(last) == message) => {}
        Ok(support) if support.is_complete() => tracing::info!(event = "groups_allowed", "{message}"),
        Ok(support) if !support.has_records => tracing::info!(event = "groups_disabled", "{message}"),
        _ => tracing::error!(event = "groups_disabled", "{message}"),
    }
    Some(finding)
}

fn describe(finding: &SupportResult) -> String {
    match finding {
        Err(error) => {
            format!("{GROUPS} are disabled until the brokers' versions can be read from ZooKeeper: {error}")
        }
        Ok(GroupSupport { incapable, has_records, .. }) if !incapable.is_empty() => {
            let cause = format!(
                "{GROUPS} are disabled: brokers {incapable:?} run Kafka or an older Thalweg, and cannot read their records."
            );
            match has_records {
                false => format!("{cause} They are enabled when these brokers run this version."),
                true => format!(
                    "{cause} {OFFSETS_TOPIC} already has such records, and Kafka loses the committed offsets of each of its \
                     partitions that it leads. Stop these brokers now, and start them with this version. To go back to Kafka, \
                     first remove the records and then {} in ZooKeeper, as docs/zookeeper.md describes.",
                    path::GROUP_RECORDS
                ),
            }
        }
        Ok(GroupSupport { unknown, .. }) if !unknown.is_empty() => format!(
            "{GROUPS} are disabled: the stopped brokers {unknown:?} have replicas of {OFFSETS_TOPIC} or {SHARE_STATE_TOPIC}, and \
             may not be able to read their records. Start them with this version, or reassign those replicas."
        ),
        Ok(_) => {
            format!("{GROUPS} are allowed: every broker that could coordinate them can read their records")
        }
    }
}

/// Records in ZooKeeper that `__consumer_offsets` has records of the new group types, unless that is already
/// done. Callable on any shard.
pub(super) fn note_records(member: &Rc<ClusterMember>) {
    let is_known = &member.ensemble.has_group_records;
    if is_known.load(Ordering::Relaxed) || is_known.swap(true, Ordering::Relaxed) {
        return;
    }
    let here = Rc::clone(member);
    let note = async move {
        let note = |there: Rc<ClusterMember>| async move {
            there.cluster.get().inspect(|cluster| cluster.note_group_records());
        };
        // An error means that the broker is shutting down. The next coordinator loads the records and reports them.
        let _ended = call_on(&here, CONTROLLER_SHARD, note).await;
    };
    member.io.spawn("group records", note).detach();
}
