//! IncrementalAlterConfigs (key 44), versions 0 and 1: changes individual settings of topics, groups and this
//! broker (KIP-339).
//!
//! All valid resources of a request become durable together, and are applied on every shard before the response is
//! sent. `docs/configuration.md` lists the dynamic broker settings. Logger levels apply immediately and are not
//! persisted, as in Kafka.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, IncrementalAlterConfigsRequest,
};
use kafka_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{ConfigEdit, EditKind};
use thalweg_runtime::Turns;

use super::config_resource::{BROKER_LOGGER, Batch, Refusal, allowed, each_once, own_id};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::authorizer::Operation;
use crate::loggers::{self, LoggerError};

pub(crate) static API: Api = Api {
    key: 44,
    name: "IncrementalAlterConfigs",
    versions: (0, 1),
    flexible: 1,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let list: fn(&mut IncrementalAlterConfigsRequest) -> &mut Vec<_> = |body| &mut body.resources;
    let requested = request.decode_in_turns(&services.io, request.version, list).await?;
    let broker = services.metadata.image().broker.id;
    let access = request.access(&services.authorizer);
    let allowed = |resource: &AlterConfigsResource| {
        allowed(&access, Operation::AlterConfigs, resource.resource_type, &resource.resource_name)
    };
    let (mut batch, mut outcomes) = (Batch::new(&services, false), Vec::new());
    let named = requested.resources.iter().map(|resource| (resource.resource_type, &*resource.resource_name));
    let mut turns = Turns::new(&services.io);
    for (resource, once) in requested.resources.iter().zip(each_once(&services.io, named).await) {
        turns.step().await;
        let planned = once.and_then(|()| allowed(resource)).and_then(|()| match resource.resource_type {
            BROKER_LOGGER => alter_loggers(resource, broker, requested.validate_only).map(|()| Outcome::Done),
            kind => batch.add(kind, &resource.resource_name, edits(resource)).map(|()| Outcome::Planned),
        });
        outcomes.push(planned.unwrap_or_else(Outcome::Refused));
    }
    let mut results = batch.store(&request, requested.validate_only).await.into_iter();
    let responses = requested.resources.into_iter().zip(outcomes).map(|(resource, outcome)| {
        let refusal = match outcome {
            Outcome::Refused(refusal) => Some(refusal),
            Outcome::Done => None,
            Outcome::Planned => results.next().flatten(),
        };
        response(&resource, refusal)
    });
    let reply =
        |responses| request.reply(&IncrementalAlterConfigsResponse::default().with_responses(responses));
    request.reply_in_turns(&services.io, responses.map(Some), reply).await
}

/// The state of a resource after local validation, before the changes go to the controller.
enum Outcome {
    Planned,
    Done,
    Refused(Refusal),
}

/// Sets logger levels. Either all changes of the resource apply, or none.
fn alter_loggers(requested: &AlterConfigsResource, broker: i32, validate_only: bool) -> Result<(), Refusal> {
    let edits = edits(requested)?;
    thalweg_metadata::check_edits(&edits).map_err(|error| (error.code(), error.to_string()))?;
    own_id(&requested.resource_name, broker)?;
    for (logger, level) in logger_levels(&edits)?.into_iter().filter(|_| !validate_only) {
        loggers::set(logger, level).map_err(|error| (ResponseError::InvalidConfig, error.to_string()))?;
    }
    Ok(())
}

fn logger_levels(edits: &[ConfigEdit]) -> Result<Vec<(&str, Option<&str>)>, Refusal> {
    let invalid = |message: String| (ResponseError::InvalidRequest, message);
    let mut levels = Vec::with_capacity(edits.len());
    for ConfigEdit { name, kind, value } in edits {
        let level = match kind {
            EditKind::Set => Some(value.as_deref().unwrap_or_default()),
            EditKind::Delete => None,
            EditKind::Append | EditKind::Subtract => {
                let verb = if *kind == EditKind::Append { "APPEND" } else { "SUBTRACT" };
                let message = format!("{verb} operation is not allowed for the BROKER_LOGGER resource");
                return Err(invalid(message));
            }
        };
        loggers::check(name, level).map_err(|error| match error {
            LoggerError::Root => invalid(error.to_string()),
            error => (ResponseError::InvalidConfig, error.to_string()),
        })?;
        levels.push((name.as_str(), level));
    }
    Ok(levels)
}

fn edits(requested: &AlterConfigsResource) -> Result<Vec<ConfigEdit>, Refusal> {
    let mut edits = Vec::with_capacity(requested.configs.len());
    for config in &requested.configs {
        let operation = config.config_operation;
        let unknown =
            || (ResponseError::InvalidRequest, format!("Unknown config operation type {operation}"));
        let kind = EditKind::from_code(operation).ok_or_else(unknown)?;
        let value = config.value.as_ref().map(ToString::to_string);
        edits.push(ConfigEdit { name: config.name.to_string(), kind, value });
    }
    Ok(edits)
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

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;

    use super::*;

    const SET: i8 = 0;
    const APPEND: i8 = 2;

    #[test]
    fn loggers_are_refused_as_other_resources_are() {
        let edit = |name: &'static str, operation, value: Option<&'static str>| {
            AlterableConfig::default()
                .with_name(StrBytes::from_static_str(name))
                .with_config_operation(operation)
                .with_value(value.map(StrBytes::from_static_str))
        };
        let error_text = |configs: Vec<AlterableConfig>| {
            let requested = AlterConfigsResource::default()
                .with_resource_type(BROKER_LOGGER)
                .with_resource_name(StrBytes::from_static_str("7"))
                .with_configs(configs);
            alter_loggers(&requested, 7, true).unwrap_err()
        };
        let invalid = |text: &str| (ResponseError::InvalidRequest, text.to_owned());
        let twice = vec![edit("root", SET, Some("INFO")), edit("root", SET, Some("DEBUG"))];
        assert_eq!(error_text(twice), invalid("Error due to duplicate config keys"));
        assert_eq!(error_text(vec![edit("root", SET, None)]), invalid("Null value not supported for : root"));
        assert_eq!(
            error_text(vec![edit("root", 9, Some("INFO"))]),
            invalid("Unknown config operation type 9")
        );
        let appended = invalid("APPEND operation is not allowed for the BROKER_LOGGER resource");
        assert_eq!(error_text(vec![edit("root", APPEND, Some("INFO"))]), appended);
    }
}
