//! Replication throttles (KIP-73), which keep a reassignment from starving clients.

use std::collections::BTreeSet;

use crate::error::ConfigError;
use crate::keys::value::Value;
use crate::reader::Reader;

/// Bytes per second in total for all throttled replicas; None for no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicationRates {
    /// `leader.replication.throttled.rate`.
    pub leader: Option<u64>,
    /// `follower.replication.throttled.rate`.
    pub follower: Option<u64>,
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<ReplicationRates, ConfigError> {
    let rate =
        |name| Ok::<_, ConfigError>(reader.optional_number(name)?.and_then(|rate| u64::try_from(rate).ok()));
    Ok(ReplicationRates {
        leader: rate("leader.replication.throttled.rate")?,
        follower: rate("follower.replication.throttled.rate")?,
    })
}

/// The throttled replicas of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ThrottledReplicas {
    #[default]
    None,
    All,
    /// Pairs of partition and broker id.
    These(BTreeSet<(i32, i32)>),
}

impl ThrottledReplicas {
    /// Parses `*`, or a list of `PARTITION:BROKER`.
    pub(crate) fn of(value: Option<&Value>) -> ThrottledReplicas {
        let Some(Value::List(items)) = value else { return ThrottledReplicas::None };
        if items == &["*"] {
            return ThrottledReplicas::All;
        }
        let pair = |item: &String| {
            let (partition, broker) = item.split_once(':')?;
            Some((partition.parse().ok()?, broker.parse().ok()?))
        };
        match items.iter().filter_map(pair).collect::<BTreeSet<_>>() {
            these if these.is_empty() => ThrottledReplicas::None,
            these => ThrottledReplicas::These(these),
        }
    }

    pub fn contains(&self, partition: i32, broker: i32) -> bool {
        match self {
            ThrottledReplicas::None => false,
            ThrottledReplicas::All => true,
            ThrottledReplicas::These(these) => these.contains(&(partition, broker)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_throttled_by_partition_and_broker() {
        let list = |items: &[&str]| Value::List(items.iter().map(|item| (*item).to_owned()).collect());
        let some = ThrottledReplicas::of(Some(&list(&["0:1", "2:3"])));
        assert_eq!(
            [(0, 1), (2, 3), (0, 3)].map(|(partition, broker)| some.contains(partition, broker)),
            [true, true, false]
        );
        assert!(ThrottledReplicas::of(Some(&list(&["*"]))).contains(7, 7));
        assert_eq!(ThrottledReplicas::of(Some(&list(&[]))), ThrottledReplicas::None);
    }
}
