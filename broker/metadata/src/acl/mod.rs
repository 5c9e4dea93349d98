//! ACLs: their types, filters, metadata records and authorization. No I/O.

mod binding;
mod cache;
mod filter;
mod range;
pub(crate) mod record;
mod set;

pub use binding::{Binding, CLUSTER, Entry, Operation, PatternKind, Permission, Resource, ResourceKind};
pub use filter::{Filter, PatternFilter, any_or};
pub use range::is_range;
pub use record::{entry as acl_entry, removal as acl_removal};
pub use set::{Acls, Requester, Verdict};
