//! Finds the partitions of this shard that need tiered storage, and keeps one task running for each.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::TopicConfig;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Tiering;
use thalweg_engine_core::reactor::Task;
use thalweg_metadata::{MetadataImage, Partition as PartitionState, Topic};
use uuid::Uuid;

use super::bounds::DISCOVERY_INTERVAL;
use super::partition::{Partition, Role, RoleWorker};
use super::{RemoteLogs, TopicStatistics};

/// What the shard has found.
#[derive(Default)]
pub(super) struct Known {
    /// The image and the version of the shard's logs that were last examined.
    seen: Option<(Arc<MetadataImage>, u64)>,
    /// The topics that may have remote segments, also those of which this shard has no log.
    pub topics: BTreeMap<Uuid, KnownTopic>,
    pub partitions: BTreeMap<PartitionId, Tracked>,
}

pub(super) struct KnownTopic {
    pub topic: Arc<Topic>,
    pub counters: Rc<RefCell<TopicStatistics>>,
}

pub(super) struct Tracked {
    pub partition: Rc<Partition>,
    role: Role,
    config: Arc<TopicConfig>,
    _task: Task<()>,
}

fn may_have_objects(topic: &Topic) -> bool {
    topic.config.tiering.is_requested || topic.config.tiering.delete_on_disable
}

impl Known {
    fn remember(&mut self, topic: &Arc<Topic>) -> &KnownTopic {
        let known = self.topics.entry(topic.id).or_insert_with(|| {
            let counters = TopicStatistics { topic: topic.name.as_str().into(), ..Default::default() };
            KnownTopic { topic: Arc::clone(topic), counters: Rc::new(RefCell::new(counters)) }
        });
        known.topic = Arc::clone(topic);
        known
    }
}

impl RemoteLogs {
    /// Also finds the logs that have a remote part although their topics are not tiered. No log gets into that state unseen later.
    pub(super) fn discover_first(self: &Rc<Self>) {
        let (image, mut known) = (self.metadata.snapshot(), Known::default());
        for log in self.storage.logs().iter().filter(|log| log.is_remote(log.log_start())) {
            if let Some(topic) = image.topic_by_id(log.id().topic) {
                known.remember(topic);
            }
        }
        self.known.replace(Some(known));
        self.discover();
    }

    pub(super) async fn watch(self: Rc<Self>) {
        let mut swept = self.io.now();
        loop {
            self.io.sleep(DISCOVERY_INTERVAL).await;
            self.discover();
            if self.io.now().since(swept) >= self.shared.config.task_interval {
                swept = self.io.now();
                self.reader.sweep();
            }
        }
    }

    /// Applies the current image. This costs two comparisons if nothing has changed.
    pub(super) fn discover(self: &Rc<Self>) {
        let mut known = self.known.borrow_mut();
        let Some(known) = known.as_mut() else { return };
        let (image, version) = (self.metadata.snapshot(), self.storage.placement_version());
        if known.seen.as_ref().is_some_and(|seen| Arc::ptr_eq(&seen.0, &image) && seen.1 == version) {
            return;
        }
        self.apply_limits();
        for topic in image.topics() {
            if may_have_objects(topic) || known.topics.contains_key(&topic.id) {
                known.remember(topic);
            }
        }
        let ids = known.topics.values().flat_map(|known| known.topic.partition_ids());
        let ids: Vec<_> = ids.filter(|id| self.owning_shard(*id) == self.id).collect();
        ids.into_iter().for_each(|id| self.track(known, &image, id));
        known.topics.retain(|id, KnownTopic { topic, counters }| {
            let exists = image.topic_by_id(*id).is_some();
            if !exists {
                self.retired.borrow_mut().add_counters(&self.counters_of(*id, counters));
                self.mark_deleted(&image, topic);
            }
            exists
        });
        known.seen = Some((image, version));
    }

    /// Reacts to the new role of one replica at once.
    pub(super) fn discover_role(self: &Rc<Self>, id: PartitionId) {
        let image = self.metadata.snapshot();
        let mut known = self.known.borrow_mut();
        let Some(known) = known.as_mut() else { return };
        if let Some(topic) = image.topic_by_id(id.topic).filter(|topic| may_have_objects(topic)) {
            known.remember(topic);
        }
        self.track(known, &image, id);
        if let Some(tracked) = known.partitions.get(&id) {
            tracked.partition.wake.notify_one();
        }
    }

    fn apply_limits(&self) {
        let config = self.config();
        self.reader.configure(&config);
        self.shared.copy_quota.set_limit(config.copy_quota.bytes_per_second.unwrap_or(0));
        self.shared.fetch_quota.set_limit(config.fetch_quota.bytes_per_second.unwrap_or(0));
    }

    /// Starts, replaces or cancels the task of a partition, and gives its log the local limits.
    fn track(self: &Rc<Self>, known: &mut Known, image: &MetadataImage, id: PartitionId) {
        let Some(KnownTopic { counters, .. }) = known.topics.get(&id.topic) else { return };
        let before = known.partitions.remove(&id);
        // The log of a replica that has been reassigned is removed later, without a new image.
        let is_assigned = |state: &PartitionState| state.placement.replicas.contains(&image.broker.id);
        let is_hosted = !self.replicas.replicates() || image.partition_state(id).is_some_and(is_assigned);
        let log = self.storage.log(id).filter(|_| is_hosted);
        let (Some(topic), Some(log)) = (image.topic_by_id(id.topic), log) else {
            if before.is_some() {
                self.reader.forget(id);
            }
            return;
        };
        let (role, config) = (Role::of(self, &log), Arc::clone(&topic.config));
        let tiering = config.tiering.enabled.then_some(Tiering {
            local_retention_ms: config.tiering.local_retention_ms,
            local_retention_bytes: config.tiering.local_retention_bytes,
        });
        if log.tiering() != tiering {
            log.set_tiering(tiering);
        }
        let tracked = match before.filter(|before| Rc::ptr_eq(&before.partition.log, &log)) {
            Some(before) if before.role == role => {
                if !Arc::ptr_eq(&before.config, &config) {
                    before.partition.wake.notify_one();
                }
                Tracked { config, ..before }
            }
            before => {
                let partition =
                    before.map_or_else(|| Partition::new(log, counters), |before| before.partition);
                let worker = RoleWorker::begin(self, &partition, role);
                Tracked { partition, role, config, _task: self.io.spawn("tiered partition", worker.run()) }
            }
        };
        known.partitions.insert(id, tracked);
    }
}
