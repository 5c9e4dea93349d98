//! The session's one-shot watches, which the events of one stream fire. Pure.

use std::collections::BTreeMap;

use thalweg_node_store::{Change, Event};

use crate::key::parent;

/// What a read asks about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aspect {
    Data,
    Existence,
    Children,
}

/// For each watched path, the number of reads that have asked for the watch.
#[derive(Default)]
pub(crate) struct Watches {
    nodes: BTreeMap<String, u64>,
    folders: BTreeMap<String, u64>,
}

impl Watches {
    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.folders.is_empty()
    }

    pub(crate) fn add(&mut self, path: &str, aspect: Aspect) {
        *self.table(aspect).entry(path.to_owned()).or_default() += 1;
    }

    /// Undoes an [`add`](Self::add) whose node is missing. An earlier read's watch stays: its event may be on the way.
    pub(crate) fn withdraw(&mut self, path: &str, aspect: Aspect) {
        match self.table(aspect).get_mut(path) {
            Some(1) => drop(self.table(aspect).remove(path)),
            Some(count) => *count -= 1,
            None => {}
        }
    }

    /// Removes the watches that a change of the node fires, and returns their events.
    pub(crate) fn fire(&mut self, path: &str, change: Change) -> impl Iterator<Item = Event> + use<> {
        let as_folder = change == Change::Deleted && self.folders.remove(path).is_some();
        let own = (self.nodes.remove(path).is_some() || as_folder).then(|| changed(path.to_owned(), change));
        let folder = if change == Change::Data { None } else { self.folders.remove_entry(parent(path)) };
        own.into_iter().chain(folder.map(|(folder, _)| changed(folder, Change::Children)))
    }

    /// The events of all watches, for when changes were missed.
    pub(crate) fn fire_all(self) -> impl Iterator<Item = Event> {
        let nodes = self.nodes.into_keys().map(|path| changed(path, Change::Data));
        nodes.chain(self.folders.into_keys().map(|path| changed(path, Change::Children)))
    }

    fn table(&mut self, aspect: Aspect) -> &mut BTreeMap<String, u64> {
        if aspect == Aspect::Children { &mut self.folders } else { &mut self.nodes }
    }
}

fn changed(path: String, change: Change) -> Event {
    Event::Changed { path, change }
}
