//! etcd as a [node store](thalweg_node_store), through its JSON gateway on a shard's reactor.
//!
//! ```text
//! store -> queue -> dispatch -> read, write -> gateway -> http     one request at a time
//!                   lease                   -> gateway             keep-alives
//!          events <- watch                  <- gateway             one stream for the prefix
//! ```
//! `connection` runs these three against one member, and moves all of them when one fails: `search` goes through
//! the members, and `session` checks each.
//!
//! A session is a lease, and a *session key* that is attached to it. etcd promises less than ZooKeeper, and these rules make up
//! for it:
//! - Every write compares the session key's version. After a write with an unknown outcome, that version is raised before anything
//!   else is sent, so the write cannot be applied late. It is never sent again.
//! - Every read includes the session key, so an emptied etcd is never reported as a store whose nodes were deleted.
//! - Every put raises the version of one *write counter*. An etcd whose counter or revision has gone back was restored from a
//!   snapshot, and this process does not use it again.
//! - Before a session begins, a `survey` of all endpoints chooses one etcd cluster. A response with another cluster id is a failure.
//! - Reads are linearizable, and never served from the watch.
//!
//! Deliberately absent: gRPC, a login by certificate name, etcd's locks and elections, and compaction, which affects all tenants.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod bounds;
mod certificate;
mod connection;
mod dispatch;
mod endpoints;
mod error;
mod fuzz;
mod gateway;
mod gauge;
mod health;
mod http;
mod inspection;
mod key;
mod lag;
mod lease;
mod message;
mod names;
mod read;
mod rewind;
mod search;
mod session;
mod shared;
mod sighting;
mod store;
mod survey;
mod translation;
mod watch;
mod watches;
mod write;

pub use certificate::Certificate;
#[doc(hidden)]
pub use fuzz::check_response;
pub use health::{Health, MemberHealth, Status};
pub use inspection::{Inspector, Review};
pub use store::Etcd;
