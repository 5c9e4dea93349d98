//! Keeps clients from waiting for a store that is known to be down. A request that waits also holds up the later ones of its
//! connection, such as Produce. Runs on the controller shard.

use std::future::pending;

use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_metadata::ChangeError;
use thalweg_runtime::first_of;

use super::member::ClusterMember;

/// The result of `work`, unless the store is down or goes down first. Work that has begun is completed in the background, as after
/// any timeout, so that no change is left half done.
pub(super) async fn unless_down<R: 'static>(
    member: &ClusterMember,
    work: impl Future<Output = R> + 'static,
) -> Result<R, ChangeError> {
    let (sender, receiver) = oneshot();
    let begin = async {
        member.io.spawn("client request", async move { sender.send(work.await) }).detach();
        receiver.await
    };
    abandon_if_down(member, begin).await?.map_err(|_dropped| ChangeError::Closing)
}

/// As [`unless_down`], for work that may be cancelled.
pub(super) async fn abandon_if_down<R>(
    member: &ClusterMember,
    work: impl Future<Output = R>,
) -> Result<R, ChangeError> {
    let down = async {
        match member.cluster.get() {
            Some(cluster) => cluster.session().state().until_down().await,
            None => pending().await,
        }
    };
    let mut result = None;
    first_of(down, async { result = Some(work.await) }).await;
    result.ok_or_else(|| {
        let store = member.ensemble.address.kind().name;
        ChangeError::Storage(format!("{store} is unavailable or full, and the broker's log says why"))
    })
}
