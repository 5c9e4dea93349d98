//! The client's active watches. A server drops them with the connection, so they are set again on the next one.

use std::collections::BTreeSet;

use thalweg_node_store::Change;

use super::jute::Writer;
use super::request::rooted;

/// The most bytes of paths in one SetWatches request, because the server limits the size of requests.
const PATHS_BYTES: usize = 128 << 10;

/// The kind of watch that a read requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watched {
    /// Data changes and the deletion of an existing node.
    Data,
    /// As `Data`, or the creation of a node that does not exist.
    Existence,
    Children,
}

/// The client's active watches. Paths are without the chroot.
#[derive(Default)]
pub(super) struct Watches {
    data: BTreeSet<String>,
    missing: BTreeSet<String>,
    children: BTreeSet<String>,
}

impl Watches {
    /// Registers the watch of a read that has completed.
    pub(super) fn add(&mut self, watched: Watched, path: String, exists: bool) {
        match (watched, exists) {
            (Watched::Data | Watched::Existence, true) => self.data.insert(path),
            (Watched::Children, true) => self.children.insert(path),
            (Watched::Existence, false) => self.missing.insert(path),
            (Watched::Data | Watched::Children, false) => false,
        };
    }

    /// Removes the watches that an event has fired, because a watch fires only once.
    pub(super) fn fired(&mut self, path: &str, change: Change) {
        match change {
            Change::Created | Change::Data => {
                self.data.remove(path);
                self.missing.remove(path);
            }
            Change::Children => drop(self.children.remove(path)),
            Change::Deleted => {
                self.data.remove(path);
                self.missing.remove(path);
                self.children.remove(path);
            }
        }
    }

    /// The bodies of the SetWatches requests that restore all watches. The server reports at once what has changed since `zxid`.
    pub(super) fn requests(&self, zxid: i64, chroot: &str) -> Vec<Vec<u8>> {
        let kinds = [&self.data, &self.missing, &self.children];
        let all =
            kinds.iter().enumerate().flat_map(|(kind, paths)| paths.iter().map(move |path| (kind, path)));
        let mut requests: Vec<[Vec<String>; 3]> = Vec::new();
        let mut bytes = PATHS_BYTES;
        for (kind, path) in all {
            if bytes >= PATHS_BYTES {
                requests.push(Default::default());
                bytes = 0;
            }
            bytes += path.len();
            if let Some(request) = requests.last_mut() {
                request[kind].push(rooted(chroot, path));
            }
        }
        requests.iter().map(|request| encode(zxid, request)).collect()
    }
}

fn encode(zxid: i64, request: &[Vec<String>; 3]) -> Vec<u8> {
    let mut to = Writer::default();
    to.long(zxid);
    for paths in request {
        to.int(i32::try_from(paths.len()).unwrap_or(i32::MAX));
        for path in paths {
            to.text(path);
        }
    }
    to.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_is_set_again_until_it_has_fired() {
        let mut watches = Watches::default();
        assert!(watches.requests(1, "").is_empty());
        watches.add(Watched::Existence, "/a".to_owned(), false);
        watches.add(Watched::Data, "/a".to_owned(), false);
        watches.add(Watched::Children, "/b".to_owned(), true);
        assert_eq!(watches.requests(1, "/k").len(), 1);
        watches.fired("/a", Change::Created);
        watches.fired("/b", Change::Children);
        assert!(watches.requests(1, "").is_empty());
    }

    #[test]
    fn many_watches_take_several_requests() {
        let mut watches = Watches::default();
        (0..3000).for_each(|n| watches.add(Watched::Data, format!("/{n:0100}"), true));
        let requests = watches.requests(1, "");
        assert_eq!(requests.len(), 3);
        assert!(requests.iter().all(|body| body.len() < 2 * PATHS_BYTES));
    }
}
