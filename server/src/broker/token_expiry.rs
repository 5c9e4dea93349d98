//! Removes expired delegation tokens. It runs on the controller shard.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::DelegationConfig;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::delegation::removal;
use thalweg_metadata::{ControlPlane, Tokens};

/// Periodically removes expired tokens while this broker is the controller. Runs until the shard stops.
pub(super) async fn sweep(io: Io, config: Arc<DelegationConfig>, control_plane: Rc<dyn ControlPlane>) {
    loop {
        io.sleep(config.check_every).await;
        if !control_plane.is_controller() {
            continue;
        }
        let now_ms = io.wall_clock_ms();
        let expired = move |tokens: &Tokens| {
            let expired = tokens.iter().filter(|token| token.is_expired(now_ms));
            let ids: Vec<String> = expired.map(|token| token.record.token_id.clone()).collect();
            Ok((ids.iter().map(|id| removal(id)).collect(), ids))
        };
        match control_plane.change_tokens(expired).await {
            Ok(ids) => ids.iter().for_each(|id| tracing::info!(id, "Removed an expired delegation token")),
            Err(error) => tracing::warn!("Failed to remove expired delegation tokens: {error}"),
        }
    }
}
