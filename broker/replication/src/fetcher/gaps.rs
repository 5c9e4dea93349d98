//! Keeps a follower from copying past tombstones and transaction markers that the leader's compaction has removed.
//!
//! A follower that missed a tombstone would keep the key's old value for good, and one that missed an abort marker would serve the aborted
//! records. So before it appends a response with gaps, it asks the leader below which offset those were removed. The leader stores that
//! before they go, so the answer covers the response. A copy that began after they went has none of the records that they were for.

use std::io;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_engine_core::batch::StoredBatch;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::{ByPartition, TopicPartition};
use thalweg_engine_core::journal::standing::Standing;
use thalweg_engine_core::unit::Offset;
use thalweg_net::Peer;

use super::Context;
use super::position::Position;
use crate::canary::Canary;
use crate::replica::Replica;
use crate::report;

/// The leader's `purged_below` for the results that depend on it. If the leader cannot tell yet, a result becomes an error. None if it
/// never can, like Kafka.
pub(super) async fn ask_leader(
    context: &Context,
    peer: &mut Peer,
    results: &mut [(Position, PartitionData)],
) -> io::Result<Option<ByPartition<Offset>>> {
    let image = context.metadata.snapshot();
    let name_of = |position: &Position| {
        let topic = image.topic_by_id(position.id.topic)?.name.clone();
        Some(TopicPartition { topic, partition: position.id.index })
    };
    let asked = results.iter_mut().filter(|(position, data)| depends_on_purge(position, data));
    let asked = Vec::from_iter(asked.map(|(position, data)| (position.id, name_of(position), data)));
    let reports = report::ask(peer, &Vec::from_iter(asked.iter().flat_map(|(_, name, _)| name))).await?;
    let Some(reports) = reports else { return Ok(None) };
    let mut purged = ByPartition::default();
    for (id, name, data) in asked {
        match name.and_then(|name| reports.get(&name)) {
            Some(report) if report.purged_below == 0 => (),
            Some(report) => drop(purged.insert(id, Offset::new(report.purged_below))),
            None => data.error_code = ResponseError::UnknownTopicOrPartition.code(),
        }
    }
    Ok(Some(purged))
}

/// The cleaner stays below the high watermark, which an ISR member has reached. An empty log learns from where its copy counts.
pub(super) fn depends_on_purge(position: &Position, data: &PartitionData) -> bool {
    let from = position.ahead.unwrap_or(position.stored);
    let records = data.records.as_deref().unwrap_or_default();
    from.get() < data.high_watermark
        && !records.is_empty()
        && (from == position.log_start || has_gaps(records, from))
}

fn has_gaps(records: &[u8], mut next: Offset) -> bool {
    StoredBatch::all(records).any(|batch| {
        let (first, last) = (batch.header.base_offset, batch.header.last_offset);
        let is_thinned = batch.view().is_some_and(|view| i64::from(view.count()) <= last - first);
        first > std::mem::replace(&mut next, last.next()) || is_thinned
    })
}

/// Whether the replica may append a response of a leader that has purged below `purged_below`. If so, its own log is like the leader's
/// from now on. Otherwise it has to be copied again.
pub(super) async fn admit(
    context: &Context,
    replica: &Replica,
    purged_below: Offset,
) -> Result<bool, AppendError> {
    let (id, log) = (replica.id(), replica.log());
    let known = context.storage.standing(id).purged_below.max(Some(log.end()));
    if log.log_start() < log.end()
        && known < Some(purged_below)
        && !Canary::PurgedTombstonesMissed.is_active()
    {
        let end = log.end();
        let cause = format!(
            "its log ends at offset {end}, and the leader has removed tombstones or transaction markers up to {purged_below}"
        );
        context.require_copy(id, cause);
        return Ok(false);
    }
    context.storage.lower_standing(id, Standing::purged_below(purged_below)).await?;
    Ok(true)
}
