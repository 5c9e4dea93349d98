//! Caches a connection's successful authorizations until the ACLs change.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use thalweg_runtime::bounds::USUAL_NAME_BYTES_MAX;

use super::binding::{Operation, ResourceKind};
use crate::bounds::CACHED_NAMES_MAX;

/// The cache of one connection: up to [`CACHED_NAMES_MAX`] names for each operation and resource type.
#[derive(Debug, Default)]
pub struct AllowCache(RefCell<Rights>);

#[derive(Debug, Default)]
struct Rights {
    /// The version of the ACLs that the entries are based on.
    version: u64,
    names: HashMap<(Operation, ResourceKind), HashSet<Box<str>>>,
}

impl AllowCache {
    /// Whether the ACLs of this version allow the operation. Calls `decide` on a cache miss.
    pub fn allows(
        &self,
        version: u64,
        right: (Operation, ResourceKind),
        name: &str,
        decide: impl FnOnce() -> bool,
    ) -> bool {
        let mut rights = self.0.borrow_mut();
        if rights.version != version {
            *rights = Rights { version, ..Rights::default() };
        }
        if rights.names.get(&right).is_some_and(|names| names.contains(name)) {
            return true;
        }
        let is_allowed = decide();
        if is_allowed && name.len() <= USUAL_NAME_BYTES_MAX {
            let names = rights.names.entry(right).or_default();
            if names.len() < CACHED_NAMES_MAX {
                names.insert(name.into());
            }
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allowed_operation_is_cached_until_the_acls_change() {
        let cache = AllowCache::default();
        let misses = |version, name: &str, is_allowed| {
            let mut is_miss = false;
            let decide = || {
                is_miss = true;
                is_allowed
            };
            let right = (Operation::Read, ResourceKind::Topic);
            assert_eq!(cache.allows(version, right, name, decide), is_allowed || !is_miss);
            is_miss
        };
        assert!(
            misses(1, "a", true) && !misses(1, "a", false) && misses(1, "b", false) && misses(1, "b", true)
        );
        assert!(misses(2, "a", false), "the right is gone");
        (0..2 * CACHED_NAMES_MAX).for_each(|name| assert!(misses(2, &name.to_string(), true)));
        assert!(!misses(2, "0", true) && misses(2, &CACHED_NAMES_MAX.to_string(), true));
    }

    #[test]
    fn a_long_name_is_not_cached() {
        let (cache, name) = (AllowCache::default(), "x".repeat(USUAL_NAME_BYTES_MAX + 1));
        let allows = |decision| cache.allows(0, (Operation::Read, ResourceKind::Group), &name, || decision);
        assert!(allows(true) && !allows(false));
    }
}
