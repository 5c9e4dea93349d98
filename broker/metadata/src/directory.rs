//! The reserved ids of log directories (KIP-858).

use thalweg_engine_core::format::metadata_record::PartitionRecord;
use uuid::Uuid;

/// The replica is older than directory ids, or comes from ZooKeeper.
pub const MIGRATING: Uuid = Uuid::nil();

/// The replica's broker has several directories, and has not reported its choice yet.
pub const UNASSIGNED: Uuid = Uuid::from_u128(1);

/// The replica is in an offline directory whose id is unknown.
pub const LOST: Uuid = PartitionRecord::LOST;
