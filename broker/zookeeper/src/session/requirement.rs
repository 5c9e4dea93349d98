//! Checks that a ZooKeeper holds the expected data before a new session with it is used.
//!
//! A ZooKeeper that has lost its data, or a different one at the same address, accepts a new session like the
//! right one. The check runs before any queued call is sent, so nothing is written to or read from such a
//! server.

use thalweg_net::Transport;
use thalweg_node_store::{Requirement, StoreError};

use super::connection::End;
use crate::error::error_of;
use crate::jute::Reader;
use crate::request::{self, kind};
use crate::transport::{Frames, request};

/// Reads the node on a connection that has nothing in flight. Closes the session if the check fails.
pub(super) async fn verify(
    requirement: &Requirement,
    socket: &Transport,
    frames: &mut Frames,
    chroot: &str,
) -> Result<(), End> {
    let frame = request(1, kind::GET, &request::read(&requirement.path, false, chroot))?;
    socket.send_counting(vec![frame], |_| ()).await?;
    let response = frames.next().await?;
    let from = &mut Reader::new(&response);
    let (_number, _zxid, code) = (from.int()?, from.long()?, from.int()?);
    let data = match code {
        0 => Some(from.buffer()?),
        code if error_of(code) == StoreError::NoNode => None,
        code => return Err(error_of(code).into()),
    };
    let Err(reason) = (requirement.check)(data) else { return Ok(()) };
    // If closing fails, the session just expires, which is harmless because it owns no nodes.
    let _closed = socket.send_counting(vec![request(2, kind::CLOSE, &[])?], |_| ()).await;
    Err(End::Foreign(reason))
}
