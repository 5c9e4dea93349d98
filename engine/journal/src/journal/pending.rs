//! A shard's entries in a commit that has not ended, and the observers that are notified when it does.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::prefetch::Depth;
use thalweg_engine_io::reactor::sync::OwnedPermit;

use crate::bounds::PREFETCHED_LOGS;

/// Is notified, in commit order, when its entries have reached the journal's durability.
pub trait CommitObserver {
    /// The observer's records below `end_offset` are durable. `bytes` of them have just become so.
    fn committed(self: Rc<Self>, end_offset: i64, bytes: usize);

    /// Starts loading the memory that [`committed`](Self::committed) will touch.
    fn prefetch_commit(&self, _depth: Depth) {}

    /// The observer's entry is delayed, so requests that wait for it may get an error. It may still be committed later.
    fn delayed(self: Rc<Self>);

    /// The commit of the observer's entry has failed, and so will all later commits.
    fn failed(self: Rc<Self>);
}

/// For an entry whose submitter acts on the ticket alone.
pub(super) struct Unobserved;

impl CommitObserver for Unobserved {
    fn committed(self: Rc<Self>, _: i64, _: usize) {}
    fn delayed(self: Rc<Self>) {}
    fn failed(self: Rc<Self>) {}
}

#[derive(Default)]
struct TicketState {
    outcome: Option<Result<(), IoFailure>>,
    /// The error for callers that accept a timeout. The commit itself is still pending.
    timed_out: Option<IoFailure>,
    waiting: Vec<Waker>,
}

/// Resolves when a commit is durable, or has failed.
#[derive(Clone, Default)]
pub struct CommitTicket(Rc<RefCell<TicketState>>);

impl CommitTicket {
    /// Waits until the commit is durable, has failed or has timed out.
    ///
    /// # Errors
    /// The failed write or sync, after which this journal commits nothing more. Or the reason why the commit
    /// has waited too long for space; it is still queued then.
    pub async fn done(&self) -> Result<(), IoFailure> {
        self.wait(true).await
    }

    /// Like [`done`](Self::done), but without a timeout: an error means that the commit will never succeed.
    ///
    /// # Errors
    /// The failed write or sync.
    pub async fn outcome(&self) -> Result<(), IoFailure> {
        self.wait(false).await
    }

    async fn wait(&self, may_time_out: bool) -> Result<(), IoFailure> {
        poll_fn(|context| {
            let mut state = self.0.borrow_mut();
            if let Some(outcome) = &state.outcome {
                return Poll::Ready(outcome.clone());
            }
            if let Some(failure) = state.timed_out.as_ref().filter(|_| may_time_out) {
                return Poll::Ready(Err(failure.clone()));
            }
            if !state.waiting.last().is_some_and(|last| last.will_wake(context.waker())) {
                state.waiting.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await
    }

    fn time_out(&self, failure: &IoFailure) {
        self.0.borrow_mut().timed_out = Some(failure.clone());
        self.wake();
    }

    pub fn finish(&self, outcome: Result<(), IoFailure>) {
        self.0.borrow_mut().outcome = Some(outcome);
        self.wake();
    }

    fn wake(&self) {
        let waiting = std::mem::take(&mut self.0.borrow_mut().waiting);
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// What waits on one shard for one commit.
#[derive(Default)]
pub(super) struct Pending {
    pub sequence: Sequence,
    pub ticket: CommitTicket,
    /// The permits for the entries' bytes in the limit on uncommitted data. They are released when the commit ends.
    admitted: Vec<OwnedPermit>,
    /// For each entry: its observer, the offset after it, and its bytes.
    observers: Vec<(Rc<dyn CommitObserver>, Offset, usize)>,
}

impl Pending {
    pub fn new(sequence: Sequence) -> Pending {
        Pending { sequence, ..Pending::default() }
    }

    pub fn add(
        &mut self,
        observer: Rc<dyn CommitObserver>,
        end: Offset,
        bytes: usize,
        admitted: Option<OwnedPermit>,
    ) {
        self.observers.push((observer, end, bytes));
        self.admitted.extend(admitted);
    }

    /// Fails the callers that accept a timeout, because the commit may take long. It is still written once there is space.
    pub fn time_out(&self, failure: &IoFailure) {
        self.ticket.time_out(failure);
        for (observer, ..) in &self.observers {
            Rc::clone(observer).delayed();
        }
    }

    /// Reports the outcome: first to the logs, then to the tasks that wait for the ticket.
    pub fn finish(self, outcome: Result<(), IoFailure>) {
        for observers in self.observers.chunks(PREFETCHED_LOGS) {
            for depth in Depth::ALL {
                let runs = observers.chunk_by(|(one, ..), (next, ..)| Rc::ptr_eq(one, next));
                runs.for_each(|of_log| of_log[0].0.prefetch_commit(depth));
            }
            for (observer, end, bytes) in observers.iter().cloned() {
                if outcome.is_ok() { observer.committed(end.get(), bytes) } else { observer.failed() }
            }
        }
        self.ticket.finish(outcome);
    }
}
