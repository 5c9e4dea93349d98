//! The identity of an idempotent or transactional producer.

/// A producer id and its epoch. A higher epoch fences the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}
