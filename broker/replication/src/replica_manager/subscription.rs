//! Subscriptions to leadership changes, for coordinators: the leader of a partition of an internal topic is
//! the coordinator for its keys.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;

use thalweg_engine_core::id::PartitionId;

use super::ReplicaManager;
use crate::replica::Replica;

/// Returns None once the subscriber has been dropped.
type Callback = Rc<dyn Fn(PartitionId) -> Option<Pin<Box<dyn Future<Output = ()>>>>>;

/// At most one subscriber for each topic.
#[derive(Default)]
pub(super) struct Subscriptions(RefCell<Vec<(&'static str, Callback)>>);

impl Subscriptions {
    pub(super) async fn notify(&self, replica: &Replica) {
        let Some(callback) = self.of(&replica.name().topic) else { return };
        if let Some(notified) = callback(replica.id()) {
            notified.await;
        }
    }

    fn of(&self, topic: &str) -> Option<Callback> {
        let subscriptions = self.0.borrow();
        subscriptions.iter().find(|(name, _)| *name == topic).map(|(_, callback)| Rc::clone(callback))
    }
}

impl ReplicaManager {
    /// Calls `on_change` whenever a replica of `topic` on this shard has become leader or follower, or has
    /// been stopped. Use [`is_leader`](Self::is_leader) to distinguish the cases. `subscriber` is held
    /// weakly.
    ///
    /// The role change waits for `on_change`, and so do the response to the controller, the partition's next
    /// role change and the deletion of a stopped replica. On a standalone broker leadership never changes.
    ///
    /// # Panics
    /// If `topic` has a subscriber already.
    pub fn subscribe<S: 'static, Fut: Future<Output = ()> + 'static>(
        &self,
        topic: &'static str,
        subscriber: &Rc<S>,
        on_change: impl Fn(Rc<S>, PartitionId) -> Fut + 'static,
    ) {
        assert!(self.subscriptions.of(topic).is_none(), "{topic} has two subscribers");
        let subscriber = Rc::downgrade(subscriber);
        let callback: Callback = Rc::new(move |id| Some(Box::pin(on_change(subscriber.upgrade()?, id))));
        self.subscriptions.0.borrow_mut().push((topic, callback));
    }
}
