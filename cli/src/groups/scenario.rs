//! Computes the target offsets of a reset, with one function per scenario. All results are clamped to the
//! log's offset range.

use std::collections::BTreeMap;
use std::io::Write;

use super::options::SCENARIOS;
use super::{Failure, plan, print_error, when};
use crate::admin::TopicPartition;
use crate::admin::offsets::{self, EARLIEST, Found, LATEST};
use crate::client::{Client, ClientError};
use crate::options::Parsed;

pub type Offsets = BTreeMap<TopicPartition, i64>;

/// The new offsets of one group's partitions.
///
/// # Errors
/// If no scenario is given, its argument is invalid, or a partition has no matching offset.
pub fn prepare(
    client: &mut Client,
    options: &Parsed,
    group: &str,
    topic_partitions: &[TopicPartition],
    given: Option<&plan::File>,
    out: &mut dyn Write,
) -> Result<Offsets, Failure> {
    let scenario = SCENARIOS.into_iter().find(|scenario| options.has_if_known(scenario));
    match scenario {
        Some("to-offset") => {
            let offset = number(options, "to-offset")?.unwrap_or_default();
            within_log(
                client,
                topic_partitions.iter().map(|topic_partition| (topic_partition.clone(), offset)).collect(),
            )
        }
        Some("to-earliest") => ends(client, topic_partitions, EARLIEST),
        Some("to-latest") => ends(client, topic_partitions, LATEST),
        Some("shift-by") => shifted(client, options, group, topic_partitions),
        Some("to-datetime") => {
            let time = when::datetime(options.value("to-datetime")?.unwrap_or_default())?;
            at_time(client, topic_partitions, time, out)
        }
        Some("by-duration") => {
            let time = when::before_now(options.value("by-duration")?.unwrap_or_default())?;
            at_time(client, topic_partitions, time, out)
        }
        Some("to-current") => {
            let committed = offsets::committed(client, group)?;
            current(client, &committed, topic_partitions)
        }
        Some(_) => match given.and_then(|file| file.get(group)) {
            Some(topic_partitions) => within_log(client, plan::offsets(topic_partitions)),
            None => {
                print_error(out, &format!("No reset plan for group {group} found"))?;
                Ok(Offsets::new())
            }
        },
        None => {
            let known: Vec<String> = SCENARIOS.iter().map(|scenario| format!("[{scenario}]")).collect();
            let known = known.join(", ");
            Err(Failure::usage(format!(
                "Option '[reset-offsets]' requires one of the following scenarios: [{known}]"
            )))
        }
    }
}

fn all_at(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
    time: i64,
) -> Result<BTreeMap<TopicPartition, Found>, Failure> {
    let asked: Vec<(TopicPartition, i64)> =
        topic_partitions.iter().map(|topic_partition| (topic_partition.clone(), time)).collect();
    Ok(offsets::at(client, &asked)?)
}

fn ends(client: &mut Client, topic_partitions: &[TopicPartition], time: i64) -> Result<Offsets, Failure> {
    let found = all_at(client, topic_partitions, time)?.into_iter();
    found
        .map(|(topic_partition, found)| match found {
            Ok(offset) => Ok((topic_partition, offset)),
            Err(error) => Err(ClientError::Refused(error).into()),
        })
        .collect()
}

fn shifted(
    client: &mut Client,
    options: &Parsed,
    group: &str,
    topic_partitions: &[TopicPartition],
) -> Result<Offsets, Failure> {
    let by: i64 = number(options, "shift-by")?.unwrap_or_default();
    let committed = offsets::committed(client, group)?;
    let mut wanted = Offsets::new();
    for topic_partition in topic_partitions {
        let Some(offset) = committed.get(topic_partition) else {
            return Err(Failure::usage(format!(
                "Cannot shift offset for partition {topic_partition} since there is no current committed offset"
            )));
        };
        wanted.insert(topic_partition.clone(), offset.saturating_add(by));
    }
    within_log(client, wanted)
}

/// The offset of the first record at or after a time, or the end of the log if all records are older.
fn at_time(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
    time: i64,
    out: &mut dyn Write,
) -> Result<Offsets, Failure> {
    let mut planned = Offsets::new();
    let mut late = Vec::new();
    for (topic_partition, found) in all_at(client, topic_partitions, time)? {
        match found {
            Ok(offset) if offset >= 0 => {
                planned.insert(topic_partition, offset);
            }
            Ok(_) => late.push(topic_partition),
            Err(error) => return Err(ClientError::Refused(error).into()),
        }
    }
    for topic_partition in &late {
        let TopicPartition { topic, partition } = topic_partition;
        writeln!(
            out,
            "\nWarn: Partition {partition} from topic {topic} is empty. Falling back to latest known offset."
        )?;
    }
    planned.extend(ends(client, &late, LATEST)?);
    Ok(planned)
}

/// The committed offset of each partition, or the end of the log if there is none.
pub fn current(
    client: &mut Client,
    committed: &Offsets,
    topic_partitions: &[TopicPartition],
) -> Result<Offsets, Failure> {
    let (with, without): (Vec<&TopicPartition>, Vec<&TopicPartition>) =
        topic_partitions.iter().partition(|topic_partition| committed.contains_key(topic_partition));
    let without: Vec<TopicPartition> = without.into_iter().cloned().collect();
    let mut planned = ends(client, &without, LATEST)?;
    planned.extend(
        with.into_iter().map(|topic_partition| (topic_partition.clone(), committed[topic_partition])),
    );
    Ok(planned)
}

/// Clamps offsets to the log's offset range, with a warning.
fn within_log(client: &mut Client, wanted: Offsets) -> Result<Offsets, Failure> {
    let topic_partitions: Vec<TopicPartition> = wanted.keys().cloned().collect();
    let (starts, ends) =
        (ends(client, &topic_partitions, EARLIEST)?, ends(client, &topic_partitions, LATEST)?);
    Ok(wanted
        .into_iter()
        .map(|(topic_partition, offset)| {
            let (start, end) = (starts[&topic_partition], ends[&topic_partition]);
            let bounded = offset.min(end).max(start);
            if bounded != offset {
                let (side, which) = if offset > end { ("higher", "latest") } else { ("lower", "earliest") };
                tell!(
                    "WARN New offset ({offset}) is {side} than {which} offset for topic partition {topic_partition}. Value will \
                     be set to {bounded}"
                );
            }
            (topic_partition, bounded)
        })
        .collect())
}

/// Parses a numeric option. As in Kafka, a malformed number is reported late, as an error of the action
/// rather than of the command line.
fn number(options: &Parsed, name: &'static str) -> Result<Option<i64>, Failure> {
    options.number(name).map_err(|fault| Failure::message(fault.to_string()))
}
