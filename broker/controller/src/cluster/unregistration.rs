//! Removes a broker from the record of members. Any broker does that itself, because clients send UnregisterBroker to any. The
//! active controller watches the record.

use thalweg_metadata::UnregistrationError;
use thalweg_node_store::StoreError;

use super::membership::Cluster;
use crate::members::MembersNode;
use crate::node::{self, BrokerNode, path};

impl Cluster {
    /// A stopped broker leaves the record at once. A running one gets no new replicas, and leaves the record when it stops.
    ///
    /// # Errors
    /// [`UnregistrationError`]; a connection loss is retried.
    pub(crate) async fn unregister(&self, id: i32, holds_replicas: bool) -> Result<(), UnregistrationError> {
        let failed = |error: StoreError| UnregistrationError::NotStored(error.to_string());
        let (registration_path, mut may_be_done) = (path::broker(id), false);
        loop {
            self.zk.with_retries(|zk| zk.sync()).await.map_err(failed)?;
            let found = self.zk.with_retries(|zk| zk.get(path::MEMBERS, false)).await.map_err(failed)?;
            let (data, stat) = found.ok_or(UnregistrationError::NotRegistered(id))?;
            let mut record = MembersNode::read(&data)
                .map_err(|error| UnregistrationError::NotStored(error.to_string()))?;
            match self.zk.with_retries(|zk| zk.get(&registration_path, false)).await.map_err(failed)? {
                Some(_) if holds_replicas => return Err(UnregistrationError::InUse(id)),
                Some((data, running)) => {
                    record.brokers.entry(id).or_default().unregistered_epoch = Some(running.czxid);
                    let registration = node::read::<BrokerNode>(&registration_path, &data);
                    record.retired.extend(registration.map(|registration| (id, registration.timestamp)));
                }
                None if record.brokers.remove(&id).is_some() => {}
                None if may_be_done => return Ok(()),
                None => return Err(UnregistrationError::NotRegistered(id)),
            }
            record.note_shrinking();
            match self.zk.set(path::MEMBERS, &node::write(&record), stat.version).await {
                Ok(_) => return Ok(()),
                Err(StoreError::BadVersion | StoreError::NoNode) => {}
                Err(StoreError::ConnectionLoss | StoreError::SessionExpired) => may_be_done = true,
                Err(error) => return Err(failed(error)),
            }
        }
    }
}
