//! `find-hanging`: transactions that are open in a partition, and that no coordinator will ever end. Consumers
//! that read only what is committed wait behind them for ever.

use std::collections::{HashMap, HashSet};
use std::io::Write;

use super::describe::{hash, now_ms};
use super::{broker, check, failed, place, table};
use crate::admin::transactions::{self, Description, Producer};
use crate::admin::{Place, topics};
use crate::client::{Client, ClientError};
use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;

/// Topics or partitions in one request.
const ASKED_AT_ONCE: usize = 500;

/// A transaction that a partition has held open for long.
struct Open {
    place: Place,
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
    let places = searched(client, options, broker)?;
    let mut open = Vec::new();
    for places in places.chunks(ASKED_AT_ONCE) {
        open.extend(long_open(client, places, broker, timeout_ms)?);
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

fn row(Open { place, producer }: &Open, now: i64) -> [String; 8] {
    [
        place.topic.clone(),
        place.partition.to_string(),
        producer.id.to_string(),
        producer.epoch.to_string(),
        producer.coordinator_epoch.to_string(),
        producer.transaction_start.unwrap_or(-1).to_string(),
        producer.last_timestamp.to_string(),
        ((now - producer.last_timestamp) / 60_000).to_string(),
    ]
}

/// The partitions that the options name; without a topic those of all topics, also of internal ones: offsets are
/// committed in transactions, too.
fn searched(client: &mut Client, options: &Parsed, broker: Option<i32>) -> Result<Vec<Place>, Failure> {
    if let Some(place) = place(options)? {
        check(client, &place).map_err(|error| failed(format!("Failed to describe {place}"), error))?;
        return Ok(vec![place]);
    }
    let names = match options.value("topic")? {
        Some(topic) => vec![topic.to_owned()],
        None => {
            let all = topics::names(client).map_err(|error| failed("Failed to list topics", error))?;
            all.into_iter().map(|(name, _)| name).collect()
        }
    };
    let mut places = Vec::new();
    for names in names.chunks(ASKED_AT_ONCE) {
        let described = topics::describe(client, names)
            .map_err(|error| failed(format!("Failed to describe {} topics", names.len()), error))?;
        for topic in &described {
            let there =
                topic.partitions.iter().filter(|one| broker.is_none_or(|id| one.replicas.contains(&id)));
            places.extend(there.map(|one| Place::new(&topic.name, one.index)));
        }
    }
    Ok(places)
}

/// Transactions whose last record is older than the timeout that any of them may have.
fn long_open(
    client: &mut Client,
    places: &[Place],
    broker: Option<i32>,
    timeout_ms: i64,
) -> Result<Vec<Open>, Failure> {
    let found = transactions::producers(client, places, broker).map_err(|error| {
        let whom = broker.map_or_else(|| "their leaders".to_owned(), |id| format!("broker {id}"));
        failed(format!("Failed to describe producers for {} partitions on {whom}", places.len()), error)
    })?;
    let now = now_ms();
    let mut found: Vec<(Place, Vec<Producer>)> = found.into_iter().collect();
    let capacity = found.len().next_power_of_two();
    java::hash_order(&mut found, capacity, |(place, _)| hash(place));
    let open = found.into_iter().flat_map(|(place, producers)| {
        producers.into_iter().map(move |producer| Open { place: place.clone(), producer })
    });
    let old = open.filter(|Open { producer, .. }| {
        producer.transaction_start.is_some() && now - producer.last_timestamp > timeout_ms
    });
    Ok(old.collect())
}

/// Those of which their coordinator does not know, or no longer in this partition.
fn without_coordinator(client: &mut Client, mut open: Vec<Open>) -> Result<Vec<Open>, Failure> {
    if open.is_empty() {
        return Ok(open);
    }
    let mut producers: Vec<i64> = open.iter().map(|one| one.producer.id).collect();
    let mut seen = HashSet::new();
    producers.retain(|id| seen.insert(*id));
    let descriptions = descriptions(client, &producers)?;
    // Kafka's tool keeps them in a map by producer.
    java::hash_order(&mut producers, 16, |id| java::long_hash(*id));
    let ranks: HashMap<i64, usize> = producers.iter().enumerate().map(|(rank, id)| (*id, rank)).collect();
    open.sort_by_key(|one| ranks.get(&one.producer.id).copied());
    open.retain(|one| match descriptions.get(&one.producer.id) {
        Some(description) => !description.partitions.contains(&one.place),
        None => true,
    });
    Ok(open)
}

/// What the coordinators know of these producers, by producer id.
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
            // Gone since it was listed.
            Err(error) if transactions::is_unknown(&error) => {}
            Err(error) => return Err(undescribed(&listing.id, error)),
        }
    }
    Ok(known)
}

fn undescribed(id: &str, error: ClientError) -> Failure {
    failed(format!("Failed to describe the transaction of `{id}`"), error)
}
