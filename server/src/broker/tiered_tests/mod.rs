//! The rules of tiered storage, on whole brokers with a store in memory.

mod consume;
mod deletion;
mod list;
mod ownership;
mod protection;
mod read;
mod replica;
mod rig;
mod status;
mod upload;
