//! What clients may do: ACLs, as Kafka's authorizers have them.
//!
//! ```text
//! security: who -> Access -> Acls of the metadata image -> a handler goes on, or says which right is missing
//! ```
//! Invariants: without `authorizer.class.name` nothing is looked up and everybody may do everything; what decides ([`Acls`]) is pure;
//! which right a request needs is said where the request is answered.

mod access;
mod refusal;

pub use access::{Access, Authorizer};
pub use thalweg_metadata::acl::{
    Acls, Binding, CLUSTER, Entry, Filter, Operation, PatternFilter, PatternKind, Permission, Resource,
    ResourceKind, Who, any_or,
};
