//! The group coordinator: group membership and committed offsets.
//!
//! ```text
//! membership, heartbeat,  ->  cross-shard call  ->  coordinator  ->  classic::Group (events in, actions out)
//! commit, admin                                     event        ->  consumer::ConsumerGroup, share::ShareGroup (records out)
//!                                                                ->  write (records for __consumer_offsets, and their effects)
//! ```
//!
//! A group lives in a `slot` on the shard that owns its partition of the offsets topic. Every acknowledged
//! change is stored in that partition, with durability `disk` and in Kafka's record format.
//!
//! Invariants: no cross-shard call stays open while waiting for a client; while a kind of group is disabled,
//! no record of that kind is written except tombstones. *Absent:* streams groups, whose records stay in the
//! log.

mod admin;
mod assignor;
mod classic;
mod commit;
mod consumer;
mod coordinator;
mod draft;
mod error;
mod event;
mod expiry;
mod heartbeat;
mod large_commit;
mod leadership;
mod load;
mod machine;
mod membership;
mod positions;
pub mod record;
mod regex;
mod removal;
mod response;
pub mod share;
mod slot;
mod stored;
pub mod testing;
mod topics;
mod transactional;
mod unsupported;
mod write;

pub use admin::{Listed, delete, describe, describe_consumer_groups, fetch_several, list};
pub use classic::{Described, DescribedMember, Identity, Join, Joined, JoinedMember, Phase, Sync, Synced};
pub use commit::{Fetched, OffsetQuery, Unstable, commit, delete_offsets, fetch};
pub use consumer::{
    Described as DescribedConsumerGroup, DescribedMember as DescribedConsumer, DescribedTopic, Heartbeat,
    HeartbeatResponse,
};
pub use coordinator::GroupCoordinator;
pub use error::{GroupError, Refusal};
pub use expiry::topics_deleted;
pub use heartbeat::consumer_heartbeat;
pub use large_commit::commit_in_turns;
pub use membership::{heartbeat, join, leave, sync};
pub use positions::{Position, Positions, positions};
pub use regex::{TopicFilter, check as check_subscription_regex};
pub use slot::Kind;
pub(crate) use transactional::{StoredMarker, commit_pending, end_transaction};

pub use crate::offset::{Commit, CommittedOffset};
