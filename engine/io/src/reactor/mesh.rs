//! Cross-shard calls: run a future on another shard and return its result.
//!
//! Requests and replies travel by `mailbox` and own all their data: the two shards share no state of a call.
//! A request takes one of its sender's credits for that target, which is returned when the reply arrives.
//! That bounds the messages in flight, so no send waits and two busy shards cannot block each other. Callers
//! without a credit wait in order, as tasks.
//!
//! A dropped caller keeps its slot and credit until the reply arrives; the remote future runs to completion.
//! A shard that stops fails all pending and later calls with [`ShardGone`]. A call holds its credit while it
//! waits on the other shard, so for a long wait it should register a waiter there and return.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use slab::Slab;

use super::mailbox::{Delivery, Mailbox};
use super::sync::{OwnedPermit, Semaphore};
use super::turn::{Inbox, Io};
use crate::bounds::{MESH_CALLS_PER_PAIR_MAX, MESH_MESSAGES_PER_TURN_MAX};
use crate::id::ShardId;

/// The shard that was called has ended, before or during the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the target shard of a cross-shard call has stopped")]
pub struct ShardGone;

/// A type-erased call that is sent to the target shard.
trait Request<C>: Send {
    fn start(self: Box<Self>, there: &Rc<Attached<C>>);
}

/// Carries the closure to the target shard and the output back. One allocation makes the round trip, because
/// freeing memory on another core costs more than the call.
struct Envelope<F, R> {
    caller: ShardId,
    call: CallKey,
    work: Option<F>,
    output: Option<R>,
}

impl<C: 'static, F, Fut, R> Request<C> for Envelope<F, R>
where
    F: FnOnce(Rc<C>) -> Fut + Send + 'static,
    R: Send + 'static,
    Fut: Future<Output = R> + 'static,
{
    fn start(mut self: Box<Self>, there: &Rc<Attached<C>>) {
        let attached = Rc::clone(there);
        let serve = async move {
            let Some(work) = self.work.take() else { unreachable!("a call starts once") };
            self.output = Some(work(attached.context()).await);
            attached.mailbox.send(self.caller, Message::Reply(self.call, self));
        };
        there.io.spawn("mesh call", serve).detach();
    }
}

/// A returned [`Envelope`], which its caller downcasts.
type Output = Box<dyn Any + Send>;

/// A caller's slab index of a call.
type CallKey = usize;

enum Message<C> {
    Request(Box<dyn Request<C>>),
    Reply(CallKey, Output),
}

/// One shard's endpoint of a mesh that has not started. It is moved to the shard's thread, which attaches it.
pub struct MeshEnd<C> {
    mailbox: Mailbox<Message<C>>,
    calls_per_pair: usize,
}

impl<C: 'static> MeshEnd<C> {
    /// Creates the endpoints of a mesh of `shards` shards, in shard order.
    pub fn for_shards(shards: u16) -> Vec<MeshEnd<C>> {
        MeshEnd::for_shards_bounded(shards, MESH_CALLS_PER_PAIR_MAX)
    }

    /// Like [`MeshEnd::for_shards`], with `calls_per_pair` calls in flight from one shard to another.
    pub fn for_shards_bounded(shards: u16, calls_per_pair: usize) -> Vec<MeshEnd<C>> {
        Mailbox::wire(shards).into_iter().map(|mailbox| MeshEnd { mailbox, calls_per_pair }).collect()
    }

    /// The shard that this endpoint belongs to.
    pub fn me(&self) -> ShardId {
        self.mailbox.me()
    }

    /// Starts serving calls on this reactor. Each call receives `context`.
    pub fn attach(self, io: &Io, context: Rc<C>) -> Mesh<C> {
        let MeshEnd { mailbox, calls_per_pair } = self;
        let targets = (0..mailbox.shards()).map(|_| Target::default()).collect();
        mailbox.open(io.gate());
        let attached = Rc::new(Attached {
            io: io.clone(),
            context: RefCell::new(Some(context)),
            mailbox,
            targets,
            calls_per_pair,
            calls: RefCell::default(),
            sent_calls: Cell::new(0),
        });
        io.add_inbox(Rc::clone(&attached) as Rc<dyn Inbox>);
        Mesh(attached)
    }
}

/// A shard's handle for calls to other shards. Cheap to clone.
pub struct Mesh<C>(Rc<Attached<C>>);

impl<C> Clone for Mesh<C> {
    fn clone(&self) -> Self {
        Mesh(Rc::clone(&self.0))
    }
}

/// The state of calls to one target shard. There is one for each pair of shards, so it allocates nothing
/// before the first call.
#[derive(Default)]
struct Target {
    credits: OnceCell<Credits>,
    is_gone: Cell<bool>,
}

struct Credits {
    calls: Semaphore,
    /// Limits the calls that may take long, so that they leave credits for short calls.
    long_calls: Semaphore,
}

struct Attached<C> {
    io: Io,
    /// None once the shard has stopped, if the mesh has released it.
    context: RefCell<Option<Rc<C>>>,
    mailbox: Mailbox<Message<C>>,
    targets: Vec<Target>,
    calls_per_pair: usize,
    calls: RefCell<Slab<Call>>,
    sent_calls: Cell<u64>,
}

/// The caller's state of a call in flight.
struct Call {
    target: ShardId,
    state: CallState,
    /// The credit is returned when the call's slot is freed.
    _credit: OwnedPermit,
}

enum CallState {
    Waiting(Option<Waker>),
    Completed(Result<Output, ShardGone>),
    Abandoned,
}

impl<C: 'static> Mesh<C> {
    /// Which shard this is.
    pub fn me(&self) -> ShardId {
        self.0.mailbox.me()
    }

    /// Drops the context after the reactor's shutdown. A context that holds its mesh would otherwise never be freed.
    pub fn release_context(&self) {
        drop(self.0.context.take());
    }

    /// How many shards the mesh has.
    pub fn shards(&self) -> u16 {
        self.0.mailbox.shards()
    }

    /// How many calls this shard has made to others.
    pub fn sent_calls(&self) -> u64 {
        self.0.sent_calls.get()
    }

    /// A permit to hold during a [`call`](Self::call) that may wait for a disk, so that some credits stay
    /// free for other calls. Permits are granted in FIFO order. A call to the caller's own shard needs none.
    pub async fn long_call(&self, target: ShardId) -> Option<OwnedPermit> {
        if target == self.me() { None } else { Some(self.0.credits(target).long_calls.acquire(1).await) }
    }

    /// Runs the future that `f` creates from the target's context on the target shard, and returns its
    /// output. Calls from one shard to another start in the order in which they got their credit. If the
    /// target is the caller's own shard, the future runs inline.
    ///
    /// # Errors
    /// [`ShardGone`].
    pub async fn call<F, R, Fut>(&self, target: ShardId, f: F) -> Result<R, ShardGone>
    where
        F: FnOnce(Rc<C>) -> Fut + Send + 'static,
        R: Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        let caller = self.me();
        if target == caller {
            return Ok(f(self.0.context()).await);
        }
        let credit = self.0.credits(target).calls.acquire(1).await;
        let call = self.0.begin_call(target, credit)?;
        let envelope = Box::new(Envelope { caller, call, work: Some(f), output: None });
        self.0.mailbox.send(target, Message::Request(envelope));
        self.0.sent_calls.update(|calls| calls + 1);
        let returned = Arrival { calls: &self.0.calls, call, arrived: false }.await?;
        let output = returned.downcast::<Envelope<F, R>>().ok().and_then(|envelope| envelope.output);
        let Some(output) = output else { unreachable!("a reply has the output of its call") };
        Ok(output)
    }
}

impl<C> Attached<C> {
    fn context(&self) -> Rc<C> {
        let Some(context) = self.context.borrow().clone() else {
            unreachable!("a stopped shard runs no call")
        };
        context
    }

    fn target(&self, shard: ShardId) -> &Target {
        &self.targets[usize::from(shard.0)]
    }

    fn credits(&self, shard: ShardId) -> &Credits {
        let calls = self.calls_per_pair;
        self.target(shard).credits.get_or_init(|| Credits {
            calls: Semaphore::new(calls),
            long_calls: Semaphore::new((calls - calls / 4).max(1)),
        })
    }

    fn begin_call(&self, target: ShardId, credit: OwnedPermit) -> Result<CallKey, ShardGone> {
        if self.target(target).is_gone.get() {
            return Err(ShardGone);
        }
        Ok(self.calls.borrow_mut().insert(Call { target, state: CallState::Waiting(None), _credit: credit }))
    }

    fn take(self: &Rc<Self>, delivery: &mut Delivery<Message<C>>) {
        for message in delivery.messages.drain(..) {
            match message {
                Message::Request(request) => request.start(self),
                Message::Reply(call, output) => self.complete_call(call, Ok(output)),
            }
        }
        if delivery.is_last {
            self.fail_calls_to(delivery.from);
        }
    }

    /// Fails the pending calls to a shard that has stopped, because it will never reply.
    fn fail_calls_to(&self, shard: ShardId) {
        self.target(shard).is_gone.set(true);
        let is_open = |call: &Call| call.target == shard && !matches!(call.state, CallState::Completed(_));
        let open: Vec<_> =
            self.calls.borrow().iter().filter(|(_, call)| is_open(call)).map(|(key, _)| key).collect();
        open.into_iter().for_each(|key| self.complete_call(key, Err(ShardGone)));
    }

    fn complete_call(&self, key: CallKey, output: Result<Output, ShardGone>) {
        let before = std::mem::replace(&mut self.calls.borrow_mut()[key].state, CallState::Completed(output));
        match before {
            CallState::Waiting(waker) => waker.into_iter().for_each(Waker::wake),
            CallState::Abandoned => drop(end_call(&self.calls, key)),
            CallState::Completed(_) => panic!("a call was answered twice"),
        }
    }
}

/// Frees a call's slot and returns its credit.
fn end_call(calls: &RefCell<Slab<Call>>, key: CallKey) -> CallState {
    let call = calls.borrow_mut().remove(key);
    call.state
}

impl<C: 'static> Inbox for Attached<C> {
    fn drain(self: Rc<Self>) -> bool {
        self.mailbox.receive(MESH_MESSAGES_PER_TURN_MAX * self.targets.len(), |delivery| self.take(delivery))
    }

    fn is_empty(&self) -> bool {
        !self.mailbox.has_mail()
    }

    fn flush(&self) {
        self.mailbox.flush();
    }

    fn close(&self) {
        self.mailbox.close();
    }
}

/// Ready when the reply to a call has arrived.
struct Arrival<'a> {
    calls: &'a RefCell<Slab<Call>>,
    call: CallKey,
    arrived: bool,
}

impl Future for Arrival<'_> {
    type Output = Result<Output, ShardGone>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let CallState::Waiting(waker) = &mut self.calls.borrow_mut()[self.call].state {
            waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
            return Poll::Pending;
        }
        self.arrived = true;
        let CallState::Completed(output) = end_call(self.calls, self.call) else {
            unreachable!("its caller is here")
        };
        Poll::Ready(output)
    }
}

impl Drop for Arrival<'_> {
    fn drop(&mut self) {
        if self.arrived {
            return;
        }
        let before = std::mem::replace(&mut self.calls.borrow_mut()[self.call].state, CallState::Abandoned);
        if matches!(before, CallState::Completed(_)) {
            end_call(self.calls, self.call);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;
    use std::time::Duration;

    use super::super::tests::reactor;
    use super::*;

    struct Counter {
        me: ShardId,
        served: Cell<u64>,
    }

    /// Runs one shard that makes `calls` calls, and serves the other shard until both are done.
    fn shard(end: MeshEnd<Counter>, stopped: Arc<AtomicBool>, calls: u64, at_once: u64) -> u64 {
        let io = reactor();
        let context = Rc::new(Counter { me: end.me(), served: Cell::new(0) });
        let mesh = end.attach(&io, Rc::clone(&context));
        let other = ShardId(1 - context.me.0);
        let callers: Vec<_> = (0..at_once)
            .map(|_| {
                let mesh = mesh.clone();
                io.spawn("caller", async move {
                    for number in 0..calls / at_once {
                        let answer = mesh.call(other, move |there: Rc<Counter>| async move {
                            there.served.set(there.served.get() + 1);
                            (there.me, number + 1)
                        });
                        assert_eq!(answer.await, Ok((other, number + 1)));
                    }
                })
            })
            .collect();
        let waiting = io.clone();
        io.block_on(async move {
            for caller in callers {
                caller.await;
            }
            // The first shard to finish sets the flag and keeps serving. The second sees the flag and clears it.
            if !stopped.swap(true, Ordering::AcqRel) {
                while stopped.load(Ordering::Acquire) {
                    waiting.sleep(Duration::from_millis(1)).await;
                }
            } else {
                stopped.store(false, Ordering::Release);
            }
        })
        .unwrap();
        io.shutdown();
        context.served.get()
    }

    #[test]
    fn two_shards_with_tiny_queues_call_each_other_without_a_deadlock() {
        let calls: u64 = std::env::var("THALWEG_MESH_CALLS").map_or(20_000, |calls| calls.parse().unwrap());
        let stopped = Arc::new(AtomicBool::new(false));
        let threads: Vec<_> = MeshEnd::for_shards_bounded(2, 2)
            .into_iter()
            .map(|end| {
                let stopped = Arc::clone(&stopped);
                thread::spawn(move || shard(end, stopped, calls, 8))
            })
            .collect();
        for thread in threads {
            assert_eq!(thread.join().unwrap(), calls);
        }
    }

    /// Two shards on this thread, which the test steps manually.
    fn pair() -> (Io, Mesh<Counter>, Io, Mesh<Counter>) {
        let mut ends = MeshEnd::for_shards_bounded(2, 1).into_iter().map(|end| {
            let io = reactor();
            let context = Rc::new(Counter { me: end.me(), served: Cell::new(0) });
            let mesh = end.attach(&io, context);
            (io, mesh)
        });
        let (a, b) = (ends.next().unwrap(), ends.next().unwrap());
        (a.0, a.1, b.0, b.1)
    }

    fn step(ios: [&Io; 2]) {
        for _ in 0..4 {
            for io in ios {
                io.step(crate::io::Park::Poll).unwrap();
            }
        }
    }

    #[test]
    fn a_cancelled_call_returns_its_credit_when_the_reply_arrives() {
        let (io_a, a, io_b, b) = pair();
        let call = |mesh: Mesh<Counter>| async move {
            mesh.call(ShardId(1), |there| async move { there.served.set(there.served.get() + 1) }).await
        };
        let abandoned = io_a.spawn("abandoned", call(a.clone()));
        io_a.step(crate::io::Park::Poll).unwrap();
        assert_eq!(a.0.credits(ShardId(1)).calls.available(), 0);
        drop(abandoned);
        step([&io_a, &io_b]);
        assert_eq!(b.0.context().served.get(), 1, "what was asked for is done");
        assert_eq!(a.0.credits(ShardId(1)).calls.available(), 1);
        assert!(a.0.calls.borrow().is_empty());
        [&io_a, &io_b].iter().for_each(|io| io.shutdown());
    }

    #[test]
    fn pending_calls_fail_when_the_target_shard_stops() {
        let (io_a, a, io_b, b) = pair();
        let results = Rc::new(RefCell::new(Vec::new()));
        for _ in 0..3 {
            let (mesh, results) = (a.clone(), Rc::clone(&results));
            io_a.spawn("caller", async move {
                let endless = mesh.call(ShardId(1), |_| std::future::pending::<()>());
                let ended = endless.await;
                results.borrow_mut().push(ended);
            })
            .detach();
        }
        step([&io_a, &io_b]);
        assert!(results.borrow().is_empty());
        io_b.shutdown();
        drop((b, io_b));
        for _ in 0..8 {
            io_a.step(crate::io::Park::Poll).unwrap();
        }
        assert_eq!(*results.borrow(), [Err(ShardGone); 3]);
        io_a.shutdown();
    }

    /// A server's context holds its mesh, which therefore outlives the shard.
    #[test]
    fn the_last_reply_of_a_shard_arrives_and_later_calls_fail() {
        let (io_a, a, io_b, _b) = pair();
        let call =
            |mesh: Mesh<Counter>| async move { mesh.call(ShardId(1), |there| async move { there.me }).await };
        let first = io_a.spawn("caller", call(a.clone()));
        [&io_a, &io_b].iter().for_each(|io| assert!(io.step(crate::io::Park::Poll).unwrap()));
        io_b.shutdown();
        assert_eq!(io_a.block_on(first).unwrap(), Ok(ShardId(1)));
        assert_eq!(io_a.block_on(call(a)).unwrap(), Err(ShardGone));
        io_a.shutdown();
    }

    #[test]
    fn a_call_to_a_shard_that_never_starts_fails() {
        let io = reactor();
        let mesh = MeshEnd::for_shards(2).remove(0).attach(&io, Rc::new(()));
        assert_eq!(io.block_on(mesh.call(ShardId(1), |_| async {})).unwrap(), Err(ShardGone));
        io.shutdown();
    }

    #[test]
    fn a_call_to_the_same_shard_runs_inline() {
        let (io_a, a, _io_b, _b) = pair();
        let me = io_a.block_on(a.call(ShardId(0), |here| async move { here.me })).unwrap();
        assert_eq!(me, Ok(ShardId(0)));
        io_a.shutdown();
    }

    #[test]
    fn credits_are_allocated_only_for_shards_that_are_called() {
        let io = reactor();
        let mesh = MeshEnd::for_shards(64).remove(0).attach(&io, Rc::new(()));
        assert_eq!(io.block_on(mesh.call(ShardId(9), |_| async {})).unwrap(), Err(ShardGone));
        assert_eq!(mesh.0.targets.iter().filter(|target| target.credits.get().is_some()).count(), 1);
        io.shutdown();
    }
}
