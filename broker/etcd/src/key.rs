//! How nodes are stored as keys and values; see `docs/internals/format.md`. Pure.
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

    /// The ACLs, without the nodes of their resource types, and the users.
    pub(crate) fn secrets(self) -> [Span; 3] {
        let grandchildren = |folder| {
            let folder = format!("{}{folder}", self.0);
            Span { key: format!("{folder}/0").into(), ..Span::below(&folder) }
        };
        [
            grandchildren("/kafka-acl"),
            grandchildren("/kafka-acl-extended/prefixed"),
            self.children("/config/users"),
        ]
    }

    pub(crate) fn sessions(self) -> Span {
        Span::below(&format!("{}/@sessions", self.0))
    }

    /// The key whose version is the number of the folder's next sequential node.
    pub(crate) fn sequence(self, folder: &str) -> String {
        format!("{}/@sequences{folder}", self.0)
    }

    /// The key whose version counts the transactions with a put. Its value is a [stamp](crate::sighting::stamp).
    pub(crate) fn write_counter(self) -> String {
        format!("{}/@writes", self.0)
    }
}

/// Whether a node can have this name. ZooKeeper refuses these too.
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KEYS: Keys<'_> = Keys("/p");
    /// With the characters on both sides of the slash.
    const PATH: &str = "(/(a|a0|a[.]|0|@writes)){1,3}";

    fn contains(span: Span, key: &str) -> bool {
        (span.key..span.end.unwrap()).contains(&key.as_bytes().to_vec())
    }

    #[test]
    fn the_stored_format_stays() {
        assert_eq!([KEYS.node("/a"), KEYS.node("/a/b/c")], ["/p//a", "/p/a/b//c"]);
        assert_eq!([encode_value(b"{}", 0), encode_value(b"{}", 7)], [&b"{}"[..], b"@7\n{}"]);
        let own = [KEYS.session(255), KEYS.sequence("/a"), KEYS.write_counter()];
        assert_eq!(own, ["/p/@sessions/ff", "/p/@sequences/a", "/p/@writes"]);
        assert_eq!(own.map(|key| KEYS.path(key.as_bytes())), [None, None, None]);
    }

    proptest! {
        #[test]
        fn a_key_is_among_the_children_of_its_parent_only(path in PATH, other in PATH) {
            let key = KEYS.node(&path);
            for folder in [ROOT, &path, parent(&path), parent(parent(&path)), &other] {
                prop_assert_eq!(contains(KEYS.children(folder), &key), folder == parent(&path));
            }
            prop_assert!(contains(KEYS.all(), &key) && !contains(KEYS.all(), &Keys("/p0").node(&path)));
            prop_assert_eq!(KEYS.path(key.as_bytes()), Some(path));
        }

        #[test]
        fn data_is_never_taken_for_a_creation_time(data in "@?1?\n?[@1\nx]{0,4}", created_ms in -1..2_i64) {
            let value = encode_value(data.as_bytes(), created_ms);
            let (found, stat) = decode_node(KeyValue { value, ..KeyValue::default() });
            prop_assert_eq!((found, stat.created_ms), (data.into_bytes(), created_ms));
        }
    }
}
