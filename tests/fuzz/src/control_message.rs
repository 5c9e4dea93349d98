//! Fuzzes messages between controllers and brokers: decoding never panics, and whatever decodes survives a round trip.

use bytes::BytesMut;
use thalweg_protocol::control::*;

pub fn run(data: &[u8]) {
    let Some((&kind, body)) = data.split_first() else { return };
    match kind % 10 {
        0 => check::<LeaderAndIsrRequest>(body),
        1 => check::<LeaderAndIsrResponse>(body),
        2 => check::<StopReplicaRequest>(body),
        3 => check::<StopReplicaResponse>(body),
        4 => check::<UpdateMetadataRequest>(body),
        5 => check::<UpdateMetadataResponse>(body),
        6 => check::<ControlledShutdownRequest>(body),
        7 => check::<ControlledShutdownResponse>(body),
        8 => check::<AlterPartitionRequest>(body),
        _ => check::<AlterPartitionResponse>(body),
    }
}

fn check<M: Message + PartialEq + std::fmt::Debug>(body: &[u8]) {
    for version in M::VERSIONS {
        let Ok(message) = M::decode_version(body, version) else { continue };
        let mut encoded = BytesMut::new();
        message.encode_version(&mut encoded, version).expect("what was decoded can be encoded");
        assert_eq!(M::decode_version(&encoded, version), Ok(message));
    }
}
