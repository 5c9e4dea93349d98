//! What a migration will write: the source's metadata, checked against the broker's logs and adapted to the target.

use std::collections::BTreeSet;

use thalweg_config::{BrokerConfig, is_password};
use thalweg_controller::tools::Export;
use thalweg_engine_core::format::{partition_metadata, topic_id};
use thalweg_lifecycle::backup::COPY_MARKS;
use thalweg_metadata::InternalTopic;

use super::continuity::{self, TIERED_KEY, is_tiered};
use super::place::Place;
use super::topic_defaults::{self, Others};
use super::{creation, kafka_versions, kraft, standalone, start, verification};
use crate::backup::standalone::{Runner, StoredBroker};
use crate::bounds::GENERATED_BROKER_IDS_MAX;
use crate::failure::Failure;
use crate::finding::Finding::{self, Advice, Fault};
use crate::finding::listed;
use crate::java;

#[derive(Default)]
pub(super) struct Plan {
    pub export: Export,
    pub findings: Vec<Finding>,
    /// The id of the only broker, if its directories take part.
    pub broker: Option<i32>,
    /// The topics that may have records in tiered storage.
    pub tiered: Vec<String>,
    /// See [`StoredBroker::has_newer_values`].
    pub has_newer_values: bool,
}

impl Plan {
    /// Reads the source. `stored` may be missing only if that is a store.
    pub(super) fn read(
        source: &Place,
        from: &BrokerConfig,
        mut stored: Option<StoredBroker>,
    ) -> Result<Plan, Failure> {
        let mut plan = Plan { broker: stored.as_ref().map(|it| it.image.broker.id), ..Plan::default() };
        let mut replicas = BTreeSet::new();
        if let (Place::Kraft(controller), Some(stored)) = (source, &mut stored) {
            stored.image = kraft::read(controller.as_ref(), stored)?;
            let partitions = stored.image.topics().flat_map(|topic| &topic.partitions);
            replicas.extend(partitions.flat_map(|partition| &partition.placement.replicas));
        }
        (plan.export, plan.findings) = match (source, &stored) {
            (Place::Store(store), _) => (store.export(from)?, Vec::new()),
            (_, Some(stored)) => standalone::export(stored, from),
            (_, None) => unreachable!("only a store is read without the log directories"),
        };
        let summary = verification::summary(&plan.export).unwrap_or_else(|| "no topics".to_owned());
        plan.findings.insert(0, Finding::Good(format!("cluster {} has {summary}", plan.export.cluster_id)));
        let mut tiered = BTreeSet::new();
        if let Some(stored) = stored {
            plan.check_broker(&stored, replicas);
            plan.list(
                Advice,
                "subscriptions to client metrics are not copied",
                stored.image.client_metrics().keys(),
            );
            plan.has_newer_values = stored.has_newer_values;
            tiered = stored.remote_topics;
        }
        let requested =
            plan.export.topics.iter().filter(|topic| is_tiered(topic) && continuity::has_tiering(from));
        tiered.extend(requested.map(|topic| topic.name.clone()));
        plan.tiered = Vec::from_iter(tiered);
        Ok(plan)
    }

    fn replicas(&self) -> impl Iterator<Item = i32> {
        self.export.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|it| &it.replicas).copied()
    }

    /// Adds a finding about the items, if there are any.
    fn list(
        &mut self,
        kind: fn(String) -> Finding,
        what: &str,
        items: impl IntoIterator<Item: std::fmt::Display>,
    ) {
        let items = Vec::from_iter(items);
        self.findings.extend((!items.is_empty()).then(|| kind(format!("{what}: {}", listed(&items)))));
    }

    /// Checks that the broker has all replicas. `brokers` have replicas that the export does not show.
    pub(super) fn check_broker(&mut self, stored: &StoredBroker, mut brokers: BTreeSet<i32>) {
        brokers.extend(self.replicas());
        brokers.remove(&stored.image.broker.id);
        if brokers.is_empty() {
            return self.check_logs(stored);
        }
        self.findings.push(Fault(format!(
            "other brokers have replicas. While the brokers run, move them here with `thalweg decommission {} --shrink`",
            java::join(&brokers, " ")
        )));
    }

    /// The metadata must describe exactly these logs. A cluster would not serve any other, and would create a missing one empty.
    fn check_logs(&mut self, stored: &StoredBroker) {
        if stored.runner == Some(Runner::Kafka) {
            self.findings.push(Advice("the logs are checked only once Kafka has stopped".to_owned()));
            return;
        }
        let (mut unknown, mut missing) = (stored.logs.clone(), Vec::new());
        for topic in &self.export.topics {
            for index in (0..).take(topic.partitions.len()) {
                if unknown.remove(&(topic.name.clone(), index)) != Some(topic_id::format(topic.id)) {
                    missing.push(format!("{}-{index}", topic.name));
                }
            }
        }
        self.list(Fault, "these cannot be handed over. Repair them, or delete their topics", &stored.offline);
        self.list(
            Fault,
            "these have no usable log with their topic's id. Start the broker, and shut it down cleanly",
            missing,
        );
        let unknown = unknown.keys().map(|(topic, index)| format!("{topic}-{index}"));
        self.list(
            Fault,
            "the metadata lacks these logs. Start and stop the broker, or move them out of log.dirs",
            unknown,
        );
    }

    /// Changes what the target needs in another form, and refuses what it would lose.
    pub(super) fn adapt(&mut self, from: &BrokerConfig, to: &BrokerConfig, target: &Place) {
        let moving =
            self.export.topics.iter().filter(|topic| topic.is_reassigning).map(|topic| topic.name.clone());
        self.list(
            Fault,
            "these are being reassigned. Let that finish, or cancel it with kafka-reassign-partitions.sh",
            Vec::from_iter(moving),
        );
        let deleted = self.export.deleted_topics.clone();
        self.list(
            Advice,
            "topics that are being deleted are not copied. Remove their remaining directories",
            deleted,
        );
        // Without a store the setting has had no effect, but KRaft brokers would take the topic offline.
        let idle =
            self.export.topics.iter_mut().filter(|it| is_tiered(it) && !self.tiered.contains(&it.name));
        let idle =
            Vec::from_iter(idle.filter_map(|it| it.settings.remove(TIERED_KEY).map(|_| it.name.clone())));
        match self.broker {
            Some(_) => self.list(Advice, "remote.storage.enable has had no effect, and is not copied", idle),
            // Other brokers may have a store.
            None => self.list(Fault, "this broker has no tiered storage. Delete remote.storage.enable of these with kafka-configs.sh", idle),
        }
        // A broker that joins has no such mark.
        let mut marks = from.log_dirs.iter().flat_map(|dir| COPY_MARKS.map(|name| dir.join(name)));
        if !matches!(target, Place::Standalone) && marks.any(|mark| mark.exists()) {
            self.list(
                Fault,
                "log.dirs are a copy, and other brokers would delete the original's remote objects. Once the original is gone for \
                 good, run `thalweg claim-store`. The tiered topics",
                self.tiered.clone(),
            );
        }
        let brokers = BTreeSet::from_iter(
            self.replicas().chain(self.export.running_brokers.clone()).chain(self.broker),
        );
        let others = match self.broker {
            Some(_) if !target.is_single() => Others::Future,
            None if brokers.len() > 1 => Others::Existing,
            _ => Others::None,
        };
        let (export, id) = (&mut self.export, self.broker.or(from.broker_id));
        self.findings.extend(topic_defaults::carry(export, from, to, id, others));
        self.findings.extend(continuity::compare(export, from, to, id, !self.tiered.is_empty()));
        self.findings.extend(continuity::advice_for_joiners(to).filter(|_| others == Others::Future));
        let has_passwords = matches!(target, Place::Kraft(_)) || self.encode_passwords(from, to);
        match target {
            Place::Kraft(_) => {
                self.findings.extend(kafka_versions::adapt_to_kafka_4(&mut self.export));
                self.check_topic_ids(from, target);
            }
            Place::Standalone => {}
            Place::Store(_) => {
                self.adapt_to_store(to);
                if target.may_run_kafka(to) {
                    self.findings.extend(kafka_versions::adapt_to_kafka_3(
                        &mut self.export,
                        &self.tiered,
                        self.has_newer_values,
                    ));
                    if self.broker.is_none() {
                        let unchecked = "the brokers' logs were not read. If Kafka 4 has ever stored offsets or transactions in them, \
                            Kafka 3.2 may fail on those";
                        self.findings.push(Advice(unchecked.to_owned()));
                    }
                }
            }
        }
        let brokers = if target.is_single() { 1 } else { brokers.len().max(1) };
        let new = continuity::effective(&self.export, to, id);
        self.findings.extend(creation::check(&self.export, &new, target, brokers));
        // A password that could not be copied would be reported twice.
        if has_passwords {
            let broker = start::Broker { from, to, id, is_only: self.broker.is_some() };
            self.findings.extend(start::check(&self.export, &broker, target));
        }
    }

    /// Under KRaft, Kafka takes a log without `partition.metadata` for a stray (KAFKA-16814). Thalweg knows it by its name.
    fn check_topic_ids(&mut self, from: &BrokerConfig, target: &Place) {
        let is_stored = |topic: &str| {
            from.log_dirs
                .iter()
                .any(|dir| dir.join(format!("{topic}-0")).join(partition_metadata::FILE_NAME).exists())
        };
        let derived = self.export.topics.iter().filter(|topic| topic.id == topic_id::from_name(&topic.name));
        let names =
            Vec::from_iter(derived.filter(|topic| !is_stored(&topic.name)).map(|topic| topic.name.clone()));
        self.list(
            if target.is_single() { Fault } else { Advice },
            "a Kafka broker under KRaft would discard the logs of topics without ids. Before one starts, run these once on Kafka 3.2 \
             with ZooKeeper and inter.broker.protocol.version=3.2, which stores their ids",
            names,
        );
    }

    fn adapt_to_store(&mut self, to: &BrokerConfig) {
        // Their logs are durable without this key, which Kafka's controller does not know.
        let internal =
            self.export.topics.iter_mut().filter(|topic| InternalTopic::named(&topic.name).is_some());
        internal.for_each(|topic| drop(topic.settings.remove("durability")));
        let mut reassigned = Vec::new();
        for token in self.export.tokens.iter_mut().filter(|token| token.requester != token.owner) {
            token.requester.clone_from(&token.owner);
            reassigned.push(token.token_id.clone());
        }
        self.list(Advice, "the owner becomes the requester of these delegation tokens", reassigned);
        // A new broker must not be given the id of an existing one.
        let highest =
            self.replicas().chain(self.broker).max().filter(|_| to.broker_id_generation).unwrap_or(0);
        let generated = highest.saturating_sub(to.reserved_broker_id_max);
        self.export.broker_sequence = self.export.broker_sequence.max(generated);
        if generated > GENERATED_BROKER_IDS_MAX {
            self.findings.push(Fault(format!(
                "broker id {highest} could be generated again. Raise reserved.broker.max.id to it"
            )));
        }
    }

    /// Gives the dynamic passwords the form in which the new broker would store them. Returns whether all have it.
    fn encode_passwords(&mut self, from: &BrokerConfig, to: &BrokerConfig) -> bool {
        const SECRET: &str = "password.encoder.secret";
        // Each broker of a cluster may have a secret of its own.
        if self.broker.is_none() && from.properties.get(SECRET) == to.properties.get(SECRET) {
            return true;
        }
        let before = self.findings.len();
        let is_plain = to.is_kraft_node && !to.password_encoder.has_secret();
        for (key, value) in self.export.brokers.values_mut().flatten().filter(|(key, _)| is_password(key)) {
            let plain = from.password_encoder.decode(value).map(|secret| secret.0);
            match plain
                .and_then(|plain| if is_plain { Ok(plain) } else { to.password_encoder.encode(&plain) })
            {
                Ok(stored) => *value = stored,
                Err(error) => self
                    .findings
                    .push(Fault(format!("{key} cannot be copied: {error}. Check {SECRET} in both files"))),
            }
        }
        self.findings.len() == before
    }
}
