//! The in-flight requests of one connection, and their responses in request order.
//!
//! Requests of an overlapping API (Produce, OffsetCommit) run concurrently with others of the same API, within limits.
//! Any other request is a barrier: it starts when all earlier ones have completed, and blocks later ones. Responses are
//! always sent in request order. The connection's task polls the futures, and dropping the pipeline cancels them. Does
//! no I/O.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use thalweg_engine_core::io::Monotonic;
use thalweg_statistics::Stopwatch;

use super::request_waker::RequestWaker;
use crate::api::{Api, Frame, HandlerFuture, Reply, RequestError};
use crate::bounds::{OVERLAPPING_BYTES_MAX, OVERLAPPING_REQUESTS_MAX};
use crate::response_memory::ResponseSize;

/// The in-flight requests of one connection.
#[derive(Default)]
pub(super) struct Pipeline {
    slots: VecDeque<Slot>,
    running: usize,
    running_bytes: usize,
    barrier: bool,
    /// Counts polls. Requests that arrived together start in the same round.
    round: u64,
    /// The round of the most recently drained response.
    drained_round: Option<u64>,
    /// The connection's final response has been drained.
    is_over: bool,
    /// Measures request latency, if that is enabled.
    stopwatch: Option<Stopwatch>,
    /// The wakers of completed requests, for reuse.
    spare_wakers: Vec<RequestWaker>,
}

struct Slot {
    api: &'static Api,
    request_bytes: usize,
    began: Monotonic,
    round: u64,
    state: State,
    /// The request's own waker. None before the first poll, and for a barrier, which runs alone with the
    /// connection's waker.
    waker: Option<RequestWaker>,
}

enum State {
    Running(HandlerFuture),
    Done(Reply),
}

/// A request that ended its connection.
#[derive(Debug, thiserror::Error)]
#[error("{api}: {source}")]
pub(super) struct Failed {
    pub api: &'static str,
    pub source: RequestError,
}

impl Pipeline {
    /// A pipeline that measures the latency of its requests.
    pub(super) fn timed(stopwatch: Stopwatch) -> Pipeline {
        Pipeline { stopwatch: Some(stopwatch), ..Pipeline::default() }
    }

    /// Whether a request of `api` and that size may start now.
    pub(super) fn admits(&self, api: &Api, request_bytes: usize) -> bool {
        if self.running == 0 {
            return true;
        }
        api.overlaps
            && !self.barrier
            && self.slots.back().is_some_and(|last| last.api.key == api.key)
            && self.running < OVERLAPPING_REQUESTS_MAX
            && self.running_bytes + request_bytes <= OVERLAPPING_BYTES_MAX
    }

    /// Adds a request that [`admits`](Self::admits) allowed; it starts with the next [`poll`](Self::poll).
    pub(super) fn start(&mut self, api: &'static Api, request_bytes: usize, handler: HandlerFuture) {
        debug_assert!(self.admits(api, request_bytes));
        self.barrier = !api.overlaps;
        self.running += 1;
        self.running_bytes += request_bytes;
        let began = self.stopwatch.as_ref().map_or(Monotonic(0), Stopwatch::begin);
        self.slots.push_back(Slot {
            api,
            request_bytes,
            began,
            round: self.round,
            state: State::Running(handler),
            waker: None,
        });
    }

    /// Polls the requests that are new or were woken. Returns whether any has completed.
    ///
    /// # Errors
    /// The first request whose failure closes the connection. It gets no response, and later requests are
    /// dropped, so that the client cannot mistake a later response for this one's. Earlier requests continue.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Result<bool, Failed> {
        self.round += 1;
        let mut progressed = false;
        // One clock read serves all requests that complete together.
        let mut now = None;
        for (at, slot) in self.slots.iter_mut().enumerate() {
            let State::Running(handler) = &mut slot.state else { continue };
            let polled = match &slot.waker {
                _ if self.barrier => handler.as_mut().poll(cx),
                Some(waker) if waker.wakes(cx.waker()) => {
                    if !waker.take_woken() {
                        continue;
                    }
                    handler.as_mut().poll(&mut waker.context())
                }
                _ => {
                    let spare = self.spare_wakers.pop().filter(|spare| spare.wakes(cx.waker()));
                    let waker = slot.waker.insert(spare.unwrap_or_else(|| RequestWaker::new(cx.waker())));
                    handler.as_mut().poll(&mut waker.context())
                }
            };
            let Poll::Ready(result) = polled else { continue };
            self.spare_wakers.extend(slot.waker.take());
            self.running -= 1;
            self.running_bytes -= slot.request_bytes;
            progressed = true;
            if let Some(stopwatch) = &self.stopwatch {
                let now = *now.get_or_insert_with(|| stopwatch.now());
                stopwatch.end(slot.api.key, now.since(slot.began), now, result.is_ok());
            }
            match result {
                Ok(reply) => slot.state = State::Done(reply),
                Err(source) => {
                    let failed = Failed { api: slot.api.name, source };
                    slot.state = State::Done(Reply::Silent);
                    self.truncate(at);
                    return Err(failed);
                }
            }
        }
        Ok(progressed)
    }

    /// Drops the requests from index `at` on.
    fn truncate(&mut self, at: usize) {
        for slot in self.slots.drain(at..) {
            if matches!(slot.state, State::Running(_)) {
                self.running -= 1;
                self.running_bytes -= slot.request_bytes;
            }
        }
    }

    /// Appends the responses that may be sent now to `out`, and returns their size.
    pub(super) fn drain(&mut self, out: &mut Frame) -> ResponseSize {
        let mut size = ResponseSize::default();
        while let Some(Slot { state: State::Done(_), round, .. }) = self.slots.front() {
            self.drained_round = Some(*round);
            let frame = match self.slots.pop_front().map(|slot| slot.state) {
                Some(State::Done(Reply::Frame(frame))) => frame,
                Some(State::Done(Reply::Last(frame))) => {
                    self.is_over = true;
                    self.truncate(0);
                    frame
                }
                _ => continue,
            };
            size = size + frame.size();
            out.append(frame);
        }
        size
    }

    /// Whether a request that arrived together with the most recently drained one is still running.
    pub(super) fn has_pending_in_round(&self) -> bool {
        self.slots.front().is_some_and(|next| Some(next.round) == self.drained_round)
    }

    /// Whether the connection's final response has been drained.
    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Whether nothing runs and nothing waits to be drained.
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The total size of the running requests, in bytes.
    pub(super) fn running_bytes(&self) -> usize {
        self.running_bytes
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::task::Waker;

    use bytes::Bytes;
    use thalweg_engine_core::reactor::sync::Latch;

    use super::*;
    use crate::api::{k00_produce, k03_metadata};

    /// A handler that responds with `byte` once its gate is open.
    fn gated(byte: u8) -> (Latch, HandlerFuture) {
        let gate = Latch::new();
        let open = gate.clone();
        let handler = async move {
            open.wait().await;
            Ok(Reply::Frame(Bytes::copy_from_slice(&[byte]).into()))
        };
        (gate, Box::pin(handler))
    }

    fn run(pipeline: &mut Pipeline) -> Vec<u8> {
        pipeline.poll(&mut Context::from_waker(Waker::noop())).unwrap();
        let mut out = Frame::default();
        pipeline.drain(&mut out);
        out.pieces.concat()
    }

    #[test]
    fn responses_are_sent_in_request_order() {
        let mut pipeline = Pipeline::default();
        let gates: Vec<_> = (0..4)
            .map(|byte| {
                let (gate, handler) = gated(byte);
                assert!(pipeline.admits(&k00_produce::API, 10));
                pipeline.start(&k00_produce::API, 10, handler);
                gate
            })
            .collect();
        gates[2].set();
        gates[1].set();
        assert_eq!(run(&mut pipeline), Vec::<u8>::new());
        gates[0].set();
        assert_eq!(run(&mut pipeline), [0, 1, 2]);
        gates[3].set();
        assert_eq!(run(&mut pipeline), [3]);
        assert!(pipeline.is_empty() && pipeline.running_bytes() == 0);
    }

    #[test]
    fn a_waiting_request_is_polled_only_when_it_was_woken() {
        let (mut pipeline, polls, waited) = (Pipeline::default(), Rc::new(Cell::new(0)), Latch::new());
        let (counted, gate) = (Rc::clone(&polls), waited.clone());
        let mut waits = Box::pin(async move { gate.wait().await });
        let handler = std::future::poll_fn(move |cx| {
            counted.set(counted.get() + 1);
            waits.as_mut().poll(cx).map(|()| Ok(Reply::Silent))
        });
        pipeline.start(&k00_produce::API, 1, Box::pin(handler));
        let (other, handler) = gated(1);
        pipeline.start(&k00_produce::API, 1, handler);
        run(&mut pipeline);
        other.set();
        assert_eq!((run(&mut pipeline), polls.get()), (vec![], 1));
        waited.set();
        assert_eq!((run(&mut pipeline), polls.get()), (vec![1], 2));
    }

    #[test]
    fn requests_that_start_before_the_same_poll_share_a_round() {
        let mut pipeline = Pipeline::default();
        let start = |pipeline: &mut Pipeline, byte| {
            let (gate, handler) = gated(byte);
            pipeline.start(&k00_produce::API, 10, handler);
            gate
        };
        let (first, second) = (start(&mut pipeline, 0), start(&mut pipeline, 1));
        first.set();
        assert_eq!((run(&mut pipeline), pipeline.has_pending_in_round()), (vec![0], true));
        let _later = start(&mut pipeline, 2);
        second.set();
        assert_eq!((run(&mut pipeline), pipeline.has_pending_in_round()), (vec![1], false));
    }

    #[test]
    fn a_barrier_waits_for_all_before_it_and_holds_up_all_after_it() {
        let mut pipeline = Pipeline::default();
        let (first, handler) = gated(0);
        pipeline.start(&k00_produce::API, 10, handler);
        assert!(pipeline.admits(&k00_produce::API, 10) && !pipeline.admits(&k03_metadata::API, 10));
        first.set();
        assert_eq!(run(&mut pipeline), [0]);
        assert!(pipeline.admits(&k03_metadata::API, 10));
        let (second, handler) = gated(1);
        pipeline.start(&k03_metadata::API, 10, handler);
        assert!(!pipeline.admits(&k00_produce::API, 10) && !pipeline.admits(&k03_metadata::API, 10));
        second.set();
        assert_eq!(run(&mut pipeline), [1]);
        assert!(pipeline.admits(&k00_produce::API, 10));
    }

    #[test]
    fn overlap_is_bounded_in_number_and_bytes_but_a_single_large_request_runs() {
        let mut pipeline = Pipeline::default();
        assert!(pipeline.admits(&k00_produce::API, 10 * OVERLAPPING_BYTES_MAX));
        pipeline.start(&k00_produce::API, 10 * OVERLAPPING_BYTES_MAX, gated(0).1);
        assert!(!pipeline.admits(&k00_produce::API, 1));
        let mut pipeline = Pipeline::default();
        for _ in 0..OVERLAPPING_REQUESTS_MAX {
            assert!(pipeline.admits(&k00_produce::API, 1));
            pipeline.start(&k00_produce::API, 1, gated(0).1);
        }
        assert!(!pipeline.admits(&k00_produce::API, 1));
    }

    #[test]
    fn no_later_response_is_sent_after_a_request_that_closes_the_connection() {
        let mut pipeline = Pipeline::default();
        let (first, handler) = gated(0);
        pipeline.start(&k00_produce::API, 1, handler);
        let malformed = async { Err(RequestError::Malformed("cut short".into())) };
        pipeline.start(&k00_produce::API, 2, Box::pin(malformed));
        let (later, handler) = gated(2);
        later.set();
        pipeline.start(&k00_produce::API, 4, handler);
        assert!(pipeline.poll(&mut Context::from_waker(Waker::noop())).is_err());
        assert_eq!((run(&mut pipeline), pipeline.running_bytes()), (vec![], 1));
        first.set();
        assert_eq!(run(&mut pipeline), [0]);
        assert!(pipeline.is_empty());
    }

    #[test]
    fn a_request_without_a_response_does_not_block_the_next() {
        let mut pipeline = Pipeline::default();
        pipeline.start(&k00_produce::API, 1, Box::pin(async { Ok(Reply::Silent) }));
        let (gate, handler) = gated(7);
        pipeline.start(&k00_produce::API, 1, handler);
        gate.set();
        assert_eq!(run(&mut pipeline), [7]);
    }
}
