//! The quorum on a simulated network, and the faults that a test can inflict on it.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::error::ResponseError::NotController;
use kafka_protocol::messages::{ApiKey, FetchRequest};
use thalweg_engine_core::io::{ListenOptions, Monotonic};
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_engine_core::reactor::{Io, Socket};
use thalweg_messages::metadata::Record;

use crate::dispatch;
use crate::quorum::{Quorum, Reply};
use crate::settings::Settings;
use crate::state::State;
use crate::wire::Call;

const TICK: Duration = Duration::from_millis(100);
const COMMIT_TIME_MAX_US: u64 = 3_000;

/// What happens to the leader when it loses the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover {
    /// The leader fails pending requests with NOT_CONTROLLER, and becomes a follower.
    Resigns,
    /// The leader closes its connections, and any new ones.
    Crashes,
    /// The leader is partitioned from the other voters: it still acts as the leader toward brokers, but
    /// commits nothing.
    IsCutOff,
}

/// A quorum of model controllers on a simulated network.
pub struct SimulatedQuorum {
    io: Io,
    quorum: RefCell<Quorum>,
    /// The view of a former leader that is cut off from the other voters.
    cut_off: RefCell<Option<Quorum>>,
    crashed: RefCell<BTreeSet<i32>>,
    commits_stalled: Cell<usize>,
    /// The probability that a request's connection is dropped, before or after the request is executed.
    pub loss: Cell<f64>,
    /// The probability that a response is late, and the longest delay.
    pub lateness: Cell<(f64, Duration)>,
    /// Hosts whose fetches get no response.
    starved: RefCell<BTreeSet<IpAddr>>,
    news: Notify,
}

impl SimulatedQuorum {
    /// `reactors`: one for each voter. They must run on one thread.
    pub fn start(settings: Settings, reactors: &[Io]) -> Rc<SimulatedQuorum> {
        let voters = settings.voters.clone();
        let server = Rc::new(SimulatedQuorum {
            io: reactors[0].clone(),
            quorum: RefCell::new(Quorum::new(settings)),
            cut_off: RefCell::default(),
            crashed: RefCell::default(),
            commits_stalled: Cell::new(0),
            loss: Cell::new(0.0),
            lateness: Cell::default(),
            starved: RefCell::default(),
            news: Notify::new(),
        });
        for ((voter, address), io) in voters.into_iter().zip(reactors) {
            io.spawn("accept", Rc::clone(&server).accept(io.clone(), voter, address)).detach();
        }
        server.io.spawn("commit", Rc::clone(&server).commit()).detach();
        server.io.spawn("tick", Rc::clone(&server).tick()).detach();
        server
    }

    /// The state that results from the committed records.
    pub fn state(&self) -> Ref<'_, State> {
        Ref::map(self.quorum.borrow(), |quorum| &quorum.committed)
    }

    pub fn high_watermark(&self) -> i64 {
        self.quorum.borrow().log.high_watermark()
    }

    pub fn leader(&self) -> Option<i32> {
        self.quorum.borrow().leader
    }

    /// Stalls all commits until each such call is matched by a [`resume_commits`](Self::resume_commits).
    pub fn stall_commits(&self) {
        self.commits_stalled.update(|count| count + 1);
    }

    pub fn resume_commits(&self) {
        self.commits_stalled.update(|count| count - 1);
        self.news.notify_all();
    }

    /// Leaves the quorum without a leader. The next one has only some of the uncommitted batches.
    pub fn depose(&self, how: Failover) {
        self.change(|quorum| {
            match how {
                Failover::Resigns => (),
                Failover::Crashes => self.crashed.borrow_mut().extend(quorum.leader),
                Failover::IsCutOff => drop(self.cut_off.replace(Some(quorum.clone()))),
            }
            let kept = self.io.random() as usize % (quorum.log.uncommitted_batches() + 1);
            tracing::info!(
                "Controller {:?} {how:?}; {kept} of {} uncommitted batches remain",
                quorum.leader,
                quorum.log.uncommitted_batches()
            );
            quorum.resign(kept);
        });
    }

    /// Elects a voter that has neither crashed nor been cut off, unless there is a leader.
    pub fn elect(&self) {
        self.change(|quorum| {
            let mut voters: Vec<i32> = quorum.settings.voters.iter().map(|(id, _)| *id).collect();
            voters.retain(|id| !self.crashed.borrow().contains(id) && !self.is_cut_off(*id));
            if quorum.leader.is_none() {
                quorum.elect(voters[self.io.random() as usize % voters.len()]);
                tracing::info!("Controller {:?} leads in epoch {}", quorum.leader, quorum.epoch);
            }
        });
    }

    /// Former leaders return as followers.
    pub fn recover_voters(&self) {
        self.cut_off.take();
        self.crashed.take();
        self.news.notify_all();
    }

    /// Holds back the responses to a host's fetches, while its other requests are served.
    pub fn withhold_log(&self, from: IpAddr, is_withheld: bool) {
        let mut starved = self.starved.borrow_mut();
        if is_withheld {
            starved.insert(from)
        } else {
            starved.remove(&from)
        };
        self.news.notify_all();
    }

    /// Takes a snapshot and deletes the log before it, so that a broker that is behind needs the snapshot.
    pub fn compact_log(&self) {
        self.change(|quorum| {
            quorum.take_snapshot();
            quorum.log.delete_before_snapshot();
        });
    }

    /// Fences a broker as if its heartbeats had been lost for a whole session.
    pub fn expire_session(&self, broker: i32) {
        self.change(|quorum| {
            let records = quorum.controller.as_mut().map(|active| active.end_session(broker));
            quorum.write(records.unwrap_or_default());
        });
    }

    /// Makes the controller accept this broker's next registration before it has fenced the last one, and
    /// leave its partitions unchanged. Kafka 3.9 can do that (KAFKA-18106).
    pub fn miss_restart_of(&self, broker: Option<i32>) {
        self.change(|quorum| {
            quorum.controller.iter_mut().for_each(|active| active.misses_restart_of = broker)
        });
    }

    /// Appends records as if the active controller had decided them.
    pub fn write(&self, records: Vec<Record>) {
        self.change(|quorum| quorum.write(records));
    }

    fn change(&self, change: impl FnOnce(&mut Quorum)) {
        change(&mut self.quorum.borrow_mut());
        self.news.notify_all();
    }

    fn now(&self) -> Duration {
        self.io.now().since(Monotonic(0))
    }

    fn chance(&self, probability: f64) -> bool {
        ((self.io.random() % 1_000_000) as f64) < probability * 1e6
    }

    fn is_cut_off(&self, voter: i32) -> bool {
        self.cut_off.borrow().as_ref().is_some_and(|view| view.leader == Some(voter))
    }

    /// Calls `look` with the quorum as `voter` sees it; `None` if the voter has crashed.
    fn view<T>(&self, voter: i32, look: impl FnOnce(&mut Quorum) -> T) -> Option<T> {
        if self.crashed.borrow().contains(&voter) {
            None
        } else if self.is_cut_off(voter) {
            self.cut_off.borrow_mut().as_mut().map(look)
        } else {
            Some(look(&mut self.quorum.borrow_mut()))
        }
    }

    async fn commit(self: Rc<Self>) {
        let is_ready = || self.commits_stalled.get() == 0 && self.quorum.borrow().can_commit();
        loop {
            self.until(is_ready).await;
            self.io.sleep(Duration::from_micros(1 + self.io.random() % COMMIT_TIME_MAX_US)).await;
            if is_ready() {
                self.change(|quorum| quorum.commit(self.now()));
            }
        }
    }

    async fn tick(self: Rc<Self>) {
        loop {
            self.io.sleep(TICK).await;
            self.cut_off.borrow_mut().iter_mut().for_each(|view| view.tick(self.now()));
            self.change(|quorum| quorum.tick(self.now()));
        }
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.news.notified().await;
        }
    }

    async fn accept(self: Rc<Self>, io: Io, voter: i32, address: SocketAddr) {
        let options = ListenOptions { backlog: 64, ..ListenOptions::default() };
        let (listener, _) = io.driver().listen(address, options).expect("a voter's address is free");
        while let Ok((socket, peer)) = io.accept(listener).await {
            io.spawn("connection", Rc::clone(&self).serve(voter, socket, peer.ip())).detach();
        }
    }

    /// Serves one connection, one request at a time, as Kafka does. Returns `None` when the connection ends.
    async fn serve(self: Rc<Self>, voter: i32, socket: Socket, peer: IpAddr) -> Option<()> {
        loop {
            let length = receive(&socket, 4).await?.get_u32();
            let call = Call::parse(&receive(&socket, length as usize).await?);
            let is_lost = || self.chance(self.loss.get() / 2.0);
            if is_lost() {
                return None;
            }
            let response = self.respond(voter, &call).await.filter(|_| !is_lost())?;
            self.until(|| !self.starved.borrow().contains(&peer) || !reads_log(&call)).await;
            let (probability, delay_max) = self.lateness.get();
            if self.chance(probability) {
                self.io.sleep(delay_max / 100 * (self.io.random() % 100) as u32).await;
            }
            let frame = [&(response.len() as u32).to_be_bytes(), &response[..]].concat();
            socket.send_all(vec![frame.into()], false).await.ok()?;
        }
    }

    async fn respond(&self, voter: i32, call: &Call) -> Option<Bytes> {
        let handle = || self.view(voter, |quorum| quorum.handle(voter, call, self.now()));
        let progress =
            || self.view(voter, |quorum| (quorum.epoch, quorum.log.high_watermark(), quorum.log.end()));
        let before = progress()?;
        match handle()? {
            Reply::Now(response) | Reply::Poll(response, Duration::ZERO) => Some(response),
            Reply::Poll(_, wait) => {
                let _timed_out = self.io.timeout(wait, self.until(|| progress() != Some(before))).await;
                let (Reply::Poll(response, _) | Reply::Now(response) | Reply::AfterCommit(response, _)) =
                    handle()?;
                Some(response)
            }
            Reply::AfterCommit(response, offset) => {
                self.news.notify_all();
                let waits = |(epoch, committed, _)| epoch == before.0 && committed < offset;
                self.until(|| !progress().is_some_and(waits)).await;
                Some(if progress()?.0 == before.0 {
                    response
                } else {
                    dispatch::refusal(call, NotController)
                })
            }
        }
    }
}

/// Whether the request reads the log. A fetch in epoch 0 only discovers the leader.
fn reads_log(call: &Call) -> bool {
    call.api == ApiKey::Fetch
        && call.request::<FetchRequest>().topics[0].partitions[0].current_leader_epoch > 0
}

async fn receive(socket: &Socket, length: usize) -> Option<Bytes> {
    let mut buffer = BytesMut::with_capacity(length);
    while buffer.len() < length {
        let (missing, count);
        missing = length - buffer.len();
        (count, buffer) = socket.recv(buffer, missing).await;
        count.ok().filter(|count| *count > 0)?;
    }
    Some(buffer.freeze())
}
