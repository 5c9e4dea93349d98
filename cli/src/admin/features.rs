//! Feature levels (KIP-584).

use std::collections::BTreeMap;

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};

use super::{check_error, str_bytes};
use crate::client::{Client, ClientError, KafkaError, Target};

/// The feature levels as one node reports them.
#[derive(Debug, Clone, Default)]
pub struct Features {
    /// The lowest and highest level that the node supports, by feature.
    pub supported: BTreeMap<String, (i16, i16)>,
    /// The cluster's finalized levels, by feature.
    pub finalized: BTreeMap<String, i16>,
    pub epoch: Option<i64>,
}

impl Features {
    /// The cluster's level; 0 if the feature is off.
    pub fn level(&self, name: &str) -> i16 {
        self.finalized.get(name).copied().unwrap_or(0)
    }
}

/// The upgrade type of UpdateFeatures, with its wire code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Upgrade = 1,
    SafeDowngrade = 2,
    UnsafeDowngrade = 3,
}

/// # Errors
/// If the request times out.
pub fn describe(client: &mut Client, target: &Target) -> Result<Features, ClientError> {
    let request = |version| match version {
        3.. => ApiVersionsRequest::default()
            .with_client_software_name(str_bytes("thalweg"))
            .with_client_software_version(str_bytes(env!("CARGO_PKG_VERSION"))),
        _ => ApiVersionsRequest::default(),
    };
    let response = client.call_checked(target, request, |response| check_error(response.error_code, None))?;
    let (supported, finalized) = (response.supported_features.iter(), response.finalized_features.iter());
    Ok(Features {
        supported: supported.map(|one| (one.name.to_string(), (one.min_version, one.max_version))).collect(),
        finalized: finalized.map(|one| (one.name.to_string(), one.max_version_level)).collect(),
        epoch: Some(response.finalized_features_epoch).filter(|epoch| *epoch >= 0),
    })
}

/// Updates feature levels, or only validates the update. Returns the per-feature errors that older controllers report.
///
/// # Errors
/// The top-level error that the controller returns.
pub fn update(
    client: &mut Client,
    levels: &BTreeMap<String, i16>,
    direction: Direction,
    is_dry_run: bool,
) -> Result<BTreeMap<String, KafkaError>, ClientError> {
    let timeout = client.settings().request_timeout_ms();
    let request = |version| {
        let update = |(name, level): (&String, &i16)| {
            let update =
                FeatureUpdateKey::default().with_feature(str_bytes(name)).with_max_version_level(*level);
            match version {
                0 => update.with_allow_downgrade(direction != Direction::Upgrade),
                _ => update.with_upgrade_type(direction as i8),
            }
        };
        // Version 0 cannot encode `validate_only`, so a dry run fails there and changes nothing.
        UpdateFeaturesRequest::default()
            .with_timeout_ms(timeout)
            .with_feature_updates(levels.iter().map(update).collect())
            .with_validate_only(is_dry_run)
    };
    let response = client.call_checked(&Target::Controller, request, |response| {
        check_error(response.error_code, response.error_message.as_deref())
    })?;
    let refusals = response.results.iter().filter_map(|result| {
        Some((
            result.feature.to_string(),
            KafkaError::of(result.error_code, result.error_message.as_deref())?,
        ))
    });
    Ok(refusals.collect())
}
