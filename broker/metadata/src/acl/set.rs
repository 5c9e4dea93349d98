//! The set of all ACLs, and authorization against it, as Kafka 3.2.0's `AclAuthorizer` does it. No I/O.
//!
//! A matching DENY takes precedence over every ALLOW. Allowing Read, Write, Delete or Alter implies Describe, and allowing
//! AlterConfigs implies DescribeConfigs. A DENY implies nothing. A host may be a range of addresses (KIP-1276).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::mem::take;
use std::ops::Bound;
use std::sync::Arc;

use rpds::{HashTrieMapSync, RedBlackTreeMapSync};
use thalweg_runtime::bounds::DISPOSED_ENTRIES_MIN;
use thalweg_runtime::occupancy::Occupancy;
use thalweg_runtime::{EventLoop, InTurns, Turns, drop_off_shard};
use uuid::Uuid;

use super::binding::{
    Binding, EVERYBODY, Entry, Operation, PatternKind, Permission, Resource, ResourceKind, WILDCARD,
};
use super::cache::AllowCache;
use super::filter::{Filter, FilterIndex};
use super::range;

/// An ACL with the id by which metadata records refer to it.
type Known = (Uuid, Arc<Binding>);

/// The ACLs of one resource pattern, by the version that added them.
type Entries = RedBlackTreeMapSync<u64, Known>;

/// ACLs by resource type and pattern type, and then by name.
type Resources = BTreeMap<(ResourceKind, PatternKind), RedBlackTreeMapSync<String, Entries>>;

/// The set of all ACLs. Copies share what they have in common.
#[derive(Debug, Clone, Default)]
pub struct Acls {
    resources: Resources,
    ids: HashTrieMapSync<Uuid, (u64, Arc<Binding>)>,
    occupancy: Occupancy,
    /// The number of changes so far.
    version: u64,
}

/// After a change to many ACLs, the last reader of the old set would have to free them all.
impl Drop for Acls {
    fn drop(&mut self) {
        if self.ids.size() >= DISPOSED_ENTRIES_MIN {
            drop_off_shard((take(&mut self.resources), take(&mut self.ids)));
        }
    }
}

/// The client that is being authorized.
#[derive(Debug)]
pub struct Requester {
    /// The principal with its type, such as `User:alice`.
    pub principal: String,
    /// The address, as Java prints it.
    pub host: String,
    pub cache: AllowCache,
    /// How many operations have been denied to it.
    pub denials: std::cell::Cell<u32>,
}

impl Requester {
    pub fn new(principal: String, host: String) -> Requester {
        Requester { principal, host, cache: AllowCache::default(), denials: Default::default() }
    }
}

/// The result of authorizing an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Allowed,
    Denied,
    /// There is no ACL for the resource: the broker's configuration decides.
    NoAcl,
}

impl Acls {
    pub fn insert(&mut self, id: Uuid, binding: Binding) {
        self.remove(id);
        self.version += 1;
        let binding = Arc::new(binding);
        let Resource { kind, pattern, name } = &binding.resource;
        let names = self.resources.entry((*kind, *pattern)).or_default();
        let known = (id, Arc::clone(&binding));
        match names.get_mut(name) {
            Some(others) => others.insert_mut(self.version, known),
            None => names.insert_mut(name.clone(), Entries::from_iter([(self.version, known)])),
        }
        self.occupancy.add(binding.name_bytes());
        self.ids.insert_mut(id, (self.version, binding));
    }

    /// Removes an ACL, and returns whether it existed.
    pub fn remove(&mut self, id: Uuid) -> bool {
        let Some((added, binding)) = self.ids.get(&id).cloned() else { return false };
        self.ids.remove_mut(&id);
        self.occupancy.remove(binding.name_bytes());
        self.version += 1;
        let Resource { kind, pattern, name } = &binding.resource;
        if let Some(names) = self.resources.get_mut(&(*kind, *pattern))
            && let Some(known) = names.get_mut(name)
        {
            known.remove_mut(&added);
            if known.is_empty() {
                names.remove_mut(name);
            }
        }
        true
    }

    /// An empty set with a higher version, which invalidates the authorizations that connections have cached.
    pub(crate) fn emptied(&self) -> Acls {
        let (resources, ids, occupancy) = Default::default();
        Acls { version: self.version + 1, resources, ids, occupancy }
    }

    /// How full the set is.
    pub fn occupancy(&self) -> Occupancy {
        self.occupancy
    }

    /// The version of the set, which increases with each change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// All ACLs, grouped by resource.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Binding)> {
        let known = self.resources.values().flat_map(RedBlackTreeMapSync::values).flat_map(Entries::values);
        known.map(|(id, binding)| (*id, &**binding))
    }

    /// The ACLs of exactly this resource pattern.
    pub fn of(&self, resource: &Resource) -> impl Iterator<Item = (Uuid, &Binding)> {
        let names = self.resources.get(&(resource.kind, resource.pattern));
        let known = names.and_then(|names| names.get(&resource.name));
        known.into_iter().flat_map(Entries::values).map(|(id, binding)| (*id, &**binding))
    }

    /// Returns the `bindings` that do not exist yet, without duplicates.
    pub async fn missing(&self, event_loop: &impl EventLoop, bindings: Vec<Binding>) -> Vec<Binding> {
        let (mut resources, mut seen) =
            (HashSet::with_capacity(bindings.len()), HashSet::with_capacity(bindings.len()));
        let is_new = bindings.iter().map(|binding| {
            if resources.insert(&binding.resource) {
                seen.extend(self.of(&binding.resource).map(|(_, known)| known));
            }
            seen.insert(binding)
        });
        let mut is_new = is_new.collect_in_turns(event_loop).await.into_iter();
        bindings.into_iter().filter_in_turns(event_loop, |_| is_new.next() == Some(true)).await
    }

    /// The ACLs that each filter matches. An ACL that several filters match belongs to the first.
    pub async fn found(&self, event_loop: &impl EventLoop, filters: &[Filter]) -> Vec<Vec<(Uuid, Binding)>> {
        let (mut found, index) = (vec![Vec::new(); filters.len()], FilterIndex::new(filters));
        let mut turns = Turns::new(event_loop);
        for (id, binding) in self.iter() {
            turns.step().await;
            if let Some(first) = index.first(binding) {
                found[first].push((id, binding.clone()));
            }
        }
        found
    }

    /// Authorizes an operation on the resource with this name.
    pub fn authorize(
        &self,
        who: &Requester,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> Verdict {
        let (mut is_any, mut is_allowed) = (false, false);
        for (_, binding) in self.applicable(kind, name) {
            is_any = true;
            let entry = &binding.entry;
            if !entry.is_about(who) {
                continue;
            }
            match entry.permission {
                Permission::Deny if entry.covers(operation) => return Verdict::Denied,
                Permission::Allow => {
                    is_allowed |= entry.covers(operation) || implies(entry.operation, operation)
                }
                Permission::Deny => {}
            }
        }
        match (is_any, is_allowed) {
            (false, _) => Verdict::NoAcl,
            (true, true) => Verdict::Allowed,
            (true, false) => Verdict::Denied,
        }
    }

    /// The ACLs that apply to the resource with this name: literal, wildcard and prefixed ones.
    fn applicable<'a>(&'a self, kind: ResourceKind, name: &'a str) -> impl Iterator<Item = &'a Known> {
        let literal = self.resources.get(&(kind, PatternKind::Literal));
        let own = literal.and_then(|names| names.get(name));
        let all = literal.filter(|_| name != WILDCARD).and_then(|names| names.get(WILDCARD));
        let prefixed = self.resources.get(&(kind, PatternKind::Prefixed));
        let prefixed = prefixed.into_iter().flat_map(move |names| prefixes(names, name));
        own.into_iter().chain(all).chain(prefixed).flat_map(Entries::values)
    }

    /// Whether `who` may perform the operation on any resource of a type, which an idempotent producer needs
    /// (KIP-679). `by_default` is `allow.everyone.if.no.acl.found`.
    pub fn authorize_any(
        &self,
        who: &Requester,
        operation: Operation,
        kind: ResourceKind,
        by_default: bool,
    ) -> bool {
        let names = |pattern, permission| -> BTreeSet<&str> {
            let fits = move |(_, binding): &&Known| {
                let entry = &binding.entry;
                entry.permission == permission && entry.is_about(who) && entry.covers(operation)
            };
            let known = self.resources.get(&(kind, pattern)).into_iter().flatten();
            known
                .filter(|(_, known)| known.values().any(|one| fits(&one)))
                .map(|(name, _)| name.as_str())
                .collect()
        };
        let denied = names(PatternKind::Literal, Permission::Deny);
        if denied.contains(&WILDCARD) {
            return false;
        }
        if by_default {
            return true;
        }
        let denied_prefixes = names(PatternKind::Prefixed, Permission::Deny)
            .into_iter()
            .map(|prefix| (prefix.to_owned(), ()))
            .collect();
        let is_free = |name: &&str| prefixes(&denied_prefixes, name).next().is_none();
        let is_open = |name: &&str| *name == WILDCARD || (!denied.contains(name) && is_free(name));
        names(PatternKind::Prefixed, Permission::Allow).iter().any(is_free)
            || names(PatternKind::Literal, Permission::Allow).iter().any(is_open)
    }
}

/// The values of the keys that are prefixes of `name`.
fn prefixes<'a, T>(names: &'a RedBlackTreeMapSync<String, T>, name: &'a str) -> impl Iterator<Item = &'a T> {
    // Each step takes the last key up to a bound. If that key is not a prefix of `name`, neither is any key
    // between it and their common prefix.
    let mut up_to = Bound::Included(name);
    std::iter::from_fn(move || {
        loop {
            let (found, value) = names.range::<str, _>((Bound::Unbounded, up_to)).next_back()?;
            let common = common_bytes(found, name);
            if common == found.len() {
                up_to = Bound::Excluded(found.as_str());
                return Some(value);
            }
            up_to = Bound::Included(name.get(..common)?);
        }
    })
}

/// The length of the common prefix in bytes, at a character boundary.
fn common_bytes(one: &str, other: &str) -> usize {
    let letters = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
    letters.map(|(letter, _)| letter.len_utf8()).sum()
}

impl Entry {
    fn is_about(&self, who: &Requester) -> bool {
        (self.principal == who.principal || self.principal == EVERYBODY)
            && (self.host == who.host || self.host == WILDCARD || range::contains(&self.host, &who.host))
    }

    fn covers(&self, operation: Operation) -> bool {
        self.operation == operation || self.operation == Operation::All
    }
}

/// Whether allowing `allowed` also allows `operation`.
fn implies(allowed: Operation, operation: Operation) -> bool {
    match operation {
        Operation::Describe => {
            matches!(allowed, Operation::Read | Operation::Write | Operation::Delete | Operation::Alter)
        }
        Operation::DescribeConfigs => allowed == Operation::AlterConfigs,
        _ => false,
    }
}

#[cfg(test)]
mod tests;
