//! Determines where a consumer starts, and keeps its group's offsets at its positions.
//!
//! The Java consumer commits its positions, even in a partition from which it has read no record, and the
//! group resumes there. librdkafka only commits offsets after a consumed record. A group that started at the
//! end, or was reset to it, and received nothing would start at the end again, and miss the records written in
//! between. So such a position is looked up here when a partition is assigned or reset, and stored for the next
//! commit. The same lookup implements `by_duration`, which librdkafka lacks.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::topic_partition_list::TopicPartitionListElem;
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{Offset, TopicPartitionList};

use super::log::{self, Level};
use super::property::{Translated, invalid};
use crate::failure::Failure;
use crate::groups::when;

/// The timeout of each lookup. After a timeout, librdkafka finds the start position itself.
const LOOKUP_WAIT: Duration = Duration::from_secs(5);

/// `auto.offset.reset`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reset {
    Earliest,
    Latest,
    None,
    /// The first record that is at most this many milliseconds old (KIP-1106).
    ByDuration(i64),
}

impl Reset {
    /// # Errors
    /// For an invalid policy, with the Java client's message.
    pub fn of(config: &Translated) -> Result<Reset, Failure> {
        let value = config.text("auto.offset.reset");
        let why = match (value, value.strip_prefix("by_duration:").map(when::duration_ms)) {
            ("earliest", _) => return Ok(Reset::Earliest),
            ("latest", _) => return Ok(Reset::Latest),
            ("none", _) => return Ok(Reset::None),
            (_, Some(Ok(millis @ 0..))) => return Ok(Reset::ByDuration(millis)),
            _ if value.starts_with("by_duration") => {
                "Expected a duration that is not negative, such as by_duration:PT1H"
            }
            _ => "String must be one of: latest, earliest, none",
        };
        Err(config.failure(&invalid("auto.offset.reset", value, why)))
    }

    /// The closest policy in librdkafka, which has no `by_duration`. If retention overtakes a running
    /// consumer, `earliest` skips nothing.
    pub fn for_librdkafka(self) -> &'static str {
        match self {
            Reset::Earliest | Reset::ByDuration(_) => "earliest",
            Reset::Latest => "latest",
            Reset::None => "error",
        }
    }
}

/// A consumer context that forwards librdkafka's log, and commits the group's positions.
pub struct Beginning {
    reset: Reset,
    commits: bool,
    /// The partitions that librdkafka may have moved to their end. It does not tell to which offset.
    unsettled: Mutex<BTreeSet<(String, i32)>>,
    assigned_at: Mutex<Option<Instant>>,
}

impl Beginning {
    pub fn of(config: &Translated) -> Beginning {
        let reset = Reset::of(config).unwrap_or(Reset::None);
        Beginning {
            reset,
            commits: config.is("enable.auto.commit"),
            unsettled: Mutex::default(),
            assigned_at: Mutex::default(),
        }
    }

    /// When the consumer got its assignment, which may be empty. None while it waits for one.
    pub fn assigned_at(&self) -> Option<Instant> {
        *self.assigned_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_assigned(&self, is_assigned: bool) {
        *self.assigned_at.lock().unwrap_or_else(PoisonError::into_inner) = is_assigned.then(Instant::now);
    }

    /// Stores the positions for the next commit, which also pass transaction markers. The caller has printed all records that it has
    /// polled, except those from the offsets in `unprinted` on.
    pub fn store_positions<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        unprinted: &TopicPartitionList,
    ) {
        if !self.commits {
            return;
        }
        let stored = consumer.position().and_then(|positions| {
            let mut positions = select(&positions, has_number)?;
            copy_offsets(&mut positions, unprinted)?;
            consumer.store_offsets(&positions)
        });
        // This fails only for a partition that has been assigned to another member, who reads the records again.
        drop(stored);
    }

    /// Call this when a poll has brought nothing and all records are printed. It stores the positions, and commits the end of each
    /// partition that was reset to it.
    pub fn settle<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>) {
        self.store_positions(consumer, &TopicPartitionList::new());
        let unsettled = std::mem::take(&mut *self.unsettled());
        if !unsettled.is_empty()
            && let Err(error) = self.commit_resets(consumer, &unsettled)
        {
            log::write(
                Level::Warn,
                "librdkafka",
                format!("Failed to commit the offsets after their reset: {error}"),
            );
        }
    }

    fn commit_resets<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        partitions: &BTreeSet<(String, i32)>,
    ) -> KafkaResult<()> {
        let current = select(&consumer.position()?, |one| {
            partitions.contains(&(one.topic().to_owned(), one.partition()))
        })?;
        if current.count() == 0 {
            return Ok(());
        }
        let mut positions = consumer.committed_offsets(current.clone(), LOOKUP_WAIT)?;
        copy_offsets(&mut positions, &select(&current, has_number)?)?;
        let found = self.find(consumer, &positions)?;
        if found.count() == 0 {
            return Ok(());
        }
        consumer.seek_partitions(found.clone(), LOOKUP_WAIT)?;
        consumer.store_offsets(&found)?;
        // An automatic commit would skip an offset that is below the committed one.
        consumer.commit(&found, CommitMode::Async)
    }

    fn unsettled(&self) -> MutexGuard<'_, BTreeSet<(String, i32)>> {
        self.unsettled.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Under the other policies, a later run misses nothing if it is reset again.
    fn note_unsettled(&self, topic: &str, partition: i32) {
        if self.commits && self.reset == Reset::Latest {
            self.unsettled().insert((topic.to_owned(), partition));
        }
    }

    /// Applies a rebalance.
    pub fn follow<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        event: RDKafkaRespErr,
        partitions: &mut TopicPartitionList,
    ) {
        // A cooperative member keeps its other partitions.
        let stays_assigned = event == RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS
            || matches!(consumer.rebalance_protocol(), RebalanceProtocol::Cooperative)
                && !consumer.assignment_lost();
        let done = match (event, consumer.rebalance_protocol()) {
            (RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS, _) => self.begin(consumer, partitions),
            (_, RebalanceProtocol::Cooperative) => consumer.incremental_unassign(partitions),
            _ => consumer.unassign(),
        };
        self.set_assigned(stays_assigned);
        if let Err(error) = done {
            log::write(Level::Warn, "librdkafka", format!("{error} [REBALANCE]"));
        }
    }

    /// Assigns the partitions. Those without a valid committed offset start at the position that the reset
    /// policy selects.
    fn begin<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        assigned: &mut TopicPartitionList,
    ) -> KafkaResult<()> {
        let is_by_duration = matches!(self.reset, Reset::ByDuration(_));
        let mut found = TopicPartitionList::new();
        if assigned.count() > 0 && (self.commits || is_by_duration) {
            let committed = consumer.committed_offsets(assigned.clone(), LOOKUP_WAIT);
            let looked_up = committed.and_then(|committed| self.find(consumer, &committed));
            if looked_up.is_err() {
                assigned.elements().iter().for_each(|one| self.note_unsettled(one.topic(), one.partition()));
            }
            found = self.or_left_to_librdkafka(looked_up);
        }
        copy_offsets(assigned, &found)?;
        match consumer.rebalance_protocol() {
            RebalanceProtocol::Cooperative => consumer.incremental_assign(assigned)?,
            _ => consumer.assign(assigned)?,
        }
        if self.commits { consumer.store_offsets(&found) } else { Ok(()) }
    }

    /// Assigns partitions without a group, each at its offset, or by the reset policy if that is out of range.
    ///
    /// # Errors
    /// The error from librdkafka.
    pub fn assign<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        mut positions: TopicPartitionList,
    ) -> KafkaResult<()> {
        if matches!(self.reset, Reset::ByDuration(_)) {
            let found = self.or_left_to_librdkafka(self.find(consumer, &positions));
            copy_offsets(&mut positions, &found)?;
        }
        self.set_assigned(true);
        consumer.assign(&positions)
    }

    fn or_left_to_librdkafka(&self, found: KafkaResult<TopicPartitionList>) -> TopicPartitionList {
        if let (Err(error), Reset::ByDuration(_)) = (&found, self.reset) {
            let message = format!(
                "Failed to look up the offsets for auto.offset.reset=by_duration, which start at the earliest instead: {error}"
            );
            log::write(Level::Warn, "librdkafka", message);
        }
        found.unwrap_or_default()
    }

    /// The partitions whose position is unset or out of range, each with the one that the policy selects. Fails unless every lookup
    /// succeeds, because records might otherwise be skipped.
    fn find<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        positions: &TopicPartitionList,
    ) -> KafkaResult<TopicPartitionList> {
        if self.reset == Reset::None {
            return Ok(TopicPartitionList::new());
        }
        let check =
            |list: &TopicPartitionList| list.elements().iter().try_for_each(TopicPartitionListElem::error);
        let look_up = |partitions: &TopicPartitionList, time| {
            let found = look_up(consumer, partitions, time)?;
            check(&found).and_then(|()| select(&found, has_number))
        };
        check(positions)?;
        let positions =
            select(positions, |position| position.offset() == Offset::Invalid || has_number(position))?;
        // Look up the end offsets before the time: a partition without a recent record starts at its end, and
        // must not miss one that arrives meanwhile.
        let (starts, ends) = (look_up(&positions, Offset::Beginning)?, look_up(&positions, Offset::End)?);
        let mut found =
            select(&ends, |end| match (offset_in(&positions, end), offset_in(&starts, end), end.offset()) {
                // An open transaction can hold the end below a valid position, so only the broker's refusal starts a replay.
                (Some(Offset::Offset(position)), Some(Offset::Offset(start)), Offset::Offset(end)) => {
                    position < start || position > end && (self.reset != Reset::Earliest || start == end)
                }
                (position, ..) => position == Some(Offset::Invalid),
            })?;
        let earlier = match self.reset {
            Reset::Earliest => select(&starts, |start| offset_in(&found, start).is_some())?,
            Reset::ByDuration(millis) => look_up(
                &found,
                Offset::Offset(Timestamp::now().as_millisecond().saturating_sub(millis).max(0)),
            )?,
            Reset::Latest | Reset::None => return Ok(found),
        };
        copy_offsets(&mut found, &earlier)?;
        Ok(found)
    }
}

/// The offsets at `time`.
fn look_up<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    partitions: &TopicPartitionList,
    time: Offset,
) -> KafkaResult<TopicPartitionList> {
    let mut asked = partitions.clone();
    if asked.count() == 0 {
        return Ok(asked);
    }
    asked.set_all_offsets(time)?;
    consumer.offsets_for_times(asked, LOOKUP_WAIT)
}

fn has_number(partition: &TopicPartitionListElem<'_>) -> bool {
    matches!(partition.offset(), Offset::Offset(_))
}

/// The partitions without an error that are `wanted`.
fn select(
    list: &TopicPartitionList,
    wanted: impl Fn(&TopicPartitionListElem<'_>) -> bool,
) -> KafkaResult<TopicPartitionList> {
    let mut selected = TopicPartitionList::new();
    for partition in list.elements().iter().filter(|partition| partition.error().is_ok() && wanted(partition))
    {
        selected.add_partition_offset(partition.topic(), partition.partition(), partition.offset())?;
    }
    Ok(selected)
}

fn offset_in(list: &TopicPartitionList, partition: &TopicPartitionListElem<'_>) -> Option<Offset> {
    list.find_partition(partition.topic(), partition.partition()).map(|found| found.offset())
}

/// Copies the offsets of `found` into `list`.
fn copy_offsets(list: &mut TopicPartitionList, found: &TopicPartitionList) -> KafkaResult<()> {
    found
        .elements()
        .iter()
        .try_for_each(|one| list.set_partition_offset(one.topic(), one.partition(), one.offset()))
}

impl ClientContext for Beginning {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        if let Some((topic, partition)) = log::reset_partition(facility, message) {
            self.note_unsettled(topic, partition);
        }
        log::forward(level, facility, message);
    }

    fn error(&self, _: KafkaError, _: &str) {}
}

impl ConsumerContext for Beginning {
    fn rebalance(
        &self,
        consumer: &BaseConsumer<Self>,
        event: RDKafkaRespErr,
        partitions: &mut TopicPartitionList,
    ) {
        self.follow(consumer, event, partitions);
    }
}
