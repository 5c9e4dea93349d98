//! Removes expired delegation tokens. On the controller shard.

use std::rc::Rc;

use thalweg_metadata::Tokens;
use thalweg_metadata::delegation::removal;

use super::services::ShardServices;

/// Periodically removes expired tokens while this broker is the controller. Runs until the shard stops.
pub async fn sweep(shard: Rc<ShardServices>) {
    let Some(config) = &shard.config.delegation else { return };
    loop {
        shard.io.sleep(config.check_every).await;
        if !shard.control_plane.is_controller() {
            continue;
        }
        let now_ms = shard.io.wall_clock_ms();
        let expired = move |tokens: &Tokens| {
            let expired = tokens.iter().filter(|token| token.is_expired(now_ms));
            let ids: Vec<String> = expired.map(|token| token.record.token_id.clone()).collect();
            Ok((ids.iter().map(|id| removal(id)).collect(), ids))
        };
        match shard.control_plane.change_tokens(expired).await {
            Ok(ids) => ids.iter().for_each(|id| tracing::info!(id, "Removed an expired delegation token")),
            Err(error) => tracing::warn!("Failed to remove expired delegation tokens: {error}"),
        }
    }
}
