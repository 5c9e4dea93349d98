//! Connections that the broker closes for its own reasons: those above `max.connections`, and those of a removed listener.
//!
//! The inter-broker listener accepts connections even at `max.connections`, and the least recently used
//! connections of the other listeners are closed to make room (KIP-402). The same happens when the limit is
//! lowered.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::io::Monotonic;
use thalweg_runtime::on_all_shards;

use super::{Connections, LOG_LIMITER, acceptor};
use crate::api::Client;
use crate::bounds::{ACCEPT_PAUSE, DRAIN_TIMEOUT};
use crate::security::ActiveListener;

/// When a connection last received something, and its id. The lowest is closed first.
type Rank = (Monotonic, u64);

/// Closes connections above the broker's limit. It runs on shard 0 until the shard stops.
pub(crate) async fn close_excess(connections: Rc<Connections>) {
    let excess = || connections.admission.excess(&connections.metadata.image().config);
    loop {
        let changed = connections.limits_changed.notified();
        let count = excess();
        if count == 0 || !close_least_recently_used(&connections, count).await {
            changed.await;
            continue;
        }
        // A closed connection leaves the count when its shard has dropped its task. The pause also bounds the scans.
        connections.io.sleep(ACCEPT_PAUSE).await;
    }
}

/// Closes up to `count` of the least recently used connections. Returns whether there were any.
async fn close_least_recently_used(connections: &Rc<Connections>, count: usize) -> bool {
    let protected = acceptor::protected(connections);
    let of_shard =
        move |there: Rc<Connections>| std::future::ready(lowest_ranks(&there, protected.as_ref(), count));
    let mut ranks = on_all_shards(connections, of_shard).await.concat();
    ranks.sort_unstable();
    let mut ids: Vec<u64> = ranks.into_iter().take(count).map(|(_, id)| id).collect();
    if ids.is_empty() {
        return false;
    }
    if LOG_LIMITER.due("excess connections".to_owned(), connections.io.now()).is_some() {
        tracing::warn!(
            "Closing the {} least recently used client connections to stay within max.connections",
            ids.len()
        );
    }
    ids.sort_unstable();
    let ids = Arc::new(ids);
    let close = move |there: Rc<Connections>| {
        abort(&there, |client| ids.binary_search(&client.connection_id).is_ok());
        std::future::ready(())
    };
    on_all_shards(connections, close).await;
    true
}

fn lowest_ranks(
    connections: &Connections,
    protected: Option<&Arc<ActiveListener>>,
    count: usize,
) -> Vec<Rank> {
    let served = connections.served.borrow();
    let clients = served.iter().map(|(_, served)| &served.client);
    let clients =
        clients.filter(|client| protected.is_none_or(|listener| !Arc::ptr_eq(listener, &client.listener)));
    let mut ranks: Vec<Rank> =
        clients.map(|client| (client.last_received.get(), client.connection_id)).collect();
    if ranks.len() > count {
        ranks.select_nth_unstable(count);
        ranks.truncate(count);
    }
    ranks
}

/// Closes the connections of removed listeners on all shards. Running requests get [`DRAIN_TIMEOUT`] to complete,
/// because one of them may be the request that removed the listener.
pub(crate) async fn close_removed(connections: &Rc<Connections>) {
    on_all_shards(connections, |there| async move {
        let is_removed = |client: &Client| client.listener.is_removed();
        for (_, served) in there.served.borrow().iter().filter(|(_, served)| is_removed(&served.client)) {
            served.client.gone.set();
        }
        let io = there.io.clone();
        let close = async move {
            there.io.sleep(DRAIN_TIMEOUT).await;
            abort(&there, is_removed);
        };
        io.spawn("removed listener", close).detach();
    })
    .await;
}

fn abort(connections: &Connections, is_chosen: impl Fn(&Client) -> bool) {
    let mut served = connections.served.borrow_mut();
    let keys: Vec<usize> =
        served.iter().filter(|(_, served)| is_chosen(&served.client)).map(|(key, _)| key).collect();
    let aborted: Vec<_> = keys.into_iter().map(|key| served.remove(key)).collect();
    drop(served);
    aborted.iter().for_each(|served| served.client.gone.set());
}
