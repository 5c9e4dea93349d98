//! An operator removes the oldest segment of a replica, because other brokers have it. The victim may be the last ISR member.

use super::{REJOIN_TIME_MAX_MS, Schedule};
use crate::workload::KEPT;

impl Schedule {
    pub(super) async fn trim_log(&self, victim: i32) {
        let cluster = &self.cluster;
        let logs = cluster.logs(victim).into_iter().filter(|log| log.name().topic == KEPT);
        let longest =
            logs.max_by_key(|log| log.size_bytes()).map(|log| (log.name().clone(), log.directory()));
        let Some((partition, directory)) = longest else { return };
        cluster.stop(victim).await;
        let Some(&next_base) = cluster.segment_bases(victim, &directory).get(1) else { return };
        let has_segment =
            |id| cluster.log(id, &partition).is_some_and(|log| log.high_watermark().get() >= next_base);
        let is_redundant = cluster.observer.replicas(&partition).into_iter().any(has_segment);
        if !is_redundant || self.has_destroyed_data.replace(true) {
            return;
        }
        cluster.remove_first_segment(victim, &directory);
        cluster.start(victim);
        self.wait().await;
        let is_trimmed = |id| cluster.log(id, &partition).is_some_and(|log| cluster.is_trimmed(id, &log));
        let is_whole = || cluster.open_log_dirs(victim).is_some() && !cluster.brokers().any(is_trimmed);
        assert!(
            cluster.within_ms(REJOIN_TIME_MAX_MS, is_whole).await,
            "{partition} stays trimmed on broker {victim}"
        );
    }
}
