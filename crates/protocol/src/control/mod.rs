//! The requests between the controller and the brokers of a ZooKeeper cluster.
//!
//! | message | key | versions | direction and purpose |
//! |---|---|---|---|
//! | [`LeaderAndIsrRequest`] | 4 | 6 | controller to broker: lead or follow these partitions |
//! | [`StopReplicaRequest`] | 5 | 3 | controller to broker: stop or delete these replicas |
//! | [`UpdateMetadataRequest`] | 6 | 7 | controller to broker: the metadata to serve to clients |
//! | [`ControlledShutdownRequest`] | 7 | 0 to 3 | broker to controller: move my leaderships before I stop |
//! | [`AlterPartitionRequest`] | 56 | 0, 1 | leader to controller: change the ISR |
//!
//! These are the versions that Kafka 3.2.0 uses with `inter.broker.protocol.version` 3.2, plus AlterPartition
//! 0 (Kafka 2.7 to 3.1) and ControlledShutdown 0 to 2 (before 2.4). All are flexible except
//! ControlledShutdown 0 to 2. Source: the message schemas in `kafka-clients` 3.2.0. Kafka 4 has dropped the
//! first three messages.
//!
//! Invariants: memory is allocated only for elements that were read; a failed encoding leaves the buffer unchanged.
//!
//! Deliberately absent: the handling of these messages, and the meaning of their epochs and error codes.

#[macro_use]
mod field;

mod alter_partition;
mod controlled_shutdown;
mod leader_and_isr;
mod stop_replica;
#[cfg(test)]
mod tests;
mod update_metadata;

pub use alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, AlteredPartition, AlteredTopic, PartitionAlteration,
    TopicAlteration,
};
pub use controlled_shutdown::{ControlledShutdownRequest, ControlledShutdownResponse, RemainingPartition};
pub use leader_and_isr::{
    LeaderAndIsrPartition, LeaderAndIsrPartitionError, LeaderAndIsrRequest, LeaderAndIsrResponse,
    LeaderAndIsrTopic, LeaderAndIsrTopicErrors, LiveLeader,
};
pub use stop_replica::{
    StopReplicaPartition, StopReplicaPartitionError, StopReplicaRequest, StopReplicaResponse,
    StopReplicaTopic,
};
pub use update_metadata::{
    UpdateMetadataBroker, UpdateMetadataEndpoint, UpdateMetadataPartition, UpdateMetadataRequest,
    UpdateMetadataResponse, UpdateMetadataTopic,
};

use crate::wire::{EncodeError, Reader, WireError, Writer};
use bytes::BytesMut;
use std::ops::RangeInclusive;

/// The body of a request or response.
pub trait Message: field::Field {
    const API_KEY: i16;
    /// The version that Kafka uses with `inter.broker.protocol.version` 3.2.
    const VERSION: i16;
    /// All versions that this codec supports.
    const VERSIONS: RangeInclusive<i16> = Self::VERSION..=Self::VERSION;
    /// The first version with compact lengths and tagged fields, also in its header.
    const FLEXIBLE_FROM: i16 = 0;

    /// Decodes a body of [`VERSION`](Self::VERSION). Trailing bytes are ignored, as in Kafka.
    fn decode(body: &[u8]) -> Result<Self, WireError> {
        Self::decode_version(body, Self::VERSION)
    }

    /// Decodes a body of one of the [`VERSIONS`](Self::VERSIONS). Fields that it lacks have Kafka's defaults.
    fn decode_version(body: &[u8], version: i16) -> Result<Self, WireError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(WireError::Version { version });
        }
        Self::read(&mut Reader::new(body, version >= Self::FLEXIBLE_FROM), version)
    }

    /// Appends the body in [`VERSION`](Self::VERSION) to `out`.
    fn encode(&self, out: &mut BytesMut) -> Result<(), EncodeError> {
        self.encode_version(out, Self::VERSION)
    }

    /// Appends the body in one of the [`VERSIONS`](Self::VERSIONS) to `out`, without the fields that it lacks.
    fn encode_version(&self, out: &mut BytesMut, version: i16) -> Result<(), EncodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(EncodeError::Version { version });
        }
        let start = out.len();
        let written = self.write(&mut Writer::new(out, version >= Self::FLEXIBLE_FROM), version);
        if written.is_err() {
            out.truncate(start);
        }
        written
    }
}

/// A request, and the type of its response, which has the same version.
pub trait Request: Message {
    type Response: Message;
}
