//! Waits until any of a set of partitions grows, across their owning shards.
//!
//! Partitions of this shard are awaited directly. For the others, a task on the owning shard waits and sends one
//! message back, without holding a mesh credit meanwhile. Dropping a [`Watch`] cancels those tasks.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_engine::log::{Isolation, LogRole};
use thalweg_engine::reactor::Task;
use thalweg_engine::reactor::sync::Latch;
use thalweg_runtime::{call_on, first_of};

use super::entry::Resolved;
use super::read::{Found, owner};
use super::remote::Tier;
use crate::api::DataServices;

/// The fetch watches of one shard.
#[derive(Default)]
pub(crate) struct FetchWatches {
    next: Cell<u64>,
    /// The watches that this shard has started.
    own: RefCell<HashMap<u64, Latch>>,
    /// Tasks that wait here on behalf of another shard's watch.
    foreign: RefCell<HashMap<(ShardId, u64), Task<()>>>,
}

/// A watched partition, with the role and the end offset that the probe saw, the isolation level, and the tier.
type Mark = (PartitionId, LogRole, i64, Isolation, Tier);

/// Waits until one of a fetch's partitions has new records.
pub(super) struct Watch {
    services: Rc<DataServices>,
    number: u64,
    here: Vec<Mark>,
    elsewhere: Vec<ShardId>,
    grown: Latch,
}

impl Watch {
    /// Watches every partition that was probed without an error, for records beyond the probed end offset.
    pub(super) fn start(
        services: &Rc<DataServices>,
        resolutions: &[Resolved],
        found: &[Found],
        isolation: Isolation,
    ) -> Watch {
        let number = services.fetch_watches.next.get();
        services.fetch_watches.next.set(number + 1);
        let mut watch = Watch {
            services: Rc::clone(services),
            number,
            here: Vec::new(),
            elsewhere: Vec::new(),
            grown: Latch::new(),
        };
        let mut marks: HashMap<ShardId, Vec<Mark>> = HashMap::new();
        for (resolution, found) in resolutions.iter().zip(found) {
            let (Some((owner, partition)), Ok(bounds)) = (owner(services, resolution), &found.bounds) else {
                continue;
            };
            let mark = (partition, bounds.role, bounds.visible_end, isolation, bounds.tier);
            if owner == services.id {
                watch.here.push(mark)
            } else {
                marks.entry(owner).or_default().push(mark)
            }
        }
        for (target, marks) in marks {
            watch.register(target, marks);
        }
        watch
    }

    fn register(&mut self, target: ShardId, marks: Vec<Mark>) {
        if self.elsewhere.is_empty() {
            self.services.fetch_watches.own.borrow_mut().insert(self.number, self.grown.clone());
        }
        self.elsewhere.push(target);
        let (origin, number) = (self.services.id, self.number);
        let caller = Rc::clone(&self.services);
        let grown = self.grown.clone();
        let call =
            async move {
                let registered = call_on(&caller, target, move |there| async move {
                    wait_there(&there, origin, number, marks)
                });
                if registered.await.is_err() {
                    // The shard has stopped. The next probe reports the error.
                    grown.set();
                }
            };
        self.services.io.spawn("fetch watch", call).detach();
    }

    /// Resolves when one of the partitions grew, has another role, is gone, or its remote read has made progress.
    pub(super) async fn grown(self) {
        let mut here = pin_all(waits(&self.services, &self.here));
        let mut elsewhere = std::pin::pin!(self.grown.wait());
        std::future::poll_fn(|cx| {
            let any = here.iter_mut().any(|wait| wait.as_mut().poll(cx).is_ready());
            if any { Poll::Ready(()) } else { elsewhere.as_mut().poll(cx) }
        })
        .await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if self.elsewhere.is_empty() {
            return;
        }
        self.services.fetch_watches.own.borrow_mut().remove(&self.number);
        for target in self.elsewhere.drain(..) {
            let (origin, number, caller) = (self.services.id, self.number, Rc::clone(&self.services));
            let call = async move {
                let forgotten = call_on(&caller, target, move |there| async move {
                    let task = there.fetch_watches.foreign.borrow_mut().remove(&(origin, number));
                    drop(task);
                });
                if forgotten.await.is_err() {
                    tracing::debug!(?target, "Could not cancel a fetch watch: the target shard has stopped");
                }
            };
            self.services.io.spawn("fetch watch", call).detach();
        }
    }
}

/// Starts the task that waits on behalf of `origin`. Calls between two shards start in order, so the
/// call that ends it comes later.
fn wait_there(services: &Rc<DataServices>, origin: ShardId, number: u64, marks: Vec<Mark>) {
    let here = Rc::clone(services);
    let task = services.io.spawn("fetch watch", async move {
        any_of(waits(&here, &marks)).await;
        let notified = call_on(&here, origin, move |there| async move {
            if let Some(grown) = there.fetch_watches.own.borrow().get(&number) {
                grown.set();
            }
        });
        if notified.await.is_err() {
            tracing::debug!(?origin, "Could not wake a delayed fetch: its shard has stopped");
        }
    });
    let replaced = services.fetch_watches.foreign.borrow_mut().insert((origin, number), task);
    drop(replaced);
}

fn waits(services: &DataServices, marks: &[Mark]) -> Vec<impl Future<Output = ()> + use<>> {
    let logs = marks.iter().map(|&(partition, role, end, isolation, tier)| {
        let remote = match (tier, &services.tiered) {
            (Tier::Remote { offset, progress }, Some(tiered)) => {
                let reader = Rc::clone(tiered.reader());
                Some(Box::pin(async move { reader.changed(partition, offset, isolation, progress).await }))
            }
            _ => None,
        };
        (services.storage.log(partition), role, end, isolation, remote)
    });
    logs.map(|(log, role, end, isolation, remote)| async move {
        // A missing log must be reported at once.
        let Some(log) = log else { return };
        match remote {
            None => log.wait_past_in(role, end, isolation).await,
            // Appends mean nothing to a remote read.
            Some(remote) => Box::pin(first_of(remote, log.wait_past_in(role, i64::MAX, isolation))).await,
        }
    })
    .collect()
}

fn pin_all<F: Future>(futures: Vec<F>) -> Vec<Pin<Box<F>>> {
    futures.into_iter().map(Box::pin).collect()
}

async fn any_of<F: Future<Output = ()>>(futures: Vec<F>) {
    let mut waiting = pin_all(futures);
    std::future::poll_fn(|cx| {
        let any = waiting.iter_mut().any(|wait| wait.as_mut().poll(cx).is_ready());
        if any { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}
