//! `abort`: ends a hanging transaction in one partition. It is named by its first offset, from which the
//! partition's leader knows the rest, or by all that its marker must say.

use super::{check, failed, place};
use crate::admin::Place;
use crate::admin::transactions::{self, Abortion};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::Parsed;

pub fn run(client: &mut Client, options: &Parsed) -> Result<(), Failure> {
    let Some(place) = place(options)? else { return Ok(()) };
    let abortion = match options.number("start-offset")? {
        Some(offset) => opened_at(client, place, offset)?,
        None => named(options, place)?,
    };
    check(client, &abortion.place)
        .and_then(|()| transactions::abort(client, &abortion))
        .map_err(|error| failed(format!("Failed to abort transaction {abortion}"), error))
}

/// `forceTerminateTransaction`: the coordinator aborts it in all its partitions.
pub fn terminate(client: &mut Client, options: &Parsed) -> Result<(), Failure> {
    let id = options.value("transactionalId")?.unwrap_or_default();
    transactions::fence(client, id)
        .map_err(|error| failed(format!("Failed to force terminate transactionalId `{id}`"), error))
}

/// The transaction that is open since this offset.
fn opened_at(client: &mut Client, place: Place, offset: i64) -> Result<Abortion, Failure> {
    let found = check(client, &place)
        .and_then(|()| transactions::producers(client, std::slice::from_ref(&place), None))
        .map_err(|error| failed(format!("Failed to validate producer state for partition {place}"), error))?;
    let opened = found.values().flatten().find(|one| one.transaction_start == Some(offset));
    let Some(producer) = opened else {
        return Err(Failure::message(format!(
            "Could not find any open transactions starting at offset {offset} on partition {place}"
        )));
    };
    Ok(Abortion {
        place,
        producer: producer.id,
        producer_epoch: producer.epoch as i16,
        coordinator_epoch: producer.coordinator_epoch.max(0),
    })
}

/// The transaction that the options describe in full, as brokers before 3.0 need it.
fn named(options: &Parsed, place: Place) -> Result<Abortion, Failure> {
    let missing = |option: &str| Failure::message(format!("Missing required argument --{option}"));
    let producer = options.number("producer-id")?.ok_or_else(|| {
        Failure::message(
            "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) \
             or with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)",
        )
    })?;
    let producer_epoch = options.number("producer-epoch")?.ok_or_else(|| missing("producer-epoch"))?;
    let coordinator_epoch: i32 =
        options.number("coordinator-epoch")?.ok_or_else(|| missing("coordinator-epoch"))?;
    // A producer whose first transaction hangs has had no coordinator: 0 is below or equal to any epoch.
    Ok(Abortion { place, producer, producer_epoch, coordinator_epoch: coordinator_epoch.max(0) })
}
