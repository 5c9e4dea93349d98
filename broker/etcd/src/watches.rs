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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const PATH: &str = "(/[ab]){1,2}";

    #[test]
    fn a_withdrawal_keeps_the_watch_of_an_earlier_read() {
        let mut watches = Watches::default();
        watches.add("/kept", Aspect::Existence);
        for path in ["/kept", "/missing"] {
            watches.add(path, Aspect::Data);
            watches.withdraw(path, Aspect::Data);
        }
        assert!(watches.fire_all().eq([changed("/kept".to_owned(), Change::Data)]));
    }

    proptest! {
        #[test]
        fn a_change_fires_the_watches_of_the_reads_that_it_outdates_once(
            reads in prop::collection::vec((PATH, select(&[Aspect::Data, Aspect::Existence, Aspect::Children])), 0..8),
            path in PATH,
            change in select(&[Change::Created, Change::Data, Change::Deleted]),
        ) {
            let mut watches = Watches::default();
            reads.iter().for_each(|(path, aspect)| watches.add(path, *aspect));
            let event_of = |(read, aspect): &(String, Aspect)| match (aspect, change) {
                (Aspect::Children, Change::Data) => None,
                (Aspect::Children, _) if read == parent(&path) => Some(changed(read.clone(), Change::Children)),
                (Aspect::Children, Change::Created) => None,
                _ => (*read == path).then(|| changed(path.clone(), change)),
            };
            let expected: Vec<_> = reads.iter().filter_map(event_of).collect();
            let fired: Vec<_> = watches.fire(&path, change).collect();
            prop_assert!(fired.iter().all(|one| expected.contains(one)) && expected.iter().all(|one| fired.contains(one)));
            prop_assert_eq!(watches.fire(&path, change).count(), 0);
            prop_assert_eq!(watches.is_empty(), expected.len() == reads.len());
        }
    }
}
