//! The floor: the minimum cost of handling the same bytes on a raw `io_uring`, without an engine.
//!
//! ```text
//! receive -> copy into a group -> one direct write to the journal -> respond
//!         -> copy into a chunk -> segment writes of 1 MiB -> sync -> checkpoint -> the journal's quarter is free again
//! ```
//! It has one thread, one ring, no executor and no allocation per request. Like any server that outlasts its
//! journal, it writes every byte twice, and allocates, rolls, syncs and removes segments. With `--once`, each
//! byte is written only once, into newly allocated blocks. The crate's documentation lists what the floor
//! omits. The engine's figures are compared with the floor's.

mod buffer_ring;
mod checkpoint;
mod connection;
mod log;
mod replay;
mod ring;
mod segment;
mod technique;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::num::NonZeroUsize;
use std::os::fd::AsRawFd;

use clap::{ArgAction, Parser};
use thalweg_benches::options::Options;
use thalweg_benches::wire::{self, Request};
use thalweg_benches::{journal, report};

use connection::Connections;
use log::Log;
use ring::{Finished, Purpose, Ring};
use segment::ALLOCATE_BYTES;
use technique::Techniques;

/// The bare-ring floor, driven by thalweg-loadgen
#[derive(Debug, Parser)]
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
    connections: Connections,
    parked: Vec<usize>,
    log: Log,
}

fn main() -> Result<(), Box<dyn Error>> {
    let cli = Cli::parse();
    cli.options.pin()?;
    if let Some(bytes) = cli.replay_bytes {
        return Ok(replay::measure(&cli.options, bytes.get(), cli.reader_cpu)?);
    }
    report::print_on_signal()?;
    let mut floor = Floor::new(&cli)?;
    report::print_listening(floor.listener.local_addr()?);
    let mut finished = Vec::new();
    loop {
        floor.turn(&mut finished)?;
    }
}

impl Floor {
    fn new(cli: &Cli) -> io::Result<Floor> {
        let Cli { ref options, segments, once, segment_bytes, host, techniques, .. } = *cli;
        let path = journal::prepare(&options.dir, options.journal_bytes)?;
        let mut ring = Ring::new(techniques)?;
        let log = Log::new(&mut ring, options, &path, (segments && !once).then_some(segment_bytes), once)?;
        let listener = TcpListener::bind((host, options.port))?;
        ring.accept(listener.as_raw_fd());
        Ok(Floor { listener, ring, connections: Connections::default(), parked: Vec::new(), log })
    }

    /// One iteration of the loop. It leaves its completions in `finished`.
    fn turn(&mut self, finished: &mut Vec<Finished>) -> io::Result<()> {
        self.retry_parked();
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
                match finished.result().and_then(|socket| self.connections.open(&mut self.ring, socket)) {
                    Ok(opened) => self.start_next_operation(opened),
                    Err(error) => eprintln!("accept: {error}"),
                }
                self.ring.accept(self.listener.as_raw_fd());
            }
            Purpose::Receive => {
                self.connections.received(&mut self.ring, finished);
                self.start_next_operation(index);
            }
            Purpose::Send => {
                self.connections.sent(&self.ring, finished);
                self.start_next_operation(index);
            }
            Purpose::Commit => {
                for member in self.log.committed(finished)? {
                    self.connections.all[member].uncommitted -= 1;
                    self.start_next_operation(member);
                }
            }
            _ => self.log.finish(&mut self.ring, finished)?,
        }
        Ok(())
    }

    fn retry_parked(&mut self) {
        for index in std::mem::take(&mut self.parked) {
            self.connections.all[index].is_parked = false;
            self.advance(index);
        }
    }

    /// Processes the complete frames in a connection's inbox, and then starts its next operation.
    fn advance(&mut self, index: usize) {
        if let Err(error) = self.take_frames(index) {
            eprintln!("connection: {error}");
            self.connections.all[index].is_broken = true;
        }
        self.start_next_operation(index);
    }

    fn take_frames(&mut self, index: usize) -> io::Result<()> {
        let connection = &mut self.connections.all[index];
        while let Some(end) = connection.inbox.whole_frame()? {
            match wire::read(&connection.inbox.bytes[..end])? {
                Request::Other(other) => {
                    other.respond(connection.address, self.log.end_offset(), &mut connection.replies)?;
                }
                Request::Produce(produce) => match self.log.append(&produce, index)? {
                    Some(base_offset) => {
                        connection.uncommitted += 1;
                        produce.acknowledge(base_offset, &mut connection.replies);
                    }
                    None => {
                        report::APPEND_STALLS.add(1);
                        connection.is_parked = true;
                        self.parked.push(index);
                        return Ok(());
                    }
                },
            }
            connection.inbox.consume(end);
        }
        Ok(())
    }

    /// Starts a connection's next operation, unless it is busy.
    fn start_next_operation(&mut self, index: usize) {
        let connection = &self.connections.all[index];
        if connection.is_busy() {
            return;
        }
        let started = if connection.is_broken {
            return self.connections.close(&mut self.ring, index);
        } else if !connection.replies.is_empty() {
            self.connections.send(&mut self.ring, index)
        } else if matches!(connection.inbox.whole_frame(), Ok(None)) {
            self.connections.receive(&mut self.ring, index)
        } else {
            return self.advance(index);
        };
        if let Err(error) = started {
            eprintln!("connection: {error}");
            self.connections.close(&mut self.ring, index);
        }
    }
}
