//! The current leader of each partition, shared by all workers of a run.
//!
//! A thread of its own fetches metadata, and only on request: a run in which nothing fails sends none, and a
//! worker never blocks on it.

use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::access::Access;
use crate::cluster::{Cluster, Placed, update_leaders};

/// The minimum time between two Metadata requests, and the backoff before a client retries.
const BACKOFF: Duration = Duration::from_millis(50);
/// After this timeout, metadata is requested from another broker.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Leaders {
    table: Arc<Mutex<Table>>,
    /// The thread ends when this is dropped.
    requests: SyncSender<()>,
    bootstrap: String,
    access: Arc<Access>,
}

#[derive(Debug)]
struct Table {
    /// The leader for each partition index of the run.
    leaders: Vec<Option<SocketAddr>>,
    has_peers: bool,
    /// Whether any broker responded to the latest metadata refresh.
    is_reachable: bool,
    refreshes: u64,
}

fn locked(table: &Mutex<Table>) -> MutexGuard<'_, Table> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Leaders {
    pub fn start(cluster: &Cluster<'_>, topics: &[String], placed: &[Placed]) -> io::Result<Self> {
        let leaders = placed.iter().map(|p| Some(p.leader)).collect();
        let table = Table { leaders, has_peers: cluster.has_peers(), is_reachable: true, refreshes: 0 };
        let table = Arc::new(Mutex::new(table));
        let (requests, requested) = sync_channel(1);
        let (bootstrap, access) = (cluster.bootstrap().to_string(), cluster.access().clone());
        let refresher = Refresher {
            cluster: Cluster::new(&bootstrap, None, access.clone()).with_timeout(METADATA_TIMEOUT),
            topics: topics.to_vec(),
            placed: placed.to_vec(),
            table: table.clone(),
        };
        thread::Builder::new().name("metadata".into()).spawn(move || refresher.serve(&requested))?;
        Ok(Self { table, requests, bootstrap, access })
    }

    /// The leader of each of `partitions`; `None` during an election.
    pub fn of(&self, partitions: &[u32]) -> Vec<Option<SocketAddr>> {
        let table = locked(&self.table);
        partitions.iter().map(|index| table.leaders[*index as usize]).collect()
    }

    /// All partitions of the run, with their latest known leaders.
    pub fn locate(&self, placed: &[Placed]) -> Vec<Placed> {
        let mut placed = placed.to_vec();
        update_leaders(&mut placed, &locked(&self.table).leaders);
        placed
    }

    /// Whether there is, or was, another broker that could take over.
    pub fn has_peers(&self) -> bool {
        locked(&self.table).has_peers
    }

    pub fn is_reachable(&self) -> bool {
        locked(&self.table).is_reachable
    }

    /// Requests fresh metadata and waits for it, for at least the backoff and at most one request's timeout.
    pub async fn refresh(&self) {
        let (before, deadline) = (locked(&self.table).refreshes, Instant::now() + METADATA_TIMEOUT);
        let _already_requested = self.requests.try_send(());
        tokio::time::sleep(BACKOFF).await;
        while locked(&self.table).refreshes == before && Instant::now() < deadline {
            tokio::time::sleep(BACKOFF / 5).await;
        }
    }

    /// The current coordinator of a transactional id, if a broker reports one.
    pub async fn coordinator(&self, id: &str) -> Option<SocketAddr> {
        let mut cluster =
            Cluster::new(&self.bootstrap, None, self.access.clone()).with_timeout(METADATA_TIMEOUT);
        let (id, (sender, found)) = (id.to_string(), oneshot::channel());
        let find = move || sender.send(cluster.find_coordinator(&id).ok());
        thread::Builder::new().name("coordinator".into()).spawn(find).ok()?;
        found.await.ok()?
    }
}

struct Refresher {
    cluster: Cluster<'static>,
    topics: Vec<String>,
    placed: Vec<Placed>,
    table: Arc<Mutex<Table>>,
}

impl Refresher {
    fn serve(mut self, requested: &Receiver<()>) {
        while requested.recv().is_ok() {
            self.refresh();
            thread::sleep(BACKOFF / 2);
        }
    }

    fn refresh(&mut self) {
        let found = self.cluster.leaders(&self.topics, &self.placed);
        let mut table = locked(&self.table);
        table.refreshes += 1;
        table.is_reachable = found.is_ok();
        table.has_peers |= self.cluster.has_peers();
        // With a single broker there is no election to wait for, and the broker's own error is more informative.
        let has_peers = table.has_peers;
        for (known, found) in table.leaders.iter_mut().zip(found.unwrap_or_default()) {
            *known = if has_peers { found } else { found.or(*known) };
        }
    }
}
