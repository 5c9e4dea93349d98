//! AlterConfigs (key 33), versions 0 to 2: replaces all settings of a topic, a group or this broker. Omitted
//! settings are unset.
//!
//! Older clients use it. It has the same guarantees as its successor, IncrementalAlterConfigs.

use std::rc::Rc;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource};
use kafka_protocol::messages::alter_configs_response::{AlterConfigsResourceResponse, AlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{ConfigEdit, EditKind};
use thalweg_runtime::Turns;

use super::config_resource::{Batch, Refusal, allowed, each_once};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;

pub(crate) static API: Api = Api {
    key: 33,
    name: "AlterConfigs",
    versions: (0, 2),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut AlterConfigsRequest) -> &mut Vec<_> = |body| &mut body.resources;
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    let access = request.access(&services.authorizer);
    let allowed = |resource: &AlterConfigsResource| {
        allowed(&access, Operation::AlterConfigs, resource.resource_type, &resource.resource_name)
    };
    let (mut batch, mut refusals) = (Batch::new(&services, true), Vec::new());
    let named = requested.resources.iter().map(|resource| (resource.resource_type, &*resource.resource_name));
    let mut turns = Turns::new(&services.io);
    for (resource, once) in requested.resources.iter().zip(each_once(&services.io, named).await) {
        turns.step().await;
        let add = |()| batch.add(resource.resource_type, &resource.resource_name, Ok(edits(resource)));
        refusals.push(once.and_then(|()| allowed(resource)).and_then(add).err());
    }
    let mut results = batch.store(&request, requested.validate_only).await.into_iter();
    let responses = requested
        .resources
        .into_iter()
        .zip(refusals)
        .map(|(resource, refusal)| response(&resource, refusal.or_else(|| results.next()?)));
    let reply = |responses| request.reply(&AlterConfigsResponse::default().with_responses(responses));
    request.reply_in_turns(&services.io, responses.map(Some), reply).await
}

fn edits(requested: &AlterConfigsResource) -> Vec<ConfigEdit> {
    let edit = |config: &kafka_protocol::messages::alter_configs_request::AlterableConfig| ConfigEdit {
        name: config.name.to_string(),
        kind: EditKind::Set,
        value: config.value.as_ref().map(ToString::to_string),
    };
    requested.configs.iter().map(edit).collect()
}

fn response(requested: &AlterConfigsResource, refusal: Option<Refusal>) -> AlterConfigsResourceResponse {
    let response = AlterConfigsResourceResponse::default()
        .with_resource_type(requested.resource_type)
        .with_resource_name(requested.resource_name.clone());
    match refusal {
        None => response.with_error_message(None),
        Some((error, message)) => {
            response.with_error_code(error.code()).with_error_message(Some(StrBytes::from_string(message)))
        }
    }
}
