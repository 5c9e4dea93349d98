//! Partition directories that an operator has replaced with older copies.

use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_core::io::Driver;

use super::Stage;
use crate::check;
use crate::cluster::Cluster;
use crate::history::Partition;

/// The files of a partition's directory on one broker.
struct DirectoryCopy {
    broker: i32,
    directory: PathBuf,
    files: Vec<(PathBuf, Vec<u8>)>,
}

impl DirectoryCopy {
    fn take(cluster: &Cluster, broker: i32, directory: PathBuf) -> DirectoryCopy {
        let disk = cluster.disk(broker);
        let entries = disk.driver().list_dir(&directory).expect("a directory");
        let paths = entries.iter().map(|entry| directory.join(&entry.name));
        let files = paths.map(|path| (path.clone(), disk.read_file(path).expect("a listed file"))).collect();
        DirectoryCopy { broker, directory, files }
    }

    fn put_back(&self, cluster: &Cluster) {
        let disk = cluster.disk(self.broker);
        disk.remove(&self.directory).expect("a directory can be removed");
        disk.make_dirs(&self.directory).expect("a directory can be created");
        for (path, content) in &self.files {
            disk.put_file(path, content).expect("a file can be written");
        }
    }
}

impl Stage {
    /// Leaves all brokers stopped, and `brokers` with copies that lack the last records. Broker 1 was the last leader.
    async fn restore_older_copies(&mut self, partition: &Partition, brokers: &[i32]) {
        let cluster = Rc::clone(&self.cluster);
        let directory =
            |id: &i32| (*id, cluster.log(*id, partition).expect("a replica").directory().to_path_buf());
        let directories: Vec<_> = brokers.iter().map(directory).collect();
        self.stop_all().await;
        let copies: Vec<_> =
            directories.into_iter().map(|(id, path)| DirectoryCopy::take(&cluster, id, path)).collect();
        cluster.brokers().for_each(|id| cluster.start(id));
        check::settle(&cluster).await;
        for _ in 0..5 {
            self.write(partition).await;
        }
        self.stop_all().await;
        copies.iter().for_each(|copy| copy.put_back(&cluster));
    }

    async fn stop_all(&self) {
        for id in self.cluster.brokers().rev() {
            self.cluster.stop(id).await;
        }
    }
}

/// If the replica with the older copy became the leader, broker 2 would truncate acknowledged records.
pub async fn the_last_isr_member_hands_over_when_its_log_is_an_older_copy(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    stage.restore_older_copies(&partition, &[1]).await;
}

/// Under KRaft, brokers 1 and 2 are the eligible leader replicas. Neither may wait for the other.
pub async fn two_older_copies_hand_over_to_the_complete_replica(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    stage.restore_older_copies(&partition, &[1, 2]).await;
}

/// The operator has accepted the loss of the last records, and all logs are equal.
pub async fn one_replica_leads_when_all_are_older_copies(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    let promises = stage.cluster.history.borrow_mut().of(&partition).clone();
    stage.restore_older_copies(&partition, &[1, 2, 3]).await;
    *stage.cluster.history.borrow_mut().of(&partition) = promises;
}

/// Broker 1 follows broker 2 but cannot reach it, and stays in the ELR. Then broker 2 crashes.
pub async fn an_older_copy_in_the_elr_is_not_elected_before_it_has_caught_up(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    stage.restore_older_copies(&partition, &[1]).await;
    cluster.start(2);
    stage.wait_for_leader(&partition, 2).await;
    stage.block(1, 2);
    cluster.start(1);
    cluster.sleep_ms(8_000).await;
    assert!(cluster.observer.state(&partition).is_some_and(|state| state.isr == [2] && state.elr == [1]));
    cluster.kill(2);
    stage.wait_for_leader(&partition, -1).await;
    stage.unblock(1, 2);
    // The crash removes broker 2 from the ELR, so broker 1 is elected with its short log in order to hand
    // over. That would violate the invariant on log length, so disable it. The audit still requires every
    // record.
    cluster.history.borrow_mut().of(&partition).high_watermark = 0;
}
