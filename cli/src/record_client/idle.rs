//! `--timeout-ms`: tells a consumer that has no more records to read from one that cannot read.
//!
//! Invariant: a timeout is a success only if the consumer has its assignment, and the leader of each assigned partition has responded
//! since. A topic or partition that does not exist has no records, so it is no failure.

use std::time::{Duration, Instant};

use rdkafka::Offset;
use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaResult;

use super::beginning::Beginning;
use super::subscription::Subscription;
use crate::bounds::{CONSUMER_FETCH_WAIT, CONSUMER_JOIN_WAIT, CONSUMER_PROBE_WAIT};

/// The time that a consumer may go without a record.
pub struct IdleTimeout {
    limit: Duration,
    /// When the brokers last responded to [`probe`], and whether the consumer had nothing to wait for but records.
    probed: Option<(Instant, bool)>,
}

impl IdleTimeout {
    pub fn new(limit: Duration) -> IdleTimeout {
        IdleTimeout { limit, probed: None }
    }

    /// Whether there are no more records, after none has arrived `since`. An assignment restarts the timeout.
    ///
    /// # Errors
    /// Why the consumer cannot read, once the timeout has passed.
    pub fn has_passed(
        &mut self,
        consumer: &BaseConsumer<Beginning>,
        subscription: &mut Subscription,
        since: Instant,
    ) -> Result<bool, String> {
        let assigned_at = consumer.context().assigned_at();
        let since = assigned_at.map_or(since, |at| at.max(since));
        if since.elapsed() <= self.limit {
            return Ok(false);
        }
        match self.probed.filter(|(at, _)| *at > since) {
            None => {
                let has_partitions = probe(consumer, subscription)?;
                self.probed = Some((Instant::now(), assigned_at.is_some() || !has_partitions));
                Ok(false)
            }
            // The probe may have been the first request to reach a leader.
            Some((at, true)) => Ok(at.elapsed() > CONSUMER_FETCH_WAIT),
            Some((_, false)) if since.elapsed() <= CONSUMER_JOIN_WAIT => Ok(false),
            Some((_, false)) => Err(format!(
                "The group has not assigned the partitions of {}, so records may be unread. Check the broker's log and the group's \
                 other members, or raise --timeout-ms.",
                subscription.name()
            )),
        }
    }
}

/// Sends a request to the leader of each assigned partition. Returns whether the subscription has any partitions.
///
/// # Errors
/// If no broker responds, or a leader does not.
pub fn probe<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    subscription: &mut Subscription,
) -> Result<bool, String> {
    let existing = subscription.partitions(consumer, CONSUMER_PROBE_WAIT).map_err(|error| {
        format!(
            "No broker has responded ({error}), so records may be unread. Check --bootstrap-server, the security settings, and that \
             the broker runs."
        )
    })?;
    ask_leaders(consumer, &existing).map_err(|error| {
        format!(
            "A partition of {} has no leader that responds ({error}), so records may be unread. Check the topic with \
             kafka-topics.sh --describe.",
            subscription.name()
        )
    })?;
    Ok(existing.count() > 0)
}

fn ask_leaders<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    existing: &TopicPartitionList,
) -> KafkaResult<()> {
    let mut asked = TopicPartitionList::new();
    for one in consumer.assignment()?.elements() {
        if existing.find_partition(one.topic(), one.partition()).is_some() {
            asked.add_partition_offset(one.topic(), one.partition(), Offset::End)?;
        }
    }
    if asked.count() == 0 {
        return Ok(());
    }
    consumer.offsets_for_times(asked, CONSUMER_PROBE_WAIT)?.elements().iter().try_for_each(|one| one.error())
}
