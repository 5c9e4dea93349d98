//! Writes responses to the socket: their in-memory pieces, and the ranges of segment files between them.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use thalweg_engine::reactor::{Io, Socket};

use super::Connections;
use crate::api::Frame;
use crate::security::Transport;

/// Sends the frames, and adds to `taken` the bytes that the socket accepts.
pub(super) async fn send(
    connections: &Connections,
    transport: &Transport,
    frames: Frame,
    taken: Rc<Cell<usize>>,
) -> io::Result<()> {
    let count = |bytes| taken.set(taken.get() + bytes);
    match transport {
        // Box this future, or it would enlarge every connection's task.
        Transport::Plain(socket) if !frames.files.is_empty() => {
            Box::pin(send_with_files(&connections.io, socket, frames, count)).await
        }
        _ if !frames.files.is_empty() => Err(io::Error::other("records cannot be sent from a file over TLS")),
        _ if connections.config.socket_zero_copy => transport.send_zero_copy(frames.pieces, count).await,
        _ => transport.send_counting(frames.pieces, count).await,
    }
}

async fn send_with_files(io: &Io, socket: &Socket, frames: Frame, count: impl Fn(usize)) -> io::Result<()> {
    let (mut pieces, mut sent) = (frames.pieces.into_iter(), 0);
    for (at, range) in frames.files {
        socket.send_counting(pieces.by_ref().take(at - sent).collect(), true, &count).await?;
        range.send(io, socket, &count).await?;
        sent = at;
    }
    socket.send_counting(pieces.collect(), false, &count).await
}
