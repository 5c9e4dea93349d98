//! Resolves the topics of a DeleteTopics request, for all control planes. No I/O.

use std::collections::HashSet;

use kafka_protocol::error::ResponseError;
use uuid::Uuid;

use crate::catalog::Catalog;
use crate::error::ChangeError;
use crate::tiering::{self, ListInUse};

/// A topic, as a client names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicRef {
    Name(String),
    Id(Uuid),
}

/// Why a topic was not deleted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeletionError {
    #[error("This server does not host this topic-partition.")]
    UnknownName,
    #[error("This server does not host this topic ID.")]
    UnknownId,
    #[error(transparent)]
    List(#[from] ListInUse),
    #[error(transparent)]
    Change(#[from] ChangeError),
}

impl DeletionError {
    /// Kafka's error code.
    pub fn code(&self) -> ResponseError {
        match self {
            DeletionError::UnknownName => ResponseError::UnknownTopicOrPartition,
            DeletionError::UnknownId => ResponseError::UnknownTopicId,
            DeletionError::List(_) => ResponseError::InvalidRequest,
            DeletionError::Change(error) => error.code(),
        }
    }
}

/// Resolves each topic to its name and id. A topic that is being deleted, also by an earlier entry of the
/// request, counts as unknown.
pub fn validate(topics: &[TopicRef], catalog: &impl Catalog) -> Vec<Result<(String, Uuid), DeletionError>> {
    validate_each(topics, catalog).collect()
}

/// Like [`validate`], one topic at a time.
pub fn validate_each(
    topics: &[TopicRef],
    catalog: &impl Catalog,
) -> impl Iterator<Item = Result<(String, Uuid), DeletionError>> {
    let mut named = HashSet::with_capacity(topics.len());
    let resolve = move |topic: &TopicRef| {
        let (name, unknown) = match topic {
            TopicRef::Name(name) => (Some(name.clone()), DeletionError::UnknownName),
            TopicRef::Id(id) => (catalog.name_of(*id), DeletionError::UnknownId),
        };
        let found = name.and_then(|name| Some((catalog.summary(&name)?, name)));
        let found = found.filter(|(there, name)| !there.is_deleting && named.insert(name.clone()));
        let (there, name) = found.ok_or(unknown)?;
        tiering::check_list_is_unused(&name, catalog)?;
        Ok((name, there.id))
    };
    topics.iter().map(resolve)
}
