//! Looks up the free space of log directories, on threads that all shards share.
//!
//! Every shard queries twice a second, even when idle, so separate pools would keep a thread alive for each
//! shard and directory. Each directory has its own threads, so a hung file system delays no other.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use super::blocking;
use super::pool::{Pool, lock};
use crate::bounds::QUERY_THREADS_MAX;
use crate::io::Query;

/// The thread pool of each log directory that a driver uses.
static POOLS: Mutex<BTreeMap<PathBuf, Weak<Pool>>> = Mutex::new(BTreeMap::new());

/// The pools that one driver has used. A pool and its threads end with the last such driver.
#[derive(Default)]
pub(super) struct FreeSpace(RefCell<BTreeMap<PathBuf, Arc<Pool>>>);

impl FreeSpace {
    /// Free and total bytes of the file system of a log directory.
    pub fn query(&self, dir: &Path) -> Query<(u64, u64)> {
        let (mut pools, owned) = (self.0.borrow_mut(), dir.to_path_buf());
        pools
            .entry(dir.to_path_buf())
            .or_insert_with(|| pool_of(dir))
            .query(move || blocking::disk_space(&owned))
    }
}

fn pool_of(dir: &Path) -> Arc<Pool> {
    let mut pools = lock(&POOLS);
    pools.retain(|_, pool| pool.strong_count() > 0);
    let pool =
        pools.get(dir).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Pool::new(QUERY_THREADS_MAX)));
    pools.insert(dir.to_path_buf(), Arc::downgrade(&pool));
    pool
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::thread;

    use super::*;

    #[test]
    fn all_shards_share_one_thread_pool_per_directory() {
        let pool = |dir: &'static str| thread::spawn(move || pool_of(Path::new(dir))).join().unwrap();
        let pools = ["/one", "/one", "/two", "/one"].map(pool);
        assert_eq!(pools.iter().map(Arc::as_ptr).collect::<HashSet<_>>().len(), 2);
    }
}
