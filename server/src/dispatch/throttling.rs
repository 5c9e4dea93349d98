//! Runs a handler under its client's quotas: measures the request, charges it, and writes the throttle time into the response.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use super::Dispatcher;
use super::throttle_time;
use crate::api::{HandlerFuture, Reply, Request, RequestError, k00_produce, k01_fetch, k78_share_fetch};
use crate::quota::{ClientQuotas, Kind, Usage};

/// Inter-broker requests are never throttled: LeaderAndIsr, StopReplica, UpdateMetadata, ControlledShutdown, WriteTxnMarkers,
/// AlterPartition, AllocateProducerIds, and those of the share coordinator.
const EXEMPT: [i16; 12] = [4, 5, 6, 7, 27, 56, 67, 83, 84, 85, 86, 87];

/// Starts a request's handler, and enforces the client's quotas if it has any.
pub(super) fn handle(dispatcher: &Rc<Dispatcher>, request: Request) -> HandlerFuture {
    let client = &request.client;
    // Quotas keep no state for a client that has not authenticated.
    if !EXEMPT.contains(&request.api.key)
        && client.session.is_established()
        && let Some(quotas) =
            dispatcher.quotas.find(&client.quota_state, || client.session.user(), &request.client_id)
    {
        return Box::pin(handle_metered(Rc::clone(dispatcher), request, quotas));
    }
    dispatcher.invoke(request)
}

async fn handle_metered(
    dispatcher: Rc<Dispatcher>,
    request: Request,
    quotas: Rc<ClientQuotas>,
) -> Result<Reply, RequestError> {
    let (api, version, request_bytes) = (request.api, request.version, request.frame.len());
    let client = Rc::clone(&request.client);
    client.quota_state.begin_request(&quotas, api.overlaps);
    let mut handler = dispatcher.invoke(request);
    let mut cpu_time = Duration::ZERO;
    let outcome = poll_fn(|cx| {
        let began = dispatcher.io.now();
        let polled = handler.as_mut().poll(cx);
        cpu_time += dispatcher.io.now().since(began);
        polled
    });
    let outcome = outcome.await;
    let reported = client.quota_state.end_request(api.overlaps);
    let reply = outcome?;
    let kind = match api.key {
        key if key == k00_produce::API.key => Kind::Produce,
        key if key == k01_fetch::API.key || key == k78_share_fetch::API.key => Kind::Fetch,
        _ => Kind::Mutation,
    };
    let usage = Usage { kind, request_bytes, cpu_time, has_response: !matches!(reply, Reply::Silent) };
    let throttle = dispatcher.quotas.charge(&client.quota_state, &quotas, &reported, &usage);
    Ok(if throttle.is_zero() { reply } else { throttle_time::set(reply, api, version, throttle) })
}
