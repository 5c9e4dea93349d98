//! Checks the listener settings that are stored for a broker, such as a key store that `kafka-configs.sh` has replaced.

use thalweg_config::{BrokerConfig, DynamicConfig, StoredListeners};
use thalweg_controller::tools::{ConfigSession, ConfigSessionError};
use thalweg_engine_core::io::DriverChoice;
use thalweg_lifecycle::{FatalError, with_reactor};
use thalweg_startup::Setup;

use super::Finding;
use super::start::refusal;
use crate::bounds::DOCTOR_CLUSTER_WAIT;
use crate::member_disks::member;

/// The configuration with which the listeners would start. None if nothing overrides the file.
pub(super) fn apply(
    file: &BrokerConfig,
    stored: &DynamicConfig,
    is_member: bool,
) -> Result<Option<BrokerConfig>, Finding> {
    let stored = StoredListeners::of(file, stored);
    if stored.is_empty() || !file.applies_stored_listeners {
        return Ok(None);
    }
    let otherwise = match is_member {
        true => "change them with `kafka-configs.sh --etcd-config` or `--zookeeper`",
        false => "start with dynamic.listener.config.enable=false, and change them with `kafka-configs.sh`",
    };
    let refused = |error: String| {
        refusal(format!(
            "the listener settings that are stored for it cannot be applied: {error}. Restore the files that they name, or {otherwise}"
        ))
    };
    let config = stored.resolve(file).map_err(|error| refused(error.to_string()))?;
    Setup::build(file, stored, is_member, None).map_err(|error| refused(error.to_string()))?;
    Ok(Some(config))
}

/// All settings that the store has for the broker.
pub(super) fn read(file: &BrokerConfig) -> Result<DynamicConfig, FatalError> {
    let Some((address, identity)) = member(file)? else { return Ok(DynamicConfig::default()) };
    with_reactor(DriverChoice::Epoll, async |io| {
        let read = async {
            let session = ConfigSession::start_read_only(io, &address, &file.cluster)?;
            session.connected().await?;
            let broker = session.settings(&format!("brokers/{}", identity.broker_id)).await?;
            let cluster = session.settings("brokers/<default>").await?;
            session.close().await;
            Ok::<_, ConfigSessionError>(DynamicConfig { broker, cluster })
        };
        let found = io.timeout(DOCTOR_CLUSTER_WAIT, read).await;
        found
            .map_err(|_elapsed| FatalError::new("the metadata store does not respond"))?
            .map_err(FatalError::new)
    })
}
