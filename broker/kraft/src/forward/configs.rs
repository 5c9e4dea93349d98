//! AlterConfigs and IncrementalAlterConfigs: validates broker settings, which the controller stores unchecked, and forwards the rest.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, ApiKey, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_request, incremental_alter_configs_request,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::{
    Alteration, AlterationError, Caller, ConfigEdit, ConfigResource, EditKind, ForwardError, GROUP_RESOURCE,
    MetadataImage, SubscriptionChange, alteration, check_edits, durability_key, tiering,
};
use thalweg_runtime::{EventLoop, InTurns};

use super::Forwarder;
use super::durability::{self, Choice};
use crate::channel::Api;

const ALTER_CONFIGS: Api = Api { name: "AlterConfigs", key: ApiKey::AlterConfigs as i16, min: 2, max: 2 };
const INCREMENTAL_ALTER_CONFIGS: Api =
    Api { name: "IncrementalAlterConfigs", key: ApiKey::IncrementalAlterConfigs as i16, min: 1, max: 1 };

const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;

type Outcome = Result<(), AlterationError>;

/// The controller's results, by resource type and name.
type Outcomes = HashMap<(i8, String), Outcome>;

/// The change of one resource, as it is sent to the controller.
#[derive(Debug, PartialEq)]
pub(super) struct Change {
    pub kind: i8,
    pub name: String,
    pub edits: Vec<ConfigEdit>,
    pub replaces: bool,
}

/// A validated alteration.
#[derive(Debug, PartialEq)]
struct Plan {
    change: Change,
    durability: Option<Choice>,
}

impl Forwarder {
    /// Alters configurations, and returns one result per alteration, in order. Without a `caller` the
    /// broker's own principal is used.
    pub(crate) async fn alter_configs(
        self: &Rc<Self>,
        caller: Option<Caller>,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Vec<Outcome> {
        let count = alterations.len();
        let bytes = alterations.iter().map(|alteration| size(&alteration.edits)).sum();
        let alter = self.run(bytes, async move |there| {
            let plans = there.plan_all(alterations).await;
            there.execute(caller.as_ref(), plans, validate_only).await
        });
        alter.await.unwrap_or_else(|error| vec![Err(error.into()); count])
    }

    /// Alters client metrics subscriptions, and returns one result per change, in order.
    pub(crate) async fn alter_subscriptions(
        self: &Rc<Self>,
        caller: Caller,
        changes: Vec<SubscriptionChange>,
        validate_only: bool,
    ) -> Vec<Outcome> {
        let (count, bytes) = (changes.len(), changes.iter().map(|change| size(&change.edits)).sum());
        let plan = |SubscriptionChange { name, edits, replaces }| {
            check_edits(&edits)?;
            Ok(Plan { change: Change { kind: CLIENT_METRICS, name, edits, replaces }, durability: None })
        };
        let plans: Vec<_> = changes.into_iter().map(plan).collect();
        let alter =
            self.run(bytes, async move |there| there.execute(Some(&caller), plans, validate_only).await);
        alter.await.unwrap_or_else(|error| vec![Err(error.into()); count])
    }

    async fn plan_all(&self, alterations: Vec<Alteration>) -> Vec<Result<Plan, AlterationError>> {
        let is_behind = alterations.iter().any(needs_current_image) && !self.catch_up().await;
        let image = self.member.metadata.snapshot();
        let planned = |alteration: Alteration| {
            if is_behind && needs_current_image(&alteration) {
                return Err(
                    ForwardError::TimedOut("this broker's metadata may be outdated".to_owned()).into()
                );
            }
            plan(alteration, &image)
        };
        let mut plans = alterations.into_iter().map(planned).collect_in_turns(&self.io).await;
        let has_durability =
            |plan: &Result<Plan, _>| plan.as_ref().is_ok_and(|plan| plan.durability.is_some());
        if plans.iter().any(has_durability)
            && let Err(error) = self.check_durability_is_storable().await
        {
            plans.iter_mut().filter(|plan| has_durability(plan)).for_each(|plan| *plan = Err(error.clone()));
        }
        plans
    }

    async fn execute(
        &self,
        caller: Option<&Caller>,
        plans: Vec<Result<Plan, AlterationError>>,
        validate_only: bool,
    ) -> Vec<Outcome> {
        let changes: Vec<&Change> = plans.iter().flatten().map(|plan| &plan.change).collect();
        let mut sent = self.send_changes(caller, &changes, validate_only).await.into_iter();
        let accepted = |plan: Result<Plan, _>| {
            let Plan { durability, .. } = plan?;
            sent.next().unwrap_or_else(unanswered).map(|()| durability)
        };
        let accepted: Vec<Result<Option<Choice>, _>> =
            plans.into_iter().map(accepted).collect_in_turns(&self.io).await;
        let mut stored = Ok(());
        if !validate_only && accepted.iter().any(Result::is_ok) {
            let choices: Vec<Choice> = accepted.iter().flatten().flatten().cloned().collect();
            stored = self.store_durability(&choices).await;
            self.catch_up().await;
        }
        accepted.into_iter().map(|choice| choice?.map_or(Ok(()), |_| stored.clone())).collect()
    }

    /// Sends `changes` to the controller, and returns one outcome for each, in order.
    pub(super) async fn send_changes(
        &self,
        caller: Option<&Caller>,
        changes: &[&Change],
        validate_only: bool,
    ) -> Vec<Outcome> {
        let (whole, partial): (Vec<&Change>, Vec<&Change>) =
            changes.iter().partition(|change| change.replaces);
        let (mut replaced, mut edited) = (Ok(Outcomes::new()), Ok(Outcomes::new()));
        if !whole.is_empty() {
            replaced = self.send_replacements(caller, &whole, validate_only).await;
        }
        if !partial.is_empty() {
            edited = self.send_edits(caller, &partial, validate_only).await;
        }
        let outcome = |change: &&Change| {
            let outcomes =
                if change.replaces { &replaced } else { &edited }.as_ref().map_err(Clone::clone)?;
            outcomes.get(&(change.kind, change.name.clone())).cloned().unwrap_or_else(unanswered)
        };
        changes.iter().map(outcome).collect_in_turns(&self.io).await
    }

    async fn send_replacements(
        &self,
        caller: Option<&Caller>,
        changes: &[&Change],
        validate_only: bool,
    ) -> Result<Outcomes, ForwardError> {
        let resources = changes.iter().map(|change| change.as_replacement()).collect_in_turns(&self.io).await;
        let request =
            AlterConfigsRequest::default().with_resources(resources).with_validate_only(validate_only);
        let errors =
            |response: &AlterConfigsResponse| response.responses.iter().map(|one| one.error_code).collect();
        let responses = self.send(caller, ALTER_CONFIGS, &request, errors).await?.responses.into_iter();
        let outcomes = responses.map(|one| {
            ((one.resource_type, one.resource_name.to_string()), outcome(one.error_code, one.error_message))
        });
        Ok(by_resource(&self.io, outcomes).await)
    }

    async fn send_edits(
        &self,
        caller: Option<&Caller>,
        changes: &[&Change],
        validate_only: bool,
    ) -> Result<Outcomes, ForwardError> {
        let resources = changes.iter().map(|change| change.as_edits()).collect_in_turns(&self.io).await;
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(resources)
            .with_validate_only(validate_only);
        let errors = |response: &IncrementalAlterConfigsResponse| {
            response.responses.iter().map(|one| one.error_code).collect()
        };
        let responses =
            self.send(caller, INCREMENTAL_ALTER_CONFIGS, &request, errors).await?.responses.into_iter();
        let outcomes = responses.map(|one| {
            ((one.resource_type, one.resource_name.to_string()), outcome(one.error_code, one.error_message))
        });
        Ok(by_resource(&self.io, outcomes).await)
    }
}

impl Change {
    fn as_replacement(&self) -> alter_configs_request::AlterConfigsResource {
        let config = |edit: &ConfigEdit| {
            alter_configs_request::AlterableConfig::default()
                .with_name(edit.name.clone().into())
                .with_value(edit.value.clone().map(StrBytes::from_string))
        };
        alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(self.kind)
            .with_resource_name(self.name.clone().into())
            .with_configs(self.edits.iter().map(config).collect())
    }

    fn as_edits(&self) -> incremental_alter_configs_request::AlterConfigsResource {
        let config = |edit: &ConfigEdit| {
            incremental_alter_configs_request::AlterableConfig::default()
                .with_name(edit.name.clone().into())
                .with_config_operation(edit.kind.code())
                .with_value(edit.value.clone().map(StrBytes::from_string))
        };
        incremental_alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(self.kind)
            .with_resource_name(self.name.clone().into())
            .with_configs(self.edits.iter().map(config).collect())
    }
}

async fn by_resource(
    event_loop: &impl EventLoop,
    outcomes: impl Iterator<Item = ((i8, String), Outcome)>,
) -> Outcomes {
    let mut all = Outcomes::with_capacity(outcomes.size_hint().0);
    outcomes.for_each_in_turns(event_loop, |outcome| all.extend([outcome])).await;
    all
}

fn outcome(code: i16, message: Option<StrBytes>) -> Outcome {
    let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
    Err(AlterationError::Controller(
        error,
        message.map_or_else(|| error.to_string(), |text| text.to_string()),
    ))
}

fn unanswered() -> Outcome {
    Err(ForwardError::Failed("its response omits this resource".to_owned()).into())
}

fn size(edits: &[ConfigEdit]) -> usize {
    let bytes = |edit: &ConfigEdit| {
        size_of::<ConfigEdit>() + edit.name.len() + edit.value.as_ref().map_or(0, String::len)
    };
    size_of::<Plan>() + edits.iter().map(bytes).sum::<usize>()
}

/// An edit that sets `name`, or deletes it if there is no value.
pub(super) fn edit(name: String, value: Option<String>) -> ConfigEdit {
    ConfigEdit { name, kind: if value.is_some() { EditKind::Set } else { EditKind::Delete }, value }
}

/// Whether planning the alteration depends on the image: for a topic's id, or for the settings to remove.
fn needs_current_image(alteration: &Alteration) -> bool {
    match alteration.resource {
        ConfigResource::Topic(_) => alteration.edits.iter().any(|edit| edit.name == durability::KEY),
        ConfigResource::Cluster => alteration.replaces,
        ConfigResource::Broker | ConfigResource::Group(_) => false,
    }
}

/// Validates an alteration. Topic and group settings are left to the controller, which may support keys that
/// this broker does not. Only those of tiered storage are refused here, if this broker could not obey them.
fn plan(alteration: Alteration, image: &MetadataImage) -> Result<Plan, AlterationError> {
    check_edits(&alteration.edits)?;
    if matches!(alteration.resource, ConfigResource::Broker | ConfigResource::Cluster) {
        check_durability_keys(&alteration)?;
        // Durability keys do not count toward the limit on the number of settings.
        let mut others = alteration.clone();
        others.edits.retain(|edit| durability_key::topic(&edit.name).is_none());
        alteration::plan(&others, image)?;
    }
    let Alteration { resource, mut edits, mut replaces } = alteration;
    let mut durability = None;
    let (kind, name) = match resource {
        ConfigResource::Topic(name) => {
            let set = edits.iter().filter(|edit| edit.kind == EditKind::Set);
            let set = set.filter_map(|edit| Some((edit.name.as_str(), edit.value.as_deref()?)));
            tiering::check_effect(&image.config, &name, image.topic(&name).map(|topic| &*topic.config), set)?;
            alteration::check_list_edits(&name, image, &edits, replaces)?;
            durability = take_durability(&name, &mut edits, image)?;
            (TOPIC, name)
        }
        ConfigResource::Group(name) => (GROUP_RESOURCE, name),
        ConfigResource::Broker => (BROKER, image.broker.id.to_string()),
        ConfigResource::Cluster => {
            if std::mem::take(&mut replaces) {
                edits.extend(removals(&edits, image));
            }
            (BROKER, String::new())
        }
    };
    Ok(Plan { change: Change { kind, name, edits, replaces }, durability })
}

/// The deletions that a replacement of the cluster-wide settings implies. A replacement is sent as
/// incremental edits, so that the topics keep their durability keys.
fn removals(edits: &[ConfigEdit], image: &MetadataImage) -> Vec<ConfigEdit> {
    let named: HashSet<&String> = edits.iter().map(|edit| &edit.name).collect();
    let is_removed = |name: &String| !named.contains(name) && durability_key::topic(name).is_none();
    image.stored_settings("").into_keys().filter(is_removed).map(|name| edit(name, None)).collect()
}

/// Validates durability keys that an operator sets directly as broker settings.
fn check_durability_keys(alteration: &Alteration) -> Result<(), AlterationError> {
    let is_stored =
        |edit: &&ConfigEdit| edit.kind != EditKind::Delete && edit.name.starts_with(durability_key::PREFIX);
    for ConfigEdit { name, value, .. } in alteration.edits.iter().filter(is_stored) {
        if alteration.resource != ConfigResource::Cluster || durability_key::topic(name).is_none() {
            return Err(AlterationError::Config(format!(
                "{name} would have no effect: it must end in a topic id and be set for all brokers. Set durability on the topic instead."
            )));
        }
        durability::parse(value.as_deref())?;
    }
    Ok(())
}

/// Removes `durability` from a topic's edits, and returns it. A replacement that omits it leaves it
/// unchanged: the client may have read the settings from a Kafka broker, which does not list it.
fn take_durability(
    topic: &str,
    edits: &mut Vec<ConfigEdit>,
    image: &MetadataImage,
) -> Result<Option<Choice>, AlterationError> {
    let Some(place) = edits.iter().position(|edit| edit.name == durability::KEY) else { return Ok(None) };
    let not_a_list =
        |verb| Err(AlterationError::NotAList { verb, key: durability::KEY.to_owned(), is_topic: true });
    let value = match edits[place].kind {
        EditKind::Set => Some(durability::parse(edits.remove(place).value.as_deref())?),
        // The controller gets this edit too, in case a migration has copied the setting as a topic key.
        EditKind::Delete => None,
        EditKind::Append => return not_a_list("append"),
        EditKind::Subtract => return not_a_list("subtract"),
    };
    let id = image.topic(topic).ok_or_else(|| AlterationError::NoTopic(topic.to_owned()))?.id;
    Ok((value.is_some() || image.durability_keys().contains_key(&id)).then_some((id, value)))
}

#[cfg(test)]
mod tests;
