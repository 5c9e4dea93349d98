//! The append path that all runtimes share: batches collect in a commit group while the previous group is written.
//!
//! It is single-threaded and independent of any runtime. Its futures use plain wakers, so the baselines
//! differ only in how they poll, receive, send and write.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::mem;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::group::{Group, Pages};
use crate::report;
use crate::wire::{self, Produce, Request};

/// Notifies the tasks whose batches are in one group that the group has been written.
#[derive(Debug, Clone, Default)]
struct Ticket(Rc<TicketState>);

#[derive(Debug, Default)]
struct TicketState {
    is_done: Cell<bool>,
    waiting: RefCell<Vec<Waker>>,
}

impl Ticket {
    async fn done(&self) {
        poll_fn(|context| {
            if self.0.is_done.get() {
                return Poll::Ready(());
            }
            self.0.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    fn finish(&self) {
        self.0.is_done.set(true);
        self.0.waiting.take().into_iter().for_each(Waker::wake);
    }
}

/// A sealed group, ready for the journal's writer.
#[derive(Debug)]
pub struct Commit<B> {
    pub buffer: B,
    /// Bytes to write, from the buffer's front.
    pub bytes: usize,
    ticket: Ticket,
}

struct State<B> {
    filling: Group<B>,
    ticket: Ticket,
    sequence: u64,
    end_offset: i64,
    writer: Option<Waker>,
    without_room: Vec<Waker>,
}

/// One log, and the state that its connections share.
pub struct Appender<B> {
    state: RefCell<State<B>>,
    port: u16,
    checks_crc: bool,
}

impl<B: Pages> Appender<B> {
    /// `port` is the port that is advertised to clients.
    pub fn new(buffer: B, port: u16, checks_crc: bool) -> Appender<B> {
        let state = State {
            filling: Group::new(buffer),
            ticket: Ticket::default(),
            sequence: 0,
            end_offset: 0,
            writer: None,
            without_room: Vec::new(),
        };
        Appender { state: RefCell::new(state), port, checks_crc }
    }

    /// Appends the response to one frame to `out`. A Produce gets its response once its batches are in the journal.
    ///
    /// # Errors
    /// If the request is not supported. The connection must then be closed.
    pub async fn respond(&self, frame: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        match wire::read(frame)? {
            Request::Other(other) => {
                let end_offset = self.state.borrow().end_offset;
                let offsets = |_: &str, partition| 0..if partition == 0 { end_offset } else { 0 };
                other.respond((Ipv4Addr::LOCALHOST, self.port).into(), offsets, out)
            }
            Request::Fetch(_) => Err(wire::invalid("only the floor serves Fetch")),
            Request::Produce(produce) => {
                if self.checks_crc && !produce.crc_ok() {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "a batch with a wrong CRC"));
                }
                let base_offset = self.append(&produce).await;
                let base_offsets = produce.batches().scan(base_offset, |next, batch| {
                    Some(mem::replace(next, *next + i64::from(batch.records)))
                });
                produce.acknowledge(base_offsets, out);
                Ok(())
            }
        }
    }

    async fn append(&self, produce: &Produce<'_>) -> i64 {
        let (base_offset, ticket) = poll_fn(|context| self.poll_push(context, produce)).await;
        ticket.done().await;
        base_offset
    }

    fn poll_push(&self, context: &mut Context<'_>, produce: &Produce<'_>) -> Poll<(i64, Ticket)> {
        let mut state = self.state.borrow_mut();
        if !state.filling.takes_all(produce.batch_count, produce.batch_bytes) {
            report::APPEND_STALLS.add(1);
            state.without_room.push(context.waker().clone());
            return Poll::Pending;
        }
        let base_offset = state.end_offset;
        for batch in produce.batches() {
            let offset = state.end_offset;
            state.filling.push(offset, batch.bytes);
            state.end_offset += i64::from(batch.records);
        }
        report::BATCHES.add(produce.batch_count as u64);
        let (writer, ticket) = (state.writer.take(), state.ticket.clone());
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
        Poll::Ready((base_offset, ticket))
    }

    /// Waits until there are batches to write. Later batches collect in `spare`.
    pub async fn next_commit(&self, spare: B) -> Commit<B> {
        let mut spare = Some(spare);
        poll_fn(|context| {
            let mut state = self.state.borrow_mut();
            if state.filling.is_empty() {
                state.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
            let Some(spare) = spare.take() else { unreachable!("polled after it was ready") };
            state.sequence += 1;
            let full = mem::replace(&mut state.filling, Group::new(spare));
            let ticket = mem::take(&mut state.ticket);
            let (buffer, bytes) = full.seal(state.sequence);
            mem::take(&mut state.without_room).into_iter().for_each(Waker::wake);
            Poll::Ready(Commit { buffer, bytes, ticket })
        })
        .await
    }
}

impl<B> Commit<B> {
    /// Splits the commit into its buffer, its length, and a handle that signals the end of the write.
    pub fn split(self) -> (B, usize, Written) {
        (self.buffer, self.bytes, Written { bytes: self.bytes, ticket: self.ticket })
    }
}

/// A handle to signal that a group was written successfully.
#[derive(Debug)]
pub struct Written {
    bytes: usize,
    ticket: Ticket,
}

impl Written {
    /// Releases the responses to the group's batches.
    pub fn finish(self) {
        report::COMMITS.add(1);
        report::JOURNAL_BYTES.add(self.bytes as u64);
        self.ticket.finish();
    }
}
