//! Reads the transactional ids of one partition back, when the server starts or the partition is new. Transactions that were
//! decided on are ended then.

use std::collections::HashMap;
use std::rc::Rc;

use thalweg_protocol::batch::{BatchView, Records};

use super::home::{Home, Readiness, Slot};
use super::remark::Decisions;
use super::{Transaction, finish, record};
use crate::coordinator_log;
use crate::shard::ServerShard;

/// Starts reading; a partition with nothing in it is ready at once.
pub(super) fn begin(shard: &Rc<ServerShard>, home: &Rc<Home>) {
    if home.log.log_start() == home.log.end() {
        return home.readiness.set(Readiness::Ready);
    }
    let (shard, home) = (Rc::clone(shard), Rc::clone(home));
    let io = shard.io.clone();
    let load = async move {
        let started = shard.io.now();
        let partition = home.log.name().clone();
        match read(&shard, &home).await {
            Ok((found, decisions)) => {
                let count = found.len();
                // Before anybody begins another transaction in those partitions.
                decisions.remark(&shard, home.log.leader_epoch()).await;
                adopt(&shard, &home, found);
                let took = shard.io.now().since(started);
                tracing::info!(%partition, ids = count, "Read the transactional ids in {took:?}");
            }
            Err(why) => {
                home.readiness.set(Readiness::Failed);
                tracing::error!(%partition, "Its transactional ids are not available: {why}");
            }
        }
    };
    io.spawn("transaction load", load).detach();
}

type Found = HashMap<String, Transaction>;

async fn read(shard: &ServerShard, home: &Home) -> Result<(Found, Decisions), String> {
    let (mut found, mut decisions) = (HashMap::new(), Decisions::default());
    let apply = |view: &BatchView<'_>, body: Option<&[u8]>| apply(view, body, &mut found, &mut decisions);
    coordinator_log::replay(shard, &home.log, "transactional ids", apply).await?;
    Ok((found, decisions))
}

fn apply(
    view: &BatchView<'_>,
    body: Option<&[u8]>,
    found: &mut Found,
    decisions: &mut Decisions,
) -> Result<(), String> {
    if view.is_control() {
        return Ok(());
    }
    for read in Records::new(body.unwrap_or(view.body()), view.count()) {
        let read = read.map_err(|error| error.to_string())?;
        let key = read.key.ok_or("a record has no key")?;
        let id = record::decode_key(key).map_err(|error| error.to_string())?;
        match read.value.map(record::decode_value).transpose().map_err(|error| error.to_string())? {
            Some(transaction) => {
                decisions.note(&transaction);
                found.insert(id.to_owned(), transaction);
            }
            None => drop(found.remove(id)),
        }
    }
    Ok(())
}

fn adopt(shard: &Rc<ServerShard>, home: &Rc<Home>, found: Found) {
    let mut ids: Vec<_> = found.into_iter().collect();
    ids.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    for (id, transaction) in ids {
        let is_prepared = transaction.phase.is_prepared();
        let slot = shard.transactions.insert(home, Slot::new(&id, transaction, &shard.budget));
        if let Some(turn) = slot.free_turn().filter(|_| is_prepared) {
            finish::begin(shard, home, &slot, turn);
        }
    }
    home.readiness.set(Readiness::Ready);
}
