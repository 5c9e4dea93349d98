//! The server's interface to the KRaft control plane: one [`Kraft`] per shard, which delegates to the other modules.

mod run;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::id::TopicPartition;
use thalweg_lifecycle::{FatalError, Host, Lifecycle, Origin};
use thalweg_metadata::{
    AdvertisedListener, ChangeError, ControlPlane, Creation, CreationError, InterBroker, InternalTopic,
    IsrOutcome, IsrProposal, LookupError, Pending, TopicSpec,
};
use thalweg_replication::ReplicaManager;
use thalweg_runtime::{CONTROLLER_SHARD, Shard, detached_call_on};

use crate::bounds::lifecycle::DELETION_CHECK_MAX;
use crate::directory::Directories;
use crate::forward::Forwarder;
use crate::isr::AlterPartitions;
use crate::lifecycle::Registration;
use crate::member::Member;
use crate::observer::Progress;
use crate::producer_id::ProducerIds;
use crate::publisher::Publisher;

/// The KRaft control plane on one shard.
pub(crate) struct Kraft {
    pub member: Rc<Member>,
    pub forwarder: Rc<Forwarder>,
    producer_ids: Rc<ProducerIds>,
    parts: Rc<Parts>,
}

/// The components that do their work on the controller shard. Every shard has an instance, for cross-shard calls.
struct Parts {
    member: Rc<Member>,
    progress: Rc<Progress>,
    publisher: Publisher,
    registration: Registration,
    directories: Rc<Directories>,
    alter_partitions: AlterPartitions,
}

impl Deref for Parts {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.member
    }
}

impl Kraft {
    /// `origin` is the origin of the first log directory.
    pub(crate) fn new(member: Rc<Member>, origin: Option<Origin>) -> Kraft {
        let progress = Rc::new(Progress::default());
        let directories = Directories::new(&member);
        let parts = member.register(Parts {
            member: Rc::clone(&member),
            progress: Rc::clone(&progress),
            publisher: Publisher::new(&member),
            registration: Registration::new(&member, &progress, &directories, origin),
            directories,
            alter_partitions: AlterPartitions::default(),
        });
        Kraft {
            forwarder: Forwarder::new(&member, progress),
            producer_ids: ProducerIds::new(&member),
            parts,
            member,
        }
    }

    /// Waits until the image includes everything that the quorum had committed at the time of the call.
    /// Returns false after `timeout`.
    async fn catch_up(&self, timeout: Duration) -> bool {
        let caught_up =
            move |there: Rc<Parts>| async move { there.progress.catch_up(&there.io, timeout).await };
        detached_call_on(&self.parts, CONTROLLER_SHARD, caught_up).await.unwrap_or(false)
    }

    fn partitions_in_image(&self, topic: &str) -> BTreeSet<i32> {
        let image = self.member.metadata.image();
        (0..).take(image.topic(topic).map_or(0, |topic| topic.partitions.len())).collect()
    }
}

impl Lifecycle for Kraft {
    fn attach(&self, replicas: &Rc<ReplicaManager>) {
        self.member.attach_replicas(replicas);
    }

    fn run(&self, host: Rc<dyn Host>) -> Pending<'_, Result<(), FatalError>> {
        Box::pin(async move { run::run(&self.parts, &host).await })
    }
}

impl ControlPlane for Kraft {
    fn is_controller(&self) -> bool {
        false
    }

    /// The image is not authoritative: another broker may have applied a record that this one has not fetched yet.
    fn image_is_authoritative(&self) -> bool {
        false
    }

    fn existing_partitions(&self, topic: String) -> Pending<'_, Result<BTreeSet<i32>, LookupError>> {
        Box::pin(async move {
            let is_current = self.catch_up(DELETION_CHECK_MAX).await;
            is_current.then(|| self.partitions_in_image(&topic)).ok_or(LookupError::Unavailable)
        })
    }

    fn alter_isr(&self, partition: TopicPartition, proposal: IsrProposal) -> Pending<'_, IsrOutcome> {
        let propose = move |there: Rc<Parts>| async move {
            there.alter_partitions.propose(partition.partition, proposal).await
        };
        Box::pin(async {
            detached_call_on(&self.parts, CONTROLLER_SHARD, propose).await.unwrap_or(IsrOutcome::Stale)
        })
    }

    fn report_offline_replicas(&self) -> Pending<'_, Result<(), String>> {
        Box::pin(async {
            self.parts.directories.reconcile().await;
            Ok(())
        })
    }

    fn next_producer_id(&self) -> Pending<'_, Result<i64, ChangeError>> {
        Box::pin(self.producer_ids.next())
    }

    fn auto_create_topics(&self, specs: Vec<TopicSpec>) -> Pending<'_, Vec<Result<Creation, CreationError>>> {
        Box::pin(self.forwarder.auto_create_topics(None, specs))
    }

    fn internal_topic_spec(&self, topic: InternalTopic) -> TopicSpec {
        // As in Kafka, the creation waits for enough brokers: the first broker of a new cluster must not
        // create the topic with one replica.
        topic.replicated_spec(&self.member.metadata.image().config, usize::MAX)
    }

    fn advertise(&self, listeners: Vec<AdvertisedListener>) -> Pending<'_, ()> {
        Box::pin(async { self.parts.registration.advertise(listeners) })
    }
}

impl InterBroker for Kraft {
    fn connects_to_brokers(&self) -> bool {
        true
    }
}
