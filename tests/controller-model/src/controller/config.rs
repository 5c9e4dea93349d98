//! IncrementalAlterConfigs, and UpdateFeatures for ELR. Only the settings of topics are validated.

use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::*;
use thalweg_messages::metadata::ClearElrRecord;

use super::{Controller, Records, Refusal, outcome, refuse, tiering};
use crate::settings::ELR_VERSION;
use crate::state::{self, BROKER, MIN_ISR, TOPIC};
use crate::wire::text;

const SET: i8 = 0;
const DELETE: i8 = 1;

/// The topic settings that tests use, and the type of those that are no text.
const TOPIC_KEYS: [(&str, Option<&str>); 18] = [
    ("cleanup.policy", None),
    ("compression.type", None),
    ("delete.retention.ms", Some("LONG")),
    ("local.retention.bytes", Some("LONG")),
    ("local.retention.ms", Some("LONG")),
    ("max.message.bytes", Some("INT")),
    ("min.cleanable.dirty.ratio", None),
    (MIN_ISR, Some("INT")),
    ("remote.copy.lag.bytes", Some("LONG")),
    ("remote.copy.lag.ms", Some("LONG")),
    (tiering::COPY_DISABLE, Some("BOOLEAN")),
    (tiering::DELETE_ON_DISABLE, Some("BOOLEAN")),
    (tiering::ENABLE, Some("BOOLEAN")),
    ("retention.bytes", Some("LONG")),
    ("retention.ms", Some("LONG")),
    ("segment.bytes", Some("INT")),
    ("segment.ms", Some("LONG")),
    ("unclean.leader.election.enable", None),
];

impl Controller {
    pub fn alter_configs(
        &self,
        request: &IncrementalAlterConfigsRequest,
        out: &mut Records,
    ) -> IncrementalAlterConfigsResponse {
        let responses = request.resources.iter().map(|resource| {
            let altered = self.alter_resource(resource);
            let (code, message) = outcome(&altered);
            out.extend(altered.into_iter().flatten().filter(|_| !request.validate_only));
            AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
                .with_error_code(code)
                .with_error_message(message)
        });
        IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
    }

    fn alter_resource(&self, resource: &AlterConfigsResource) -> Result<Records, Refusal> {
        let (kind, name) = (resource.resource_type, resource.resource_name.as_str());
        let changes = resource.configs.iter().map(|config| match config.config_operation {
            SET => (config.name.as_str(), config.value.as_deref()),
            DELETE => (config.name.as_str(), None),
            other => panic!("the model lacks operation {other}"),
        });
        let records = self.configure(kind, name, &changes.collect::<Vec<_>>())?;
        if kind == TOPIC && !self.state.topics.contains_key(name) {
            return refuse(UnknownTopicOrPartition, format!("The topic '{name}' does not exist."));
        }
        Ok(records)
    }

    /// A change of `min.insync.replicas` clears the ELR, which is valid only for the old value.
    pub(super) fn configure(
        &self,
        kind: i8,
        name: &str,
        changes: &[(&str, Option<&str>)],
    ) -> Result<Records, Refusal> {
        let (mut records, mut clears_elr) = (Records::new(), false);
        for (key, value) in changes.iter().copied() {
            if kind != BROKER && self.state.setting(kind, name, key) == value {
                continue;
            }
            if key == MIN_ISR && self.state.has_elr() {
                check_min_isr_with_elr(kind, name, value)?;
                clears_elr = true;
            }
            value
                .filter(|_| kind == TOPIC)
                .map_or(Ok(()), |value| check_topic_setting(key, value, self.settings.segment_bytes_min))?;
            records.push(state::config(kind, name, key, value));
        }
        if kind == TOPIC {
            let before = |key: &str| self.state.setting(TOPIC, name, key);
            let changed = |key: &str| changes.iter().find(|(changed, _)| *changed == key);
            let after = |key: &str| changed(key).map_or_else(|| before(key), |(_, value)| *value);
            tiering::check(self.settings.has_tiered_storage, &before, &after)?;
        }
        let topic_name = text(if kind == TOPIC { name } else { "" });
        records.extend(clears_elr.then(|| ClearElrRecord { topic_name }.into()));
        Ok(records)
    }

    pub fn update_features(
        &self,
        request: &UpdateFeaturesRequest,
        out: &mut Records,
    ) -> UpdateFeaturesResponse {
        for update in &request.feature_updates {
            assert!(update.feature.as_str() == ELR_VERSION, "the model changes no feature but ELR");
            if update.max_version_level > 0 && self.state.setting(BROKER, "", MIN_ISR).is_none() {
                out.push(state::config(BROKER, "", MIN_ISR, Some(&self.settings.min_isr.to_string())));
            }
            out.push(state::feature(ELR_VERSION, update.max_version_level));
        }
        UpdateFeaturesResponse::default().with_error_message(None)
    }
}

fn check_min_isr_with_elr(kind: i8, name: &str, value: Option<&str>) -> Result<(), Refusal> {
    match (kind, name, value) {
        (BROKER, "", None) => {
            refuse(InvalidConfig, "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.")
        }
        (BROKER, "", Some(_)) => Ok(()),
        (BROKER, ..) => {
            refuse(InvalidConfig, "Broker-level min.insync.replicas cannot be altered while ELR is enabled.")
        }
        _ => Ok(()),
    }
}

fn check_topic_setting(key: &str, value: &str, segment_bytes_min: i64) -> Result<(), Refusal> {
    let invalid =
        |why: &str| refuse(InvalidConfig, format!("Invalid value {value} for configuration {key}: {why}"));
    match (TOPIC_KEYS.iter().find(|(known, _)| *known == key), value.parse::<i64>()) {
        (None, _) => refuse(InvalidConfig, format!("Unknown topic config name: {key}")),
        (Some((_, Some("BOOLEAN"))), _) => match value.to_lowercase().parse::<bool>() {
            Ok(_) => Ok(()),
            Err(_) => invalid("Expected value to be either true or false"),
        },
        (Some((_, Some(kind))), Err(_)) => invalid(&format!("Not a number of type {kind}")),
        (_, Ok(..-2)) if key.starts_with("local.retention.") => invalid("Value must be at least -2"),
        (_, Ok(..-1)) if key.starts_with("remote.copy.lag.") => invalid("Value must be at least -1"),
        (Some(("segment.bytes", _)), Ok(bytes)) if bytes < segment_bytes_min => {
            invalid(&format!("Value must be at least {segment_bytes_min}"))
        }
        _ => Ok(()),
    }
}
