//! The commits that are being written, in order of their sequence.
//!
//! Their writes complete in any order, but commits leave the window in sequence order, and after a failure no
//! later one counts as written. So the acknowledged commits are always a contiguous prefix of the journal.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use thalweg_engine_format::unit::Sequence;
use thalweg_engine_io::error::{IoContext, IoFailure};

use super::group::Group;

type Write = Pin<Box<dyn Future<Output = io::Result<()>>>>;

/// A commit whose write has been started.
struct InFlight {
    group: Group,
    path: Rc<Path>,
    /// The sequence up to which this commit's header records all commits as durable; see `commit`.
    durable_sequence: Sequence,
    state: State,
}

enum State {
    Writing(Write),
    Ended(io::Result<()>),
}

/// A commit whose write has ended, like those of all earlier commits.
pub(super) struct Ended {
    pub group: Group,
    pub durable_sequence: Sequence,
    pub outcome: Result<(), IoFailure>,
}

/// The commits in flight, oldest first.
#[derive(Default)]
pub(super) struct Window {
    commits: VecDeque<InFlight>,
}

impl Window {
    pub fn is_empty(&self) -> bool {
        self.commits.is_empty()
    }

    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.commits.iter().map(|commit| &commit.group)
    }

    /// Adds the next commit; its write starts when the window is polled.
    pub fn push(
        &mut self,
        group: Group,
        durable_sequence: Sequence,
        path: Rc<Path>,
        write: impl Future<Output = io::Result<()>> + 'static,
    ) {
        let state = State::Writing(Box::pin(write));
        self.commits.push_back(InFlight { group, path, durable_sequence, state });
    }

    /// Polls all writes, and returns the oldest commit once its write has ended.
    pub fn poll_oldest(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        for commit in &mut self.commits {
            if let State::Writing(write) = &mut commit.state
                && let Poll::Ready(outcome) = write.as_mut().poll(cx)
            {
                commit.state = State::Ended(outcome);
            }
        }
        let ended = self.commits.pop_front_if(|commit| matches!(commit.state, State::Ended(_)));
        let Some(InFlight { group, path, durable_sequence, state: State::Ended(outcome) }) = ended else {
            return Poll::Pending;
        };
        let outcome = outcome.context("commit to", &*path);
        Poll::Ready(Ended { group, durable_sequence, outcome })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::path::PathBuf;
    use std::task::Waker;

    use super::*;

    fn write(ended: &Rc<Cell<bool>>) -> impl Future<Output = io::Result<()>> + use<> {
        let ended = Rc::clone(ended);
        std::future::poll_fn(move |_| if ended.get() { Poll::Ready(Ok(())) } else { Poll::Pending })
    }

    #[test]
    fn commits_complete_in_sequence_order_even_if_their_writes_do_not() {
        let ended = [Rc::new(Cell::new(false)), Rc::new(Cell::new(false))];
        let path: Rc<Path> = PathBuf::from("journal").into();
        let mut window = Window::default();
        for (sequence, ended) in (1..).zip(&ended) {
            window.push(Group::new(Sequence::new(sequence)), Sequence::NONE, Rc::clone(&path), write(ended));
        }
        let mut cx = Context::from_waker(Waker::noop());
        ended[1].set(true);
        assert!(window.poll_oldest(&mut cx).is_pending());
        ended[0].set(true);
        for sequence in 1..=2 {
            let Poll::Ready(oldest) = window.poll_oldest(&mut cx) else {
                panic!("commit {sequence} has ended")
            };
            assert_eq!(oldest.group.sequence, Sequence::new(sequence));
        }
        assert!(window.is_empty());
    }
}
