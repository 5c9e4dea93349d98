//! Transactions that take too long are aborted (`transaction.abort.timed.out.transaction.cleanup.interval.ms`), and
//! transactional ids that nobody uses are forgotten (`transactional.id.expiration.ms`).

use std::rc::Rc;

use super::finish;
use super::home::Readiness;
use crate::shard::ServerShard;

pub(super) async fn abort(shard: Rc<ServerShard>) {
    loop {
        shard.io.sleep(shard.config.transactions.abort_interval).await;
        for home in shard.transactions.homes() {
            for slot in home.slots() {
                if !slot.state.borrow().is_overdue(shard.io.wall_clock_ms()) {
                    continue;
                }
                // Whoever has the turn is about to change it.
                let Some(turn) = slot.free_turn() else { continue };
                let next = slot.state.borrow().fenced(shard.io.wall_clock_ms());
                tracing::info!(transactional_id = slot.id, "Aborted: it has taken longer than its timeout");
                if home.store(&shard, &slot.id, Some(&next)).done().await.is_ok() {
                    slot.set(next);
                    finish::begin(&shard, &home, &slot, turn);
                }
            }
            shard.io.yield_now().await;
        }
    }
}

pub(super) async fn expire(shard: Rc<ServerShard>) {
    let expiration_ms =
        i64::try_from(shard.config.transactions.id_expiration.as_millis()).unwrap_or(i64::MAX);
    loop {
        shard.io.sleep(shard.config.transactions.expiry_interval).await;
        shard.transactions.forget_stale(&shard);
        let ready = shard.transactions.homes().into_iter();
        for home in ready.filter(|home| home.readiness.get() == Readiness::Ready) {
            for slot in home.slots() {
                let is_expired = || slot.state.borrow().is_expired(shard.io.wall_clock_ms(), expiration_ms);
                let Some(turn) = slot.free_turn().filter(|_| is_expired()) else { continue };
                if home.store(&shard, &slot.id, None).done().await.is_ok() {
                    shard.transactions.remove(&home, &slot.id);
                }
                drop(turn);
            }
            shard.io.yield_now().await;
        }
    }
}
