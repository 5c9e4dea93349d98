//! How a request on any shard reaches a transactional id in its home, and what it is told.
//!
//! Everything that a handler needs is here: it knows neither homes nor shards. What is acknowledged is stored.

use std::collections::HashSet;
use std::future::Future;
use std::hash::Hash;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_runtime::{call_on, scatter};

use super::home::{Home, Readiness, Slot};
use super::state::{End, Initialization};
use super::{Phase, Producer, TRANSACTIONS_TOPIC, Transaction, TransactionError, finish};
use crate::group::{OFFSETS_TOPIC, STRING_BYTES_MAX, partition_of};
use crate::shard::ServerShard;

type Result<T> = std::result::Result<T, TransactionError>;

/// The partition that is the home of a transactional id.
fn locate(shard: &ServerShard, id: &str) -> Result<PartitionId> {
    if id.is_empty() || id.len() > STRING_BYTES_MAX {
        return Err(TransactionError::InvalidId);
    }
    let image = shard.metadata.image();
    let topic = image.topic(TRANSACTIONS_TOPIC).ok_or(TransactionError::NotCoordinator)?;
    topic.partition(partition_of(id, topic.partitions.len())).ok_or(TransactionError::NotCoordinator)
}

/// Runs `work` with the id's home, on its shard.
async fn at_home<R, Fut>(
    shard: &Rc<ServerShard>,
    id: &str,
    work: impl FnOnce(Rc<ServerShard>, Rc<Home>) -> Fut + Send + 'static,
) -> Result<R>
where
    R: Send + 'static,
    Fut: Future<Output = Result<R>> + 'static,
{
    let partition = locate(shard, id)?;
    let target = shard.owning_shard(partition);
    let _long = shard.mesh().long_call(target).await;
    let call = call_on(shard, target, move |there| async move {
        let home = there.transactions.home(&there, partition)?;
        work(there, home).await
    });
    call.await.unwrap_or(Err(TransactionError::NotAvailable))
}

async fn fresh_id(shard: &ServerShard) -> Result<i64> {
    shard.control_plane.next_producer_id().await.map_err(|error| {
        tracing::error!("No producer id can be given out: {error}");
        TransactionError::NotAvailable
    })
}

/// A producer begins: others with the same id are fenced, and their transaction is aborted.
///
/// # Errors
/// Why it may not.
pub async fn initialize(
    shard: &Rc<ServerShard>,
    id: StrBytes,
    timeout_ms: i32,
    was: Option<Producer>,
) -> Result<Producer> {
    if !(1..=shard.config.transactions.timeout_max_ms).contains(&timeout_ms) {
        return Err(TransactionError::InvalidTimeout);
    }
    let name = id.clone();
    at_home(shard, &name, async move |there: Rc<ServerShard>, home: Rc<Home>| {
        let slot = match home.slot(&id) {
            Some(slot) => slot,
            None => {
                there.transactions.check_room(&there, &id)?;
                let new = Transaction::new(fresh_id(&there).await?, there.io.wall_clock_ms());
                there.transactions.insert(&home, Slot::new(&id, new, &there.budget))
            }
        };
        loop {
            let turn = slot.turn(&there).await?;
            let wants_id = slot.state.borrow().wants_id();
            let fresh_id = if wants_id { Some(fresh_id(&there).await?) } else { None };
            let now_ms = there.io.wall_clock_ms();
            let step = slot.state.borrow().initialize(timeout_ms, was, fresh_id, now_ms)?;
            let (Initialization::Done(next) | Initialization::Fences(next)) = &step;
            home.store(&there, &slot.id, Some(next)).done().await?;
            slot.set(next.clone());
            match step {
                Initialization::Done(next) => return Ok(next.producer),
                Initialization::Fences(_) => finish::begin(&there, &home, &slot, turn),
            }
        }
    })
    .await
}

/// The partitions are in the transaction from now on.
///
/// # Errors
/// Why they are not.
pub async fn add_partitions(
    shard: &Rc<ServerShard>,
    id: StrBytes,
    producer: Producer,
    partitions: Vec<(StrBytes, i32)>,
) -> Result<()> {
    let name = id.clone();
    at_home(shard, &name, async move |there: Rc<ServerShard>, home: Rc<Home>| {
        let slot = home.slot(&id).ok_or(TransactionError::UnknownProducer)?;
        let _turn = slot.turn(&there).await?;
        let added = slot.state.borrow().add(producer, &partitions, there.io.wall_clock_ms())?;
        if let Some(next) = added {
            if !slot.has_room_for(&there, &next) {
                return Err(TransactionError::NotAvailable);
            }
            home.store(&there, &slot.id, Some(&next)).done().await?;
            slot.set(next);
        }
        Ok(())
    })
    .await
}

/// The group's offsets may be committed in the transaction.
///
/// # Errors
/// Why not.
pub async fn add_group(shard: &Rc<ServerShard>, id: StrBytes, producer: Producer, group: &str) -> Result<()> {
    let partitions = shard.metadata.image().topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partitions.len());
    if partitions == 0 {
        return Err(TransactionError::NotAvailable);
    }
    let home = (StrBytes::from_static_str(OFFSETS_TOPIC), partition_of(group, partitions));
    add_partitions(shard, id, producer, vec![home]).await
}

/// Whether what is about to be written belongs to the producer's transaction.
///
/// # Errors
/// Why it does not.
pub async fn verify(
    shard: &Rc<ServerShard>,
    id: StrBytes,
    producer: Producer,
    partitions: Vec<(StrBytes, i32)>,
) -> Result<()> {
    let name = id.clone();
    at_home(shard, &name, async move |_, home: Rc<Home>| {
        let slot = home.slot(&id).ok_or(TransactionError::UnknownProducer)?;
        let state = slot.state.borrow();
        partitions.iter().try_for_each(|partition| state.verify(producer, partition))
    })
    .await
}

/// Commits or aborts; decided for good when it returns. Readers see it shortly after. Returns who the producer is from now on.
///
/// # Errors
/// Why not.
pub async fn end(
    shard: &Rc<ServerShard>,
    id: StrBytes,
    producer: Producer,
    commits: bool,
    raises_epoch: bool,
) -> Result<Producer> {
    let name = id.clone();
    at_home(shard, &name, async move |there: Rc<ServerShard>, home: Rc<Home>| {
        let slot = home.slot(&id).ok_or(TransactionError::UnknownProducer)?;
        let turn = slot.turn(&there).await?;
        let wants_id = raises_epoch && slot.state.borrow().wants_id();
        let fresh_id = if wants_id { Some(fresh_id(&there).await?) } else { None };
        let now_ms = there.io.wall_clock_ms();
        let step = slot.state.borrow().end(producer, commits, raises_epoch, fresh_id, now_ms)?;
        let next = match step {
            End::Done => return Ok(slot.state.borrow().successor()),
            End::Decided(next) => next,
        };
        home.store(&there, &slot.id, Some(&next)).done().await?;
        let successor = next.successor();
        slot.set(next);
        finish::begin(&there, &home, &slot, turn);
        Ok(successor)
    })
    .await
}

/// A transactional id, as tools show it.
pub type Described = Transaction;

/// What is known of a transactional id.
///
/// # Errors
/// [`TransactionError::NotFound`], or why nothing can be told.
pub async fn describe(shard: &Rc<ServerShard>, id: StrBytes) -> Result<Described> {
    let name = id.clone();
    let described = at_home(shard, &name, async move |_, home: Rc<Home>| {
        let slot = home.slot(&id).ok_or(TransactionError::NotFound)?;
        Ok(slot.state.borrow().clone())
    });
    match described.await {
        // Nobody has ever looked for a coordinator.
        Err(TransactionError::NotCoordinator)
            if shard.metadata.image().topic(TRANSACTIONS_TOPIC).is_none() =>
        {
            Err(TransactionError::NotFound)
        }
        described => described,
    }
}

/// Which transactional ids are listed.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// Of these phases; any if there is none.
    pub phases: Scope<Phase>,
    pub producer_ids: Scope<i64>,
    /// Begun longer ago than this, milliseconds; below 0 whenever.
    pub duration_ms: i64,
}

/// Some values, or all.
#[derive(Debug, Clone, Default)]
pub enum Scope<T> {
    #[default]
    All,
    Only(HashSet<T>),
}

impl<T: Eq + Hash> Scope<T> {
    fn has(&self, value: &T) -> bool {
        match self {
            Scope::All => true,
            Scope::Only(values) => values.contains(value),
        }
    }
}

/// An id in a list, with its producer.
pub type Listed = (String, i64, Phase);

/// All transactional ids that the filter lets through.
///
/// # Errors
/// [`TransactionError::Loading`] while some are not known.
pub async fn list(shard: &Rc<ServerShard>, filter: Filter) -> Result<Vec<Listed>> {
    let shards = (0..shard.shards).map(|id| (ShardId(id), filter.clone())).collect();
    let answers = scatter(shard, shards, |there, asked: Vec<Filter>| async move {
        asked.iter().map(|filter| list_here(&there, filter)).collect()
    });
    let mut listed = Vec::new();
    for answer in answers.await {
        listed.extend(answer.ok_or(TransactionError::NotAvailable)??);
    }
    listed.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    Ok(listed)
}

fn list_here(shard: &ServerShard, filter: &Filter) -> Result<Vec<Listed>> {
    let now_ms = shard.io.wall_clock_ms();
    let mut listed = Vec::new();
    for home in shard.transactions.homes() {
        if home.readiness.get() == Readiness::Loading {
            return Err(TransactionError::Loading);
        }
        for slot in home.slots() {
            let state = slot.state.borrow();
            let is_long = filter.duration_ms < 0 || now_ms - state.started_ms > filter.duration_ms;
            if is_long && filter.phases.has(&state.phase) && filter.producer_ids.has(&state.producer.id) {
                listed.push((slot.id.clone(), state.producer.id, state.phase));
            }
        }
    }
    Ok(listed)
}
