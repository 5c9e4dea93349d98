//! The append path on the engine's own reactor and `io_uring` driver: the reference for comparing runtimes.
//!
//! Only the engine's reactor is used; the journal and the log are those of the baselines.

use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf, Bytes, BytesMut};
use clap::Parser;
use thalweg_benches::append::Appender;
use thalweg_benches::group::GROUP_BYTES;
use thalweg_benches::options::Options;
use thalweg_benches::{journal, report, wire};
use thalweg_engine_core::io::{AlignedBuf, ListenOptions, ListenerId, OpenMode, Probe, UringDriver};
use thalweg_engine_core::reactor::{File, Io, Socket};

const BACKLOG: i32 = 1024;
/// The minimum free buffer space for one receive.
const RECEIVE_BYTES_MIN: usize = 16 << 10;

/// The append path on the engine's reactor, driven by thalweg-loadgen
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options,
}

fn main() -> Result<(), Box<dyn Error>> {
    let options = Cli::parse().options;
    options.pin()?;
    report::print_on_signal()?;
    let path = journal::prepare(&options.dir, options.journal_bytes)?;
    let io = Io::new(Rc::new(UringDriver::new(&Probe::run(&[&options.dir])?)?));
    let listening = ListenOptions { backlog: BACKLOG, ..ListenOptions::default() };
    let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, options.port));
    let (listener, address) = io.driver().listen(wanted, listening)?;
    let first = AlignedBuf::zeroed(GROUP_BYTES);
    let appender = Rc::new(Appender::new(first, address.port(), options.crc));
    io.spawn("accept", accept(io.clone(), listener, Rc::clone(&appender))).detach();
    report::print_listening(address);
    Ok(io.block_on(write_journal(io.clone(), appender, &path, options))??)
}

async fn accept(io: Io, listener: ListenerId, appender: Rc<Appender<AlignedBuf>>) {
    loop {
        match io.accept(listener).await {
            Ok((socket, _)) => io.spawn("connection", connection(socket, Rc::clone(&appender))).detach(),
            Err(error) => eprintln!("accept: {error}"),
        }
    }
}

async fn write_journal(
    io: Io,
    appender: Rc<Appender<AlignedBuf>>,
    path: &Path,
    options: Options,
) -> io::Result<()> {
    let file: File = io.open(path, OpenMode::Direct).await?;
    let mut cursor = journal::Cursor::new(options.journal_bytes);
    let written_out = BufferPool::default();
    loop {
        let spare = written_out.take().unwrap_or_else(|| AlignedBuf::zeroed(GROUP_BYTES));
        let (full, bytes, written) = appender.next_commit(spare).await.split();
        let lent = Bytes::from_owner(PooledBuffer { buffer: Some(full), return_to: written_out.clone() });
        file.write_at(lent.slice(..bytes), cursor.take(bytes), options.durable).await?;
        written.finish();
    }
}

/// Written buffers that can be reused, as in the other baselines. The engine does not recycle buffers as
/// large as a group.
#[derive(Clone, Default)]
struct BufferPool(Arc<Mutex<Vec<AlignedBuf>>>);

impl BufferPool {
    fn take(&self) -> Option<AlignedBuf> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).pop()
    }
}

/// A buffer that returns to its pool when its last slice is dropped.
struct PooledBuffer {
    buffer: Option<AlignedBuf>,
    return_to: BufferPool,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_deref().unwrap_or_default()
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        self.return_to.0.lock().unwrap_or_else(PoisonError::into_inner).extend(self.buffer.take());
    }
}

async fn connection(socket: Socket, appender: Rc<Appender<AlignedBuf>>) {
    if let Err(error) = serve_requests(&socket, &appender).await {
        eprintln!("connection: {error}");
    }
}

async fn serve_requests(socket: &Socket, appender: &Appender<AlignedBuf>) -> io::Result<()> {
    let (mut inbox, mut out) = (BytesMut::with_capacity(4 * RECEIVE_BYTES_MIN), Vec::new());
    loop {
        while let Some(end) = wire::frame_end(&inbox)?.filter(|end| *end <= inbox.len()) {
            appender.respond(&inbox[..end], &mut out).await?;
            inbox.advance(end);
        }
        if !out.is_empty() {
            socket.send_all(vec![Bytes::from(std::mem::take(&mut out))], false).await?;
        }
        if inbox.capacity() - inbox.len() < RECEIVE_BYTES_MIN {
            inbox.reserve(inbox.len().max(4 * RECEIVE_BYTES_MIN));
        }
        let max = inbox.capacity() - inbox.len();
        let (received, filled) = socket.recv(inbox, max).await;
        inbox = filled;
        if received? == 0 {
            return Ok(());
        }
    }
}
