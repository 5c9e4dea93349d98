//! ZooKeeper's data tree, for simulations: nodes with versions, owners and sequence numbers, and atomic multis. It is pure; watches
//! are in [`super::simulated`].

use std::collections::BTreeMap;

use thalweg_node_store::{Change, CreateMode, Created, MultiFailure, Op, OpReply, Stat, StoreError};

#[derive(Clone, Debug)]
struct Node {
    data: Vec<u8>,
    stat: Stat,
    /// How many children were ever created, which is the sequence number of the next sequential child.
    created: u32,
}

/// An in-memory ZooKeeper data tree.
#[derive(Clone, Debug)]
pub struct Tree {
    nodes: BTreeMap<String, Node>,
    pub zxid: i64,
    /// The current time by the server's clock.
    pub now_ms: i64,
    /// The changes that have not been taken yet.
    pub changes: Vec<(String, Change)>,
}

impl Default for Tree {
    fn default() -> Tree {
        let root = Node { data: Vec::new(), stat: Stat::default(), created: 0 };
        Tree { nodes: BTreeMap::from([("/".to_owned(), root)]), zxid: 0, now_ms: 0, changes: Vec::new() }
    }
}

fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) | None => "/",
        Some((parent, _)) => parent,
    }
}

impl Tree {
    pub fn get(&self, path: &str) -> Option<(&[u8], Stat)> {
        self.nodes.get(path).map(|node| (&node.data[..], node.stat))
    }

    pub fn children(&self, path: &str) -> Vec<String> {
        let prefix = if path == "/" { "/".to_owned() } else { format!("{path}/") };
        let below = self.nodes.range(prefix.clone()..).map_while(|(path, _)| path.strip_prefix(&prefix));
        below.filter(|name| !name.is_empty() && !name.contains('/')).map(str::to_owned).collect()
    }

    /// Applies the writes of `session` atomically.
    pub fn multi(&mut self, session: i64, ops: &[Op]) -> Result<Vec<OpReply>, MultiFailure> {
        let before = self.clone();
        self.zxid += 1;
        let mut replies = Vec::new();
        for (at, op) in ops.iter().enumerate() {
            match self.write(session, op) {
                Ok(reply) => replies.push(reply),
                Err(error) => {
                    *self = Tree { zxid: self.zxid, ..before };
                    return Err(MultiFailure { at: Some(at), error });
                }
            }
        }
        Ok(replies)
    }

    fn write(&mut self, session: i64, op: &Op) -> Result<OpReply, StoreError> {
        match op {
            Op::Create { path, data, mode } => self.create(session, path, data, *mode),
            Op::Set { path, data, version } => {
                let zxid = self.zxid;
                let node = self.versioned(path, *version)?;
                node.data.clone_from(data);
                node.stat = Stat { mzxid: zxid, version: node.stat.version + 1, ..node.stat };
                let stat = node.stat;
                self.changes.push((path.clone(), Change::Data));
                Ok(OpReply::Set(stat))
            }
            Op::Delete { path, version } => {
                self.versioned(path, *version)?;
                if !self.children(path).is_empty() {
                    return Err(StoreError::NotEmpty);
                }
                self.remove(path);
                Ok(OpReply::Done)
            }
            Op::Check { path, version } => self.versioned(path, *version).map(|_| OpReply::Done),
        }
    }

    fn create(
        &mut self,
        session: i64,
        path: &str,
        data: &[u8],
        mode: CreateMode,
    ) -> Result<OpReply, StoreError> {
        let above = self.nodes.get_mut(parent(path)).ok_or(StoreError::NoNode)?;
        if above.stat.owner != 0 {
            return Err(StoreError::Other(-108));
        }
        let number = above.created;
        let path = if mode == CreateMode::PersistentSequential {
            format!("{path}{number:010}")
        } else {
            path.to_owned()
        };
        if self.nodes.contains_key(&path) {
            return Err(StoreError::NodeExists);
        }
        if let Some(above) = self.nodes.get_mut(parent(&path)) {
            above.created += 1;
            above.stat.child_changes += 1;
        }
        let owner = if mode == CreateMode::Ephemeral { session } else { 0 };
        let stat =
            Stat { czxid: self.zxid, mzxid: self.zxid, created_ms: self.now_ms, owner, ..Stat::default() };
        self.nodes.insert(path.clone(), Node { data: data.to_vec(), stat, created: 0 });
        self.changes.push((path.clone(), Change::Created));
        self.changes.push((parent(&path).to_owned(), Change::Children));
        Ok(OpReply::Created(Created { path }))
    }

    fn versioned(&mut self, path: &str, version: i32) -> Result<&mut Node, StoreError> {
        let node = self.nodes.get_mut(path).ok_or(StoreError::NoNode)?;
        if version != -1 && version != node.stat.version { Err(StoreError::BadVersion) } else { Ok(node) }
    }

    fn remove(&mut self, path: &str) {
        self.nodes.remove(path);
        if let Some(above) = self.nodes.get_mut(parent(path)) {
            above.stat.child_changes += 1;
        }
        self.changes.push((path.to_owned(), Change::Deleted));
        self.changes.push((parent(path).to_owned(), Change::Children));
    }

    /// Deletes the ephemeral nodes of a session that has ended.
    pub fn end_session(&mut self, session: i64) {
        self.zxid += 1;
        let own = self.nodes.iter().filter(|(_, node)| node.stat.owner == session);
        let own: Vec<String> = own.map(|(path, _)| path.clone()).collect();
        own.iter().for_each(|path| self.remove(path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_multi_is_atomic() {
        let mut tree = Tree::default();
        tree.multi(7, &[Op::create("/a", "1"), Op::ephemeral("/a/e", "")]).unwrap();
        let failed = tree.multi(7, &[Op::set("/a", "2", 0), Op::check("/a", 0), Op::create("/b", "")]);
        assert_eq!(failed, Err(MultiFailure { at: Some(1), error: StoreError::BadVersion }));
        assert_eq!((tree.get("/a").unwrap().0, tree.children("/")), (&b"1"[..], vec!["a".to_owned()]));
        assert_eq!(tree.multi(7, &[Op::delete("/a")]).unwrap_err().error, StoreError::NotEmpty);
        tree.changes.clear();
        tree.end_session(7);
        assert_eq!(tree.changes, [("/a/e".to_owned(), Change::Deleted), ("/a".to_owned(), Change::Children)]);
        assert!(tree.children("/a").is_empty());
        let sequential =
            Op::Create { path: "/a/n_".into(), data: vec![], mode: CreateMode::PersistentSequential };
        tree.multi(7, &[sequential.clone(), sequential]).unwrap();
        assert_eq!(tree.children("/a"), ["n_0000000001", "n_0000000002"]);
    }
}
