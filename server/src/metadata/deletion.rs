//! Which topics a DeleteTopics request means, in both modes. Pure.

use std::collections::HashSet;

use uuid::Uuid;

use super::catalog::Catalog;
use super::controller::{DeletionError, TopicRef};

/// Name and id of each topic. One that is being deleted is unknown, also if an earlier entry of the request names it.
pub fn validate(topics: &[TopicRef], catalog: &impl Catalog) -> Vec<Result<(String, Uuid), DeletionError>> {
    let mut named = HashSet::new();
    let resolve = |topic: &TopicRef| {
        let (name, unknown) = match topic {
            TopicRef::Name(name) => (Some(name.clone()), DeletionError::UnknownName),
            TopicRef::Id(id) => (catalog.name_of(*id), DeletionError::UnknownId),
        };
        let found = name.and_then(|name| Some((catalog.summary(&name)?, name)));
        let found = found.filter(|(there, name)| !there.is_deleting && named.insert(name.clone()));
        found.map(|(there, name)| (name, there.id)).ok_or(unknown)
    };
    topics.iter().map(resolve).collect()
}
