//! Operations in flight: which task waits for which completion.
//!
//! The slots form a slab with generations. An operation whose future was dropped stays in its slot until the
//! driver returns it with its buffer. A file or socket that it opened meanwhile is closed.

use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use super::activity::FileWork;
use super::turn::Io;
use crate::io::{Completion, FileId, Op, OpId, Outcome, PinnedBuffers, SocketId};

const NO_SLOT: u32 = u32::MAX;

enum State {
    Free { next: u32 },
    Waiting(Option<Waker>),
    Done(Completion),
    Orphan,
}

struct Slot {
    generation: u32,
    state: State,
    work: Option<FileWork>,
}

struct Slots {
    slots: Vec<Slot>,
    free: u32,
    in_flight: usize,
    completed: [u64; FileWork::ALL.len()],
}

impl Slots {
    fn take_free(&mut self, state: State) -> OpId {
        self.in_flight += 1;
        let index = self.free;
        if let Some(slot) = self.slots.get_mut(index as usize) {
            let State::Free { next } = slot.state else { unreachable!("the free list holds free slots") };
            self.free = next;
            slot.state = state;
            return OpId::new(index, slot.generation);
        }
        let index = self.slots.len() as u32;
        assert!(index < NO_SLOT, "more than 2^32 operations in flight");
        self.slots.push(Slot { generation: 0, state, work: None });
        OpId::new(index, 0)
    }

    fn release(&mut self, id: OpId) -> State {
        let next = self.free;
        let slot = self.slot(id);
        slot.generation = (slot.generation + 1) % OpId::GENERATIONS;
        let state = std::mem::replace(&mut slot.state, State::Free { next });
        self.free = id.index() as u32;
        self.in_flight -= 1;
        state
    }

    fn slot(&mut self, id: OpId) -> &mut Slot {
        let slot = &mut self.slots[id.index()];
        assert_eq!(
            OpId::new(id.index() as u32, slot.generation),
            id,
            "a completion of an operation that has ended"
        );
        slot
    }
}

/// The operations of one reactor that are in flight, or whose tasks have not taken the completion yet.
pub(super) struct Operations {
    slots: RefCell<Slots>,
}

impl Operations {
    pub(super) fn new() -> Operations {
        Operations {
            slots: RefCell::new(Slots {
                slots: Vec::new(),
                free: NO_SLOT,
                in_flight: 0,
                completed: Default::default(),
            }),
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.slots.borrow().in_flight
    }

    /// See [`Activity::completed`](super::Activity::completed).
    pub(super) fn completed(&self) -> [u64; FileWork::ALL.len()] {
        self.slots.borrow().completed
    }

    fn start(&self, state: State, work: Option<FileWork>) -> OpId {
        let mut slots = self.slots.borrow_mut();
        let id = slots.take_free(state);
        slots.slot(id).work = work;
        id
    }

    /// Passes a completion to its task. Returns the completion if its future was dropped.
    pub(super) fn complete(&self, completion: Completion) -> Option<Completion> {
        let mut slots = self.slots.borrow_mut();
        let id = completion.id;
        if let Some(work) = slots.slot(id).work {
            slots.completed[work as usize] += 1;
        }
        let slot = slots.slot(id);
        match &mut slot.state {
            State::Waiting(waker) => {
                let waker = waker.take();
                slot.state = State::Done(completion);
                drop(slots);
                waker.into_iter().for_each(Waker::wake);
                None
            }
            State::Orphan => {
                slots.release(id);
                Some(completion)
            }
            State::Free { .. } | State::Done(_) => panic!("an operation completed twice"),
        }
    }

    fn poll(&self, id: OpId, cx: &Context<'_>) -> Poll<Completion> {
        let mut slots = self.slots.borrow_mut();
        match &mut slots.slot(id).state {
            State::Waiting(Some(waker)) => waker.clone_from(cx.waker()),
            State::Waiting(waiting) => *waiting = Some(cx.waker().clone()),
            State::Done(_) => {
                let State::Done(completion) = slots.release(id) else { unreachable!("matched above") };
                return Poll::Ready(completion);
            }
            State::Free { .. } | State::Orphan => unreachable!("its future is alive"),
        }
        Poll::Pending
    }

    /// Records that an operation's future was dropped. Returns the completion if it had already arrived.
    fn abandon(&self, id: OpId) -> Option<Completion> {
        let mut slots = self.slots.borrow_mut();
        let slot = slots.slot(id);
        if matches!(slot.state, State::Waiting(_)) {
            let waker = std::mem::replace(&mut slot.state, State::Orphan);
            drop(slots);
            drop(waker);
            return None;
        }
        let State::Done(completion) = slots.release(id) else { unreachable!("its future was alive") };
        Some(completion)
    }
}

/// Waits for one submitted operation.
pub(super) struct Pending {
    io: Io,
    id: OpId,
    /// Whether the operation may wait forever for a peer, so that dropping the future must cancel it.
    endless: bool,
    finished: bool,
}

impl Io {
    /// Submits at once; the future only waits.
    pub(super) fn submit(&self, op: Op) -> Pending {
        let endless =
            matches!(op, Op::Recv { .. } | Op::Send { .. } | Op::Accept { .. } | Op::Connect { .. });
        let id = self.operations().start(State::Waiting(None), FileWork::of(&op));
        self.driver().submit(id, op);
        Pending { io: self.clone(), id, endless, finished: false }
    }

    /// Like `submit`, for a vectored write.
    pub(super) fn submit_gathered(&self, file: FileId, offset: u64, parts: Vec<Bytes>) -> Pending {
        let id = self.operations().start(State::Waiting(None), None);
        self.driver().submit_gathered(id, file, offset, parts);
        Pending { io: self.clone(), id, endless: false, finished: false }
    }

    /// Like `submit`, for a zero-copy send.
    pub(super) fn submit_zero_copy(&self, socket: SocketId, buffers: PinnedBuffers) -> Pending {
        let id = self.operations().start(State::Waiting(None), None);
        self.driver().submit_zero_copy(id, socket, buffers);
        Pending { io: self.clone(), id, endless: true, finished: false }
    }

    /// Like `submit`, for the wait until a socket is writable.
    pub(super) fn submit_writable(&self, socket: SocketId) -> Pending {
        let id = self.operations().start(State::Waiting(None), None);
        self.driver().submit_writable(id, socket);
        Pending { io: self.clone(), id, endless: true, finished: false }
    }

    /// Submits an operation and discards its completion.
    pub(super) fn submit_detached(&self, op: Op) {
        let id = self.operations().start(State::Orphan, FileWork::of(&op));
        self.driver().submit(id, op);
    }

    /// Submits an operation that returns nothing, and waits for it.
    pub(super) async fn run(&self, op: Op) -> io::Result<()> {
        self.submit(op).await.result.map(drop)
    }

    /// Closes the file or socket that an abandoned operation has opened.
    pub(super) fn reclaim(&self, completion: Completion) {
        match completion.result {
            Ok(Outcome::File(file)) => self.submit_detached(Op::CloseFile { file }),
            Ok(Outcome::Accepted(socket, _) | Outcome::Connected(socket)) => {
                self.submit_detached(Op::CloseSocket { socket })
            }
            Ok(Outcome::Done | Outcome::Count(_)) | Err(_) => {}
        }
    }
}

impl Future for Pending {
    type Output = Completion;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Completion> {
        let polled = self.io.operations().poll(self.id, cx);
        self.finished = polled.is_ready();
        polled
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        match self.io.operations().abandon(self.id) {
            Some(completion) => self.io.reclaim(completion),
            None if self.endless => self.io.driver().cancel(self.id),
            None => {}
        }
    }
}

/// The error for a completion whose kind of outcome does not match its operation.
pub(super) fn unexpected(outcome: Outcome) -> io::Error {
    io::Error::other(format!("the driver answered with {outcome:?}"))
}
