//! Sends BrokerRegistration and BrokerHeartbeat requests, and explains their errors to the operator.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::broker_registration_request::{Feature, Listener};
use kafka_protocol::messages::{ApiKey, BrokerRegistrationRequest, BrokerRegistrationResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use thalweg_metadata::AdvertisedListener;
use uuid::Uuid;

use super::machine::{Fault, Heartbeat, HeartbeatResult, RegistrationData};
use crate::channel::{Api, Channel, ChannelError};
use crate::features::{self, FeatureRange};
use crate::member::Member;

/// Earlier BrokerRegistration versions omit the features whose lowest level is 0.
const REGISTRATION: Api =
    Api { name: "BrokerRegistration", key: ApiKey::BrokerRegistration as i16, min: 4, max: 4 };
const HEARTBEAT: Api = Api { name: "BrokerHeartbeat", key: ApiKey::BrokerHeartbeat as i16, min: 1, max: 2 };
const CORDONS_FROM_VERSION: i16 = 2;

/// A failed request.
pub(super) struct Failure {
    pub fault: Fault,
    /// The cause and the fix, for the log. The controller sends only an error code.
    pub why: String,
}

impl From<ChannelError> for Failure {
    fn from(error: ChannelError) -> Failure {
        let fault = match error {
            ChannelError::OtherCluster(_) => Fault::Refused(ResponseError::InconsistentClusterId),
            ChannelError::Unauthorized(_) => Fault::Refused(ResponseError::ClusterAuthorizationFailed),
            ChannelError::Unsupported(_) => Fault::Incompatible,
            _ => Fault::Unreachable,
        };
        Failure { fault, why: error.to_string() }
    }
}

/// The log directory fields of a registration.
pub(super) struct Storage {
    pub usable_dirs: Vec<Uuid>,
    /// The broker epoch in the clean shutdown markers, or -1 after a crash.
    pub previous_epoch: i64,
}

/// The connection for registrations and heartbeats.
pub(super) struct Requests {
    member: Rc<Member>,
    channel: Channel,
}

impl Requests {
    pub(super) fn new(member: &Rc<Member>) -> Requests {
        Requests { member: Rc::clone(member), channel: member.channel("heartbeat") }
    }

    /// The request timeout: half the session timeout, which leaves time for a second attempt (KAFKA-14392).
    fn timeout(&self) -> Duration {
        self.member.kraft.session_timeout / 2
    }

    /// Registers, and returns the broker epoch and the registered contents. `registration_data` is called once a
    /// controller has reported the cluster's feature levels.
    pub(super) async fn register(
        &self,
        storage: &Storage,
        registration_data: impl Fn() -> RegistrationData,
    ) -> Result<(i64, RegistrationData), Failure> {
        let registered_data = RefCell::new(registration_data());
        let request = |_| {
            registered_data.replace(registration_data());
            registration(&self.member, storage, &registered_data.borrow())
        };
        let error_code = |response: &BrokerRegistrationResponse| response.error_code;
        let response = self.channel.call(REGISTRATION, self.timeout(), request, error_code).await?;
        match ResponseError::try_from_code(response.error_code) {
            None => Ok((response.broker_epoch, registered_data.into_inner())),
            Some(ResponseError::UnsupportedVersion) => Err(self.feature_refusal()),
            Some(error) => Err(self.refusal(error)),
        }
    }

    /// Explains a registration that was rejected for its feature levels. If the known levels show no
    /// conflict, they have changed since the connection was opened, and the next attempt reads them again.
    fn feature_refusal(&self) -> Failure {
        self.channel.disconnect();
        match self
            .member
            .quorum
            .controller_versions()
            .and_then(|versions| features::incompatibility(&versions))
        {
            Some(why) => Failure { fault: Fault::Incompatible, why },
            None => self.refusal(ResponseError::UnsupportedVersion),
        }
    }

    pub(super) async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatResult, Failure> {
        let request = |version| BrokerHeartbeatRequest {
            broker_id: self.member.broker_id(),
            broker_epoch: heartbeat.epoch,
            current_metadata_offset: heartbeat.offset,
            want_fence: heartbeat.wants_fence,
            want_shut_down: heartbeat.wants_shutdown,
            offline_log_dirs: heartbeat.failed_dirs.clone(),
            cordoned_log_dirs: heartbeat.cordoned_dirs.clone().filter(|_| version >= CORDONS_FROM_VERSION),
        };
        let error_code = |response: &BrokerHeartbeatResponse| response.error_code;
        let response = self.channel.call(HEARTBEAT, self.timeout(), request, error_code).await?;
        match ResponseError::try_from_code(response.error_code) {
            None => Ok(HeartbeatResult {
                is_fenced: response.is_fenced,
                may_shut_down: response.should_shut_down,
            }),
            Some(error) => Err(self.refusal(error)),
        }
    }

    fn refusal(&self, error: ResponseError) -> Failure {
        Failure {
            fault: Fault::Refused(error),
            why: explain(error, self.member.broker_id(), self.member.cluster_id()),
        }
    }
}

fn registration(
    member: &Member,
    storage: &Storage,
    registration_data: &RegistrationData,
) -> BrokerRegistrationRequest {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let listener = |at: &AdvertisedListener| {
        let listener =
            Listener::default().with_name(text(&at.listener)).with_security_protocol(at.protocol.number());
        listener.with_host(text(&at.host)).with_port(at.port)
    };
    let feature = |(name, min, max): &FeatureRange| {
        Feature::default()
            .with_name(text(name))
            .with_min_supported_version(*min)
            .with_max_supported_version(*max)
    };
    BrokerRegistrationRequest::default()
        .with_broker_id(member.broker_id().into())
        .with_cluster_id(text(member.cluster_id()))
        .with_incarnation_id(member.incarnation_id())
        .with_listeners(registration_data.listeners.iter().map(listener).collect())
        .with_features(registration_data.features.iter().map(feature).collect())
        .with_rack(member.config.rack.as_deref().map(text))
        .with_log_dirs(storage.usable_dirs.clone())
        .with_previous_broker_epoch(storage.previous_epoch)
}

fn explain(error: ResponseError, id: i32, cluster_id: &str) -> String {
    match error {
        ResponseError::DuplicateBrokerRegistration => format!(
            "the controller still has a session for node {id} (DUPLICATE_BROKER_REGISTRATION). After a restart it expires within \
             the controller's broker.session.timeout.ms. If it does not, another broker is running with node.id={id}"
        ),
        ResponseError::InconsistentClusterId => format!(
            "the controllers do not belong to cluster {cluster_id} (INCONSISTENT_CLUSTER_ID). Check controller.quorum.* and the \
             cluster.id in meta.properties"
        ),
        ResponseError::InvalidRegistration => "the controller has refused the ids of the log directories (INVALID_REGISTRATION). \
             If a directory was copied from another broker, remove the directory.id from its meta.properties"
            .to_owned(),
        ResponseError::UnsupportedVersion => {
            "the controller has refused this broker's feature ranges (UNSUPPORTED_VERSION). Its log names the feature".to_owned()
        }
        ResponseError::ClusterAuthorizationFailed => "the controller denies this broker's principal ClusterAction on the cluster \
             (CLUSTER_AUTHORIZATION_FAILED). Add that ACL, or add the principal to the controllers' super.users"
            .to_owned(),
        other => format!("the controller has responded with error {} ({other:?}). See its log", other.code()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_names_kafkas_error_and_what_to_check() {
        for (code, name, fix) in [
            (101, "DUPLICATE_BROKER_REGISTRATION", "node.id=7"),
            (104, "INCONSISTENT_CLUSTER_ID", "meta.properties"),
            (119, "INVALID_REGISTRATION", "directory.id"),
            (35, "UNSUPPORTED_VERSION", "feature"),
            (31, "CLUSTER_AUTHORIZATION_FAILED", "super.users"),
            (9999, "9999", "its log"),
        ] {
            let why = explain(ResponseError::try_from_code(code).unwrap(), 7, "c");
            assert!(why.contains(name) && why.contains(fix), "{why}");
        }
    }
}
