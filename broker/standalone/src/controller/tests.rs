//! Tests the order of the steps of each change, with a fake source and fake shards that record their calls.

use std::future::Future;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::acl::{
    Binding, Entry, Filter, Operation, PatternFilter, PatternKind, Permission, Resource, ResourceKind,
};
use thalweg_metadata::alteration::{Alteration, AlterationError, ConfigEdit, ConfigResource, EditKind};
use thalweg_metadata::bounds::PARTITIONS_PER_CREATION_MAX;
use thalweg_metadata::expansion::{Expansion, ExpansionError};
use thalweg_metadata::{CreationFault, snapshot};
use thalweg_runtime::bounds::STEPS_PER_TURN_MAX;

use super::*;

/// The recorded calls, in order.
type Calls = Rc<RefCell<Vec<String>>>;

struct FakeSource {
    calls: Calls,
    metadata: Arc<Metadata>,
    fails: Cell<bool>,
    /// Appends block while a test holds this semaphore.
    gate: Semaphore,
}

impl Source for FakeSource {
    async fn append(&self, records: Vec<MetadataRecord>) -> Result<(), ChangeError> {
        let _open = self.gate.acquire(1).await;
        if self.fails.get() {
            return Err(ChangeError::Storage("disk gone".into()));
        }
        let seen = self.metadata.image().topics().count();
        self.calls.borrow_mut().push(format!("durable {} ({seen} shown)", records.len()));
        Ok(())
    }

    async fn snapshot_if_due(&self, _image: &MetadataImage) {}
}

struct FakeShards {
    calls: Calls,
    metadata: Arc<Metadata>,
    random: Cell<u128>,
    pauses: Cell<usize>,
    /// Offset removal blocks while a test holds this semaphore.
    gate: Semaphore,
    /// Makes every log creation fail.
    full: Cell<bool>,
    /// Makes every log removal fail.
    stuck: Cell<bool>,
}

impl EventLoop for FakeShards {
    fn now(&self) -> Monotonic {
        Monotonic(0)
    }

    async fn pause(&self) {
        self.pauses.set(self.pauses.get() + 1);
    }
}

impl Shards for FakeShards {
    async fn create(&self, topic: &Topic, partitions: Vec<PartitionId>) -> Vec<(PartitionId, i32)> {
        let shown = self.metadata.image().topic(&topic.name).is_some();
        self.calls.borrow_mut().push(format!("logs of {} (shown: {shown})", topic.name));
        partitions.into_iter().filter(|_| !self.full.get()).map(|id| (id, 0)).collect()
    }

    async fn reconfigure(&self, topics: Vec<Arc<Topic>>, cleaner: CleanerOptions) {
        if cleaner != CleanerOptions::default() {
            self.calls.borrow_mut().push(format!("cleaner rests {:?}", cleaner.backoff));
        }
        for topic in topics {
            let shown = self.metadata.image().topic(&topic.name).map(|topic| topic.config.log.retention_ms);
            let line =
                format!("options of {} ({:?}, shown: {shown:?})", topic.name, topic.config.log.retention_ms);
            self.calls.borrow_mut().push(line);
        }
    }

    async fn remove(&self, topics: &[Arc<Topic>]) -> BTreeSet<Uuid> {
        for topic in topics {
            let shown = self.metadata.image().topic(&topic.name).is_some();
            self.calls.borrow_mut().push(format!("remove {} (shown: {shown})", topic.name));
        }
        topics.iter().filter(|_| self.stuck.get()).map(|topic| topic.id).collect()
    }

    async fn forget_offsets(&self, topics: &[Arc<Topic>]) {
        // Block here, so that a test can check that the next change waits for the offset removal.
        self.gate.acquire(1).await;
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        self.calls.borrow_mut().push(format!("offsets of {}", names.join(", ")));
    }

    fn wall_clock_ms(&self) -> i64 {
        7
    }

    fn random(&self) -> [u8; 16] {
        self.random.set(self.random.get() + 1);
        self.random.get().to_be_bytes()
    }
}

fn controller() -> (Rc<Controller<FakeSource, FakeShards>>, Arc<Metadata>, Calls) {
    let metadata = Arc::new(Metadata::new(MetadataImage::sample(1, &[])));
    let calls = Calls::default();
    let source = FakeSource {
        calls: Rc::clone(&calls),
        metadata: Arc::clone(&metadata),
        fails: Cell::new(false),
        gate: Semaphore::new(1),
    };
    let shards = FakeShards {
        calls: Rc::clone(&calls),
        metadata: Arc::clone(&metadata),
        random: Cell::new(0),
        pauses: Cell::new(0),
        gate: Semaphore::new(1),
        full: Cell::new(false),
        stuck: Cell::new(false),
    };
    let controller = Controller::new(source, shards, Arc::clone(&metadata));
    (Rc::new(controller), metadata, calls)
}

/// The leaders of a topic's partitions.
fn leaders(metadata: &Metadata, topic: &str) -> Vec<i32> {
    let image = metadata.image();
    image.topic(topic).unwrap().partitions.iter().map(|partition| partition.leader).collect()
}

/// Simulates that the log directory of the topic's partition 0 is offline.
fn take_offline(metadata: &Metadata, topic: &str) {
    let image = (*metadata.snapshot()).clone();
    let id = image.topic(topic).unwrap().partition(0).unwrap();
    metadata.publish(image.after(&[elect(id, 1, None)]));
}

fn spec(name: &str) -> TopicSpec {
    TopicSpec::with_defaults(name.to_owned())
}

fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

fn now<F: Future>(future: F) -> F::Output {
    match poll(pin!(future)) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("it waits"),
    }
}

#[test]
fn a_new_topic_is_stored_then_gets_its_logs_and_then_becomes_visible() {
    let (controller, metadata, calls) = controller();
    let results = now(controller.create(vec![spec("a"), spec("b"), spec("a")], false));
    assert_eq!(
        *calls.borrow(),
        ["durable 4 (0 shown)", "logs of a (shown: false)", "logs of b (shown: false)"]
    );
    assert!(results[0].is_ok() && results[1].is_ok());
    assert_eq!(results[2].as_ref().unwrap_err().fault, CreationFault::Exists);
    assert_eq!(leaders(&metadata, "a"), [1]);
    let image = metadata.image();
    assert_eq!(image.topic_by_id(results[1].as_ref().unwrap().id).unwrap().name, "b");
}

/// Without the retry, the topic would exist but its partitions would have no leader until a restart.
#[test]
fn log_creation_is_retried_after_the_disk_was_full() {
    let (controller, metadata, calls) = controller();
    controller.shards.full.set(true);
    assert!(now(controller.create(vec![spec("a")], false))[0].is_ok());
    now(controller.finish());
    assert_eq!(leaders(&metadata, "a"), [-1]);
    controller.shards.full.set(false);
    now(controller.finish());
    assert_eq!(leaders(&metadata, "a"), [1]);
    calls.borrow_mut().clear();
    now(controller.finish());
    assert!(calls.borrow().is_empty(), "it is done");
}

#[test]
fn a_deletion_is_durable_and_visible_before_the_logs_are_removed() {
    let (controller, metadata, calls) = controller();
    let created = now(controller.create(vec![spec("a")], false));
    calls.borrow_mut().clear();
    let id = TopicRef::Id(created[0].as_ref().unwrap().id);
    assert!(now(controller.delete(vec![id]))[0].is_ok());
    let done = ["durable 1 (1 shown)", "remove a (shown: false)", "offsets of a", "durable 1 (0 shown)"];
    assert_eq!(*calls.borrow(), done);
    assert!(metadata.image().topic("a").is_none());
    let unknown = now(controller.delete(vec![TopicRef::Name("a".into()), TopicRef::Id(Uuid::nil())]));
    assert_eq!(unknown[0].as_ref().unwrap_err(), &DeletionError::UnknownName);
    assert_eq!(unknown[1].as_ref().unwrap_err(), &DeletionError::UnknownId);
    assert_eq!(calls.borrow().len(), 4);
}

/// Startup removes the leftover logs of a pending deletion, and no other logs with a deleted topic's id.
#[test]
fn a_deletion_stays_pending_until_all_logs_are_removed() {
    let (controller, metadata, calls) = controller();
    let delete = |name: &str| now(controller.delete(vec![TopicRef::Name(name.into())]));
    let created = now(controller.create(vec![spec("a"), spec("b"), spec("c")], false));
    let remembered = || metadata.image().pending_deletions.ids().collect::<Vec<_>>();
    assert!(delete("a")[0].is_ok());
    assert!(remembered().is_empty());
    controller.shards.stuck.set(true);
    assert!(delete("b")[0].is_ok());
    let b = created[1].as_ref().unwrap().id;
    assert_eq!(remembered(), [b]);
    assert_eq!(calls.borrow().last().unwrap(), "offsets of b");
    // One of the topic's logs may be in an offline directory.
    controller.shards.stuck.set(false);
    take_offline(&metadata, "c");
    assert!(delete("c")[0].is_ok());
    assert_eq!(remembered().len(), 2);
    let read = MetadataImage::sample(1, &[]).after(&snapshot::records(&metadata.image()));
    assert!(read.pending_deletions.has(b, None), "also from a snapshot");
}

/// One change per topic would cost a synced batch and a copy of the image for each.
#[test]
fn all_topics_of_a_request_are_deleted_as_one_change() {
    let (controller, metadata, calls) = controller();
    let created = now(controller.create(vec![spec("a"), spec("b"), spec("c")], false));
    calls.borrow_mut().clear();
    let name = |name: &str| TopicRef::Name(name.into());
    let a = TopicRef::Id(created[0].as_ref().unwrap().id);
    let results = now(controller.delete(vec![name("a"), name("x"), a, name("b")]));
    assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, false, true]);
    let done = [
        "durable 2 (3 shown)",
        "remove a (shown: false)",
        "remove b (shown: false)",
        "offsets of a, b",
        "durable 2 (1 shown)",
    ];
    assert_eq!(*calls.borrow(), done);
    assert_eq!(metadata.image().topics().count(), 1);
    controller.source.fails.set(true);
    assert!(matches!(now(controller.delete(vec![name("c")]))[0], Err(DeletionError::Change(_))));
    assert!(metadata.image().topic("c").is_some());
}

/// The controller must hold its lock until the tombstones of a deleted topic's offsets are stored. Otherwise
/// a new topic of the same name could lose its first commits.
#[test]
fn a_topic_is_not_recreated_before_its_old_offsets_are_removed() {
    let (controller, metadata, calls) = controller();
    now(controller.create(vec![spec("a")], false));
    calls.borrow_mut().clear();
    let closed = controller.shards.gate.try_acquire(1).unwrap();
    let mut deletion = pin!(controller.delete(vec![TopicRef::Name("a".into())]));
    let mut creation = pin!(controller.create(vec![spec("a")], false));
    assert!(poll(deletion.as_mut()).is_pending() && poll(creation.as_mut()).is_pending());
    assert!(metadata.image().topic("a").is_none());
    drop(closed);
    assert!(poll(deletion.as_mut()).is_ready());
    assert!(poll(creation.as_mut()).is_ready());
    assert_eq!(calls.borrow()[2..5], ["offsets of a", "durable 1 (0 shown)", "durable 2 (0 shown)"]);
}

#[test]
fn a_change_that_is_not_durable_is_not_visible() {
    let (controller, metadata, calls) = controller();
    controller.source.fails.set(true);
    let results = now(controller.create(vec![spec("a")], false));
    assert_eq!(results[0].as_ref().unwrap_err().fault, CreationFault::Storage);
    // REQUEST_TIMED_OUT. Kafka has KAFKA_STORAGE_ERROR only for partitions.
    assert_eq!(results[0].as_ref().unwrap_err().code().code(), 7);
    assert_eq!(now(controller.next_producer_ids(1)).unwrap_err().code().code(), 7);
    assert!(calls.borrow().is_empty());
    assert_eq!((metadata.image().topics().count(), metadata.image().next_producer_id), (0, 0));
}

#[test]
fn the_total_partitions_of_a_request_are_bounded_before_validation() {
    let (controller, _, calls) = controller();
    let sized = |name: &str, partitions| TopicSpec { partitions, ..spec(name) };
    let max = i32::try_from(PARTITIONS_PER_CREATION_MAX).unwrap();
    let specs = vec![sized("..", 1), sized("a", max), sized("b", max - 2), sized("c", 1), sized("c", 1)];
    let results = now(controller.create(specs, false));
    let faults: Vec<_> =
        results.iter().map(|result| result.as_ref().err().map(|error| error.fault)).collect();
    let policy = Some(CreationFault::Policy);
    assert_eq!(faults, [Some(CreationFault::Name), policy, None, None, policy]);
    assert_eq!(calls.borrow().len(), 3);
}

#[test]
fn validate_only_changes_nothing() {
    let (controller, metadata, calls) = controller();
    let results = now(controller.create(vec![spec("a"), spec("..")], true));
    assert!(results[0].as_ref().unwrap().id.is_nil());
    assert_eq!(results[1].as_ref().unwrap_err().fault, CreationFault::Name);
    assert!(calls.borrow().is_empty());
    assert_eq!(metadata.image().topics().count(), 0);
}

#[test]
fn changes_are_serialized_and_each_sees_the_previous_one() {
    let (controller, metadata, calls) = controller();
    let closed = controller.source.gate.try_acquire(1).unwrap();
    let mut first = pin!(controller.create(vec![spec("a")], false));
    let mut second = pin!(controller.create(vec![spec("a"), spec("b")], false));
    assert!(poll(first.as_mut()).is_pending() && poll(second.as_mut()).is_pending());
    assert!(calls.borrow().is_empty());
    drop(closed);
    let Poll::Ready(first) = poll(first.as_mut()) else { panic!("the first has its turn") };
    assert!(first[0].is_ok());
    let Poll::Ready(second) = poll(second.as_mut()) else { panic!("then the second") };
    assert_eq!(second[0].as_ref().unwrap_err().fault, CreationFault::Exists);
    assert!(second[1].is_ok());
    assert_eq!(metadata.image().topics().count(), 2);
}

fn retention(resource: ConfigResource, value: &str) -> Alteration {
    let edit = ConfigEdit { name: "retention.ms".into(), kind: EditKind::Set, value: Some(value.into()) };
    let name =
        if resource == ConfigResource::Cluster { "log.retention.ms".into() } else { edit.name.clone() };
    Alteration { resource, edits: vec![ConfigEdit { name, ..edit }], replaces: false }
}

#[test]
fn a_config_change_is_durable_before_it_is_visible_and_applied_before_the_response() {
    let (controller, metadata, calls) = controller();
    now(controller.create(vec![spec("a"), spec("b")], false));
    calls.borrow_mut().clear();
    let topic = |name: &str| ConfigResource::Topic(name.into());
    let results =
        now(controller.alter(vec![retention(topic("a"), "5"), retention(topic("nope"), "5")], false));
    assert!(results[0].is_ok() && results[1].is_err());
    assert_eq!(*calls.borrow(), ["durable 1 (2 shown)", "options of a (Some(5), shown: Some(Some(5)))"]);
    calls.borrow_mut().clear();
    assert!(now(controller.alter(vec![retention(ConfigResource::Cluster, "7")], false))[0].is_ok());
    assert_eq!(*calls.borrow(), ["durable 1 (2 shown)", "options of b (Some(7), shown: Some(Some(7)))"]);
    assert_eq!(metadata.image().topic("a").unwrap().config.log.retention_ms, Some(5));
    now(controller.create(vec![spec("c")], false));
    assert_eq!(metadata.image().topic("c").unwrap().config.log.retention_ms, Some(7));
}

/// Planning a whole request without yielding would block the shard's other clients for seconds.
#[test]
fn planning_a_long_request_yields_to_other_tasks() {
    let (controller, ..) = controller();
    let pauses = || controller.shards.pauses.replace(0);
    let specs = (0..3 * STEPS_PER_TURN_MAX).map(|number| spec(&format!("t{number}"))).collect();
    now(controller.create(specs, true));
    assert_eq!(pauses(), 3);
    let all = (0..50).map(|number| retention(ConfigResource::Topic(format!("t{number}")), "5")).collect();
    now(controller.alter(all, true));
    assert_eq!(pauses(), 50);
}

#[test]
fn an_alteration_that_fails_or_is_only_validated_changes_nothing() {
    let (controller, metadata, calls) = controller();
    now(controller.create(vec![spec("a")], false));
    calls.borrow_mut().clear();
    assert!(now(controller.alter(vec![retention(ConfigResource::Topic("a".into()), "5")], true))[0].is_ok());
    controller.source.fails.set(true);
    let results = now(controller.alter(vec![retention(ConfigResource::Topic("a".into()), "5")], false));
    assert!(matches!(results[0], Err(AlterationError::Change(_))));
    let more = Expansion { topic: "a".into(), count: 3, assignments: None };
    assert!(matches!(now(controller.expand(vec![more], false))[0], Err(ExpansionError::Change(_))));
    assert!(calls.borrow().is_empty());
    let image = metadata.image();
    assert!(image.topic("a").unwrap().config.overrides.is_empty());
    assert_eq!(image.topic("a").unwrap().partitions.len(), 1);
}

#[test]
fn new_partitions_are_stored_then_get_their_logs_and_then_become_visible() {
    let (controller, metadata, calls) = controller();
    now(controller.create(vec![spec("a")], false));
    calls.borrow_mut().clear();
    let more = |count| Expansion { topic: "a".into(), count, assignments: None };
    assert!(now(controller.expand(vec![more(3)], true))[0].is_ok());
    assert!(calls.borrow().is_empty());
    assert!(now(controller.expand(vec![more(3)], false))[0].is_ok());
    assert_eq!(*calls.borrow(), ["durable 2 (1 shown)", "logs of a (shown: true)"]);
    assert_eq!(metadata.image().topic("a").unwrap().partitions.len(), 3);
    assert!(now(controller.expand(vec![more(2)], false))[0].is_err());
}

/// A partition whose log directory is offline has no leader. Adding partitions to its topic must not create a
/// second, empty log for it elsewhere, or it would have two logs when the directory returns.
#[test]
fn a_partition_in_an_offline_directory_gets_no_second_log_when_its_topic_grows() {
    let (controller, metadata, _) = controller();
    now(controller.create(vec![spec("a")], false));
    take_offline(&metadata, "a");
    let more = Expansion { topic: "a".into(), count: 3, assignments: None };
    assert!(now(controller.expand(vec![more], false))[0].is_ok());
    assert_eq!(leaders(&metadata, "a"), [-1, 1, 1]);
}

#[test]
fn producer_ids_come_from_durable_blocks_and_are_never_reused() {
    let (controller, metadata, calls) = controller();
    let ids: Vec<i64> = (0..200).flat_map(|_| now(controller.next_producer_ids(7)).unwrap()).collect();
    assert!(crate::bounds::PRODUCER_ID_STARTS.contains(&ids[0]), "where Kafka's are not");
    assert_eq!(ids, (ids[0]..ids[0] + 1399).collect::<Vec<_>>(), "one lease ends early, with its block");
    assert_eq!(calls.borrow().len(), 2, "two blocks");
    assert_eq!(metadata.image().next_producer_id, ids[0] + 2 * PRODUCER_ID_BLOCK);
}

#[test]
fn an_acl_is_stored_once_and_applies_when_it_is_durable() {
    let (controller, metadata, calls) = controller();
    let binding = |user: &str| Binding {
        resource: Resource { kind: ResourceKind::Topic, pattern: PatternKind::Literal, name: "t".to_owned() },
        entry: Entry {
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        },
    };
    let count = || metadata.image().acls().iter().count();
    now(controller.create_acls(vec![binding("a"), binding("b"), binding("a")])).unwrap();
    now(controller.create_acls(vec![binding("a")])).unwrap();
    assert_eq!((count(), calls.take().concat()), (2, "durable 2 (0 shown)".to_owned()));
    let all = Filter {
        kind: None,
        name: None,
        pattern: PatternFilter::Any,
        principal: None,
        host: None,
        operation: None,
        permission: None,
    };
    let of_b = Filter { principal: Some("User:b".to_owned()), ..all.clone() };
    controller.source.fails.set(true);
    assert!(now(controller.delete_acls(vec![all.clone()])).is_err() && count() == 2);
    controller.source.fails.set(false);
    let deleted = now(controller.delete_acls(vec![of_b, all.clone()])).unwrap();
    assert_eq!((deleted, count()), (vec![vec![binding("b")], vec![binding("a")]], 0));
    assert_eq!(now(controller.delete_acls(vec![all])).unwrap(), [vec![]]);
}
