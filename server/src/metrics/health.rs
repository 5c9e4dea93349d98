//! Whether a broker is well, in one line for each thing that is not.

use super::view::View;

/// Why a cluster member is not ready. A restart fixes none of these, so they fail `/readyz` and not `/healthz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("ZooKeeper has been unreachable for longer than zookeeper.session.timeout.ms")]
    NoSession,
    #[error("it is not registered in ZooKeeper")]
    Unregistered,
    #[error("the cluster has no active controller")]
    NoController,
    #[error(
        "the active controller has not reached it. Check advertised.listeners, the security settings of the inter-broker \
         listener, and the controller's log"
    )]
    Unreached,
    #[error("the controller has not sent the metadata of all topics yet")]
    PartialMetadata,
    #[error("the controller has not told it which partitions to lead and follow yet")]
    NoRoles,
}

/// What is wrong; nothing while the broker starts or stops.
pub(super) fn complaints(view: &View<'_>) -> Vec<String> {
    if !view.is_serving {
        return Vec::new();
    }
    let overdue = view.responses.iter().enumerate().filter(|(_, answer)| answer.is_overdue);
    let stuck = overdue.map(|(shard, _)| format!("shard {shard} does not answer"));
    let directories = view.directories();
    let failed = directories.iter().filter_map(|(path, directory)| {
        Some(format!("log directory {} takes no records: {}", path.display(), directory.failure?))
    });
    stuck.chain(failed).collect()
}
