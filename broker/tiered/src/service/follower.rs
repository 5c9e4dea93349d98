//! Serves the replica fetchers: a follower that is behind its leader's disk continues after a remote segment.

use std::rc::Rc;

use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::Pending;
use thalweg_replication::{RemoteState, RemoteTier, SegmentEnd};
use uuid::Uuid;

use super::RemoteLogs;
use crate::layout::IndexKind;
use crate::list::epoch_in;

impl RemoteTier for RemoteLogs {
    fn replica_changed(self: Rc<Self>, id: PartitionId) {
        self.discover_role(id);
    }

    fn segments_reaching(
        &self,
        id: PartitionId,
        offset: i64,
    ) -> Pending<'_, Result<Vec<SegmentEnd>, String>> {
        Box::pin(async move {
            if !self.metadata.image().topic_by_id(id.topic).is_some_and(|topic| topic.config.tiering.enabled)
            {
                return Err("the topic is not tiered in this broker's metadata".to_owned());
            }
            self.list.refresh(id).await?;
            let segments = self.list.loaded(id)?;
            let reaching = segments.finished_from(offset - 1).take_while(|one| one.start_offset <= offset);
            let end = reaching.map(|segment| SegmentEnd {
                segment: segment.id.uuid,
                next_offset: segment.end_offset.saturating_add(1),
                last_epoch: epoch_in(segment, segment.end_offset),
            });
            let mut ends: Vec<SegmentEnd> = end.collect();
            ends.sort_by_key(|end| end.next_offset);
            Ok(ends)
        })
    }

    fn state_after(&self, id: PartitionId, segment: Uuid) -> Pending<'_, Result<RemoteState, String>> {
        Box::pin(async move {
            let segments = self.list.loaded(id)?;
            let segment = segments.iter().find(|listed| listed.id.uuid == segment);
            let segment = segment.ok_or("the remote segment was deleted")?;
            let kinds = [IndexKind::LeaderEpochs, IndexKind::ProducerSnapshot];
            let indexes = self.shared.objects.confirmed_indexes(segment, kinds).await;
            match indexes.map_err(|error| error.to_string())? {
                Some([leader_epochs, producer_snapshot]) => {
                    Ok(RemoteState { leader_epochs, producer_snapshot })
                }
                None => Err(format!(
                    "two downloads of the indexes of the remote segment at offset {} differ",
                    segment.start_offset
                )),
            }
        })
    }

    fn record_restart(&self, id: PartitionId, has_failed: bool) {
        if let Some(topic) = self.known.borrow().as_ref().and_then(|known| known.topics.get(&id.topic)) {
            let mut counters = topic.counters.borrow_mut();
            counters.build_aux_requests += 1;
            counters.build_aux_errors += u64::from(has_failed);
        }
    }
}
