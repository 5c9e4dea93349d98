//! The simulated directory tree: the one that the process sees, the one on stable storage, and the unsynced
//! operations between them.
//!
//! A directory operation is durable only after a sync of its directory; syncing the file or the directory's
//! parent is not enough. At a power loss, each directory keeps a prefix or any subset of its pending
//! operations, applied in order. Of the operations on one name it always keeps a prefix, so that a file whose
//! rename was lost still has its old name. A rename is atomic. A directory's own name is in its parent, so if
//! its creation is lost, so are all its contents.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;

use super::prng::Prng;

pub(super) type InodeId = u64;
pub(super) type DirId = u64;

const ROOT: DirId = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Node {
    File(InodeId),
    Dir(DirId),
    /// A symbolic link: the index of its target.
    Symlink(usize),
}

/// Links that one lookup follows, as in Linux.
const SYMLINKS_FOLLOWED_MAX: usize = 40;

type Tree = BTreeMap<DirId, BTreeMap<String, Node>>;

/// A name in a directory: the directory, then the name.
type Place = (DirId, String);

#[derive(Clone, Debug)]
enum Change {
    Link { at: Place, node: Node },
    Unlink { at: Place, node: Node },
    Rename { from: Place, to: Place, node: Node },
}

#[derive(Clone, Debug, Default)]
pub(super) struct Namespace {
    live: Tree,
    stable: Tree,
    pending: Vec<(u64, Change)>,
    next_seq: u64,
    last_dir: DirId,
    targets: Vec<PathBuf>,
    /// The files that have ever lost a name. Only their links have to be counted to know whether one is left.
    displaced: BTreeSet<InodeId>,
}

fn fail<T>(errno: Errno) -> io::Result<T> {
    Err(errno.into())
}

impl Namespace {
    fn get(&self, at: &Place) -> Option<Node> {
        self.live.get(&at.0)?.get(&at.1).copied()
    }

    fn names(path: &Path) -> io::Result<Vec<&str>> {
        let mut names = Vec::new();
        for part in path.components() {
            match part {
                Component::Normal(name) => names.push(name.to_str().ok_or(Errno::EILSEQ)?),
                Component::RootDir | Component::CurDir => (),
                Component::ParentDir => names.push(".."),
                Component::Prefix(_) => return fail(Errno::EINVAL),
            }
        }
        Ok(names)
    }

    /// Resolves `names` from the last of `dirs`, which lists the directories from the root down. Afterwards
    /// `dirs` ends with the directory that was found, or with the one that contains the file.
    fn descend(&self, dirs: &mut Vec<DirId>, names: &[&str], followed: &mut usize) -> io::Result<Node> {
        let current = |dirs: &[DirId]| dirs.last().copied().unwrap_or(ROOT);
        let mut node = Node::Dir(current(dirs));
        for name in names {
            let Node::Dir(dir) = node else { return fail(Errno::ENOTDIR) };
            if matches!(*name, "/" | "." | "..") {
                dirs.truncate(if *name == "/" { 0 } else { dirs.len().saturating_sub(name.len() - 1) });
                node = Node::Dir(current(dirs));
                continue;
            }
            let Some(next) = self.get(&(dir, (*name).to_owned())) else { return fail(Errno::ENOENT) };
            node = next;
            match next {
                Node::File(_) => (),
                Node::Dir(child) => dirs.push(child),
                Node::Symlink(_) if *followed == SYMLINKS_FOLLOWED_MAX => return fail(Errno::ELOOP),
                Node::Symlink(link) => {
                    *followed += 1;
                    let target: Vec<&str> = self.targets[link].iter().filter_map(OsStr::to_str).collect();
                    node = self.descend(dirs, &target, followed)?;
                }
            }
        }
        Ok(node)
    }

    /// The file or directory at `path` after following symbolic links, and the directories that lead to it.
    pub(super) fn resolve(&self, path: &Path) -> io::Result<(Node, Vec<DirId>)> {
        let mut dirs = Vec::new();
        Ok((self.descend(&mut dirs, &Namespace::names(path)?, &mut 0)?, dirs))
    }

    /// Looks up a path, following symbolic links.
    pub(super) fn lookup(&self, path: &Path) -> io::Result<Node> {
        self.resolve(path).map(|(node, _)| node)
    }

    /// Looks up a path without following a symbolic link in the last component.
    pub(super) fn entry(&self, path: &Path) -> io::Result<Node> {
        if path.parent().is_none() {
            return Ok(Node::Dir(ROOT));
        }
        self.get(&self.place(path)?).ok_or_else(|| Errno::ENOENT.into())
    }

    pub(super) fn target(&self, link: usize) -> &Path {
        &self.targets[link]
    }

    pub(super) fn read_link(&self, path: &Path) -> Option<PathBuf> {
        let Node::Symlink(link) = self.entry(path).ok()? else { return None };
        Some(self.targets[link].clone())
    }

    pub(super) fn lookup_dir(&self, path: &Path) -> io::Result<DirId> {
        match self.lookup(path)? {
            Node::Dir(dir) => Ok(dir),
            _ => fail(Errno::ENOTDIR),
        }
    }

    pub(super) fn lookup_file(&self, path: &Path) -> io::Result<InodeId> {
        match self.lookup(path)? {
            Node::File(inode) => Ok(inode),
            _ => fail(Errno::EISDIR),
        }
    }

    /// The parent directory and the name of `path`. Only the directory has to exist.
    fn place(&self, path: &Path) -> io::Result<Place> {
        let names = Namespace::names(path)?;
        let Some((last, parents)) = names.split_last() else { return fail(Errno::EBUSY) };
        match self.descend(&mut Vec::new(), parents, &mut 0)? {
            Node::Dir(dir) => Ok((dir, (*last).to_owned())),
            _ => fail(Errno::ENOTDIR),
        }
    }

    fn record(&mut self, change: Change) {
        let displaced = change.places().map(|place| self.get(place).and_then(Node::inode));
        self.displaced.extend(displaced.into_iter().flatten());
        change.apply(&mut self.live);
        self.pending.push((self.next_seq, change));
        self.next_seq += 1;
    }

    pub(super) fn symlink(&mut self, target: &Path, path: &Path) -> io::Result<()> {
        self.targets.push(target.to_path_buf());
        self.add(path, Node::Symlink(self.targets.len() - 1))
    }

    /// Adds a name that does not exist yet.
    pub(super) fn add(&mut self, path: &Path, node: Node) -> io::Result<()> {
        let at = self.place(path)?;
        if self.get(&at).is_some() {
            return fail(Errno::EEXIST);
        }
        self.record(Change::Link { at, node });
        Ok(())
    }

    /// Atomically points a name to another file. Returns the file that it replaced.
    pub(super) fn replace(&mut self, path: &Path, inode: InodeId) -> io::Result<Option<InodeId>> {
        let at = self.place(path)?;
        let replaced = self.get(&at).and_then(Node::inode);
        self.record(Change::Link { at, node: Node::File(inode) });
        Ok(replaced)
    }

    pub(super) fn make_dir(&mut self, path: &Path) -> io::Result<()> {
        let at = self.place(path).or_else(|error| match error.raw_os_error() {
            Some(busy) if busy == Errno::EBUSY as i32 => fail(Errno::EEXIST),
            _ => Err(error),
        })?;
        if self.get(&at).is_some() {
            return fail(Errno::EEXIST);
        }
        self.last_dir += 1;
        self.record(Change::Link { at, node: Node::Dir(self.last_dir) });
        Ok(())
    }

    /// Removes a symbolic link or a file's name. Returns the inode, if it was a file.
    pub(super) fn unlink(&mut self, path: &Path) -> io::Result<Option<InodeId>> {
        let at = self.place(path)?;
        match self.get(&at) {
            None => fail(Errno::ENOENT),
            Some(Node::Dir(_)) => fail(Errno::EISDIR),
            Some(node) => {
                self.record(Change::Unlink { at, node });
                Ok(node.inode())
            }
        }
    }

    pub(super) fn remove_dir(&mut self, path: &Path) -> io::Result<()> {
        let at = self.place(path)?;
        match self.get(&at) {
            None => fail(Errno::ENOENT),
            Some(Node::File(_) | Node::Symlink(_)) => fail(Errno::ENOTDIR),
            Some(Node::Dir(dir)) if !self.is_empty(dir) => fail(Errno::ENOTEMPTY),
            Some(node @ Node::Dir(_)) => {
                self.record(Change::Unlink { at, node });
                Ok(())
            }
        }
    }

    fn is_empty(&self, dir: DirId) -> bool {
        self.live.get(&dir).is_none_or(BTreeMap::is_empty)
    }

    /// Renames as rename(2). Returns the file that was replaced.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<Option<InodeId>> {
        let (source, target) = (self.place(from)?, self.place(to)?);
        let Some(node) = self.get(&source) else { return fail(Errno::ENOENT) };
        let replaced = self.get(&target);
        match (node, replaced) {
            _ if replaced == Some(node) => return Ok(None),
            (Node::Dir(_), _) if to.starts_with(from) => return fail(Errno::EINVAL),
            (Node::Dir(_), Some(Node::File(_) | Node::Symlink(_))) => return fail(Errno::ENOTDIR),
            (Node::Dir(_), Some(Node::Dir(dir))) if !self.is_empty(dir) => return fail(Errno::ENOTEMPTY),
            (Node::File(_) | Node::Symlink(_), Some(Node::Dir(_))) => return fail(Errno::EISDIR),
            _ => (),
        }
        self.record(Change::Rename { from: source, to: target, node });
        Ok(replaced.and_then(Node::inode))
    }

    /// The number of a file's hard links in the live tree.
    pub(super) fn hard_links(&self, inode: InodeId) -> u64 {
        names_below(&self.live, ROOT, inode)
    }

    pub(super) fn is_unlinked(&self, inode: InodeId) -> bool {
        self.displaced.contains(&inode) && self.hard_links(inode) == 0
    }

    /// The names in a directory, in order.
    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<(String, Node)>> {
        let dir = self.lookup_dir(path)?;
        let names = self.live.get(&dir).into_iter().flatten();
        Ok(names.map(|(name, node)| (name.clone(), *node)).collect())
    }

    /// A mark for a directory sync that starts now, which has to make all earlier operations durable.
    pub(super) fn mark(&self) -> u64 {
        self.next_seq
    }

    /// Makes the operations of this directory before `mark` durable, with those that share a rename with it.
    pub(super) fn sync(&mut self, dir: DirId, mark: u64) {
        let mut dirs = BTreeSet::from([dir]);
        loop {
            let before = dirs.len();
            for (_, change) in self.pending.iter().filter(|(seq, _)| *seq < mark) {
                let touched = change.dirs();
                if touched.iter().any(|touched| dirs.contains(touched)) {
                    dirs.extend(touched);
                }
            }
            if dirs.len() == before {
                break;
            }
        }
        let stable = &mut self.stable;
        self.pending.retain(|(seq, change)| {
            let synced = *seq < mark && dirs.contains(&change.dirs()[0]);
            if synced {
                change.apply(stable);
            }
            !synced
        });
    }

    /// Makes everything durable; for set-up.
    pub(super) fn sync_all(&mut self) {
        self.stable = self.live.clone();
        self.pending.clear();
    }

    /// The tree as a power loss leaves it.
    pub(super) fn after_power_loss(mut self, prng: &mut Prng) -> Namespace {
        let mut survival = BTreeMap::new();
        let mut lost = BTreeSet::new();
        for (_, change) in &self.pending {
            let kept = change.places().map(|place| {
                let fate = survival.entry(place.0).or_insert_with(|| Survival::choose(prng));
                fate.keeps(prng) && !lost.contains(place)
            });
            if kept == [true, true] {
                change.apply(&mut self.stable);
            } else {
                lost.extend(change.places());
            }
        }
        Namespace { live: self.stable.clone(), stable: self.stable, pending: Vec::new(), ..self }
    }

    /// Every file that can be reached on stable storage, with its path.
    pub(super) fn stable_files(&self) -> Vec<(PathBuf, InodeId)> {
        files_below(&self.stable, ROOT, Path::new("/"))
    }

    /// Every file that can be reached now.
    pub(super) fn live_files(&self) -> Vec<(PathBuf, InodeId)> {
        files_below(&self.live, ROOT, Path::new("/"))
    }
}

fn names_below(tree: &Tree, dir: DirId, inode: InodeId) -> u64 {
    let count = |node: &Node| match node {
        Node::Dir(child) => names_below(tree, *child, inode),
        node => u64::from(*node == Node::File(inode)),
    };
    tree.get(&dir).into_iter().flat_map(BTreeMap::values).map(count).sum()
}

fn files_below(tree: &Tree, dir: DirId, path: &Path) -> Vec<(PathBuf, InodeId)> {
    let files = |(name, node): (&String, &Node)| match node {
        Node::File(inode) => vec![(path.join(name), *inode)],
        Node::Dir(child) => files_below(tree, *child, &path.join(name)),
        Node::Symlink(_) => Vec::new(),
    };
    tree.get(&dir).into_iter().flatten().flat_map(files).collect()
}

impl Node {
    fn inode(self) -> Option<InodeId> {
        if let Node::File(inode) = self { Some(inode) } else { None }
    }
}

impl Change {
    /// The names that the operation changes. If it changes one name, both elements are that name.
    fn places(&self) -> [&Place; 2] {
        match self {
            Change::Link { at, .. } | Change::Unlink { at, .. } => [at, at],
            Change::Rename { from, to, .. } => [from, to],
        }
    }

    fn dirs(&self) -> [DirId; 2] {
        self.places().map(|place| place.0)
    }

    /// Applies the operation to a tree in which earlier operations may be missing.
    fn apply(&self, tree: &mut Tree) {
        match self {
            Change::Link { at, node } => put(tree, at, *node),
            Change::Unlink { at, node } => {
                take(tree, at, *node);
            }
            Change::Rename { from, to, node } => {
                if take(tree, from, *node) {
                    put(tree, to, *node);
                }
            }
        }
    }
}

fn put(tree: &mut Tree, at: &Place, node: Node) {
    tree.entry(at.0).or_default().insert(at.1.clone(), node);
}

fn take(tree: &mut Tree, at: &Place, node: Node) -> bool {
    let Some(names) = tree.get_mut(&at.0) else { return false };
    let there = names.get(&at.1) == Some(&node);
    if there {
        names.remove(&at.1);
    }
    there
}

/// How a power loss treats the pending operations of one directory.
struct Survival {
    keep: f64,
    /// Once one operation is lost, all later ones are lost too.
    in_order: bool,
    lost_one: bool,
}

impl Survival {
    fn choose(prng: &mut Prng) -> Survival {
        Survival { keep: prng.pick(&[0.0, 0.5, 0.8, 1.0]), in_order: prng.chance(0.5), lost_one: false }
    }

    fn keeps(&mut self, prng: &mut Prng) -> bool {
        let keep = prng.chance(self.keep) && !(self.in_order && self.lost_one);
        self.lost_one |= !keep;
        keep
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(name: &str) -> PathBuf {
        Path::new("/").join(name)
    }

    fn survivors(names: &Namespace) -> BTreeSet<Vec<(PathBuf, InodeId)>> {
        (0..300).map(|seed| names.clone().after_power_loss(&mut Prng::new(seed)).live_files()).collect()
    }

    #[test]
    fn a_name_is_durable_only_after_its_directory_was_synced() {
        let mut names = Namespace::default();
        names.replace(&path("a"), 1).unwrap();
        let mark = names.mark();
        names.replace(&path("b"), 2).unwrap();
        assert!(survivors(&names).contains(&vec![]));
        names.sync(ROOT, mark);
        let a = (path("a"), 1);
        assert_eq!(survivors(&names), BTreeSet::from([vec![a.clone()], vec![a, (path("b"), 2)]]));
    }

    #[test]
    fn a_rename_over_a_file_leaves_the_old_or_the_new_one() {
        let mut names = Namespace::default();
        names.replace(&path("log"), 1).unwrap();
        names.replace(&path("log.tmp"), 2).unwrap();
        names.sync(ROOT, names.mark());
        assert_eq!(names.rename(&path("log.tmp"), &path("log")).unwrap(), Some(1));
        let (old, new) = (vec![(path("log"), 1), (path("log.tmp"), 2)], vec![(path("log"), 2)]);
        assert_eq!(survivors(&names), BTreeSet::from([old, new.clone()]));
        names.sync(ROOT, names.mark());
        assert_eq!(survivors(&names), BTreeSet::from([new]));
    }

    #[test]
    fn a_rename_between_directories_never_shows_both_names_or_none() {
        let mut names = Namespace::default();
        names.make_dir(&path("d")).unwrap();
        names.make_dir(&path("e")).unwrap();
        names.replace(&path("d/a"), 1).unwrap();
        names.sync_all();
        names.rename(&path("d/a"), &path("e/a")).unwrap();
        let (old, new) = (vec![(path("d/a"), 1)], vec![(path("e/a"), 1)]);
        assert_eq!(survivors(&names), BTreeSet::from([old, new.clone()]));
        names.sync(names.lookup_dir(&path("e")).unwrap(), names.mark());
        assert_eq!(survivors(&names), BTreeSet::from([new]));
    }

    #[test]
    fn a_synced_directory_can_be_lost_if_its_parent_is_not_synced() {
        let mut names = Namespace::default();
        names.make_dir(&path("d")).unwrap();
        names.replace(&path("d/a"), 1).unwrap();
        names.sync(names.lookup_dir(&path("d")).unwrap(), names.mark());
        assert_eq!(survivors(&names), BTreeSet::from([vec![], vec![(path("d/a"), 1)]]));
    }

    #[test]
    fn operations_of_one_directory_survive_in_any_combination() {
        let mut names = Namespace::default();
        names.replace(&path("a"), 1).unwrap();
        names.replace(&path("b"), 2).unwrap();
        assert_eq!(survivors(&names).len(), 4);
    }

    #[test]
    fn a_file_survives_if_its_rename_is_lost_and_its_old_name_is_reused() {
        let mut names = Namespace::default();
        names.replace(&path("log"), 1).unwrap();
        names.sync_all();
        names.rename(&path("log"), &path("old")).unwrap();
        names.replace(&path("log"), 2).unwrap();
        for files in survivors(&names) {
            assert!(files.iter().any(|(_, inode)| *inode == 1), "{files:?}");
        }
    }

    #[test]
    fn invalid_operations_fail_with_the_same_errno_as_on_linux() {
        let mut names = Namespace::default();
        names.make_dir(&path("d")).unwrap();
        names.replace(&path("d/a"), 1).unwrap();
        let errno = |error: io::Error| Errno::from_raw(error.raw_os_error().unwrap());
        assert_eq!(errno(names.remove_dir(&path("d")).unwrap_err()), Errno::ENOTEMPTY);
        assert_eq!(errno(names.unlink(&path("d")).unwrap_err()), Errno::EISDIR);
        assert_eq!(errno(names.make_dir(&path("d")).unwrap_err()), Errno::EEXIST);
        assert_eq!(errno(names.replace(&path("no/a"), 2).unwrap_err()), Errno::ENOENT);
        assert_eq!(errno(names.replace(&path("d/a/b"), 2).unwrap_err()), Errno::ENOTDIR);
        assert_eq!(errno(names.rename(&path("d"), &path("d/x")).unwrap_err()), Errno::EINVAL);
        assert_eq!(errno(names.lookup(&path("d/a/..")).unwrap_err()), Errno::ENOTDIR);
    }
}
