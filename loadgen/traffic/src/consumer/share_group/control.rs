//! The share group's requests on the blocking control connection.

use std::net::SocketAddr;
use std::time::Duration;

use crate::cluster::{Cluster, ClusterError, refused};
use crate::wire::encode::CLIENT_ID;
use crate::wire::request::Resource;
use crate::wire::share::{self, Acceptance, FetchLimits, GroupOffset, Heartbeat, Sender, Status, TopicId};
use crate::wire::{self, error, group, response};

const OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);
/// The limits of the fetch before the run. Its wait gives a leader time to load its share partitions.
const FIRST_FETCH: FetchLimits = FetchLimits { max_wait_ms: 500, max_bytes: 1, max_records: 1 };

pub(super) fn unsupported(detail: &ClusterError) -> ClusterError {
    ClusterError::Topic(format!(
        "--share-group needs a broker with share groups enabled, such as Thalweg or Kafka 4.2 and later: {detail}"
    ))
}

/// Fails if the broker lacks one of the share group APIs.
pub fn check_support(cluster: &mut Cluster<'_>) -> Result<(), ClusterError> {
    let needed = [
        wire::SHARE_GROUP_HEARTBEAT,
        wire::SHARE_FETCH,
        wire::SHARE_ACKNOWLEDGE,
        wire::DESCRIBE_SHARE_GROUP_OFFSETS,
        wire::METADATA_WITH_IDS,
    ];
    cluster
        .check_versions(&needed)
        .map_err(|e| if matches!(e, ClusterError::Version { .. }) { unsupported(&e) } else { e })
}

/// Refuses a group that may be an application's, because every record that the run accepts is lost to it. Offsets do
/// not show who has advanced them, so an idle group is joined only if the user says that it `is_reused`.
pub fn check_unused(cluster: &mut Cluster<'_>, name: &str, is_reused: bool) -> Result<(), ClusterError> {
    if cluster.check_versions(&[wire::SHARE_GROUP_DESCRIBE, wire::LIST_GROUPS]).is_err() {
        return Ok(());
    }
    let reason = super::membership::with_retries(cluster, |cluster| {
        cluster.foreign_use_of_share_group(name, is_reused)
    })?;
    reason.map_or(Ok(()), |reason| Err(ClusterError::Topic(format!("group {name} {reason}"))))
}

pub(super) fn checked(what: &str, status: &Status) -> Result<(), ClusterError> {
    if status.code == error::NONE { Ok(()) } else { Err(refused(what.into(), status.code, &status.message)) }
}

impl Cluster<'_> {
    /// Returns the topic ids, in the order of `topics`.
    pub fn topic_ids(&mut self, topics: &[String]) -> Result<Vec<TopicId>, ClusterError> {
        let found = self.call_any_broker(|cluster, address| {
            cluster.call(address, wire::METADATA_WITH_IDS, |c| share::metadata(c, topics), share::topic_ids)
        })?;
        let id_of = |topic: &String| {
            let id = found.iter().find(|(name, id)| name == topic && *id != TopicId::default());
            id.map(|(_, id)| *id)
                .ok_or_else(|| refused(format!("topic {topic}"), error::UNKNOWN_TOPIC_ID, ""))
        };
        topics.iter().map(id_of).collect()
    }

    pub(super) fn set_group_config(
        &mut self,
        group: &str,
        key: &str,
        value: &str,
    ) -> Result<(), ClusterError> {
        let status = self.call_any_broker(|cluster, address| {
            let encode = |c| share::set_group_config(c, group, key, value);
            cluster.call(address, wire::INCREMENTAL_ALTER_CONFIGS, encode, share::altered_config)
        })?;
        checked(&format!("set {key} of group {group}"), &status)
    }

    pub(crate) fn group_coordinator(&mut self, group: &str) -> Result<SocketAddr, ClusterError> {
        let (code, host, port) = self.call_any_broker(|cluster, address| {
            let encode = |c| share::find_group_coordinator(c, group);
            cluster.call(address, wire::FIND_COORDINATOR, encode, response::find_coordinator)
        })?;
        checked(&format!("FindCoordinator of group {group}"), &Status { code, ..Status::default() })?;
        Ok(self.resolve(&format!("{host}:{port}"))?[0])
    }

    fn foreign_use_of_share_group(
        &mut self,
        name: &str,
        is_reused: bool,
    ) -> Result<Option<String>, ClusterError> {
        const FIX: &str = "use another --share-group";
        const REUSE: &str = "the run would take its records; use another --share-group, or add --reuse-share-group \
                             if no application needs them";
        let coordinator = self.group_coordinator(name)?;
        let (status, clients) = self.call(
            coordinator,
            wire::SHARE_GROUP_DESCRIBE,
            |c| share::describe(c, name),
            share::described,
        )?;
        if status.code == error::GROUP_ID_NOT_FOUND {
            let (_, listed) = self.call(coordinator, wire::LIST_GROUPS, group::list_groups, group::listed)?;
            if listed.iter().any(|other| other == name) {
                return Ok(Some(format!("is not a share group; {FIX}")));
            }
            // A group is configured before its first member joins. Not every user may read its settings.
            let settings = self.describe_configs(Resource::Group, name).unwrap_or_default();
            let own = settings.into_iter().find(|setting| setting.is_set_for_group && !is_reused);
            return Ok(own.map(|own| format!("is configured already ({}), and {REUSE}", own.name)));
        }
        checked(&format!("ShareGroupDescribe of group {name}"), &status)?;
        let foreign = clients.iter().find(|client| *client != CLIENT_ID);
        Ok(match foreign {
            Some(client) => Some(format!(
                "has a member with client id {client:?}, whose records the run would take; {FIX}"
            )),
            None if clients.is_empty() && !is_reused => Some(format!("exists already, and {REUSE}")),
            None => None,
        })
    }

    pub(super) fn share_heartbeat(
        &mut self,
        coordinator: SocketAddr,
        sender: Sender<'_>,
        topics: &[String],
    ) -> Result<Heartbeat, ClusterError> {
        let encode = |c| share::heartbeat(c, sender, topics);
        self.call(coordinator, wire::SHARE_GROUP_HEARTBEAT, encode, share::heartbeat_response)
    }

    pub(super) fn share_group_offsets(&mut self, group: &str) -> Result<Vec<GroupOffset>, ClusterError> {
        self.within(OFFSETS_TIMEOUT, |cluster| {
            let coordinator = cluster.group_coordinator(group)?;
            let encode = |c| share::describe_offsets(c, group);
            cluster.call(coordinator, wire::DESCRIBE_SHARE_GROUP_OFFSETS, encode, share::described_offsets)
        })
    }

    /// Opens a share session and closes it, which releases whatever it acquired.
    pub(super) fn share_fetch_once(
        &mut self,
        leader: SocketAddr,
        sender: Sender<'_>,
        partitions: &[Acceptance<'_>],
    ) -> Result<(), ClusterError> {
        let encode = |c| share::fetch(c, sender, FIRST_FETCH, partitions);
        let (status, code) = self.call(leader, wire::SHARE_FETCH, encode, |d| {
            let response = share::fetch_response(d)?;
            Ok((response.status, response.partitions.iter().map(|p| p.fetch_error).find(|code| *code != 0)))
        })?;
        checked("ShareFetch", &status)?;
        let close = |c| share::acknowledge(c, Sender { epoch: share::FINAL_EPOCH, ..sender }, &[]);
        self.call(leader, wire::SHARE_ACKNOWLEDGE, close, |d| share::acknowledge_response(d).map(drop))?;
        checked("ShareFetch", &Status { code: code.unwrap_or(error::NONE), ..Status::default() })
    }
}
