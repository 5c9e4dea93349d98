//! How nodes are stored as keys and values; see `docs/format.md`. Pure.
//!
//! A node's key has a second slash before its name: `/brokers/ids/1` is `PREFIX/brokers/ids//1`. So a node's children are one
//! range, without their descendants. The client's own keys have no double slash.

use thalweg_node_store::Stat;

use crate::message::{KeyValue, Span};

/// The node that always exists, and has no key.
pub(crate) const ROOT: &str = "/";

/// The keys below a prefix.
#[derive(Clone, Copy)]
pub(crate) struct Keys<'a>(pub &'a str);

impl Keys<'_> {
    pub(crate) fn all(self) -> Span {
        Span::below(self.0)
    }

    pub(crate) fn node(self, path: &str) -> String {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        format!("{}{parent}//{name}", self.0)
    }

    pub(crate) fn children(self, path: &str) -> Span {
        Span::below(&format!("{}{}/", self.0, path.trim_end_matches('/')))
    }

    /// The path of the node that has this key.
    pub(crate) fn path(self, key: &[u8]) -> Option<String> {
        let (parent, name) = std::str::from_utf8(key).ok()?.strip_prefix(self.0)?.split_once("//")?;
        is_name(name).then(|| format!("{parent}/{name}"))
    }

    pub(crate) fn session(self, lease: i64) -> String {
        format!("{}/@sessions/{lease:x}", self.0)
    }

    /// The key whose version is the number of the folder's next sequential node.
    pub(crate) fn sequence(self, folder: &str) -> String {
        format!("{}/@sequences{folder}", self.0)
    }

    /// The key whose version counts the transactions with a put.
    pub(crate) fn write_counter(self) -> String {
        format!("{}/@writes", self.0)
    }
}

/// Whether ZooKeeper too would accept this name of a node, so that the metadata can move there.
pub(crate) fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(|c: char| c == '/' || c.is_control())
}

pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty()).unwrap_or(ROOT)
}

/// A node's value: its data, after a line `@CREATED_MS` if it has a creation time or begins with `@`.
pub(crate) fn encode_value(data: &[u8], created_ms: i64) -> Vec<u8> {
    match created_ms != 0 || data.starts_with(b"@") {
        true => [format!("@{created_ms}\n").as_bytes(), data].concat(),
        false => data.to_vec(),
    }
}

/// A node's data and stat.
pub(crate) fn decode_node(mut stored: KeyValue) -> (Vec<u8>, Stat) {
    let line = stored.value.strip_prefix(b"@").and_then(|rest| {
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        Some((std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?, end + 2))
    });
    let (created_ms, line_bytes) = line.unwrap_or_default();
    stored.value.drain(..line_bytes);
    let stat = Stat {
        czxid: stored.create_revision,
        mzxid: stored.mod_revision,
        created_ms,
        // A node's versions begin at 0, and a key's at 1.
        version: stored.version.wrapping_sub(1) as i32,
        child_changes: 0,
        owner: stored.lease,
    };
    (stored.value, stat)
}
