//! What controllers and brokers of a ZooKeeper cluster say to each other.
//!
//! | message | key | versions | who asks whom |
//! |---|---|---|---|
//! | [`LeaderAndIsrRequest`] | 4 | 6 | controller a broker: lead or follow these partitions |
//! | [`StopReplicaRequest`] | 5 | 3 | controller a broker: follow them no longer, or delete them |
//! | [`UpdateMetadataRequest`] | 6 | 7 | controller a broker: what to tell clients |
//! | [`ControlledShutdownRequest`] | 7 | 0 to 3 | broker the controller: take my leaderships, I want to stop |
//! | [`AlterPartitionRequest`] | 56 | 0, 1 | leader the controller: change the in-sync replicas |
//!
//! These are the versions that Kafka 3.2.0 speaks with `inter.broker.protocol.version` 3.2; 0 of AlterPartition belongs to
//! 2.7 to 3.1, 0 to 2 of ControlledShutdown to brokers before 2.4. All but those are flexible. Source: the message schemas in `kafka-clients` 3.2.0. Kafka 4 has dropped the first three.
//!
//! Invariants: no memory is taken for more elements than were read; a failed encoding leaves the buffer as it was.
//!
//! Deliberately absent: what a broker or controller does with them, and what epochs and error codes mean.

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
    /// The version of `inter.broker.protocol.version` 3.2.
    const VERSION: i16;
    /// All versions that are known here.
    const VERSIONS: RangeInclusive<i16> = Self::VERSION..=Self::VERSION;
    /// The first version with compact lengths and tagged fields, also in its header.
    const FLEXIBLE_FROM: i16 = 0;

    /// Decodes a body of [`VERSION`](Self::VERSION). Bytes behind it are ignored, as Kafka does.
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

/// A request, and what answers it in the same version.
pub trait Request: Message {
    type Response: Message;
}
