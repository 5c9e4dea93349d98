//! Combinators that run several futures concurrently within one task.

use std::future::Future;
use std::pin::Pin;
use std::task::Poll;

/// Resolves when either does.
pub async fn first_of(one: impl Future<Output = ()>, other: impl Future<Output = ()>) {
    let (mut one, mut other) = (std::pin::pin!(one), std::pin::pin!(other));
    std::future::poll_fn(|cx| {
        if one.as_mut().poll(cx).is_ready() { Poll::Ready(()) } else { other.as_mut().poll(cx) }
    })
    .await;
}

/// Runs all futures at the same time; outputs in their order. They are first polled in order, and each wake
/// polls all that are not ready: for as many as one client may reasonably have in one request.
pub async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut running: Vec<Pin<Box<F>>> = futures.into_iter().map(Box::pin).collect();
    let mut outputs: Vec<Option<F::Output>> = running.iter().map(|_| None).collect();
    std::future::poll_fn(|cx| {
        let mut pending = false;
        for (future, output) in running.iter_mut().zip(&mut outputs) {
            if output.is_some() {
                continue;
            }
            match future.as_mut().poll(cx) {
                Poll::Ready(ready) => *output = Some(ready),
                Poll::Pending => pending = true,
            }
        }
        if pending { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    outputs.into_iter().flatten().collect()
}

/// Like [`join_all`], in batches of `at_once`. For futures that may be many, of which each
/// holds something while it waits.
pub async fn join_in_batches<F: Future>(futures: impl Iterator<Item = F>, at_once: usize) -> Vec<F::Output> {
    let mut futures = futures.fuse();
    let mut outputs = Vec::with_capacity(futures.size_hint().0);
    loop {
        let some: Vec<F> = futures.by_ref().take(at_once).collect();
        if some.is_empty() {
            return outputs;
        }
        outputs.extend(join_all(some).await);
    }
}
