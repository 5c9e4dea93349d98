//! Whom ZooKeeper lets do what with the cluster's nodes, if `zookeeper.set.acl` protects them: what Kafka 3.2.0 has it do
//! (`ZkData.defaultAcls`), since its brokers and ours share them.

use crate::client::Access;

/// What lies below has secrets.
const PRIVATE: [&str; 3] = ["/config/users", "/config/brokers", "/delegation_token/tokens"];

/// Of old consumers, which write there themselves.
const OPEN: &str = "/consumers";

pub(super) fn protected(path: &str) -> Access {
    if path == OPEN {
        Access::Everybody
    } else if PRIVATE.iter().any(|private| path.starts_with(private)) {
        Access::Creator
    } else {
        Access::CreatorAndReaders
    }
}

pub(super) fn open(_path: &str) -> Access {
    Access::Everybody
}
