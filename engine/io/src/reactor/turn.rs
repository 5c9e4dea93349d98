//! The event loop, and [`Io`], the handle through which a shard's code spawns tasks, waits and does I/O.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use async_task::Runnable;

use super::deferred::Deferred;
use super::lending::{Door, Guest, Host, Round, Runner};
use super::op::Operations;
use super::queue::{Gate, Root, RunQueue};
use super::stall::{StallDetector, Stalls};
use super::sync::Semaphore;
use super::task::{Task, TaskName, Tasks};
use super::timer::{Elapsed, Sleep, Timers};
use crate::bounds::{
    DEFERRED_PER_TURN_MAX, REVALIDATIONS_MAX, STORED_DECOMPRESSIONS_MAX, TASK_POLLS_PER_TURN_MAX,
    TURN_TIME_MAX, VISITS_TIME_MAX,
};
use crate::io::{Completion, Driver, Monotonic, Park, ZeroCopyStats};

/// Handle of this shard's reactor. Cheap to clone; every clone names the same reactor.
#[derive(Clone)]
pub struct Io(Rc<Reactor>);

/// The messages between this shard and others.
pub(super) trait Inbox {
    /// Processes a bounded number of incoming messages. Returns whether there were any.
    fn drain(self: Rc<Self>) -> bool;
    /// Whether no incoming message is pending.
    fn is_empty(&self) -> bool;
    /// Delivers what was sent since the last call. Called before each driver turn.
    fn flush(&self);
    /// Delivers the remaining messages, because the shard is stopping.
    fn close(&self);
}

struct Reactor {
    driver: Rc<dyn Driver>,
    gate: Arc<Gate>,
    queue: Arc<RunQueue>,
    /// Ready tasks that were taken from the queue; those over a turn's budget stay for the next.
    batch: RefCell<VecDeque<Runnable<TaskName>>>,
    tasks: Rc<Tasks>,
    operations: Operations,
    timers: Timers,
    inboxes: RefCell<Vec<Rc<dyn Inbox>>>,
    /// Tasks in `yield_now`, woken after the next driver turn.
    yielded: RefCell<Vec<Waker>>,
    deferred: Deferred,
    /// Background work or a deferred task keeps the shard from sleeping after this turn.
    has_background: Cell<bool>,
    completions: RefCell<Vec<Completion>>,
    stalls: StallDetector,
    zero_copy: Rc<Cell<ZeroCopyStats>>,
    /// Limits the evicted file ranges that the shard's connections hold in memory as a whole.
    revalidations: Semaphore,
    stored_decompressions: Semaphore,
    stepping: Cell<bool>,
    /// The most recent clock reading.
    last_now: Cell<Monotonic>,
    /// None unless the shard is lent while it sleeps, and visits others.
    lending: Option<(Arc<Door>, Host)>,
    /// When the current sleep ends at the latest.
    park: Cell<Park>,
}

impl Drop for Reactor {
    fn drop(&mut self) {
        self.tasks.end_all(&self.queue, &self.batch);
    }
}

/// Marks that the loop runs; it must not be entered again from inside a task.
struct Stepping<'a>(&'a Cell<bool>);

impl<'a> Stepping<'a> {
    fn enter(stepping: &'a Cell<bool>) -> Stepping<'a> {
        assert!(!stepping.replace(true), "the loop is entered from inside a task");
        Stepping(stepping)
    }
}

impl Drop for Stepping<'_> {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

impl Io {
    pub fn revalidations(&self) -> &Semaphore {
        &self.0.revalidations
    }

    /// Limits the stored batches that the shard holds decompressed.
    pub fn stored_decompressions(&self) -> &Semaphore {
        &self.0.stored_decompressions
    }

    /// A reactor over `driver`, on the calling thread.
    pub fn new(driver: Rc<dyn Driver>) -> Io {
        Io::with_detector(driver, StallDetector::default(), false)
    }

    /// A reactor whose tasks other such reactors run while its own thread sleeps, and that runs theirs. Those tasks must keep nothing
    /// across an `await` that belongs to a thread, such as an `Rc` from a `thread_local!`, and a panic in one must end the process.
    pub fn with_lending(driver: Rc<dyn Driver>) -> Io {
        Io::with_detector(driver, StallDetector::default(), true)
    }

    /// A reactor for work outside the shards, such as recovery. It serves no client, so its tasks may block
    /// the thread, and it reports no stalls.
    pub fn without_stall_detection(driver: Rc<dyn Driver>) -> Io {
        Io::with_detector(driver, StallDetector::disabled(), false)
    }

    fn with_detector(driver: Rc<dyn Driver>, stalls: StallDetector, is_lent: bool) -> Io {
        let door = is_lent.then(|| Door::new(driver.doorbell()));
        let gate = door.as_ref().map_or_else(|| Arc::new(Gate::new(driver.doorbell())), |door| door.gate());
        Io(Rc::new(Reactor {
            queue: Arc::new(RunQueue::new(Arc::clone(&gate))),
            gate,
            driver,
            batch: RefCell::default(),
            tasks: Rc::default(),
            operations: Operations::new(),
            timers: Timers::default(),
            revalidations: Semaphore::new(REVALIDATIONS_MAX),
            stored_decompressions: Semaphore::new(STORED_DECOMPRESSIONS_MAX),
            inboxes: RefCell::default(),
            yielded: RefCell::default(),
            deferred: Deferred::default(),
            has_background: Cell::new(false),
            completions: RefCell::default(),
            stalls,
            zero_copy: Rc::default(),
            stepping: Cell::new(false),
            last_now: Cell::new(Monotonic(0)),
            lending: door.map(|door| (door, Host::default())),
            park: Cell::new(Park::Poll),
        }))
    }

    /// Starts a task. The stall detector reports it by `name`. Await the handle for the output, `detach()`
    /// it, or drop it to cancel the task.
    pub fn spawn<T: 'static>(&self, name: &'static str, f: impl Future<Output = T> + 'static) -> Task<T> {
        self.0.tasks.spawn(&self.0.queue, name, Box::pin(f))
    }

    /// Runs the event loop until `f` is ready. Other tasks are then left suspended.
    ///
    /// # Errors
    /// If the driver breaks.
    pub fn block_on<T>(&self, f: impl Future<Output = T>) -> io::Result<T> {
        let mut f = pin!(f);
        let waker = Waker::from(Arc::new(Root(Arc::clone(&self.0.queue))));
        let mut cx = Context::from_waker(&waker);
        waker.wake_by_ref();
        loop {
            if self.0.queue.take_root_woken() {
                let started = self.now();
                let polled = f.as_mut().poll(&mut cx);
                self.0.stalls.observe("main", self.now().since(started), &*self.0.driver);
                if let Poll::Ready(output) = polled {
                    return Ok(output);
                }
            }
            self.step(Park::Forever)?;
        }
    }

    /// Runs one turn of the event loop, which waits no longer than `park`, and not at all if a task is ready.
    /// Returns whether anything happened. It is for a simulation, which steps several reactors on one thread;
    /// a shard uses [`Io::block_on`].
    ///
    /// # Errors
    /// If the driver breaks.
    pub fn step(&self, park: Park) -> io::Result<bool> {
        let _stepping = Stepping::enter(&self.0.stepping);
        let started = self.now();
        self.0.stalls.begin_turn(started, &*self.0.driver);
        let round = self.lending().and_then(|(_, host)| host.begin_round(started, &*self.0.driver));
        let mut progress = self.drain_inboxes();
        let ran = self.run_ready(self.runner(), started.after(TURN_TIME_MAX), Ran { at: started, polls: 0 });
        let ran = self.run_deferred(started, ran);
        progress |= ran.polls > 0 || self.has_deferred();
        self.0.stalls.end_turn(ran.at.since(started), &*self.0.driver);
        self.send_messages(round);
        progress |= self.drive(park)?;
        Ok(progress)
    }

    pub(super) fn lending(&self) -> Option<&(Arc<Door>, Host)> {
        self.0.lending.as_ref()
    }

    fn runner(&self) -> Runner<'_> {
        Runner { driver: &*self.0.driver, stalls: &self.0.stalls }
    }

    /// Delivers the messages of this turn. In a `round`, it also does the work that they and the turn's wake-ups bring to sleeping shards.
    fn send_messages(&self, round: Option<Round<'_>>) {
        self.0.inboxes.borrow().iter().for_each(|inbox| inbox.flush());
        if let Some(round) = round {
            round.visit_all(self.runner(), VISITS_TIME_MAX);
        }
    }

    fn turn_driver(&self, park: Park, completions: &mut Vec<Completion>) -> io::Result<()> {
        let Some((door, _)) = self.lending() else { return self.0.driver.turn(park, completions) };
        self.0.park.set(park);
        // SAFETY: the driver promises the first condition, and no caller up to `step` borrows a cell of the reactor.
        self.0.driver.turn_around_sleep(park, completions, &|sleep| unsafe { door.lend(self, sleep) })
    }

    /// The I/O phase of a turn: submits operations, waits, delivers completions and fires timers.
    fn drive(&self, park: Park) -> io::Result<bool> {
        let park = self.park_for(park);
        let mut completions = self.0.completions.take();
        let mut turned = self.turn_driver(park, &mut completions);
        if self.0.has_background.take() && turned.is_ok() && self.0.driver.yield_to_write() {
            turned = self.0.driver.turn(Park::Poll, &mut completions);
        }
        self.0.gate.awake();
        let mut progress = !completions.is_empty();
        for completion in completions.drain(..) {
            if let Some(orphan) = self.0.operations.complete(completion) {
                self.reclaim(orphan);
            }
        }
        *self.0.completions.borrow_mut() = completions;
        turned?;
        if self.0.timers.next().is_some() {
            progress |= self.0.timers.fire(self.now()) > 0;
        }
        if !self.0.yielded.borrow().is_empty() {
            self.0.yielded.take().into_iter().for_each(Waker::wake);
            progress = true;
        }
        Ok(progress)
    }

    /// How long the driver may wait, given the pending work and the next timer.
    fn park_for(&self, park: Park) -> Park {
        if park == Park::Poll {
            return Park::Poll;
        }
        self.0.gate.announce_park();
        if self.has_work_left() || self.has_new_work() {
            self.0.gate.awake();
            return Park::Poll;
        }
        match (park, self.0.timers.next()) {
            (Park::Until(limit), Some(next)) => Park::Until(limit.min(next)),
            (Park::Forever, Some(next)) => Park::Until(next),
            (park, _) => park,
        }
    }

    /// Whether the last turn has left tasks for the next.
    fn has_work_left(&self) -> bool {
        !self.0.batch.borrow().is_empty() || !self.0.yielded.borrow().is_empty() || self.has_deferred()
    }

    fn has_new_work(&self) -> bool {
        !self.0.queue.is_empty() || self.0.inboxes.borrow().iter().any(|inbox| !inbox.is_empty())
    }

    fn drain_inboxes(&self) -> bool {
        let inboxes = self.0.inboxes.borrow();
        inboxes.iter().fold(false, |any, inbox| Rc::clone(inbox).drain() | any)
    }

    /// Polls ready tasks until none is left, or the turn's budget of polls or time is used up. It polls at
    /// least one ready task.
    fn run_ready(&self, runner: Runner<'_>, until: Monotonic, mut ran: Ran) -> Ran {
        while ran.polls < TASK_POLLS_PER_TURN_MAX && (ran.polls == 0 || ran.at < until) {
            let Some(task) = self.next_ready() else { break };
            let TaskName(name) = *task.metadata();
            task.run();
            let now = self.now();
            runner.stalls.observe(name, now.since(ran.at), runner.driver);
            ran = Ran { at: now, polls: ran.polls + 1 };
        }
        ran
    }

    /// Resumes deferred tasks for their share of the time. If the turn's budget is used up, it wakes the
    /// maximum number, which run in the next turn.
    fn run_deferred(&self, started: Monotonic, mut ran: Ran) -> Ran {
        if !self.has_deferred() {
            return ran;
        }
        self.0.has_background.set(true);
        let busy = (ran.polls > 0).then(|| ran.at.since(started));
        let Some(until) = self.0.deferred.allowance(busy).map(|time| ran.at.after(time)) else { return ran };
        for _ in 0..DEFERRED_PER_TURN_MAX {
            if !self.0.deferred.resume_one() {
                break;
            }
            ran = self.run_ready(self.runner(), started.after(TURN_TIME_MAX), ran);
            if ran.at >= until {
                break;
            }
        }
        ran
    }

    fn next_ready(&self) -> Option<Runnable<TaskName>> {
        let mut batch = self.0.batch.borrow_mut();
        if batch.is_empty() {
            self.0.queue.take(&mut batch);
        }
        batch.pop_front()
    }

    pub(super) fn add_inbox(&self, inbox: Rc<dyn Inbox>) {
        self.0.inboxes.borrow_mut().push(inbox);
    }

    /// Drops every task and mailbox of the reactor. Operations in flight stay with the driver. It must not be
    /// called from a task.
    pub fn shutdown(&self) {
        let _stepping = Stepping::enter(&self.0.stepping);
        self.0.tasks.end_all(&self.0.queue, &self.0.batch);
        self.0.inboxes.take().into_iter().for_each(|inbox| inbox.close());
        self.0.tasks.end_all(&self.0.queue, &self.0.batch);
    }

    /// The earliest timer that is set.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.0.timers.next()
    }

    /// The driver's monotonic clock.
    pub fn now(&self) -> Monotonic {
        let now = self.0.driver.now();
        self.0.last_now.set(now);
        now
    }

    /// The most recent clock reading on this shard, which is no older than the start of the running task's
    /// poll. It is for timeouts, where that precision is enough and reading the clock for each request would
    /// cost too much.
    pub fn cached_now(&self) -> Monotonic {
        self.0.last_now.get()
    }

    /// Milliseconds since the Unix epoch. May jump.
    pub fn wall_clock_ms(&self) -> i64 {
        self.0.driver.wall_clock_ms()
    }

    /// 64 random bits.
    pub fn random(&self) -> u64 {
        self.0.driver.random()
    }

    /// The reactor's I/O driver.
    pub fn driver(&self) -> &Rc<dyn Driver> {
        &self.0.driver
    }

    pub fn activity(&self) -> super::Activity {
        super::Activity { completed: self.operations().completed(), occupied: self.0.stalls.occupied() }
    }

    /// What the stall detector has seen.
    pub fn stalls(&self) -> Stalls {
        self.0.stalls.seen()
    }

    /// This shard's statistics of [`Socket::send_zero_copy`](super::Socket::send_zero_copy).
    pub fn zero_copy_stats(&self) -> ZeroCopyStats {
        self.0.zero_copy.get()
    }

    /// Operations that are in flight, or whose tasks have not taken the completion yet.
    pub fn operations_in_flight(&self) -> usize {
        self.0.operations.in_flight()
    }

    /// Ready after `delay`.
    pub fn sleep(&self, delay: Duration) -> Sleep {
        self.sleep_until(self.now().after(delay))
    }

    /// Ready at `deadline`, at once if that has passed.
    pub fn sleep_until(&self, deadline: Monotonic) -> Sleep {
        Sleep::new(self.clone(), deadline)
    }

    /// Drives `f` for at most `limit`; then it is dropped.
    ///
    /// # Errors
    /// [`Elapsed`] if `f` was not ready in time.
    pub async fn timeout<F: Future>(&self, limit: Duration, f: F) -> Result<F::Output, Elapsed> {
        let mut f = pin!(f);
        let mut sleep = pin!(self.sleep(limit));
        std::future::poll_fn(|cx| match f.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => sleep.as_mut().poll(cx).map(|()| Err(Elapsed)),
        })
        .await
    }

    /// Lets other tasks run and completions be reaped: continues in the next loop turn.
    pub async fn yield_now(&self) {
        let mut waited = false;
        std::future::poll_fn(|cx| {
            if std::mem::replace(&mut waited, true) {
                return Poll::Ready(());
            }
            self.0.yielded.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Like [`yield_now`](Self::yield_now), for work that keeps the shard busy for many turns. A kernel worker on the same core
    /// would get no CPU until the shard's time slice ends, so a buffered write that producers wait for goes first.
    pub async fn yield_in_background(&self) {
        self.0.has_background.set(true);
        self.yield_now().await;
    }

    /// Waits behind all ready tasks and all that were deferred earlier. For work that comes in bursts and can wait for milliseconds:
    /// each turn resumes only a part of a burst, so other requests overtake it.
    pub async fn defer(&self) {
        // The reactor keeps the sender until it has sent.
        let _ = self.0.deferred.join().await;
    }

    /// Whether a task waits in [`defer`](Self::defer).
    pub fn has_deferred(&self) -> bool {
        !self.0.deferred.is_empty()
    }

    pub(super) fn operations(&self) -> &Operations {
        &self.0.operations
    }

    pub(super) fn zero_copy(&self) -> &Rc<Cell<ZeroCopyStats>> {
        &self.0.zero_copy
    }

    pub(super) fn timers(&self) -> &Timers {
        &self.0.timers
    }

    pub(super) fn gate(&self) -> &Arc<Gate> {
        &self.0.gate
    }
}

impl Guest for Io {
    fn be_visited(&self, host: Runner<'_>, until: Monotonic) -> bool {
        self.0.gate.awake();
        let started = self.now();
        self.drain_inboxes();
        let ran = self.run_ready(host, until, Ran { at: started, polls: 0 });
        self.0.stalls.add_busy(ran.at.since(started));
        self.send_messages(None);
        let has_earlier_timer = self.0.timers.next().is_some_and(|next| match self.0.park.get() {
            Park::Until(end) => next < end,
            Park::Forever | Park::Poll => true,
        });
        if has_earlier_timer
            || self.has_work_left()
            || self.0.queue.is_root_woken()
            || self.0.driver.has_unstarted()
        {
            return true;
        }
        // The shard goes back to sleep as in `park_for`. Work that has arrived meanwhile gets a visit of its own.
        self.0.gate.announce_park();
        if self.has_new_work() {
            self.0.gate.wake_if_parked();
        }
        false
    }
}

/// The progress of a turn: its last clock reading, and its number of task polls.
struct Ran {
    at: Monotonic,
    polls: usize,
}
