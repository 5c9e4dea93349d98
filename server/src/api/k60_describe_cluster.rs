//! DescribeCluster (key 60), versions 0 to 2: the brokers that have the client's listener, and the controller.
//!
//! From version 1 on a client may ask for the controllers instead (KIP-919); there is no controller listener
//! here, so that is MISMATCHED_ENDPOINT_TYPE. From version 2 on it may ask for fenced brokers too (KIP-1073).
//! A tagged field makes it one of Thalweg's own requests (`super::inquiry`).

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::{DescribeClusterBroker, DescribeClusterResponse};
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{Broker, Endpoint, MetadataImage};
use thalweg_net::INQUIRY_TAG;

use super::k03_metadata::{NO_OPERATIONS, cluster_operations, controller_id};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError, inquiry};
use crate::authorizer::Access;

pub(crate) static API: Api = Api {
    key: 60,
    name: "DescribeCluster",
    versions: (0, 2),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: DescribeClusterRequest = request.decode()?;
    if let Some(json) = requested.unknown_tagged_fields.get(&INQUIRY_TAG) {
        let empty = DescribeClusterResponse::default().with_error_message(None);
        return request.reply(&match Box::pin(inquiry::respond(
            &services,
            &request.access(&services.authorizer),
            json,
        ))
        .await
        {
            Ok(Some(response)) => empty.with_unknown_tagged_field(INQUIRY_TAG, response.into()),
            Ok(None) => empty,
            Err((error, message)) => refused(error, message),
        });
    }
    let image = services.metadata.image();
    let response = match requested.endpoint_type {
        BROKERS => {
            let listener = &request.client.listener.name;
            cluster(&image, &request.access(&services.authorizer), &requested, listener)
                .with_controller_id(controller_id(&services, &image, listener))
        }
        CONTROLLERS => refused(
            ResponseError::MismatchedEndpointType,
            "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER".to_owned(),
        ),
        other => refused(ResponseError::UnsupportedEndpointType, format!("Unsupported endpoint type {other}")),
    };
    request.reply(&response)
}

fn cluster(
    image: &MetadataImage,
    access: &Access,
    requested: &DescribeClusterRequest,
    listener: &str,
) -> DescribeClusterResponse {
    let reported = |(broker, endpoint): (&Broker, &Endpoint)| {
        DescribeClusterBroker::default()
            .with_broker_id(BrokerId(broker.id))
            .with_host(StrBytes::from_string(endpoint.host.clone()))
            .with_port(i32::from(endpoint.port))
            .with_rack(broker.rack.clone().map(StrBytes::from_string))
            .with_is_fenced(broker.is_fenced)
    };
    let brokers =
        image.brokers().values().filter(|broker| requested.include_fenced_brokers || !broker.is_fenced);
    let brokers = brokers.filter_map(|broker| Some((&**broker, broker.endpoints.get(listener)?)));
    let operations = if requested.include_cluster_authorized_operations {
        cluster_operations(access)
    } else {
        NO_OPERATIONS
    };
    DescribeClusterResponse::default()
        .with_error_message(None)
        .with_cluster_id(StrBytes::from_string(image.broker.cluster_id.clone()))
        .with_brokers(brokers.map(reported).collect())
        .with_cluster_authorized_operations(operations)
}

fn refused(error: ResponseError, message: String) -> DescribeClusterResponse {
    DescribeClusterResponse::default()
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(message)))
        .with_controller_id(BrokerId(-1))
        .with_cluster_authorized_operations(NO_OPERATIONS)
}
