//! Writes responses to the socket: their in-memory pieces, and the ranges of segment files between them.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use thalweg_engine_core::reactor::{Io, Socket};

use super::Connections;
use crate::api::Frame;
use crate::bounds::FILE_RANGE_CHARGE_BYTES;
use crate::response_memory::ResponseSize;
use crate::security::Transport;

/// Sends the frames, and adds to `taken` what the socket accepts.
pub(super) async fn send(
    connections: &Connections,
    transport: &Transport,
    frames: Frame,
    taken: Rc<Cell<ResponseSize>>,
) -> io::Result<()> {
    let take = |size: ResponseSize| taken.set(taken.get() + size);
    let count = |bytes| take(ResponseSize::in_memory(bytes));
    match transport {
        // Box this future, or it would enlarge every connection's task.
        Transport::Plain(socket) if !frames.files.is_empty() => {
            Box::pin(send_with_files(&connections.io, socket, frames, take)).await
        }
        _ if !frames.files.is_empty() => Err(io::Error::other("records cannot be sent from a file over TLS")),
        _ if connections.config.socket_zero_copy => transport.send_zero_copy(frames.pieces, count).await,
        _ => transport.send_counting(frames.pieces, count).await,
    }
}

async fn send_with_files(
    io: &Io,
    socket: &Socket,
    frames: Frame,
    take: impl Fn(ResponseSize),
) -> io::Result<()> {
    let count = |bytes| take(ResponseSize::in_memory(bytes));
    let (mut pieces, mut sent) = (frames.pieces.into_iter(), 0);
    for (at, range) in frames.files {
        socket.send_counting(pieces.by_ref().take(at - sent).collect(), true, &count).await?;
        range.send(io, socket, |wire_bytes| take(ResponseSize { wire_bytes, memory_bytes: 0 })).await?;
        take(ResponseSize { wire_bytes: 0, memory_bytes: FILE_RANGE_CHARGE_BYTES });
        sent = at;
    }
    socket.send_counting(pieces.collect(), false, &count).await
}
