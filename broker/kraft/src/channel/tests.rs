//! Tests of a channel against scripted controllers on a simulated network.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::fetch_response::{
    FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use kafka_protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, ApiVersionsResponse, FetchResponse,
};
use thalweg_engine_core::io::ListenOptions;
use thalweg_engine_core::reactor::{Io, Socket};
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_net::{Connector, Endpoint};

use super::*;
use crate::config::tests::resolved;
use crate::quorum::Access;

const ALLOCATE: Api = Api { name: "AllocateProducerIds", key: 67, min: 0, max: 0 };
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Default, PartialEq)]
enum Behavior {
    #[default]
    Responds,
    /// Closes each connection at its first request, as after failed authentication.
    Rejects,
    /// Never responds.
    Paused,
    /// Executes one request, and closes the connection instead of responding.
    LosesResponse,
    OtherCluster,
    Unauthorized,
    /// Behaves like a broker's listener instead of a controller's.
    Broker,
}

/// Controller N listens on port N.
#[derive(Default)]
struct Controllers {
    /// The leader's id and epoch.
    leader: Cell<(u16, i32)>,
    behaviors: [Cell<Behavior>; 4],
    executed: Cell<usize>,
}

impl Controllers {
    async fn serve(self: Rc<Self>, io: Io, id: u16) {
        let options = ListenOptions { backlog: 64, ..ListenOptions::default() };
        let (listener, _) = io.driver().listen(([127, 0, 0, 1], id).into(), options).unwrap();
        while let Ok((socket, _)) = io.accept(listener).await {
            io.spawn("connection", Rc::clone(&self).converse(socket, id)).detach();
        }
    }

    async fn converse(self: Rc<Self>, socket: Socket, id: u16) -> Option<()> {
        loop {
            let mut request = receive(&socket).await?;
            let (key, version, correlation_id) = (request.get_i16(), request.get_i16(), request.get_i32());
            if self.behaviors[usize::from(id)].get() == Behavior::Paused {
                std::future::pending::<()>().await;
            }
            let mut frame = BytesMut::new();
            frame.put_i32(correlation_id);
            frame.put_bytes(0, usize::from(key != 18));
            self.respond(id, key, version, &mut frame)?;
            let length = Bytes::from(i32::try_from(frame.len()).unwrap().to_be_bytes().to_vec());
            socket.send_all(vec![length, frame.freeze()], false).await.ok()?;
        }
    }

    fn respond(&self, id: u16, key: i16, version: i16, out: &mut BytesMut) -> Option<()> {
        let behavior = &self.behaviors[usize::from(id)];
        let allocated = AllocateProducerIdsResponse::default().with_producer_id_len(id.into());
        match (key, behavior.get()) {
            (_, Behavior::Rejects) => return None,
            (18, Behavior::Broker) => versions(&[1]).encode(out, version),
            (18, _) => versions(&[1, 62, 67]).encode(out, version),
            (1, Behavior::OtherCluster) => FetchResponse::default().with_error_code(104).encode(out, version),
            (1, Behavior::Unauthorized) => FetchResponse::default().with_error_code(31).encode(out, version),
            (1, _) => self.current_leader().encode(out, version),
            _ if self.leader.get().0 != id => allocated.with_error_code(41).encode(out, version),
            _ => {
                self.executed.set(self.executed.get() + 1);
                (behavior.replace(Behavior::Responds) != Behavior::LosesResponse)
                    .then(|| allocated.encode(out, version))?
            }
        }
        .ok()
    }

    fn current_leader(&self) -> FetchResponse {
        let (port, epoch) = self.leader.get();
        let id = i32::from(port);
        let leader = LeaderIdAndEpoch::default().with_leader_id(id.into()).with_leader_epoch(epoch);
        let partition = PartitionData::default().with_error_code(74).with_current_leader(leader);
        let node =
            NodeEndpoint::default().with_node_id(id.into()).with_host("127.0.0.1".into()).with_port(id);
        let topic = FetchableTopicResponse::default().with_partitions(vec![partition]);
        FetchResponse::default().with_responses(vec![topic]).with_node_endpoints(vec![node])
    }
}

fn versions(keys: &[i16]) -> ApiVersionsResponse {
    let api = |key: &i16| ApiVersion::default().with_api_key(*key).with_max_version(17);
    ApiVersionsResponse::default().with_api_keys(keys.iter().map(api).collect())
}

async fn receive(socket: &Socket) -> Option<Bytes> {
    let mut buffer = BytesMut::new();
    while buffer.len() < 4 || buffer.len() < 4 + (&buffer[..]).get_u32() as usize {
        buffer.reserve(1024);
        let count;
        (count, buffer) = socket.recv(buffer, 1024).await;
        count.ok().filter(|count| *count > 0)?;
    }
    Some(buffer.freeze().slice(4..))
}

struct Rig {
    runner: SimRunner,
    controllers: Rc<Controllers>,
    channel: Rc<Channel>,
}

impl Rig {
    /// Sets up three controllers, of which only 1 and 2 are in the broker's configuration.
    fn new(leader: u16) -> Rig {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::varied(1)), 2);
        let controllers = Rc::new(Controllers { leader: Cell::new((leader, 1)), ..Controllers::default() });
        for id in 1..=3 {
            runner
                .io(1)
                .spawn("controller", Rc::clone(&controllers).serve(runner.io(1).clone(), id))
                .detach();
        }
        let quorum = [
            ("controller.quorum.voters", ""),
            ("controller.quorum.bootstrap.servers", "127.0.0.1:1,127.0.0.1:2"),
        ];
        let access = Access::new(resolved(&quorum).unwrap(), Connector::plain("CONTROLLER"), "c", 7);
        let channel = Channel::new(&Rc::new(Quorum::new(runner.io(0), &Arc::new(access))), "test");
        Rig { runner, controllers, channel: Rc::new(channel) }
    }

    fn set(&self, id: usize, behavior: Behavior) {
        self.controllers.behaviors[id].set(behavior);
    }

    /// Sends a request, and returns the id of the controller that responded.
    fn call(&self) -> Result<i32, ChannelError> {
        let channel = Rc::clone(&self.channel);
        let request = |_| AllocateProducerIdsRequest::default();
        let code = |response: &AllocateProducerIdsResponse| response.error_code;
        let call = async move { channel.call(ALLOCATE, TIMEOUT, request, code).await };
        self.runner.run(0, TIMEOUT * 2, call).unwrap().map(|response| response.producer_id_len)
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        (0..2).for_each(|shard| self.runner.io(shard).shutdown());
    }
}

#[test]
fn a_leader_that_is_no_bootstrap_server_is_found_and_so_is_its_successor() {
    let rig = Rig::new(3);
    assert_eq!(rig.call().unwrap(), 3);
    rig.controllers.leader.set((2, 2));
    assert_eq!(rig.call().unwrap(), 2);
}

/// KAFKA-15823: after failed authentication, the broker kept retrying the old controller.
#[test]
fn a_controller_that_rejects_connections_is_not_retried_forever() {
    let rig = Rig::new(1);
    assert_eq!(rig.call().unwrap(), 1);
    rig.set(1, Behavior::Rejects);
    rig.controllers.leader.set((3, 2));
    assert_eq!(rig.call().unwrap(), 3);
}

/// See KAFKA-20514.
#[test]
fn a_request_to_a_paused_leader_fails_over_after_a_timeout() {
    let rig = Rig::new(1);
    assert_eq!(rig.call().unwrap(), 1);
    rig.set(1, Behavior::Paused);
    rig.controllers.leader.set((3, 2));
    assert!(matches!(rig.call(), Err(ChannelError::Io(error)) if error.kind() == io::ErrorKind::TimedOut));
    assert_eq!(rig.call().unwrap(), 3);
}

#[test]
fn a_request_to_a_paused_leader_moves_on_as_soon_as_its_successor_is_known() {
    let rig = Rig::new(1);
    assert_eq!(rig.call().unwrap(), 1);
    rig.set(1, Behavior::Paused);
    rig.controllers.leader.set((3, 2));
    let quorum = Rc::clone(&rig.channel.quorum);
    let observer = async move {
        quorum.io.sleep(Duration::from_secs(3)).await;
        quorum.observe(2, Some(3), Some(Endpoint { host: "127.0.0.1".into(), port: 3 }));
    };
    rig.runner.io(0).spawn("observer", observer).detach();
    assert_eq!(rig.call().unwrap(), 3);
}

#[test]
fn a_partitioned_voter_with_a_higher_epoch_does_not_hide_the_leader() {
    let rig = Rig::new(3);
    rig.channel.quorum.observe(50, None, None);
    assert_eq!(rig.call().unwrap(), 3);
}

#[test]
fn a_request_whose_response_is_lost_is_retried() {
    let rig = Rig::new(1);
    rig.set(1, Behavior::LosesResponse);
    assert_eq!((rig.call().unwrap(), rig.controllers.executed.get()), (1, 2));
}

#[test]
fn the_error_says_if_an_address_belongs_to_another_cluster_or_to_a_broker() {
    let rig = Rig::new(1);
    rig.set(1, Behavior::OtherCluster);
    assert!(matches!(rig.call(), Err(ChannelError::OtherCluster(at)) if at.port == 1));
    (1..=2).for_each(|id| rig.set(id, Behavior::Broker));
    assert!(matches!(rig.call(), Err(ChannelError::NoController(_))));
    assert_eq!((rig.controllers.executed.get(), rig.channel.quorum.epoch()), (0, 0));
}

#[test]
fn a_controller_that_is_down_does_not_hide_the_refusal_of_another() {
    for (silent, refusing) in [(1, 2), (2, 1)] {
        let rig = Rig::new(3);
        rig.set(silent, Behavior::Paused);
        rig.set(refusing, Behavior::Unauthorized);
        assert!(matches!(rig.call(), Err(ChannelError::Unauthorized(_))));
    }
}
