//! A ZooKeeper that is restored from an older copy of its data.

use std::rc::Rc;

use super::Stage;
use crate::check;

/// In the copy, broker 3 is the only ISR member. It used to lead, and the others truncated what it had missed.
pub async fn an_older_copy_is_repaired_from_the_logs(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    for id in [1, 2, 3] {
        cluster.stop(id).await;
    }
    let older = cluster.zookeeper().tree.borrow().clone();
    cluster.brokers().for_each(|id| cluster.start(id));
    check::settle(&cluster).await;
    cluster.stop(3).await;
    stage.write(&partition).await;
    for id in [1, 2] {
        cluster.stop(id).await;
    }
    cluster.zookeeper().tree.replace(older);
    cluster.observer.restart(&cluster);
    cluster.start(3);
    let registers = cluster.within_ms(10_000, || cluster.observer.is_live(3)).await;
    assert!(!registers, "broker 3 registers before the repair");
    cluster.brokers().for_each(|id| cluster.start(id));
    stage.write(&partition).await;
    // The repair is not repeated.
    cluster.kill(1);
    cluster.start(1);
}
