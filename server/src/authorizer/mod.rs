//! Authorization with Kafka's ACL model.
//!
//! ```text
//! principal -> Access -> Acls of the metadata image -> the handler continues, or returns an authorization error
//! ```
//! Invariants: without `authorizer.class.name` there are no lookups and everything is allowed, except reading the delegation
//! tokens of others. The decision ([`Acls`]) is a pure function. Each handler states the permissions that its request needs.

mod access;
mod refusal;

pub(crate) use access::{Access, Authorizer};
pub(crate) use thalweg_metadata::acl::{
    Binding, CLUSTER, Entry, Filter, Operation, PatternFilter, PatternKind, Permission, Requester, Resource,
    ResourceKind, any_or,
};
