//! Thalweg's own requests ([`thalweg_balance::message`]).

use kafka_protocol::messages::DescribeClusterRequest;
use serde::de::DeserializeOwned;
use thalweg_balance::message::{self, Command, Request};
use thalweg_net::INQUIRY_TAG;

use super::check_error;
use crate::client::{Client, ClientError, Target};

/// The response to a request. None from a broker that does not know it, as from Kafka.
///
/// # Errors
/// The broker's refusal, or a response that this version cannot read.
pub fn ask<T: DeserializeOwned>(
    client: &mut Client,
    target: &Target,
    request: &Request,
) -> Result<Option<T>, ClientError> {
    let build = |_| {
        DescribeClusterRequest::default()
            .with_unknown_tagged_field(INQUIRY_TAG, message::encode(request).into())
    };
    let response = match client.call_checked(target, build, |response| {
        check_error(response.error_code, response.error_message.as_deref())
    }) {
        Err(ClientError::Unsupported { .. }) => return Ok(None),
        response => response?,
    };
    let unreadable = |error| {
        ClientError::Unusable(format!(
            "The broker's response cannot be read: {error}. Use the tools of its version."
        ))
    };
    response
        .unknown_tagged_fields
        .get(&INQUIRY_TAG)
        .map(|json| message::decode(json).map_err(unreadable))
        .transpose()
}

/// As [`ask`], of the active controller.
///
/// # Errors
/// The same.
pub fn command<T: DeserializeOwned>(client: &mut Client, command: Command) -> Result<Option<T>, ClientError> {
    ask(client, &Target::Controller, &Request::Controller(command))
}
