//! Combinators that run several futures concurrently within one task.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use crate::bounds::JOIN_POLLS_ALL_MAX;

/// Resolves when either future does.
pub async fn first_of(one: impl Future<Output = ()>, other: impl Future<Output = ()>) {
    let (mut one, mut other) = (std::pin::pin!(one), std::pin::pin!(other));
    std::future::poll_fn(|cx| {
        if one.as_mut().poll(cx).is_ready() { Poll::Ready(()) } else { other.as_mut().poll(cx) }
    })
    .await;
}

/// Runs all futures concurrently, and returns their outputs in order. They are first polled in order, and
/// each wake polls all pending ones, so use it only for as many futures as one request reasonably has.
pub fn join_all<F: Future>(futures: Vec<F>) -> impl Future<Output = Vec<F::Output>> {
    join_in_batches(futures.into_iter(), usize::MAX)
}

/// Like [`join_all`], in batches of `at_once`. Use it for many futures that each hold a resource while they wait.
///
/// A future is created just before its first poll. One that is ready then leaves its memory to the next.
pub async fn join_in_batches<F: Future>(futures: impl Iterator<Item = F>, at_once: usize) -> Vec<F::Output> {
    let mut futures = futures.fuse();
    let mut outputs: Vec<Poll<F::Output>> = Vec::with_capacity(futures.size_hint().0);
    let (mut running, mut spare) = (Vec::new(), None);
    std::future::poll_fn(|cx| {
        running.retain_mut(|(index, future): &mut (usize, Pin<Box<F>>)| {
            outputs[*index] = future.as_mut().poll(cx);
            outputs[*index].is_pending()
        });
        while running.is_empty() {
            let begun = outputs.len();
            for future in futures.by_ref().take(at_once) {
                let output = replace(&mut spare, future).poll(cx);
                running.extend(spare.take_if(|_| output.is_pending()).map(|future| (outputs.len(), future)));
                outputs.push(output);
            }
            if outputs.len() == begun {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    })
    .await;
    outputs
        .into_iter()
        .filter_map(|output| if let Poll::Ready(output) = output { Some(output) } else { None })
        .collect()
}

/// Pins `future` in `slot`, whose memory it reuses.
fn replace<F>(slot: &mut Option<Pin<Box<F>>>, future: F) -> Pin<&mut F> {
    match slot {
        Some(pinned) => {
            pinned.set(future);
            pinned.as_mut()
        }
        None => slot.insert(Box::pin(future)).as_mut(),
    }
}

/// Like [`join_all`], for futures that end at different times, such as calls to different shards. A wake polls only the future that
/// it is for, at the cost of a waker for each.
pub async fn join_independent<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    if futures.len() <= JOIN_POLLS_ALL_MAX {
        return join_all(futures).await;
    }
    let woken = Arc::new(Mutex::new(Woken { indexes: (0..futures.len()).collect(), task: None }));
    let waker = |index| Waker::from(Arc::new(IndexWaker { index, woken: Arc::clone(&woken) }));
    let mut running: Vec<_> =
        futures.into_iter().enumerate().map(|(index, future)| (Box::pin(future), waker(index))).collect();
    let mut outputs: Vec<Option<F::Output>> = running.iter().map(|_| None).collect();
    let (mut left, mut due) = (running.len(), Vec::new());
    std::future::poll_fn(|cx| {
        lock(&woken).take(&mut due, cx.waker());
        for index in due.drain(..) {
            let (future, waker) = &mut running[index];
            if outputs[index].is_none()
                && let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(waker))
            {
                outputs[index] = Some(output);
                left -= 1;
            }
        }
        if left == 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    outputs.into_iter().flatten().collect()
}

/// The futures of a [`join_independent`] that are to be polled.
struct Woken {
    indexes: Vec<usize>,
    /// The parent task's waker. The first wake after a poll takes it.
    task: Option<Waker>,
}

impl Woken {
    fn take(&mut self, due: &mut Vec<usize>, task: &Waker) {
        std::mem::swap(&mut self.indexes, due);
        self.task = Some(task.clone());
    }
}

fn lock(woken: &Mutex<Woken>) -> MutexGuard<'_, Woken> {
    woken.lock().unwrap_or_else(PoisonError::into_inner)
}

struct IndexWaker {
    index: usize,
    woken: Arc<Mutex<Woken>>,
}

impl Wake for IndexWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut woken = lock(&self.woken);
        woken.indexes.push(self.index);
        let task = woken.task.take();
        drop(woken);
        task.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use thalweg_engine_core::reactor::sync::oneshot;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_batch_starts_in_order_once_the_previous_one_has_ended() {
        let started = &Cell::new(0);
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..5).map(|_| oneshot()).unzip();
        let mut senders: Vec<_> = senders.into_iter().map(Some).collect();
        let futures = receivers.into_iter().enumerate().map(|(index, receiver)| async move {
            assert_eq!(started.replace(index + 1), index);
            receiver.await.unwrap()
        });
        let mut joined = std::pin::pin!(join_in_batches(futures, 3));
        let mut end = |index: usize| {
            senders[index].take().unwrap().send(index);
            (joined.as_mut().poll(&mut Context::from_waker(Waker::noop())), started.get())
        };
        assert_eq!([1, 2, 3, 0].map(&mut end), [3, 3, 3, 5].map(|started| (Poll::Pending, started)));
        assert_eq!(end(4).0, Poll::Ready(vec![0, 1, 2, 3, 4]));
    }

    /// Polling all pending calls for each reply would take 2,144 polls for a request to 64 shards.
    #[test]
    fn futures_that_end_one_by_one_are_polled_twice_each() {
        const SHARDS: usize = 64;
        let (polls, wakes) = (&Cell::new(0), Arc::new(Wakes::default()));
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..SHARDS).map(|_| oneshot()).unzip();
        let counted = receivers.into_iter().map(|mut receiver| {
            std::future::poll_fn(move |cx| {
                polls.set(polls.get() + 1);
                Pin::new(&mut receiver).poll(cx).map(Result::unwrap)
            })
        });
        let mut joined = std::pin::pin!(join_independent(counted.collect()));
        let waker = Waker::from(Arc::clone(&wakes));
        let mut poll = || joined.as_mut().poll(&mut Context::from_waker(&waker));
        for (index, sender) in senders.into_iter().enumerate().rev() {
            assert!(poll().is_pending());
            sender.send(index);
        }
        assert_eq!(poll(), Poll::Ready((0..SHARDS).collect::<Vec<_>>()));
        assert_eq!((polls.get(), wakes.0.load(Ordering::Relaxed)), (2 * SHARDS, SHARDS));
    }
}
