//! The ZooKeeper ACLs of the cluster's nodes with `zookeeper.set.acl=true`. They are those of Kafka 3.2.0
//! (`ZkData.defaultAcls`), whose brokers share the nodes.

use thalweg_zookeeper::Access;

/// The paths whose child nodes hold secrets.
const PRIVATE: [&str; 3] = ["/config/users", "/config/brokers", "/delegation_token/tokens"];

/// The path of legacy ZooKeeper consumers, which write there themselves.
const OPEN: &str = "/consumers";

pub(crate) fn protected(path: &str) -> Access {
    if path == OPEN {
        Access::Everybody
    } else if PRIVATE.iter().any(|private| path.starts_with(private)) {
        Access::Creator
    } else {
        Access::CreatorAndReaders
    }
}

pub(crate) fn open(_path: &str) -> Access {
    Access::Everybody
}
