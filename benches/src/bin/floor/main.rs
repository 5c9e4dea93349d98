//! The floor: the minimum cost of handling the same bytes on a raw `io_uring`, without an engine.
//!
//! ```text
//! receive -> copy into a group -> one direct write to the journal -> respond
//!         -> copy into a chunk -> segment writes of 1 MiB -> sync -> checkpoint -> the journal's quarter is free again
//! fetch   -> wait for a commit -> copy the new batches out of the chunks -> respond
//! ```
//! A thread has one ring, no executor and no allocation per request. Several threads share only the listener: each has its own
//! connections, journal and offsets, so they are a floor for producers alone. Like any server that outlasts its
//! journal, it writes every byte twice, and allocates, rolls, syncs and removes segments. With `--once`, each
//! byte is written only once, into newly allocated blocks. Consumers need the chunks, so they are not served
//! with `--once` or `--segments false`. The crate's documentation lists what the floor omits.
//! The engine's figures are compared with the floor's.

mod buffer_ring;
mod checkpoint;
mod connection;
mod log;
mod outbox;
mod replay;
mod ring;
mod segment;
mod session;
mod tail;
mod technique;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::io;
use std::mem;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::num::NonZeroUsize;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Barrier, mpsc};
use std::thread;

use clap::{ArgAction, Parser};
use slab::Slab;
use thalweg_benches::options::Options;
use thalweg_benches::{journal, report};

use connection::{Connection, Wait};
use log::Log;
use ring::{Finished, Purpose, Ring};
use segment::ALLOCATE_BYTES;
use technique::Techniques;

/// The bare-ring floor, driven by thalweg-loadgen
#[derive(Clone, Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options,
    /// Write segments and checkpoints behind the journal; false: the journal alone
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    segments: bool,
    /// Write each byte once, durably, into fresh blocks, as `disk` does with large batches
    #[arg(long)]
    once: bool,
    /// Size at which a segment is full
    #[arg(long, default_value_t = 1 << 30, value_parser = segment_bytes)]
    segment_bytes: u64,
    /// Address to listen on instead of 127.0.0.1, for a load in another network namespace
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST.into(), hide_default_value = true)]
    host: IpAddr,
    /// Threads, each with a subdirectory of its own if there are several
    #[arg(long, default_value_t = NonZeroUsize::MIN)]
    threads: NonZeroUsize,
    #[command(flatten)]
    techniques: Techniques,
    /// Serve nothing: read a file of this size from the disk, validate and send it, and print the cost
    #[arg(long, value_name = "BYTES")]
    replay_bytes: Option<NonZeroUsize>,
    /// CPU of the thread that receives that replay
    #[arg(long, value_name = "CPU", requires = "replay_bytes")]
    reader_cpu: Option<usize>,
}

fn segment_bytes(text: &str) -> Result<u64, String> {
    let bytes: u64 = text.parse().map_err(|error| format!("{error}; give bytes"))?;
    if bytes == 0 || !bytes.is_multiple_of(ALLOCATE_BYTES) {
        return Err(format!("a multiple of {ALLOCATE_BYTES}"));
    }
    Ok(bytes)
}

struct Floor {
    listener: TcpListener,
    ring: Ring,
    connections: Slab<Connection>,
    /// The connections that wait for buffer space, and for records. A stale index only causes a needless retry.
    parked: Vec<usize>,
    fetching: Vec<usize>,
    is_ticking: bool,
    log: Log,
}

fn main() -> Result<(), Box<dyn Error>> {
    let cli = Cli::parse();
    cli.options.pin()?;
    if let Some(bytes) = cli.replay_bytes {
        return Ok(replay::measure(&cli.options, bytes.get(), cli.reader_cpu)?);
    }
    report::print_on_signal()?;
    let listener = TcpListener::bind((cli.host, cli.options.port))?;
    let (ready, (failures, failed)) = (Arc::new(Barrier::new(cli.threads.get())), mpsc::channel());
    for number in 0..cli.threads.get() {
        let (mut cli, listener, ready, failures) =
            (cli.clone(), listener.try_clone()?, Arc::clone(&ready), failures.clone());
        if cli.threads.get() > 1 {
            std::fs::create_dir_all(&cli.options.dir)?;
            cli.options.dir.push(format!("thread-{number}"));
        }
        thread::spawn(move || failures.send(serve(&cli, listener, &ready)));
    }
    drop(failures);
    Ok(failed.recv()??)
}

/// Returns only with an error. The rings that wait for the listener get its connections in turn.
fn serve(cli: &Cli, listener: TcpListener, ready: &Barrier) -> io::Result<()> {
    let mut floor = Floor::new(cli, listener)?;
    if ready.wait().is_leader() {
        report::print_listening(floor.listener.local_addr()?);
    }
    let mut finished = Vec::new();
    loop {
        floor.turn(&mut finished)?;
    }
}

impl Floor {
    fn new(cli: &Cli, listener: TcpListener) -> io::Result<Floor> {
        let Cli { ref options, segments, once, segment_bytes, techniques, .. } = *cli;
        let path = journal::prepare(&options.dir, options.journal_bytes)?;
        let mut ring = Ring::new(techniques)?;
        let log = Log::new(&mut ring, options, &path, (segments && !once).then_some(segment_bytes), once)?;
        ring.accept(listener.as_raw_fd());
        Ok(Floor {
            listener,
            ring,
            connections: Slab::new(),
            parked: Vec::new(),
            fetching: Vec::new(),
            is_ticking: false,
            log,
        })
    }

    /// One iteration of the loop. It leaves its completions in `finished`.
    fn turn(&mut self, finished: &mut Vec<Finished>) -> io::Result<()> {
        mem::take(&mut self.parked).into_iter().for_each(|index| self.advance(index));
        if !self.fetching.is_empty() && !mem::replace(&mut self.is_ticking, true) {
            self.ring.tick();
        }
        self.log.pump(&mut self.ring)?;
        finished.clear();
        self.ring.turn(finished)?;
        finished.iter().try_for_each(|entry| self.finish(*entry))
    }

    /// Handles one completion. A disk error ends the process, while a connection's error only closes that connection.
    fn finish(&mut self, finished: Finished) -> io::Result<()> {
        let index = finished.index;
        match finished.purpose {
            Purpose::Accept => {
                if let Err(error) = finished.result().and_then(|socket| self.open(socket)) {
                    eprintln!("accept: {error}");
                }
                self.ring.accept(self.listener.as_raw_fd());
            }
            Purpose::Receive => {
                self.connections[index].received(&mut self.ring, finished);
                self.advance(index);
            }
            Purpose::Send => {
                self.connections[index].sent(&self.ring, finished);
                self.advance(index);
            }
            Purpose::Tick => {
                self.is_ticking = false;
                self.retry_fetches();
            }
            Purpose::Commit => {
                let members = self.log.committed(finished)?;
                // All are released first, so that a connection's responses share one send.
                members.iter().for_each(|member| self.connections[*member].outbox.release());
                members.into_iter().for_each(|member| self.advance(member));
                self.retry_fetches();
            }
            _ => self.log.finish(&mut self.ring, finished)?,
        }
        Ok(())
    }

    fn open(&mut self, socket: i32) -> io::Result<()> {
        let index = self.connections.vacant_key();
        self.connections.insert(Connection::open(&mut self.ring, socket, index)?);
        self.advance(index);
        Ok(())
    }

    fn retry_fetches(&mut self) {
        mem::take(&mut self.fetching).into_iter().for_each(|index| self.advance(index));
    }

    /// Lets a connection do all that it can, and then notes what it waits for, or closes it.
    fn advance(&mut self, index: usize) {
        let Some(connection) = self.connections.get_mut(index) else { return };
        let waiting = match connection.advance(&mut self.ring, &mut self.log) {
            Some(Wait::BufferSpace) => &mut self.parked,
            Some(Wait::Records) => &mut self.fetching,
            None if connection.has_ended() => return self.connections.remove(index).close(&mut self.ring),
            None => return,
        };
        if !waiting.contains(&index) {
            waiting.push(index);
        }
    }
}
