//! UpdateFeatures (key 57), versions 0 to 2: accepts only the levels that the features have already (KIP-584).
//!
//! The levels follow from the broker's settings and from the cluster's members, so no request can change them. As in Kafka 4, the
//! first invalid update fails the whole request with INVALID_UPDATE_VERSION. Under KRaft controllers the request is forwarded instead.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use kafka_protocol::messages::update_features_response::{UpdatableFeatureResult, UpdateFeaturesResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::FeatureLevel;

use super::k18_api_versions::feature_levels;
use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::bounds::LOGGED_BYTES_MAX;

pub(crate) static API: Api = Api {
    key: 57,
    name: "UpdateFeatures",
    versions: (0, 2),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

/// First version without per-feature results.
const ONE_RESULT_FROM: i16 = 2;

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: UpdateFeaturesRequest = request.decode()?;
    let features: Vec<_> = feature_levels(&services.metadata.image()).collect();
    request.reply(&respond(requested.feature_updates, &features, request.version))
}

fn respond(
    updates: Vec<FeatureUpdateKey>,
    features: &[FeatureLevel],
    version: i16,
) -> UpdateFeaturesResponse {
    let response = UpdateFeaturesResponse::default().with_error_message(None);
    if let Some((update, reason)) =
        updates.iter().find_map(|update| Some((update, refusal(update, features)?)))
    {
        let message = format!(
            "The update failed for all features since the following feature had an error: Invalid update version {} for \
             feature {}. {reason}",
            update.max_version_level,
            update.feature.chars().take(LOGGED_BYTES_MAX).collect::<String>()
        );
        return response
            .with_error_code(ResponseError::InvalidUpdateVersion.code())
            .with_error_message(Some(StrBytes::from_string(message)));
    }
    let accepted = |update: FeatureUpdateKey| {
        UpdatableFeatureResult::default().with_feature(update.feature).with_error_message(None)
    };
    match version {
        ONE_RESULT_FROM.. => response,
        _ => response.with_results(updates.into_iter().map(accepted).collect()),
    }
}

fn refusal(update: &FeatureUpdateKey, features: &[FeatureLevel]) -> Option<String> {
    let level = update.max_version_level;
    match features.iter().find(|feature| *update.feature == *feature.name) {
        _ if level < 0 => Some("A feature version cannot be less than 0.".to_owned()),
        None => Some("This broker does not support this feature.".to_owned()),
        Some(feature) if level == feature.finalized => None,
        Some(feature) if level > feature.supported_max => {
            Some(format!("This broker only supports versions 0-{}", feature.supported_max))
        }
        Some(_) => Some(
            "Feature levels cannot be updated. The broker settings group.coordinator.rebalance.protocols and \
             group.share.enable turn the group features on and off. In a cluster they also need every broker's support."
                .to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FEATURES: &[FeatureLevel] =
        &[FeatureLevel { name: "share.version", supported_max: 2, finalized: 2 }];

    fn update(name: &'static str, level: i16) -> FeatureUpdateKey {
        FeatureUpdateKey::default().with_feature(name.into()).with_max_version_level(level)
    }

    #[test]
    fn the_current_level_is_accepted() {
        let accepted = |version| respond(vec![update("share.version", 2)], FEATURES, version);
        assert_eq!((accepted(1).error_code, accepted(1).results.len()), (0, 1));
        assert_eq!((accepted(2).error_code, accepted(2).results.len()), (0, 0));
    }

    #[test]
    fn any_other_update_fails_the_whole_request() {
        for (invalid, reason) in [
            (update("share.version", 1), "group.share.enable"),
            (update("share.version", 3), "versions 0-2"),
            (update("share.version", -1), "less than 0"),
            (update("kraft.version", 1), "does not support"),
        ] {
            let response = respond(vec![update("share.version", 2), invalid], FEATURES, 1);
            assert_eq!(
                (response.error_code, response.results.len()),
                (ResponseError::InvalidUpdateVersion.code(), 0)
            );
            assert!(response.error_message.unwrap().contains(reason), "{reason}");
        }
    }
}
