//! The subscriptions of a group's members, by topic name and by regular expression.
//!
//! Equal lists of names are kept once, so a thousand members with the same thousand topics cost the memory of one.

use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;

use super::member::{Profile, TopicNames};
use super::multiset::Multiset;
use crate::group::machine::own;
use crate::group::topics::{Topics, metadata_hash};

/// The memory of a name in a list, without its characters.
const NAME_BYTES: usize = 128;

/// The subscriptions of all members of a group.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    /// The number of members with each list of topic names.
    lists: Multiset<TopicNames>,
    /// The number of members with each regular expression.
    pub regexes: Multiset<StrBytes>,
    /// The sorted names that each regular expression matches.
    resolved: BTreeMap<StrBytes, Vec<StrBytes>>,
    /// For each topic name, the number of lists and resolved regular expressions that contain it.
    names: Multiset<StrBytes>,
    bytes: usize,
    /// The hash of `names`, with the version of the metadata that it is valid for.
    hash: Option<(u64, i64)>,
}

/// The approximate memory of a list of names.
pub(super) fn list_bytes(names: &[StrBytes]) -> usize {
    names.iter().map(|name| NAME_BYTES + name.len()).sum()
}

pub(super) fn sorted(mut names: Vec<StrBytes>) -> Vec<StrBytes> {
    names.sort_unstable();
    names.dedup();
    names
}

impl Subscriptions {
    /// The shared list for the names in a request: an equal one that is in use, or else a copy.
    pub(super) fn list_for(&self, names: &[StrBytes]) -> TopicNames {
        let names = sorted(names.to_vec());
        let copy = || Rc::new(names.iter().map(|name| own(name)).collect());
        self.lists.find(&names).cloned().unwrap_or_else(copy)
    }

    /// The number of members that subscribe to exactly these names.
    pub(super) fn members_with(&self, list: &TopicNames) -> usize {
        self.lists.count(list)
    }

    /// Counts a member's subscription, and makes it share its list.
    pub(super) fn add(&mut self, profile: &mut Profile) {
        if let Some(shared) = self.lists.find(&profile.topics) {
            profile.topics = Rc::clone(shared);
        }
        if self.lists.add(Rc::clone(&profile.topics)) {
            self.add_names(&profile.topics);
        }
        if !profile.regex.is_empty() {
            self.regexes.add(profile.regex.clone());
        }
    }

    pub(super) fn remove(&mut self, profile: &Profile) {
        if self.lists.remove(&profile.topics) {
            self.remove_names(&profile.topics);
        }
        self.regexes.remove(&profile.regex);
    }

    pub(super) fn set_resolved(&mut self, regex: StrBytes, names: Option<Vec<StrBytes>>) {
        if let Some(old) = self.resolved.remove(&regex) {
            self.remove_names(&old);
        }
        if let Some(names) = names {
            self.add_names(&names);
            self.resolved.insert(regex, names);
        }
    }

    fn add_names(&mut self, names: &[StrBytes]) {
        self.bytes += list_bytes(names);
        for name in names {
            if self.names.add(name.clone()) {
                self.hash = None;
            }
        }
    }

    fn remove_names(&mut self, names: &[StrBytes]) {
        self.bytes -= list_bytes(names);
        for name in names {
            if self.names.remove(name) {
                self.hash = None;
            }
        }
    }

    pub(super) fn resolved(&self) -> &BTreeMap<StrBytes, Vec<StrBytes>> {
        &self.resolved
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The names that any member subscribes to.
    pub(super) fn names(&self) -> &Multiset<StrBytes> {
        &self.names
    }

    fn matched_by(&self, profile: &Profile) -> &[StrBytes] {
        self.resolved.get(&profile.regex).map_or(&[], Vec::as_slice)
    }

    /// Whether a member subscribes to a topic.
    pub(super) fn includes(&self, profile: &Profile, topic: &str) -> bool {
        let has = |names: &[StrBytes]| names.binary_search_by(|name| name.as_str().cmp(topic)).is_ok();
        has(&profile.topics) || has(self.matched_by(profile))
    }

    /// The distinct names that a member subscribes to.
    pub(super) fn names_of<'a>(&'a self, profile: &'a Profile) -> impl Iterator<Item = &'a StrBytes> {
        let matched = self.matched_by(profile).iter();
        profile.topics.iter().chain(matched.filter(|name| profile.topics.binary_search(name).is_err()))
    }

    /// The hash of the subscribed topics. It is computed again only if the names or the metadata have changed.
    pub(super) fn hash(&mut self, topics: &dyn Topics) -> i64 {
        let cached = self.hash.filter(|(version, _)| *version == topics.version()).map(|(_, hash)| hash);
        let hash = cached.unwrap_or_else(|| metadata_hash(topics, self.names.keys().map(StrBytes::as_str)));
        self.hash = Some((topics.version(), hash));
        hash
    }
}
