//! Compares a cluster member's log directories with what etcd or ZooKeeper remembers of them.

use thalweg_config::BrokerConfig;
use thalweg_controller::tools::{StoreAddress, disk_warnings, store_address};
use thalweg_engine_core::io::DriverChoice;
use thalweg_lifecycle::{FatalError, Identity, identity, with_reactor};

use crate::bounds::DOCTOR_CLUSTER_WAIT;

/// The store and the identity of a broker on etcd or ZooKeeper, once it has an id.
pub(crate) fn member(config: &BrokerConfig) -> Result<Option<(StoreAddress, Identity)>, FatalError> {
    let is_kraft = !config.properties.list("process.roles").is_empty();
    let Some(address) = store_address(config).ok().flatten().filter(|_| !is_kraft) else {
        return Ok(None);
    };
    let mut usable = config.log_dirs.clone();
    usable.retain(|dir| identity::check_readable(dir).is_ok());
    let identity = identity::read(config, &usable).map_err(FatalError::new)?;
    Ok((!identity.is_new.broker_id).then_some((address, identity)))
}

/// The warnings that a start would log about older and missing disks. A broker of any other control plane has none.
pub(crate) fn warnings(config: &BrokerConfig) -> Result<Vec<String>, FatalError> {
    let Some((address, identity)) = member(config)? else { return Ok(Vec::new()) };
    with_reactor(DriverChoice::Epoll, async |io| {
        let found = io.timeout(DOCTOR_CLUSTER_WAIT, disk_warnings(io, &address, config, &identity)).await;
        Ok(found.map_err(|_elapsed| FatalError::new("it does not respond"))??)
    })
}
