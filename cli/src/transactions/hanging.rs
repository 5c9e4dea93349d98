//! `find-hanging`: finds transactions that are open in a partition and that no coordinator will ever end.
//! They block `read_committed` consumers forever.

use std::collections::{HashMap, HashSet};
use std::io::Write;

use super::describe::{hash, now_ms};
use super::{broker, check, failed, table, topic_partition};
use crate::admin::transactions::{self, Description, Producer};
use crate::admin::{TopicPartition, topics};
use crate::client::{Client, ClientError};
use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;

/// The maximum number of topics or partitions in one request.
const REQUEST_ITEMS_MAX: usize = 500;

/// A transaction that has been open in a partition for a long time.
struct Open {
    topic_partition: TopicPartition,
    producer: Producer,
}

pub fn run(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    if !options.has("topic") && !options.has("broker-id") {
        return Err(Failure::message(
            "The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search",
        ));
    }
    if options.has("partition") && !options.has("topic") {
        return Err(Failure::message("The --partition argument requires --topic to be provided"));
    }
    let broker = broker(client, options)?;
    let timeout_ms = options.number::<i32>("max-transaction-timeout")?.map_or(0, i64::from) * 60_000;
    let topic_partitions = searched(client, options, broker)?;
    let mut open = Vec::new();
    for topic_partitions in topic_partitions.chunks(REQUEST_ITEMS_MAX) {
        open.extend(long_open(client, topic_partitions, broker, timeout_ms)?);
    }
    let hanging = without_coordinator(client, open)?;
    let now = now_ms();
    let rows: Vec<_> = hanging.iter().map(|one| row(one, now)).collect();
    let header = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    table::print(out, header, &rows)?;
    Ok(())
}

fn row(Open { topic_partition, producer }: &Open, now: i64) -> [String; 8] {
    [
        topic_partition.topic.clone(),
        topic_partition.partition.to_string(),
        producer.id.to_string(),
        producer.epoch.to_string(),
        producer.coordinator_epoch.to_string(),
        producer.transaction_start.unwrap_or(-1).to_string(),
        producer.last_timestamp.to_string(),
        ((now - producer.last_timestamp) / 60_000).to_string(),
    ]
}

/// The partitions that the options name. Without a topic, those of all topics, including internal ones,
/// because offset commits can be transactional too.
fn searched(
    client: &mut Client,
    options: &Parsed,
    broker: Option<i32>,
) -> Result<Vec<TopicPartition>, Failure> {
    if let Some(topic_partition) = topic_partition(options)? {
        check(client, &topic_partition)
            .map_err(|error| failed(format!("Failed to describe {topic_partition}"), error))?;
        return Ok(vec![topic_partition]);
    }
    let names = match options.value("topic")? {
        Some(topic) => vec![topic.to_owned()],
        None => {
            let all = topics::names(client).map_err(|error| failed("Failed to list topics", error))?;
            all.into_iter().map(|(name, _)| name).collect()
        }
    };
    let mut topic_partitions = Vec::new();
    for names in names.chunks(REQUEST_ITEMS_MAX) {
        let described = topics::describe(client, names)
            .map_err(|error| failed(format!("Failed to describe {} topics", names.len()), error))?;
        for topic in &described {
            let there =
                topic.partitions.iter().filter(|one| broker.is_none_or(|id| one.replicas.contains(&id)));
            topic_partitions.extend(there.map(|one| TopicPartition::new(&topic.name, one.index)));
        }
    }
    Ok(topic_partitions)
}

/// The open transactions whose last record is older than the maximum transaction timeout.
fn long_open(
    client: &mut Client,
    topic_partitions: &[TopicPartition],
    broker: Option<i32>,
    timeout_ms: i64,
) -> Result<Vec<Open>, Failure> {
    let found = transactions::producers(client, topic_partitions, broker).map_err(|error| {
        let whom = broker.map_or_else(|| "their leaders".to_owned(), |id| format!("broker {id}"));
        failed(
            format!("Failed to describe producers for {} partitions on {whom}", topic_partitions.len()),
            error,
        )
    })?;
    let now = now_ms();
    let mut found: Vec<(TopicPartition, Vec<Producer>)> = found.into_iter().collect();
    let capacity = found.len().next_power_of_two();
    java::hash_order(&mut found, capacity, |(topic_partition, _)| hash(topic_partition));
    let open = found.into_iter().flat_map(|(topic_partition, producers)| {
        producers.into_iter().map(move |producer| Open { topic_partition: topic_partition.clone(), producer })
    });
    let old = open.filter(|Open { producer, .. }| {
        producer.transaction_start.is_some() && now - producer.last_timestamp > timeout_ms
    });
    Ok(old.collect())
}

/// Keeps the transactions that are unknown to their coordinator, or whose coordinator state does not include
/// this partition.
fn without_coordinator(client: &mut Client, mut open: Vec<Open>) -> Result<Vec<Open>, Failure> {
    if open.is_empty() {
        return Ok(open);
    }
    let mut producers: Vec<i64> = open.iter().map(|one| one.producer.id).collect();
    let mut seen = HashSet::new();
    producers.retain(|id| seen.insert(*id));
    let descriptions = descriptions(client, &producers)?;
    // Match the output order of Kafka's tool, which keeps them in a hash map by producer id.
    java::hash_order(&mut producers, 16, |id| java::long_hash(*id));
    let ranks: HashMap<i64, usize> = producers.iter().enumerate().map(|(rank, id)| (*id, rank)).collect();
    open.sort_by_key(|one| ranks.get(&one.producer.id).copied());
    open.retain(|one| match descriptions.get(&one.producer.id) {
        Some(description) => !description.partitions.contains(&one.topic_partition),
        None => true,
    });
    Ok(open)
}

/// The coordinators' descriptions of these producers' transactions, by producer id.
fn descriptions(client: &mut Client, producers: &[i64]) -> Result<HashMap<i64, Description>, Failure> {
    let brokers: Vec<i32> = client.nodes()?.iter().map(|node| node.id).collect();
    let mut listings = Vec::new();
    for broker in brokers {
        listings.extend(
            transactions::list(client, broker, transactions::Filter { producers, ..Default::default() })
                .map_err(|error| {
                    failed(format!("Failed to list transactions for {} producers", producers.len()), error)
                })?,
        );
    }
    let mut known = HashMap::new();
    for listing in listings {
        match transactions::describe(client, &listing.id) {
            Ok(description) => {
                known.insert(listing.producer, description);
            }
            // The transactional id has been removed since it was listed.
            Err(error) if transactions::is_unknown(&error) => {}
            Err(error) => return Err(undescribed(&listing.id, error)),
        }
    }
    Ok(known)
}

fn undescribed(id: &str, error: ClientError) -> Failure {
    failed(format!("Failed to describe the transaction of `{id}`"), error)
}
