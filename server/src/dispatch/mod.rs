//! Decodes the request header and starts the handler for its API and version.
//!
//! An unsupported API or version, or a request that is too large for its API, closes the connection, as in Kafka, with a log line that names the client and the
//! request. The exception is ApiVersions with a newer version: it gets a version 0 response with the supported range
//! (KIP-511), and the connection stays open.

mod cluster_authorization;
mod forwarding;
mod list_protection;
mod refusal;
mod throttle_time;
mod throttling;

use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use thalweg_engine_core::reactor::Io;
use thalweg_protocol::frame::{HEADER_BYTES_MIN, RequestHeader, RequestPeek};
use thalweg_protocol::wire::WireError;
use thalweg_statistics::RequestKind;

use crate::api::table::Quorum;
use crate::api::{
    self, AdminServices, Api, AuthenticationServices, Client, DataServices, GroupServices, Handler,
    HandlerFuture, InterBrokerServices, Request, RequestError, ShareServices, TransactionServices,
    k08_offset_commit, k18_api_versions, k36_sasl_authenticate, text,
};
use crate::authorizer::Authorizer;
use crate::bounds::{DECODED_BYTES_PER_TURN, LOGGED_BYTES_MAX, REQUEST_BYTES_MAX};
use crate::quota::QuotaManager;

/// The services of each family of handlers.
pub(crate) struct Handlers {
    pub data: Rc<DataServices>,
    pub group: Rc<GroupServices>,
    pub share: Rc<ShareServices>,
    pub transaction: Rc<TransactionServices>,
    pub admin: Rc<AdminServices>,
    pub authentication: Rc<AuthenticationServices>,
    pub inter_broker: Rc<InterBrokerServices>,
}

/// Routes the requests of one shard. It passes each handler the services of its family, and gives no other access to them.
pub(crate) struct Dispatcher {
    io: Io,
    authorizer: Authorizer,
    quotas: QuotaManager,
    handlers: Handlers,
    quorum: Quorum,
}

impl Dispatcher {
    pub(crate) fn new(
        io: Io,
        authorizer: Authorizer,
        quotas: QuotaManager,
        handlers: Handlers,
    ) -> Dispatcher {
        let quorum = Quorum::of(&handlers.admin.config, &*handlers.admin.control_plane);
        Dispatcher { io, authorizer, quotas, handlers, quorum }
    }

    /// Handles a SASL token that arrives without a request header, as it does after SaslHandshake version 0.
    pub(crate) fn start_bare_token(&self, client: &Rc<Client>, token: Bytes) -> HandlerFuture {
        k36_sasl_authenticate::handle_bare_token(&self.handlers.authentication, client, token)
    }

    fn invoke(&self, request: Request) -> HandlerFuture {
        let handlers = &self.handlers;
        match request.api.handler {
            Handler::Data(handle) => handle(Rc::clone(&handlers.data), request),
            Handler::Group(handle) => handle(Rc::clone(&handlers.group), request),
            Handler::Share(handle) => handle(Rc::clone(&handlers.share), request),
            Handler::Transaction(handle) => handle(Rc::clone(&handlers.transaction), request),
            Handler::Admin(handle) if self.quorum != Quorum::Remote || !request.api.is_forwarded() => {
                handle(Rc::clone(&handlers.admin), request)
            }
            Handler::Admin(_) | Handler::Controller => {
                Box::pin(forwarding::handle(Rc::clone(&handlers.admin), request))
            }
            Handler::Authentication(handle) => handle(Rc::clone(&handlers.authentication), request),
            Handler::InterBroker(handle) => handle(Rc::clone(&handlers.inter_broker), request),
        }
    }
}

/// Why a frame ends its connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DispatchError {
    #[error("malformed request header: {0}")]
    Header(#[from] WireError),
    #[error(
        "Unexpected Kafka request of type {name} before SASL authentication (client id {client_id:?}). Check that the \
         client's security.protocol matches the listener"
    )]
    Unauthenticated { name: &'static str, client_id: String },
    #[error(
        "the SASL session expired before a request of type {name} (client id {client_id:?}). The client must \
         re-authenticate before its token expires, and within connections.max.reauth.ms. A session also ends when its user is \
         deleted or gets a new password"
    )]
    SessionExpired { name: &'static str, client_id: String },
    #[error(
        "{name} version {version} is not supported; the supported versions are {first} to {last} (client id {client_id:?})"
    )]
    Version { name: &'static str, version: i16, first: i16, last: i16, client_id: String },
    #[error(
        "{}API key {key} (version {version}) is not supported (client id {client_id:?})",
        name_of(*key).map(|name| name + ", ").unwrap_or_default()
    )]
    Api { key: i16, version: i16, client_id: String },
    #[error(
        "{bytes} bytes in one {name} request exceed the limit of {limit}, which no setting raises. Send several smaller requests \
         (client id {client_id:?})"
    )]
    Size { name: &'static str, bytes: usize, limit: usize, client_id: String },
    #[error(
        "this broker is cut off from its cluster, so its response to {name} may be outdated. The client should ask another broker \
         (client id {client_id:?})"
    )]
    CutOff { name: &'static str, client_id: String },
}

/// Kafka's name for an API, whether or not it is supported.
pub(crate) fn name_of(key: i16) -> Option<String> {
    ApiKey::try_from(key).ok().map(|api| format!("{api:?}"))
}

/// Identifies the API of a request of `bytes` bytes, so that the connection can decide when to start it. `frame` is as much of it as
/// has arrived, and at least [`HEADER_BYTES_MIN`].
///
/// # Errors
/// If the API or version is not supported, or the request is too large for it. ApiVersions is accepted in any version.
pub(crate) fn api_of(frame: &[u8], bytes: usize) -> Result<&'static Api, DispatchError> {
    let peek = RequestPeek::parse(frame)?;
    let Some(api) = api::find(peek.api_key) else {
        let (key, version) = (peek.api_key, peek.api_version);
        return Err(DispatchError::Api { key, version, client_id: client_id_of(frame) });
    };
    if bytes > REQUEST_BYTES_MAX && bytes > api.request_bytes_max() {
        let (name, limit) = (api.name, api.request_bytes_max());
        return Err(DispatchError::Size { name, bytes, limit, client_id: client_id_of(frame) });
    }
    if api.supports(peek.api_version) || api.key == k18_api_versions::API.key {
        let is_large_commit = api.key == k08_offset_commit::API.key && bytes > DECODED_BYTES_PER_TURN;
        return Ok(if is_large_commit { &k08_offset_commit::LARGE } else { api });
    }
    let (first, last) = api.versions;
    let (name, version) = (api.name, peek.api_version);
    Err(DispatchError::Version { name, version, first, last, client_id: client_id_of(frame) })
}

/// Whether a request must wait until a cluster member has its metadata. Logins and controller requests must
/// not wait, because the metadata arrives through them.
pub(crate) fn needs_metadata(api: &Api) -> bool {
    const INDEPENDENT: [&Api; 9] = [
        &api::k04_leader_and_isr::API,
        &api::k05_stop_replica::API,
        &api::k06_update_metadata::API,
        &api::k07_controlled_shutdown::API,
        &api::k17_sasl_handshake::API,
        &k18_api_versions::API,
        &api::k36_sasl_authenticate::API,
        &api::k56_alter_partition::API,
        &api::k67_allocate_producer_ids::API,
    ];
    INDEPENDENT.iter().all(|independent| independent.key != api.key)
}

/// Whether a broker that is cut off refuses a request with an error that sends the client to another leader or coordinator. Some clients
/// keep their coordinator until they get one. For any other request it closes the connection, and the client turns to another broker.
fn checks_leadership(api: &Api) -> bool {
    let apis = [
        &api::k00_produce::API,
        &api::k01_fetch::API,
        &api::k02_list_offsets::API,
        &api::k08_offset_commit::API,
        &api::k09_offset_fetch::API,
        &api::k11_join_group::API,
        &api::k12_heartbeat::API,
        &api::k13_leave_group::API,
        &api::k14_sync_group::API,
        &api::k15_describe_groups::API,
        &api::k22_init_producer_id::API,
        &api::k23_offset_for_leader_epoch::API,
        &api::k24_add_partitions_to_txn::API,
        &api::k25_add_offsets_to_txn::API,
        &api::k26_end_txn::API,
        &api::k28_txn_offset_commit::API,
        &api::k42_delete_groups::API,
        &api::k47_offset_delete::API,
        &api::k65_describe_transactions::API,
        &api::k68_consumer_group_heartbeat::API,
        &api::k69_consumer_group_describe::API,
        &api::k76_share_group_heartbeat::API,
        &api::k77_share_group_describe::API,
        &api::k78_share_fetch::API,
        &api::k79_share_acknowledge::API,
        &api::k90_describe_share_group_offsets::API,
        &api::k91_alter_share_group_offsets::API,
        &api::k92_delete_share_group_offsets::API,
    ];
    apis.iter().any(|checking| checking.key == api.key)
}

/// Creates the future that handles `frame`. It does nothing until it is polled.
///
/// # Errors
/// If this broker does not offer the API, the client has yet to authenticate, or the header is malformed.
pub(crate) fn start(
    dispatcher: &Rc<Dispatcher>,
    client: &Rc<Client>,
    api: &'static Api,
    frame: Bytes,
) -> Result<HandlerFuture, DispatchError> {
    let peek = RequestPeek::parse(&frame)?;
    if !api.supports(peek.api_version) {
        // The header of an unknown version cannot be trusted beyond its fixed fields, and is not needed.
        return Ok(k18_api_versions::fallback(peek.correlation_id));
    }
    if !api.is_offered(dispatcher.quorum) {
        let (key, version) = (api.key, peek.api_version);
        return Err(DispatchError::Api { key, version, client_id: client_id_of(&frame) });
    }
    client
        .session
        .check_secret(|secret| k36_sasl_authenticate::is_valid(&dispatcher.handlers.authentication, secret));
    if !client.session.admits(api.key, dispatcher.io.cached_now()) {
        let (name, client_id) = (api.name, client_id_of(&frame));
        return Err(match client.session.is_established() {
            true => DispatchError::SessionExpired { name, client_id },
            false => DispatchError::Unauthenticated { name, client_id },
        });
    }
    if dispatcher.handlers.data.replicas.cannot_vouch() && needs_metadata(api) && !checks_leadership(api) {
        return Err(DispatchError::CutOff { name: api.name, client_id: client_id_of(&frame) });
    }
    let header = RequestHeader::parse(&frame)?;
    if let Some(statistics) = &dispatcher.handlers.data.statistics {
        statistics.start_request(RequestKind::Api(api.key), header.api_version);
    }
    let mut request = Request {
        api,
        version: header.api_version,
        correlation_id: header.correlation_id,
        client_id: header
            .client_id
            .map_or_else(|| client_id(&frame).into(), |id| frame.slice_ref(id.as_bytes())),
        body_at: header.body_at,
        frame,
        client: Rc::clone(client),
        received: dispatcher.io.cached_now(),
    };
    if !api.overlaps && request.has_long_scan() {
        let dispatcher = Rc::clone(dispatcher);
        return Ok(Box::pin(async move {
            request.replace_invalid_text_in_turns(&dispatcher.io).await;
            handle(&dispatcher, request).await
        }));
    }
    request.replace_invalid_text();
    Ok(handle(dispatcher, request))
}

fn handle(dispatcher: &Rc<Dispatcher>, request: Request) -> HandlerFuture {
    let may_lack_acls =
        dispatcher.authorizer.is_enabled() && dispatcher.handlers.data.replicas.cannot_vouch();
    if !may_lack_acls || !needs_metadata(request.api) {
        return route(dispatcher, request);
    }
    // A client gives up after a denial, but turns to another broker after a closed connection.
    let who = request.client.session.who(request.client.peer.ip());
    let (denials, handler) = (who.denials.get(), route(dispatcher, request));
    Box::pin(async move {
        let reply = handler.await?;
        if who.denials.get() == denials { Ok(reply) } else { Err(RequestError::CutOff) }
    })
}

fn route(dispatcher: &Rc<Dispatcher>, request: Request) -> HandlerFuture {
    if dispatcher.authorizer.is_enabled() && cluster_authorization::concerns(&request) {
        return Box::pin(cluster_authorization::handle(Rc::clone(dispatcher), request));
    }
    throttling::handle(dispatcher, request)
}

/// The client id for a log line, truncated; empty if the header cannot be read.
fn client_id_of(frame: &[u8]) -> String {
    client_id(frame).chars().take(LOGGED_BYTES_MAX).collect()
}

/// The client id in UTF-8. Replacement characters can make it too long for a string of the protocol, so it is truncated.
fn client_id(frame: &[u8]) -> String {
    let mut id = text::lossy(RequestHeader::client_id_bytes(frame));
    id.truncate(id.floor_char_boundary(i16::MAX as usize));
    id
}

/// Records the client id of `frame`, for the log line of a request that turns out to be malformed. Clients
/// rarely change their id, so this compares first and copies only on a change.
pub(crate) fn note_client_id(noted: &mut String, frame: &[u8]) {
    let field = frame.get(HEADER_BYTES_MIN..).and_then(<[u8]>::split_first_chunk);
    if let Some((length, id)) = field
        && usize::from(u16::from_be_bytes(*length)) == noted.len()
        && id.starts_with(noted.as_bytes())
    {
        return;
    }
    *noted = client_id_of(frame);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(key: i16, version: i16) -> Vec<u8> {
        [&key.to_be_bytes()[..], &version.to_be_bytes(), &7i32.to_be_bytes(), &[0, 2, b'm', b'e', 0, 0]]
            .concat()
    }

    fn api_of(frame: &[u8]) -> Result<&'static Api, DispatchError> {
        super::api_of(frame, frame.len())
    }

    #[test]
    fn the_size_limit_of_a_request_depends_on_its_api() {
        let is_taken =
            |key, bytes| super::api_of(&frame(key, api::find(key).unwrap().versions.1), bytes).is_ok();
        let (heartbeat, fetch, metadata, offset_commit, join_group, sync_group) = (12, 1, 3, 8, 11, 14);
        for (key, mib) in [
            (heartbeat, 2),
            (fetch, 2),
            (metadata, 16),
            (offset_commit, 16),
            (join_group, 16),
            (sync_group, 64),
        ] {
            assert!(is_taken(key, mib << 20) && !is_taken(key, (mib << 20) + 1), "API key {key}");
        }
        let (produce, update_metadata) = (0, 6);
        assert!(is_taken(produce, 1 << 30) && is_taken(update_metadata, 1 << 30));
    }

    #[test]
    fn only_supported_apis_and_versions_are_dispatched() {
        assert_eq!(api_of(&frame(0, 9)).unwrap().name, "Produce");
        let unknown = api_of(&frame(999, 0)).err().unwrap().to_string();
        assert!(unknown.contains("999") && unknown.contains("\"me\""), "{unknown}");
        let known = api_of(&frame(52, 1)).err().unwrap().to_string();
        assert!(known.starts_with("Vote, API key 52 (version 1)"), "{known}");
        let newer = api_of(&frame(2, 99)).err().unwrap().to_string();
        assert!(newer.contains("ListOffsets version 99"), "{newer}");
        assert!(api_of(&frame(0, -1)).is_err());
        assert!(api_of(&[0, 0]).is_err());
    }

    #[test]
    fn the_recorded_client_id_is_the_latest_and_is_truncated() {
        let mut noted = String::new();
        note_client_id(&mut noted, &frame(0, 9));
        assert_eq!(noted, "me");
        let long = [&frame(0, 9)[..8], &1000i16.to_be_bytes(), "\u{e9}".repeat(500).as_bytes()].concat();
        note_client_id(&mut noted, &long);
        assert_eq!(noted.chars().count(), LOGGED_BYTES_MAX);
        note_client_id(&mut noted, &[0, 0]);
        assert_eq!(noted, "");
    }

    #[test]
    fn api_versions_is_accepted_in_any_version() {
        for version in [-1, 0, 5, 6, i16::MAX] {
            assert_eq!(api_of(&frame(18, version)).unwrap().name, "ApiVersions");
        }
    }
}
