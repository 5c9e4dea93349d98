//! One shard of the broker: its reactor, its storage, its end of the mesh and the registry of its services.
//!
//! Invariant: every shard registers its services before its reactor runs again, so a cross-shard call always finds its service
//! unless that shard is shutting down.

use std::any::{Any, TypeId, type_name};
use std::cell::{OnceCell, RefCell};
use std::future::Future;
use std::ops::Deref;
use std::rc::{Rc, Weak};

use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::reactor::{Io, Mesh, MeshEnd, ShardGone};
use thalweg_engine_core::runtime::ShardContext;
use thalweg_engine_core::storage::Storage;

/// The shard that runs the broker's singletons: the control plane and the listeners.
pub const CONTROLLER_SHARD: ShardId = ShardId(0);

/// A service with one instance per shard. To become one, a struct dereferences to its [`Shard`] and is built through
/// [`Shard::register`].
pub trait Sharded: Deref<Target = Shard> + 'static {}

impl<S: Deref<Target = Shard> + 'static> Sharded for S {}

/// The state that all services of one shard thread share.
pub struct Shard {
    pub id: ShardId,
    /// The number of shards of this broker.
    pub shards: u16,
    pub io: Io,
    pub storage: Rc<Storage>,
    mesh: OnceCell<Mesh<Shard>>,
    /// The registered services. There are about a dozen, so a linear scan is faster than hashing.
    services: RefCell<Vec<(TypeId, Weak<dyn Any>)>>,
}

impl Shard {
    /// A shard that still has to be [attached](Self::attach) to the mesh.
    pub fn new(context: ShardContext) -> Shard {
        let ShardContext { id, shards, io, storage } = context;
        Shard { id, shards, io, storage, mesh: OnceCell::new(), services: RefCell::default() }
    }

    /// Completes the shard. This is a second step because the mesh needs the shard as the target of its calls.
    pub fn attach(&self, mesh: Mesh<Shard>) {
        assert!(self.mesh.set(mesh).is_ok(), "a shard is attached once");
    }

    /// [`new`](Self::new) and [`attach`](Self::attach) in one step, for callers that drive the reactor themselves.
    pub fn attached(context: ShardContext, end: MeshEnd<Shard>) -> Rc<Shard> {
        let shard = Rc::new(Shard::new(context));
        shard.attach(end.attach(&shard.io, Rc::clone(&shard)));
        shard
    }

    /// Makes `service` the target of cross-shard calls for its type, for as long as the returned `Rc` or a clone of it lives.
    ///
    /// # Panics
    /// If a live service of that type is registered already.
    pub fn register<S: Sharded>(&self, service: S) -> Rc<S> {
        let (service, key) = (Rc::new(service), TypeId::of::<S>());
        let mut services = self.services.borrow_mut();
        services.retain(|(other, registered)| *other != key || registered.strong_count() > 0);
        assert!(services.iter().all(|(other, _)| *other != key), "{} is registered twice", type_name::<S>());
        services.push((key, Rc::downgrade(&service) as Weak<dyn Any>));
        service
    }

    /// Private, so that a service cannot reach one that it was not given. `None`: the service has been dropped.
    fn service<S: Sharded>(&self) -> Option<Rc<S>> {
        let services = self.services.borrow();
        let found = services.iter().find(|(key, _)| *key == TypeId::of::<S>());
        debug_assert!(found.is_some(), "{} is not registered on {:?}", type_name::<S>(), self.id);
        found?.1.upgrade()?.downcast().ok()
    }

    /// Runs `work` with the service `S` of `target`. Not public, because it reaches any service: [`call_on`](crate::call_on)
    /// requires the caller to hold an `S`.
    ///
    /// # Errors
    /// [`ShardGone`].
    pub(crate) async fn call_service<S: Sharded, R: Send + 'static, Fut: Future<Output = R> + 'static>(
        &self,
        target: ShardId,
        work: impl FnOnce(Rc<S>) -> Fut + Send + 'static,
    ) -> Result<R, ShardGone> {
        let with_service = move |there: Rc<Shard>| async move {
            let service = there.service::<S>().ok_or(ShardGone)?;
            Ok(work(service).await)
        };
        self.mesh().call(target, with_service).await?
    }

    /// This shard's end of the mesh.
    #[inline]
    pub fn mesh(&self) -> &Mesh<Shard> {
        match self.mesh.get() {
            Some(mesh) => mesh,
            None => unreachable!("a shard is attached before its first task runs"),
        }
    }

    /// The shard that owns `partition`.
    #[inline]
    pub fn owning_shard(&self, partition: PartitionId) -> ShardId {
        partition.owning_shard(self.shards)
    }
}
