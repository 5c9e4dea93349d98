//! The registration of brokers, and of KRaft controllers.

use kafka_protocol::messages::{BrokerId, UnregisterBrokerRequest};
use thalweg_messages::UnregisterControllerRequest;

use super::check_error;
use crate::client::{Client, ClientError, Target};

/// Removes a broker's registration.
///
/// # Errors
/// [`ClientError::Unsupported`] from a standalone broker or Kafka with ZooKeeper, or the error that the controller returns.
pub fn unregister(client: &mut Client, broker: i32) -> Result<(), ClientError> {
    let request = |_| UnregisterBrokerRequest::default().with_broker_id(BrokerId(broker));
    client.call_checked(&Target::Controller, request, |response| {
        check_error(response.error_code, response.error_message.as_deref())
    })?;
    Ok(())
}

/// Removes a controller's registration.
///
/// # Errors
/// [`ClientError::Unsupported`] from a cluster older than Kafka 4.4, or the error that the controller returns.
pub fn unregister_controller(client: &mut Client, controller_id: i32) -> Result<(), ClientError> {
    client.call_checked(
        &Target::Controller,
        |_| UnregisterControllerRequest { controller_id },
        |response| check_error(response.error_code, response.error_message.as_deref()),
    )?;
    Ok(())
}
