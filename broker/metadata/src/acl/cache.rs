//! What a client was allowed before: that is decided once, until the ACLs change.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use thalweg_runtime::bounds::USUAL_NAME_BYTES_MAX;

use super::binding::{Operation, ResourceKind};
use crate::bounds::REMEMBERED_NAMES_MAX;

/// One connection's, up to [`REMEMBERED_NAMES_MAX`] names for each right.
#[derive(Debug, Default)]
pub struct Memory(RefCell<Rights>);

#[derive(Debug, Default)]
struct Rights {
    /// Of the ACLs that decided.
    version: u64,
    names: HashMap<(Operation, ResourceKind), HashSet<Box<str>>>,
}

impl Memory {
    /// Whether the ACLs of this version allow it; if that is not known, `decide` says so.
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
            if names.len() < REMEMBERED_NAMES_MAX {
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
    fn what_is_allowed_is_decided_once_until_the_acls_change() {
        let memory = Memory::default();
        let asked = |version, name: &str, answer| {
            let mut is_asked = false;
            let decide = || {
                is_asked = true;
                answer
            };
            let right = (Operation::Read, ResourceKind::Topic);
            assert_eq!(memory.allows(version, right, name, decide), answer || !is_asked);
            is_asked
        };
        assert!(asked(1, "a", true) && !asked(1, "a", false) && asked(1, "b", false) && asked(1, "b", true));
        assert!(asked(2, "a", false), "the right is gone");
        (0..2 * REMEMBERED_NAMES_MAX).for_each(|name| assert!(asked(2, &name.to_string(), true)));
        assert!(!asked(2, "0", true) && asked(2, &REMEMBERED_NAMES_MAX.to_string(), true));
    }

    #[test]
    fn a_long_name_is_not_remembered() {
        let (memory, name) = (Memory::default(), "x".repeat(USUAL_NAME_BYTES_MAX + 1));
        let allows = |decision| memory.allows(0, (Operation::Read, ResourceKind::Group), &name, || decision);
        assert!(allows(true) && !allows(false));
    }
}
