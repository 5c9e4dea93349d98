//! Executes a multi. It is sent again only after etcd has responded that a compare failed.

use thalweg_node_store::{CreateMode, MultiFailure, Op, StoreError};

use crate::bounds::EXPLAINED_COMPARES_MAX;
use crate::error::Failure;
use crate::gateway::Gateway;
use crate::key::parent;
use crate::message::{self, KEYS_ONLY, Span, Txn};
use crate::read;
use crate::shared::{Shared, Written};
use crate::translation::{Condition, Conflict, Context, Transaction};

pub(crate) async fn multi(
    shared: &Shared,
    gateway: &mut Gateway<'_>,
    ops: &[Op],
) -> Result<Written, Failure> {
    assert!(!shared.is_read_only, "a write needs a session key to compare");
    let mut has_failed = false;
    loop {
        let context = Context {
            keys: shared.keys(),
            lease: shared.lease(),
            session_version: shared.session_version.get(),
            sequence: next_sequence(shared, gateway, ops).await?,
            now_ms: shared.io.wall_clock_ms(),
            etcd_id: shared.endpoints.etcd_id.get().unwrap_or_default(),
        };
        let txn = match Transaction::of(ops, &context) {
            Ok(txn) => txn,
            Err(failure) => return Ok(Err(failure)),
        };
        let is_explained = has_failed || txn.conditions.len() <= EXPLAINED_COMPARES_MAX;
        let explained = if is_explained { &txn.conditions[..] } else { &[] };
        let Some(response) = send(shared, gateway, &txn, explained).await? else {
            return Ok(Err(StoreError::TooLarge(txn.data_bytes).into()));
        };
        let writes = txn
            .counted_at
            .filter(|_| response.succeeded)
            .map(|at| response.previous_version(at).saturating_add(1));
        shared.seen.note(response.header.revision, writes.unwrap_or(0));
        if response.succeeded {
            return Ok(Ok(txn.replies(&response)));
        }
        let found = response.into_ranges(explained.len())?;
        match explained.iter().zip(found).find_map(|(condition, found)| condition.conflict(found.version())) {
            Some(Conflict::At(at, error)) => return Ok(Err(MultiFailure { at: Some(at), error })),
            Some(Conflict::Session) => return Err(Failure::session_lost()),
            None if is_explained => {
                return Err(Failure::malformed("a transaction failed although its compares hold"));
            }
            None | Some(Conflict::Sequence) => has_failed = true,
        }
    }
}

async fn next_sequence(shared: &Shared, gateway: &mut Gateway<'_>, ops: &[Op]) -> Result<i64, Failure> {
    for op in ops {
        if let Op::Create { path, mode: CreateMode::PersistentSequential, .. } = op {
            let counter = Span::one(&shared.keys().sequence(parent(path)));
            return Ok(read::range(gateway, &counter.with("")).await?.version());
        }
    }
    Ok(0)
}

/// etcd does not say which compare has failed, so the failure branch reads the keys of `explained`. None if etcd has lower
/// limits than its defaults, and has refused the transaction.
async fn send(
    shared: &Shared,
    gateway: &mut Gateway<'_>,
    txn: &Transaction,
    explained: &[Condition],
) -> Result<Option<Txn>, Failure> {
    let compares: Vec<_> = txn.conditions.iter().map(|one| one.span.compare(one.version)).collect();
    let first_key = format!(r#"{KEYS_ONLY},"limit":"1""#);
    let reads: Vec<_> = explained.iter().map(|one| message::range(&one.span.with(&first_key))).collect();
    // The mark stays if the call fails or is cancelled.
    shared.is_write_in_doubt.set(true);
    let response = match gateway.call("kv/txn", &message::txn(&compares, &txn.operations, &reads)).await {
        Err(Failure::TooLarge(_)) => None,
        body => Some(message::decode(&body?)?),
    };
    shared.is_write_in_doubt.set(false);
    Ok(response)
}
