//! What one response tells about a member: its etcd cluster, and whether that has the original data. Pure.

use std::net::SocketAddr;

use crate::message::Range;

/// What an etcd has below the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Content {
    Nothing,
    /// Data that was last written in another etcd cluster, and so comes from a snapshot.
    Copy,
    Original,
}

/// A member's response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting {
    pub address: SocketAddr,
    pub etcd_id: u64,
    pub member_id: u64,
    pub content: Content,
}

impl Sighting {
    /// `counter` is the write counter, whose value is the id of the etcd cluster that has last raised it. 0.3.0 leaves it empty.
    pub(crate) fn of(address: SocketAddr, counter: &Range) -> Sighting {
        let (etcd_id, member_id) = (counter.header.cluster_id, counter.header.member_id);
        let content = match counter.kvs.first() {
            None => Content::Nothing,
            Some(key) if key.value.is_empty() || key.value == stamp(etcd_id) => Content::Original,
            Some(_) => Content::Copy,
        };
        Sighting { address, etcd_id, member_id, content }
    }
}

/// The write counter's value in this etcd cluster.
pub(crate) fn stamp(etcd_id: u64) -> Vec<u8> {
    format!("{etcd_id:x}").into_bytes()
}
