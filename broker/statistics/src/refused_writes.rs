//! The writes that a shard has refused lately, for the log and the status page.
//!
//! Invariants: an accepted write never gets here. Memory and the rate of log lines are bounded, whatever clients send.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::io::Monotonic;

use crate::bounds::{
    LOG_REPEAT_INTERVAL, LOGGED_BYTES_MAX, REFUSED_WRITE_AGE_MAX, REFUSED_WRITE_KINDS_MAX,
    REFUSED_WRITE_LINES_MAX, REFUSED_WRITE_TEXT_BYTES_MAX,
};
use crate::kafka_name;

/// One partition of a Produce request, and why it is refused.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub client_id: &'a [u8],
    pub address: SocketAddr,
    pub error: ResponseError,
    pub cause: &'a str,
}

/// The refusals of one topic with one error. Partition, client and cause are those of the latest.
#[derive(Clone, Debug)]
pub struct Refused {
    pub topic: String,
    pub error: ResponseError,
    pub partition: i32,
    pub client_id: String,
    pub address: SocketAddr,
    pub cause: String,
    pub count: u64,
    at: Monotonic,
    /// When the last line was logged, and the count then.
    logged: Option<(Monotonic, u64)>,
}

/// The recent refusals of one shard.
#[derive(Default)]
pub struct RefusedWrites {
    /// The latest comes last.
    kinds: RefCell<Vec<Refused>>,
    /// When the current interval began, and the lines that it has had.
    lines: Cell<Option<(Monotonic, usize)>>,
}

/// Whether `error` only makes a client refresh its metadata or wait a moment, as happens in a healthy cluster.
pub fn is_routine(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::NotLeaderOrFollower
            | ResponseError::LeaderNotAvailable
            | ResponseError::FencedLeaderEpoch
            | ResponseError::UnknownLeaderEpoch
            | ResponseError::UnknownTopicOrPartition
            | ResponseError::UnknownTopicId
            | ResponseError::ConcurrentTransactions
    )
}

impl RefusedWrites {
    /// Records a refusal, and returns whether it was logged.
    pub fn note(&self, write: Write<'_>, now: Monotonic) -> bool {
        let (mut kinds, topic) =
            (self.kinds.borrow_mut(), shortened(write.topic, REFUSED_WRITE_TEXT_BYTES_MAX));
        let place = kinds.iter().rposition(|kind| kind.error == write.error && kind.topic == topic);
        let before = place.map(|place| kinds.remove(place)).filter(|kind| kind.age(now).is_some());
        let client_id = &write.client_id[..write.client_id.len().min(LOGGED_BYTES_MAX)];
        let mut refused = Refused {
            topic: topic.to_owned(),
            error: write.error,
            partition: write.partition,
            client_id: String::from_utf8_lossy(client_id).into_owned(),
            address: write.address,
            cause: shortened(write.cause, REFUSED_WRITE_TEXT_BYTES_MAX).to_owned(),
            count: before.as_ref().map_or(0, |kind| kind.count) + 1,
            at: now,
            logged: before.and_then(|kind| kind.logged),
        };
        let is_due =
            refused.logged.is_none_or(|(at, _)| now.since(at) >= LOG_REPEAT_INTERVAL) && self.take_line(now);
        if is_due {
            tracing::warn!(event = "produce_refused", "{}", refused.line());
            refused.logged = Some((now, refused.count));
        }
        if kinds.len() == REFUSED_WRITE_KINDS_MAX {
            kinds.remove(0);
        }
        kinds.push(refused);
        is_due
    }

    /// The recent refusals, each with the time since it last happened.
    pub fn recent(&self, now: Monotonic) -> Vec<(Duration, Refused)> {
        self.kinds.borrow().iter().filter_map(|kind| Some((kind.age(now)?, kind.clone()))).collect()
    }

    fn take_line(&self, now: Monotonic) -> bool {
        let current = self.lines.get().filter(|(began, _)| now.since(*began) < LOG_REPEAT_INTERVAL);
        let (began, lines) = current.unwrap_or((now, 0));
        self.lines.set(Some((began, lines.saturating_add(1))));
        lines < REFUSED_WRITE_LINES_MAX
    }
}

impl Refused {
    /// None once it is too old to be shown.
    fn age(&self, now: Monotonic) -> Option<Duration> {
        Some(now.since(self.at)).filter(|age| *age < REFUSED_WRITE_AGE_MAX)
    }

    /// A client's text is escaped, so that it cannot forge a line.
    fn line(&self) -> String {
        let Refused { partition, client_id, address, .. } = self;
        let repeats = match self.count - self.logged.map_or(0, |(_, count)| count) - 1 {
            0 => String::new(),
            count => format!(" ({count} more for this topic were not logged)"),
        };
        format!(
            "Error processing append operation on partition {}-{partition}: refused the records of client {client_id:?} at \
             {address} with {}: {}{repeats}",
            self.topic.escape_debug(),
            kafka_name(self.error),
            self.cause.replace(char::is_control, " ")
        )
    }
}

fn shortened(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(topic: &str) -> Write<'_> {
        let (address, error) = (([127, 0, 0, 1], 5000).into(), ResponseError::InvalidRecord);
        Write { topic, partition: 3, client_id: b"app", address, error, cause: "no key" }
    }

    fn at(second: u64) -> Monotonic {
        Monotonic(second * 1_000_000_000)
    }

    #[test]
    fn each_topic_and_error_gets_one_line_a_minute_and_is_forgotten_later() {
        let writes = RefusedWrites::default();
        assert_eq!(
            [0, 1, 59, 60].map(|second| writes.note(write("t"), at(second))),
            [true, false, false, true]
        );
        assert!(writes.note(Write { error: ResponseError::MessageTooLarge, ..write("t") }, at(61)));
        let recent = writes.recent(at(70));
        assert_eq!(
            Vec::from_iter(recent.iter().map(|(age, one)| (age.as_secs(), one.count))),
            [(10, 4), (9, 1)]
        );
        assert!(writes.recent(at(61 + REFUSED_WRITE_AGE_MAX.as_secs())).is_empty());
    }

    #[test]
    fn a_client_that_invents_topics_fills_neither_memory_nor_the_log() {
        let (writes, long) = (RefusedWrites::default(), "\u{e9}".repeat(10_000));
        let note = |number: &u32| {
            let topic = format!("{number}{long}");
            writes.note(Write { client_id: long.as_bytes(), cause: &long, ..write(&topic) }, at(0))
        };
        assert_eq!((0..1000).filter(note).count(), REFUSED_WRITE_LINES_MAX);
        let recent = writes.recent(at(0));
        assert_eq!(recent.len(), REFUSED_WRITE_KINDS_MAX);
        assert!(recent.iter().all(|(_, one)| one.line().len() < 1000));
        assert!(writes.note(write("t"), at(60)));
    }

    #[test]
    fn the_line_names_partition_client_and_cause_and_a_client_cannot_forge_another() {
        let writes = RefusedWrites::default();
        writes.note(Write { client_id: b"a\nb\xff", cause: "no\nkey", ..write("t\r") }, at(0));
        let line = Refused { logged: None, ..writes.recent(at(0)).remove(0).1 }.line();
        for part in ["t\\r-3", "\"a\\nb\u{fffd}\"", "127.0.0.1:5000", "INVALID_RECORD", "no key"] {
            assert!(line.contains(part), "{part}: {line}");
        }
    }
}
