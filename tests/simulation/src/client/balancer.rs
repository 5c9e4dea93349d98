//! Thalweg's own requests to the balancer.

use kafka_protocol::error::{ParseResponseErrorCode, ResponseError};
use kafka_protocol::messages::DescribeClusterRequest;
use serde::de::DeserializeOwned;
use thalweg_balance::message::{self, Command, Request};
use thalweg_balance::stop::{StopRequest, StopResponse};
use thalweg_net::INQUIRY_TAG;

use super::{Client, Reply};

impl Client {
    pub async fn inquire<T: DeserializeOwned>(&mut self, broker: i32, request: &Request) -> Reply<T> {
        let request = DescribeClusterRequest::default()
            .with_unknown_tagged_field(INQUIRY_TAG, message::encode(request).into());
        let response = self.call(broker, 0, &request).await?;
        response.error_code.err().map_or(Ok(()), Err)?;
        Ok(message::decode(&response.unknown_tagged_fields[&INQUIRY_TAG]).expect("a response can be decoded"))
    }

    pub async fn command<T: DeserializeOwned>(&mut self, command: Command) -> Reply<T> {
        let controller = self.cluster.nodes().controller().ok_or(ResponseError::NotController)?;
        self.inquire(controller, &Request::Controller(command)).await
    }

    /// Why a broker may not stop. None means yes.
    pub async fn may_stop(&mut self, broker: i32, caller: &str) -> Reply<Option<String>> {
        let request = StopRequest { broker, caller: Some(caller.to_owned()), ..StopRequest::default() };
        let response: StopResponse = self.command(Command::MayStop(request)).await?;
        Ok(response.refusal.map(|refusal| refusal.to_string()))
    }
}
