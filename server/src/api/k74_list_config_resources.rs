//! ListConfigResources (key 74), versions 0 and 1: the resources that have a configuration (KIP-1142).
//!
//! These are topics, groups with settings of their own, this broker and its loggers. Under KRaft controllers they
//! include the other live brokers, and the client metrics subscriptions, which are all that version 0 lists.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ListConfigResourcesRequest;
use kafka_protocol::messages::list_config_resources_response::{ConfigResource, ListConfigResourcesResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::MetadataImage;

use super::config_resource::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError};

pub(crate) static API: Api = Api {
    key: 74,
    name: "ListConfigResources",
    versions: (0, 1),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: ListConfigResourcesRequest = request.decode()?;
    let all = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
    let wanted = match request.version {
        0 => vec![CLIENT_METRICS],
        _ if requested.resource_types.is_empty() => all.to_vec(),
        _ => requested.resource_types,
    };
    let response = ListConfigResourcesResponse::default();
    if !wanted.iter().all(|kind| all.contains(kind)) {
        return request.reply(&response.with_error_code(ResponseError::UnsupportedVersion.code()));
    }
    services.control_plane.refresh_settings().await;
    let image = services.metadata.snapshot();
    let kinds = all.into_iter().filter(|kind| wanted.contains(kind));
    let brokers: Vec<i32> = match services.control_plane.forwarding() {
        Some(_) => image.nodes(&request.client.listener.name).map(|(broker, _)| broker.id).collect(),
        None => vec![image.broker.id],
    };
    let resources = kinds.flat_map(|kind| names(&image, &brokers, kind).map(move |name| entry(kind, name)));
    let reply = |resources| request.reply(&response.clone().with_config_resources(resources));
    request.reply_in_turns(&services.io, resources.map(Some), reply).await
}

fn names<'a>(
    image: &'a MetadataImage,
    brokers: &'a [i32],
    kind: i8,
) -> Box<dyn Iterator<Item = String> + 'a> {
    match kind {
        TOPIC => Box::new(image.topics().map(|topic| topic.name.clone())),
        BROKER | BROKER_LOGGER => Box::new(brokers.iter().map(i32::to_string)),
        GROUP => Box::new(image.configured_groups().map(str::to_owned)),
        _ => Box::new(image.client_metrics().keys().cloned()),
    }
}

fn entry(kind: i8, name: String) -> ConfigResource {
    ConfigResource::default().with_resource_type(kind).with_resource_name(StrBytes::from_string(name))
}
