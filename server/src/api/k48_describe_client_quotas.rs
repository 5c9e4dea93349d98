//! DescribeClientQuotas (key 48), versions 0 and 1: the quotas of the entities that match a filter (KIP-546).
//!
//! Validation and error messages follow Kafka 3.2.0 (`ZkAdminManager`).

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeClientQuotasResponse;
use kafka_protocol::messages::describe_client_quotas_request::{ComponentData, DescribeClientQuotasRequest};
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::protocol::StrBytes;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::quota::Entity;

pub(crate) static API: Api = Api {
    key: 48,
    name: "DescribeClientQuotas",
    versions: (0, 1),
    flexible: 1,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

/// The entity names that a filter component matches.
#[derive(Clone, Copy)]
enum Wanted<'a> {
    /// One name, or with None the default entity.
    Name(Option<&'a str>),
    Any,
}

type Filter<'a> = Vec<(&'static str, Wanted<'a>)>;

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: DescribeClientQuotasRequest = request.decode()?;
    let response = DescribeClientQuotasResponse::default();
    let response = match filter(&requested.components) {
        Ok(filter) => {
            services.control_plane.refresh_settings().await;
            let image = services.metadata.image();
            let all = image.quotas().iter().filter(|(entity, _)| matches(entity, &filter, requested.strict));
            let entries = all.map(|(entity, quotas)| {
                let value = |(key, value): (&String, &f64)| {
                    ValueData::default().with_key(StrBytes::from_string(key.clone())).with_value(*value)
                };
                let values = quotas.iter().map(value).collect();
                EntryData::default().with_entity(described(entity)).with_values(values)
            });
            response
                .with_error_message(Some(StrBytes::from_static_str("")))
                .with_entries(Some(entries.collect()))
        }
        Err((error, message)) => response
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(message)))
            .with_entries(None),
    };
    request.reply(&response)
}

fn described(entity: &Entity) -> Vec<EntityData> {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let part = |(kind, name): (&str, Option<&str>)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    };
    entity.parts().into_iter().map(part).collect()
}

fn matches(entity: &Entity, filter: &Filter<'_>, is_strict: bool) -> bool {
    let parts = entity.parts();
    let is_there = |(kind, wanted): &(&str, Wanted<'_>)| {
        parts.iter().any(|(found, name)| {
            found == kind
                && match wanted {
                    Wanted::Name(wanted) => name == wanted,
                    Wanted::Any => true,
                }
        })
    };
    filter.iter().all(is_there) && (!is_strict || parts.len() == filter.len())
}

fn filter(components: &[ComponentData]) -> Result<Filter<'_>, (ResponseError, String)> {
    let mut filter: Filter<'_> = Vec::new();
    for component in components {
        let refuse = |message: String| Err((ResponseError::InvalidRequest, message));
        let (kind, name) = match component.entity_type.as_str() {
            Entity::USER => (Entity::USER, "user"),
            Entity::CLIENT_ID => (Entity::CLIENT_ID, "client"),
            Entity::IP => (Entity::IP, "ip"),
            "" => return refuse("Unexpected empty filter component entity type".to_owned()),
            other => {
                let message = format!("Custom entity type '{other}' not supported");
                return Err((ResponseError::UnsupportedVersion, message));
            }
        };
        if filter.iter().any(|(there, _)| *there == kind) {
            return refuse(format!("Duplicate {name} filter component entity type"));
        }
        let wanted = match component.match_type {
            0 => Wanted::Name(component._match.as_deref()),
            1 => Wanted::Name(None),
            2 => Wanted::Any,
            other => return refuse(format!("Unexpected match type: {other}")),
        };
        filter.push((kind, wanted));
    }
    if filter.len() > 1 && filter.iter().any(|(kind, _)| *kind == Entity::IP) {
        let message = "Invalid entity filter component combination, IP filter component should not be used with user or \
                       clientId filter component.";
        return Err((ResponseError::InvalidRequest, message.to_owned()));
    }
    Ok(filter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_metadata::quota::Name;

    #[test]
    fn a_filter_matches_entities_that_have_all_its_components() {
        let name = |name: &str| Name::Is(name.to_owned());
        let all = [
            Entity::User(name("a")),
            Entity::User(Name::Default),
            Entity::ClientId(name("a")),
            Entity::Both(name("a"), Name::Default),
            Entity::Ip(Name::Default),
        ];
        let found = |filter: &[(&'static str, Wanted<'_>)], is_strict| -> Vec<usize> {
            let places = all.iter().enumerate();
            places.filter(|(_, one)| matches(one, &filter.to_vec(), is_strict)).map(|(at, _)| at).collect()
        };
        assert_eq!(found(&[("user", Wanted::Any)], false), [0, 1, 3]);
        assert_eq!(found(&[("user", Wanted::Any)], true), [0, 1]);
        assert_eq!(found(&[("user", Wanted::Name(Some("a")))], false), [0, 3]);
        assert_eq!(found(&[("user", Wanted::Name(None))], true), [1]);
        assert_eq!(found(&[("user", Wanted::Any), ("client-id", Wanted::Name(None))], true), [3]);
        assert_eq!((found(&[], false).len(), found(&[], true).len()), (5, 0));
    }
}
