//! Faults of the object store. They have a schedule of their own, so that they overlap all other faults.

use std::rc::Rc;
use std::time::Duration;

use super::Schedule;
use crate::store::StoreFault;

impl Schedule {
    pub(super) async fn disturb_store(self: Rc<Self>, faults: Vec<StoreFault>) {
        let cluster = &self.cluster;
        loop {
            cluster.sleep_between_ms(0, cluster.random(|prng| prng.pick(&[300, 3_000]))).await;
            if cluster.now() >= self.end {
                return;
            }
            let fault = cluster.random(|prng| prng.pick(&faults));
            let victim = cluster.random(|prng| prng.chance(0.4)).then(|| cluster.any_broker());
            let duration = Duration::from_millis(self.duration_ms());
            tracing::warn!("Store fault {fault:?} begins for {duration:?}; limited to broker: {victim:?}");
            cluster.store.state().inject(fault, victim, duration);
            cluster.io.sleep(duration).await;
        }
    }
}
