//! Determines and commits the start position of a group that has no committed offset.
//!
//! The Java consumer commits its positions, even in a partition from which it has read no record, and the
//! group resumes there. librdkafka only commits offsets after a consumed record. A group that started at the
//! end and received nothing would start at the end again, and miss the records written in between. So the
//! start position is looked up here when a partition is assigned, and stored for the next commit. The same
//! lookup implements `by_duration`, which librdkafka lacks.

use std::time::Duration;

use jiff::Timestamp;
use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::topic_partition_list::TopicPartitionListElem;
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{Offset, TopicPartitionList};

use super::log::{self, Level};
use super::property::{Translated, invalid};
use crate::failure::Failure;
use crate::groups::when;

/// The timeout of each lookup. After a timeout, librdkafka finds the start position itself, and does not commit it.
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

/// A consumer context that forwards librdkafka's log, and commits the group's start positions.
pub struct Beginning {
    reset: Reset,
    commits: bool,
}

impl Beginning {
    pub fn of(config: &Translated) -> Beginning {
        Beginning { commits: config.is("enable.auto.commit"), ..Beginning::uncommitted(config) }
    }

    /// Creates a context that commits no start positions, for a consumer that does not store offsets itself.
    pub fn uncommitted(config: &Translated) -> Beginning {
        Beginning { reset: Reset::of(config).unwrap_or(Reset::None), commits: false }
    }

    /// Applies a rebalance.
    pub fn follow<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        event: RDKafkaRespErr,
        partitions: &mut TopicPartitionList,
    ) {
        let done = match (event, consumer.rebalance_protocol()) {
            (RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS, _) => self.begin(consumer, partitions),
            (_, RebalanceProtocol::Cooperative) => consumer.incremental_unassign(partitions),
            _ => consumer.unassign(),
        };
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
            found =
                self.or_left_to_librdkafka(committed.and_then(|committed| self.find(consumer, &committed)));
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

    /// The partitions whose position the policy decides, each with that position.
    fn find<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        positions: &TopicPartitionList,
    ) -> KafkaResult<TopicPartitionList> {
        let time = match self.reset {
            Reset::Earliest => Offset::Beginning,
            Reset::Latest => Offset::End,
            Reset::None => return Ok(TopicPartitionList::new()),
            Reset::ByDuration(millis) => return find_by_duration(consumer, positions, millis),
        };
        let unset = select(positions, |position| position.offset() == Offset::Invalid)?;
        select(&look_up(consumer, &unset, time)?, has_number)
    }
}

/// Finds the `by_duration` positions, also for offsets that are out of range. Fails unless every lookup
/// succeeds, because records might otherwise be skipped.
fn find_by_duration<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    positions: &TopicPartitionList,
    millis: i64,
) -> KafkaResult<TopicPartitionList> {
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
            (Some(Offset::Offset(position)), Some(Offset::Offset(start)), Offset::Offset(end)) => {
                !(start..=end).contains(&position)
            }
            (position, ..) => position == Some(Offset::Invalid),
        })?;
    let time = Timestamp::now().as_millisecond().saturating_sub(millis).max(0);
    let recent = look_up(&found, Offset::Offset(time))?;
    copy_offsets(&mut found, &recent)?;
    Ok(found)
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
