//! Stores a topic's `durability` in its [cluster-wide broker key](durability_key).
//!
//! The controller first authorizes and executes the client's request without that setting. Only then does the
//! broker write the key, with its own principal, so a client needs the same permissions as for any other
//! topic setting. The client gets a successful response only after the key is committed.

use kafka_protocol::error::ResponseError;
use thalweg_config::topic_key;
use thalweg_engine_core::log::Durability;
use thalweg_metadata::{AlterationError, MetadataDelta, MetadataImage, durability_key};
use thalweg_runtime::{EventLoop, InTurns};
use uuid::Uuid;

use super::Forwarder;
use super::configs::{BROKER, Change, edit};
use crate::bounds::forward::STALE_KEYS_MAX;

/// The name of the topic setting.
pub(super) const KEY: &str = "durability";

/// A topic and its durability. `None` unsets it.
pub(super) type Choice = (Uuid, Option<String>);

/// Validates a durability value, and returns it in its canonical spelling.
pub(super) fn parse(value: Option<&str>) -> Result<String, AlterationError> {
    let (key, value) = topic_key(KEY).zip(value).ok_or_else(|| AlterationError::Null(KEY.to_owned()))?;
    key.parse(value)
        .map(|value| value.to_string())
        .map_err(|error| AlterationError::Config(error.to_string()))
}

impl Forwarder {
    /// Checks that the controller would accept a durability key from this broker. This runs first, so that a
    /// rejection changes nothing.
    pub(super) async fn check_durability_is_storable(&self) -> Result<(), AlterationError> {
        let probe = [(Uuid::nil(), Some("disk".to_owned()))];
        self.write_keys(&probe, true).await.map_err(|error| {
            let code = match error.code() {
                ResponseError::ClusterAuthorizationFailed => ResponseError::InvalidConfig,
                code => code,
            };
            let message = format!(
                "A topic's durability is stored in the cluster-wide broker setting {}<topic id>, for which the broker's own \
                 principal needs the AlterConfigs permission on the cluster. The check failed, and nothing was changed: {error}",
                durability_key::PREFIX
            );
            AlterationError::Controller(code, message)
        })
    }

    /// Stores `choices` after the rest of the client's request has succeeded.
    pub(super) async fn store_durability(&self, choices: &[Choice]) -> Result<(), AlterationError> {
        if choices.is_empty() {
            return Ok(());
        }
        // Return an error that is not retriable: clients retry a timeout, and the retry would only report
        // that the topic exists.
        self.write_keys(choices, false).await.map_err(|error| {
            let message = format!(
                "The rest of the request was carried out, but the topic's durability may not have been stored. Set it again with \
                 kafka-configs.sh. {error}"
            );
            tracing::error!(event = "durability_change_failed", topics = choices.len(), "{message}");
            AlterationError::Controller(ResponseError::UnknownServerError, message)
        })
    }

    /// Removes the keys of deleted topics. Any that remain have no effect, and are removed by a later topic
    /// deletion or creation.
    pub(super) async fn remove_stale_durability_keys(&self) {
        let stale = stale_keys(&self.member.metadata.image());
        if !stale.is_empty()
            && let Err(error) = self.write_keys(&stale, false).await
        {
            tracing::warn!(
                "Failed to remove the durability settings of {} deleted topics: {error}",
                stale.len()
            );
        }
    }

    async fn write_keys(&self, choices: &[Choice], validate_only: bool) -> Result<(), AlterationError> {
        let edits = choices.iter().map(|(topic, value)| edit(durability_key::of(*topic), value.clone()));
        let change = Change { kind: BROKER, name: String::new(), edits: edits.collect(), replaces: false };
        self.send_changes(None, &[&change], validate_only).await.into_iter().collect()
    }
}

/// The keys of deleted topics. A key is written after its topic is created, so a key without a topic in the
/// image means that the topic was deleted.
fn stale_keys(image: &MetadataImage) -> Vec<Choice> {
    let stale = image.durability_keys().keys().filter(|topic| image.topic_by_id(**topic).is_none());
    stale.take(STALE_KEYS_MAX).map(|topic| (*topic, None)).collect()
}

/// Logs the topics whose durability key was removed, and whose durability is now weaker. Kafka brokers do not
/// preserve the keys, so a request through one of them that replaces all cluster-wide settings removes them.
pub(crate) async fn warn_of_lowered_durability(
    event_loop: &impl EventLoop,
    before: &MetadataImage,
    after: &MetadataImage,
    delta: &MetadataDelta,
) {
    let lowered = lowered(event_loop, before, after, delta).await;
    if let Some(topic) = lowered.first() {
        tracing::warn!(
            topic,
            others = lowered.len() - 1,
            "The topic's own durability setting was removed, and the broker's weaker default applies now. If that was not \
             intended, set it again with kafka-configs.sh."
        );
    }
}

async fn lowered<'a>(
    event_loop: &impl EventLoop,
    before: &MetadataImage,
    after: &'a MetadataImage,
    delta: &MetadataDelta,
) -> Vec<&'a str> {
    let strength = |durability| {
        [Durability::Memory, Durability::Os].iter().position(|weak| *weak == durability).unwrap_or(2)
    };
    let topics = delta.configured.iter().filter_map(|id| before.topic_by_id(*id).zip(after.topic_by_id(*id)));
    let unset = topics.filter_in_turns(event_loop, |(old, new)| {
        old.config.overrides.contains_key(KEY) && !new.config.overrides.contains_key(KEY)
    });
    unset
        .await
        .into_iter()
        .filter(|(old, new)| strength(new.config.log.durability) < strength(old.config.log.durability))
        .map(|(_, new)| new.name.as_str())
        .collect()
}

#[cfg(test)]
pub(super) mod tests {
    use kafka_protocol::protocol::StrBytes;
    use thalweg_messages::metadata::{ConfigRecord, Record, RemoveTopicRecord, TopicRecord};
    use thalweg_runtime::testing::at_once;

    use super::*;

    pub(in crate::forward) const ORDERS: Uuid = Uuid::from_u128(0x100);

    pub(in crate::forward) fn cluster_setting(name: &str, value: Option<&str>) -> Record {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        ConfigRecord {
            resource_type: BROKER,
            resource_name: text(""),
            name: text(name),
            value: value.map(text),
        }
        .into()
    }

    fn orders(topic_id: Uuid) -> Record {
        TopicRecord { name: "orders".into(), topic_id }.into()
    }

    /// The topic `orders` with `durability`, on a broker whose default is `os`.
    pub(in crate::forward) fn image(durability: &str) -> MetadataImage {
        let records = [orders(ORDERS), cluster_setting(&durability_key::of(ORDERS), Some(durability))];
        MetadataImage::sample(1, &[("durability", "os")]).for_quorum().after_quorum(&records)
    }

    fn durability(image: &MetadataImage) -> Durability {
        image.topic("orders").unwrap().config.log.durability
    }

    #[test]
    fn a_recreated_topic_does_not_inherit_the_durability_and_the_old_key_is_stale() {
        let first = image("memory");
        assert_eq!((durability(&first), stale_keys(&first)), (Durability::Memory, vec![]));
        let again = [RemoveTopicRecord { topic_id: ORDERS }.into(), orders(Uuid::from_u128(0x200))];
        let second = first.after_quorum(&again);
        assert_eq!((durability(&second), stale_keys(&second)), (Durability::Os, vec![(ORDERS, None)]));
    }

    #[test]
    fn an_unknown_stored_durability_is_treated_as_the_strongest() {
        assert_eq!(durability(&image("quorum")), Durability::Disk);
    }

    #[test]
    fn only_a_removal_that_weakens_a_topic_is_reported() {
        let reported = |durability, then| {
            let before = image(durability);
            let after = before.clone().after_quorum(&[cluster_setting(&durability_key::of(ORDERS), then)]);
            at_once(lowered(&None, &before, &after, &MetadataDelta::between(&before, &after))) == ["orders"]
        };
        assert!(reported("disk", None));
        assert!(!reported("memory", None) && !reported("disk", Some("memory")));
    }
}
