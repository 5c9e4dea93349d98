//! SASL authentication with DIGEST-MD5, ZooKeeper's mechanism for user names and passwords (`ZooKeeperSaslClient`).
//!
//! It follows the handshake and precedes every other request. It is repeated on each connection, because ZooKeeper binds the
//! identity to the connection.

use thalweg_net::Transport;
use thalweg_security::digest_md5::{Exchange, Login};

use super::connection::End;
use crate::jute::{Reader, Writer};
use crate::request::{kind, xid};
use crate::transport::{Frames, request};

/// The digest URI, which is the same for every host.
const URI: &str = "zookeeper/zk-sasl-md5";

pub(super) async fn log_in(socket: &Transport, frames: &mut Frames, login: &Login) -> Result<(), End> {
    let refused = |reason: String| End::Refused(format!("user {}: {reason}", login.user));
    let unknown = || {
        refused(
            "ZooKeeper rejected the user name or password. The Client section of the JAAS file in KAFKA_OPTS must match an entry \
             user_NAME=\"PASSWORD\" in the Server section of ZooKeeper's JAAS file"
                .to_owned(),
        )
    };
    let challenge = exchange_token(socket, frames, &[]).await?.ok_or_else(unknown)?;
    if challenge.is_empty() {
        return Err(refused(
            "ZooKeeper has no SASL users. Start it with -Djava.security.auth.login.config=FILE, where FILE has a Server section, or \
             remove the Client section from the JAAS file in KAFKA_OPTS"
                .to_owned(),
        ));
    }
    let exchange =
        Exchange::of_challenge(login, URI, &challenge).map_err(|reason| refused(reason.to_string()))?;
    let proof = exchange_token(socket, frames, &exchange.response()).await?.ok_or_else(unknown)?;
    if !exchange.is_proved_by(&proof) {
        return Err(refused("the server failed to prove that it knows the password. Check that zookeeper.connect names the right server".to_owned()));
    }
    Ok(())
}

/// Sends a SASL token and returns the server's. None if the server rejects it.
async fn exchange_token(
    socket: &Transport,
    frames: &mut Frames,
    message: &[u8],
) -> Result<Option<Vec<u8>>, End> {
    let mut body = Writer::default();
    body.buffer(message);
    let frame = request(xid::LOGIN, kind::SASL, &body.into_bytes())?;
    socket.send_counting(vec![frame], |_| ()).await?;
    let response = frames.next().await?;
    let from = &mut Reader::new(&response);
    let (_number, _zxid, code) = (from.int()?, from.long()?, from.int()?);
    if code != 0 { Ok(None) } else { Ok(Some(from.buffer()?.to_vec())) }
}
