//! AlterClientQuotas (key 49), versions 0 and 1: sets and removes quotas (KIP-546).
//!
//! Any broker of a cluster accepts the request. Validation follows Kafka 3.2.0 (`ZkAdminManager`),
//! except that IP entities must be literal addresses: host names are not resolved. Each entry is applied atomically and
//! has its own result.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntryData as Requested,
};
use kafka_protocol::messages::alter_client_quotas_response::{
    AlterClientQuotasResponse, EntityData, EntryData,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::quota::EntityError;
use thalweg_metadata::{Dialect, QuotaChange};
use thalweg_runtime::occupancy::Occupancy;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::quota::{Entity, InvalidQuota, check_address, value_of};

pub(crate) static API: Api = Api {
    key: 49,
    name: "AlterClientQuotas",
    versions: (0, 1),
    flexible: 1,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: AlterClientQuotasRequest = request.decode()?;
    let validated: Vec<Result<QuotaChange, String>> = {
        let image = services.metadata.image();
        let mut occupancy = image.quotas().occupancy();
        let mut admitted = |change: QuotaChange| {
            let is_new = image.quotas().get(&change.entity).is_none()
                && change.quotas.iter().any(|(_, value)| value.is_some());
            if is_new && !occupancy.admit(change.entity.name_bytes()) {
                Err(Occupancy::FULL.to_owned())
            } else {
                Ok(change)
            }
        };
        requested
            .entries
            .iter()
            .map(|entry| validate(entry, request.dialect()).and_then(&mut admitted))
            .collect()
    };
    let changes: Vec<QuotaChange> = validated.iter().flatten().cloned().collect();
    let idle = requested.validate_only || changes.is_empty();
    let stored = if idle { Ok(()) } else { services.control_plane.set_quotas(changes).await };
    let response = |(requested, validated): (Requested, Result<QuotaChange, String>)| {
        let outcome = validated.map_err(|message| (ResponseError::InvalidRequest, message));
        let outcome = outcome.and_then(|_| match &stored {
            Ok(()) => Ok(()),
            Err(error) => Err((error.code(), error.to_string())),
        });
        let entity = requested.entity.into_iter().map(|entity| {
            EntityData::default().with_entity_type(entity.entity_type).with_entity_name(entity.entity_name)
        });
        let entry = EntryData::default().with_entity(entity.collect());
        match outcome {
            Ok(()) => entry.with_error_message(None),
            Err((error, message)) => {
                entry.with_error_code(error.code()).with_error_message(Some(StrBytes::from_string(message)))
            }
        }
    };
    let entries = requested.entries.into_iter().zip(validated).map(response).collect();
    request.reply(&AlterClientQuotasResponse::default().with_entries(entries))
}

fn validate(requested: &Requested, dialect: Dialect) -> Result<QuotaChange, String> {
    let parts = requested.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
    let entity = Entity::of(parts).map_err(|error| match (&error, dialect) {
        // Kafka's message lacks the space too.
        (EntityError::Mixed, Dialect::Kafka4) => {
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId"
                .to_owned()
        }
        _ => error.to_string(),
    })?;
    check_address(&entity).map_err(|misfit| misfit.to_string())?;
    let quotas = requested.ops.iter().map(|op| {
        let value = (!op.remove).then(|| value_of(&entity, &op.key, op.value)).transpose();
        Ok((op.key.to_string(), value.map_err(|error| message(&error, op.value, dialect))?))
    });
    Ok(QuotaChange { quotas: quotas.collect::<Result<_, String>>()?, entity })
}

/// The error message. Kafka 4 also says why `value` is not an integer of the key's type.
fn message(error: &InvalidQuota, value: f64, dialect: Dialect) -> String {
    let (InvalidQuota::Fraction(key, kind), Dialect::Kafka4) = (error, dialect) else {
        return error.to_string();
    };
    if value <= 0.0 {
        format!("Quota {key} must be greater than 0")
    } else if value.fract() > 0.0 {
        format!("{key} cannot be a fractional value.")
    } else {
        let article = if *kind == "INT" { "an" } else { "a" };
        format!("Proposed value for {key} is too large for {article} {kind}.")
    }
}
