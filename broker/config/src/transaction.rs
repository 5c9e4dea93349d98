//! Settings of transactions and of `__transaction_state`.

use std::time::Duration;

use crate::keys::value::InvalidValue;
use crate::reader::Reader;

/// The settings of the transaction coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`.
    pub timeout_max_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration: Duration,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval: Duration,
    /// `transaction.state.log.num.partitions`.
    pub topic_partitions: i32,
    /// `transaction.state.log.segment.bytes`.
    pub topic_segment_bytes: i32,
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<TransactionConfig, InvalidValue> {
    let millis = |name| reader.unsigned(name).map(Duration::from_millis);
    Ok(TransactionConfig {
        timeout_max_ms: reader.int("transaction.max.timeout.ms")?,
        id_expiration: millis("transactional.id.expiration.ms")?,
        abort_interval: millis("transaction.abort.timed.out.transaction.cleanup.interval.ms")?,
        expiry_interval: millis("transaction.remove.expired.transaction.cleanup.interval.ms")?,
        topic_partitions: reader.int("transaction.state.log.num.partitions")?,
        topic_segment_bytes: reader.int("transaction.state.log.segment.bytes")?,
    })
}
