//! Early replication: leader 1 loses batches that follower 2 has fetched, and the controller misses its restart.

use std::rc::Rc;

use thalweg_controller::testing::Op;
use thalweg_messages::metadata::FeatureLevelRecord;

use super::Stage;
use crate::client::{Acks, Client, Isolation, Route};
use crate::history::Partition;
use crate::machine::Host;
use crate::missed_restart::{
    hide, restart, restart_unfenced, resume_controller, stall_commits, suspend_controller,
};
use crate::workload::{eventually, producer};

/// More batches than the one commit in flight, which may still complete at a crash.
const STALLED_BATCHES: usize = 3;

pub async fn a_leader_that_lost_replicated_batches_gives_up_its_epoch(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    append_uncommitted(&stage, &partition).await;
    assert!(is_follower_ahead(&stage), "the follower fetches early");
    crash_and_go_on(&mut stage, &partition).await;
}

/// Under KRaft controllers of 3.9, which have no ELR.
pub async fn a_leader_that_registers_before_it_is_fenced_gives_up_its_epoch(mut stage: Stage) {
    let no_elr = FeatureLevelRecord { name: "eligible.leader.replicas.version".into(), feature_level: 0 };
    stage.cluster.quorum().write(vec![no_elr.into()]);
    let partition = stage.partition(&[1, 2]).await;
    append_uncommitted(&stage, &partition).await;
    assert!(is_follower_ahead(&stage), "the follower fetches early");
    stage.block(2, 1);
    restart_unfenced(&stage.cluster, 1).await;
    overwrite(&mut stage, &partition).await;
}

/// The state that the first recovery leaves must still show the epoch, even after a clean shutdown.
pub async fn a_leader_gives_up_its_epoch_after_several_restarts(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    append_uncommitted(&stage, &partition).await;
    assert!(is_follower_ahead(&stage), "the follower fetches early");
    suspend_controller(&stage.cluster);
    stage.block(2, 1);
    restart_unverified(&stage).await;
    restart_unverified(&stage).await;
    let registration = stage.cluster.observer.registration(1);
    stage.cluster.stop(1).await;
    stage.cluster.start(1);
    hide(&stage.cluster, 1, registration).await;
    go_on(&mut stage, &partition).await;
}

/// Otherwise, nothing in the log would show after a crash that the broker has led in the epoch.
pub async fn the_first_batch_of_an_epoch_is_committed_before_it_is_replicated(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    stage.cluster.stop(2).await;
    stage.cluster.start(2);
    crate::check::settle(&stage.cluster).await;
    stage.cluster.sleep_ms(500).await;
    append_uncommitted(&stage, &partition).await;
    crash_and_go_on(&mut stage, &partition).await;
}

/// An emptied log also keeps its epoch through a restart, so the records alone would not show whether the deletion has waited.
pub async fn a_deletion_leaves_the_epoch_of_batches_that_were_replicated_early(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    let committed = stage.cluster.log(1, &partition).expect("a replica").committed().get();
    append_uncommitted(&stage, &partition).await;
    assert!(is_follower_ahead(&stage), "the follower fetches early");
    stage.cluster.history.borrow_mut().of(&partition).deletable_below = committed;
    let deleted = stage.client.delete_records(1, &partition, committed).await;
    let log_start = stage.cluster.log(1, &partition).expect("a replica").log_start().get();
    assert!(deleted.is_err() && log_start < committed, "the deletion waits for the leader's commit");
    crash_and_go_on(&mut stage, &partition).await;
}

/// The follower fetches again, and cannot rejoin the ISR without a controller.
pub async fn the_only_isr_member_replicates_only_what_it_has_committed(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    stage.block(2, 1);
    stage.write(&partition).await;
    assert!(stage.cluster.observer.state(&partition).is_some_and(|state| state.isr == [1]));
    suspend_controller(&stage.cluster);
    append_uncommitted(&stage, &partition).await;
    stage.unblock(2, 1);
    stage.cluster.sleep_ms(3_000).await;
    crash_and_go_on(&mut stage, &partition).await;
}

/// The follower gets the uncommitted batches in response to a fetch from an earlier offset, and then stops fetching.
pub async fn the_isr_shrinks_to_the_leader_only_after_its_commit(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    stage.block(2, 1);
    for _ in 0..2 {
        producer::write(&mut stage.client, &partition, Acks::Leader).await.expect("a write");
        stage.cluster.sleep_ms(100).await;
    }
    append_uncommitted(&stage, &partition).await;
    stage.block(1, 2);
    stage.unblock(2, 1);
    stage.cluster.sleep_ms(100).await;
    stage.block(2, 1);
    stage.unblock(1, 2);
    stage.cluster.sleep_ms(8_000).await;
    assert!(is_follower_ahead(&stage), "the follower fetches early");
    crash_and_go_on(&mut stage, &partition).await;
}

pub async fn consumers_wait_for_the_leaders_own_commit(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    let committed = stage.cluster.log(1, &partition).expect("a replica").committed().get();
    append_uncommitted(&stage, &partition).await;
    assert!(is_follower_ahead(&stage), "the follower fetches early");
    for broker in [1, 2] {
        let read = stage.client.fetch(Route::to(broker), &partition, committed, Isolation::Uncommitted).await;
        assert_eq!(read.map(|read| read.high_watermark), Ok(committed), "at broker {broker}");
    }
    stage.cluster.cut_power(1);
}

/// Both brokers restart, and the same leader is elected again. The follower truncates the records that only it has.
pub async fn a_follower_truncates_what_a_reelected_leader_has_lost(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    append_uncommitted(&stage, &partition).await;
    assert!(is_follower_ahead(&stage), "the follower fetches early");
    stage.cluster.brokers().for_each(|id| stage.cluster.cut_power(id));
    stage.cluster.sleep_ms(3_000).await;
    stage.cluster.start(1);
    for _ in 0..3 * STALLED_BATCHES {
        stage.write(&partition).await;
    }
}

/// Produces batches that the leader appends and never commits, and gives the follower time to fetch them.
async fn append_uncommitted(stage: &Stage, partition: &Partition) {
    stall_commits(&stage.cluster, 1);
    for _ in 0..STALLED_BATCHES {
        let (mut client, partition) = (Client::new(&stage.cluster), partition.clone());
        let write = async move { producer::write(&mut client, &partition, Acks::All).await };
        stage.cluster.io.spawn("stalled write", write).detach();
        stage.cluster.sleep_ms(100).await;
    }
    stage.cluster.sleep_ms(700).await;
}

fn is_follower_ahead(stage: &Stage) -> bool {
    stage.cluster.partitions_replicated_early(1) > 0
}

/// Beside Kafka's controller a broker does not compare its logs after a crash, and neither does one whose disks the store does
/// not know. That comparison would hide a fault in the rules that these scenarios test.
async fn restart_unverified(stage: &Stage) {
    stage.cluster.nodes().change(&[Op::delete("/thalweg/disks/1")]);
    restart(&stage.cluster, 1).await;
}

async fn crash_and_go_on(stage: &mut Stage, partition: &Partition) {
    suspend_controller(&stage.cluster);
    stage.block(2, 1);
    restart_unverified(stage).await;
    go_on(stage, partition).await;
}

/// Broker 3 becomes the controller again.
async fn go_on(stage: &mut Stage, partition: &Partition) {
    let cluster = Rc::clone(&stage.cluster);
    let to_store = Vec::from_iter(
        cluster.plan.control_hosts().iter().flat_map(|to| [1, 2].map(|id| (Host::broker(id), *to))),
    );
    to_store.iter().for_each(|(from, to)| cluster.network.borrow_mut().block(*from, *to));
    resume_controller(&cluster);
    cluster.sleep_ms(300).await;
    to_store.iter().for_each(|(from, to)| cluster.network.borrow_mut().unblock(*from, *to));
    overwrite(stage, partition).await;
}

/// The current leader reuses the lost offsets for new records before the follower can fetch.
async fn overwrite(stage: &mut Stage, partition: &Partition) {
    for _ in 0..3 * STALLED_BATCHES {
        let write = async |client: &mut Client| producer::write(client, partition, Acks::Leader).await;
        eventually(&mut stage.client, "a write", write).await;
    }
    stage.unblock(2, 1);
}
