//! Cross-shard calls that hold a mesh credit until they return.
//!
//! Calls from one shard to another start in the order in which they get their credit. A call to the caller's own shard runs in
//! place. A call that has been sent runs to its end even if the caller is dropped.

use std::future::Future;
use std::rc::Rc;

use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::reactor::ShardGone;

use crate::join::join_independent;
use crate::shard::Sharded;

/// Runs `work` with the instance of `service` on `target` and returns its output.
///
/// # Errors
/// [`ShardGone`].
pub async fn call_on<S: Sharded, R: Send + 'static, Fut: Future<Output = R> + 'static>(
    service: &Rc<S>,
    target: ShardId,
    work: impl FnOnce(Rc<S>) -> Fut + Send + 'static,
) -> Result<R, ShardGone> {
    if target == service.id {
        return Ok(work(Rc::clone(service)).await);
    }
    service.call_service(target, work).await
}

/// Like [`call_on`], for work that may wait for a disk. Such calls cannot take all mesh credits, so quick
/// calls still get through. Returns `None` if the target has shut down.
pub async fn long_call_on<
    S: Sharded,
    Q: Send + 'static,
    R: Send + 'static,
    Fut: Future<Output = R> + 'static,
>(
    service: &Rc<S>,
    target: ShardId,
    request: Q,
    work: fn(Rc<S>, Q) -> Fut,
) -> Option<R> {
    let _long = service.mesh().long_call(target).await;
    call_on(service, target, move |there| work(there, request)).await.ok()
}

/// Runs each request on its shard and returns the responses in the order of the requests. `None`: that shard has shut down.
///
/// There is one concurrent call per shard involved. `work` gets that shard's requests in their original order, so the batches of
/// one producer stay in order, and returns exactly one response per request. Both are moved, never copied.
pub async fn scatter<
    S: Sharded,
    Q: Send + 'static,
    R: Send + 'static,
    Fut: Future<Output = Vec<R>> + 'static,
>(
    service: &Rc<S>,
    requests: Vec<(ShardId, Q)>,
    work: fn(Rc<S>, Vec<Q>) -> Fut,
) -> Vec<Option<R>> {
    if requests.iter().all(|(owner, _)| *owner == service.id) {
        let local = requests.into_iter().map(|(_, request)| request).collect();
        return work(Rc::clone(service), local).await.into_iter().map(Some).collect();
    }
    let mut responses: Vec<Option<R>> = requests.iter().map(|_| None).collect();
    let calls = by_shard(requests).into_iter().map(|(target, indexes, requests)| async move {
        (indexes, long_call_on(service, target, requests, work).await)
    });
    for (indexes, returned) in join_independent(calls.collect()).await {
        let Some(returned) = returned else { continue };
        for (index, response) in indexes.into_iter().zip(returned) {
            responses[index] = Some(response);
        }
    }
    responses
}

/// The requests for one shard, with their indexes among all requests.
pub type ShardGroup<Q> = (ShardId, Vec<usize>, Vec<Q>);

/// Groups requests by their shard, in shard order. Shards without a request cost nothing.
pub fn by_shard<Q>(requests: impl IntoIterator<Item = (ShardId, Q)>) -> Vec<ShardGroup<Q>> {
    let mut groups: Vec<ShardGroup<Q>> = Vec::new();
    for (index, (owner, request)) in requests.into_iter().enumerate() {
        match groups.binary_search_by_key(&owner, |(shard, ..)| *shard) {
            Ok(at) => {
                groups[at].1.push(index);
                groups[at].2.push(request);
            }
            Err(at) => groups.insert(at, (owner, vec![index], vec![request])),
        }
    }
    groups
}

/// Runs `work` on every shard concurrently and returns the outputs in shard order. A shard that has shut down is left out.
pub async fn on_all_shards<S: Sharded, R: Send + 'static, Fut: Future<Output = R> + 'static>(
    service: &Rc<S>,
    work: impl Fn(Rc<S>) -> Fut + Clone + Send + 'static,
) -> Vec<R> {
    let call = |target| {
        let (caller, work) = (Rc::clone(service), work.clone());
        service.io.spawn("all shards", async move { call_on(&caller, target, work).await })
    };
    let calls: Vec<_> = (0..service.shards).map(ShardId).map(call).collect();
    let mut results = Vec::new();
    for call in calls {
        results.extend(call.await.ok());
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grouping_by_shard_keeps_indexes_and_order() {
        let requests = vec![(ShardId(2), 'a'), (ShardId(0), 'b'), (ShardId(2), 'c')];
        let groups = by_shard(requests);
        assert_eq!(groups, [(ShardId(0), vec![1], vec!['b']), (ShardId(2), vec![0, 2], vec!['a', 'c'])]);
    }

    /// A request must not allocate a group for every shard of the broker.
    #[test]
    fn grouping_allocates_only_for_the_shards_involved() {
        assert!(by_shard([(ShardId(1023), ()), (ShardId(0), ())]).capacity() <= 4);
    }
}
