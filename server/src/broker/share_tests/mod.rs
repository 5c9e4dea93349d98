//! Share partitions in a whole standalone broker with two shards, on a simulated disk and network. The test plays the clients.

mod dead_letters;
mod durability;
mod fetch;
pub(super) mod member;
mod monitoring;
mod old_formats;
mod rig;
mod session;
mod truncation;
