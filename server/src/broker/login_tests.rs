//! How long a whole broker waits for a login.

use bytes::{Bytes, BytesMut};
use thalweg_engine_sim::{SimOptions, SimWorld};

use super::rig::run_on;
use crate::bounds::LOGIN_TIMEOUT;

const SASL: [(&str, &str); 3] = [
    ("listeners", "PLAINTEXT://127.0.0.1:9092,SASL_PLAINTEXT://127.0.0.1:9093"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.sasl_plaintext.plain.sasl.jaas.config",
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_al="secret";"#,
    ),
];

/// SaslHandshake version 0 for PLAIN, and the token.
const LOGIN: &[u8] = b"\0\0\0\x11\0\x11\0\0\0\0\0\x01\xff\xff\0\x05PLAIN\0\0\0\x0a\0al\0secret";

#[test]
fn only_a_client_that_does_not_finish_its_login_is_closed_at_the_timeout() {
    run_on(&SimWorld::new(SimOptions::new(1)), &SASL, &[], async |rig| {
        let io = &rig.shard.io;
        for (sent, is_closed) in [(&LOGIN[..0], true), (&LOGIN[..LOGIN.len() - 1], true), (LOGIN, false)] {
            let socket = io.connect("127.0.0.1:9093".parse().unwrap()).await.unwrap();
            if !sent.is_empty() {
                socket.send_all(vec![Bytes::from_static(sent)], false).await.unwrap();
            }
            let closed = async {
                while socket.recv(BytesMut::with_capacity(100), 100).await.0.is_ok_and(|bytes| bytes > 0) {}
            };
            let began = io.now();
            assert_eq!(
                io.timeout(2 * LOGIN_TIMEOUT, closed).await.is_ok(),
                is_closed,
                "after {} bytes",
                sent.len()
            );
            assert!(io.now().since(began) > LOGIN_TIMEOUT / 2);
        }
    });
}
