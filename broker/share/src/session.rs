//! Share sessions: the partitions that a member fetches from this broker, and the epoch of its next request.
//!
//! A session is identified by its group and member, so any connection may continue it, on any shard. The
//! table is therefore shared by all shards. A request locks it once or twice, briefly. A session ends when it
//! is closed or replaced, or when the connection that opened it closes.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;

use crate::bounds::{ALL_SESSIONS_PARTITIONS_MAX, SESSION_PARTITIONS_MAX};

/// The epoch of a request that opens a session.
pub const OPENING_EPOCH: i32 = 0;
/// The epoch of a request that closes a session.
pub const CLOSING_EPOCH: i32 = -1;

/// The identity of a session.
#[derive(Debug)]
pub struct Session {
    pub(crate) group: Arc<str>,
    pub(crate) member: Arc<str>,
    /// Increases with each new session. The group's offsets may have been altered since an earlier session,
    /// even one that is still open.
    pub(crate) generation: u64,
    has_ended: AtomicBool,
}

impl Session {
    /// A session that has ended acquires nothing, so that no lock outlives the release of its records.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
}

/// A session that has ended, with the partitions in which it may hold records.
pub(crate) type Ended = (Arc<Session>, Vec<PartitionId>);

/// The cleanup that is needed after a connection has closed.
#[derive(Default)]
pub(crate) struct Disconnection {
    pub sessions: Vec<Ended>,
    /// Groups with no session left, each with a generation that is at least that of its last session.
    pub idle_groups: Vec<(Arc<str>, u64)>,
}

/// The broker's table of share sessions, shared by all shards.
#[derive(Default)]
pub struct ShareSessions(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// The sessions by group and member. No group is empty.
    groups: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Entry>>,
    /// The group of the last session that each connection has opened.
    connections: BTreeMap<u64, Arc<str>>,
    sessions: usize,
    partitions: usize,
    generation: u64,
}

struct Entry {
    session: Arc<Session>,
    connection: u64,
    epoch: i32,
    partitions: Vec<Cached>,
}

struct Cached {
    id: PartitionId,
    /// The next response must list this partition even without records, because it is new or had an error.
    is_due: bool,
}

impl ShareSessions {
    /// The number of sessions.
    pub fn count(&self) -> usize {
        self.table().sessions
    }

    /// Opens a session, replacing the member's previous one. The member keeps its acquired records.
    /// `partitions` must be distinct.
    ///
    /// # Errors
    /// SHARE_SESSION_LIMIT_REACHED.
    pub fn open(
        &self,
        (group, member): (&str, &str),
        connection: u64,
        partitions: &[PartitionId],
        sessions_max: usize,
    ) -> Result<Arc<Session>, ResponseError> {
        let table = &mut *self.table();
        let sibling = table.groups.get(group).and_then(|members| members.values().next());
        let known = sibling.map(|entry| Arc::clone(&entry.session.group));
        table.remove(group, member);
        if table.sessions >= sessions_max || !has_room(table.partitions, 0, partitions.len()) {
            return Err(ResponseError::ShareSessionLimitReached);
        }
        table.generation += 1;
        let (group, generation) = (known.unwrap_or_else(|| group.into()), table.generation);
        let session = Session { group, member: member.into(), generation, has_ended: AtomicBool::new(false) };
        let partitions = partitions.iter().map(|id| Cached { id: *id, is_due: false }).collect();
        let session = Arc::new(session);
        table.insert(Entry { session: Arc::clone(&session), connection, epoch: 1, partitions });
        Ok(session)
    }

    /// Continues a session with a ShareFetch, and returns all its partitions. `added` are distinct.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH or SHARE_SESSION_LIMIT_REACHED.
    pub fn fetch(
        &self,
        (group, member): (&str, &str),
        epoch: i32,
        added: &[PartitionId],
        forgotten: &[PartitionId],
    ) -> Result<(Arc<Session>, Vec<PartitionId>), ResponseError> {
        let table = &mut *self.table();
        let total = table.partitions;
        let entry = table.find(group, member)?;
        entry.check(epoch)?;
        let (before, new) = (entry.partitions.len(), entry.unknown(added));
        if !has_room(total, before, new.len()) {
            return Err(ResponseError::ShareSessionLimitReached);
        }
        entry.epoch = next_epoch(epoch);
        entry.partitions.extend(new.into_iter().map(|id| Cached { id, is_due: true }));
        if !forgotten.is_empty() {
            let forgotten: HashSet<_> = forgotten.iter().collect();
            entry.partitions.retain(|cached| !forgotten.contains(&cached.id));
        }
        let (session, partitions) = (Arc::clone(&entry.session), entry.ids());
        table.partitions = total - before + partitions.len();
        Ok((session, partitions))
    }

    /// Continues a session with a request that changes no partitions: a ShareAcknowledge, or the one that will close it.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND or INVALID_SHARE_SESSION_EPOCH.
    pub fn resume(&self, (group, member): (&str, &str), epoch: i32) -> Result<Arc<Session>, ResponseError> {
        if epoch == OPENING_EPOCH {
            return Err(ResponseError::InvalidShareSessionEpoch);
        }
        let mut table = self.table();
        let entry = table.find(group, member)?;
        if epoch != CLOSING_EPOCH {
            entry.check(epoch)?;
            entry.epoch = next_epoch(epoch);
        }
        Ok(Arc::clone(&entry.session))
    }

    /// Decides which partitions the response to the ShareFetch with `epoch` lists. Each result is a
    /// partition, whether it has records, and whether it has an error. For fairness, partitions with records
    /// move to the end of the session's order.
    ///
    /// # Errors
    /// INVALID_SHARE_SESSION_EPOCH if another request has continued the session meanwhile.
    pub fn select(
        &self,
        session: &Arc<Session>,
        epoch: i32,
        results: &[(PartitionId, bool, bool)],
    ) -> Result<Vec<bool>, ResponseError> {
        let index: HashMap<_, _> = results.iter().enumerate().map(|(at, (id, ..))| (*id, at)).collect();
        let mut listed: Vec<bool> = results.iter().map(|(_, records, error)| *records || *error).collect();
        let mut table = self.table();
        let Some(entry) = table.current(session) else { return Ok(listed) };
        entry.check(next_epoch(epoch))?;
        for cached in &mut entry.partitions {
            if let Some(&at) = index.get(&cached.id) {
                listed[at] |= std::mem::replace(&mut cached.is_due, results[at].2);
            }
        }
        entry.partitions.sort_by_key(|cached| index.get(&cached.id).is_some_and(|at| results[*at].1));
        Ok(listed)
    }

    /// Ends `session`. None if it has ended already.
    pub(crate) fn close(&self, session: &Arc<Session>) -> Option<Ended> {
        let mut table = self.table();
        table.current(session)?;
        table.remove(&session.group, &session.member)
    }

    /// Ends the sessions that `connection` has opened.
    pub(crate) fn disconnect(&self, connection: u64) -> Option<Disconnection> {
        let table = &mut *self.table();
        let mut groups = vec![table.connections.remove(&connection)?];
        let opened = table.groups.values().flat_map(BTreeMap::values).filter(|e| e.connection == connection);
        let opened: Vec<_> = opened.map(|entry| Arc::clone(&entry.session)).collect();
        let sessions =
            opened.iter().filter_map(|session| table.remove(&session.group, &session.member)).collect();
        groups.extend(opened.iter().map(|session| Arc::clone(&session.group)));
        groups.dedup();
        groups.retain(|group| !table.groups.contains_key(group));
        let idle_groups = groups.into_iter().map(|group| (group, table.generation)).collect();
        Some(Disconnection { sessions, idle_groups })
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn find(&mut self, group: &str, member: &str) -> Result<&mut Entry, ResponseError> {
        let entry = self.groups.get_mut(group).and_then(|members| members.get_mut(member));
        entry.ok_or(ResponseError::ShareSessionNotFound)
    }

    fn current(&mut self, session: &Arc<Session>) -> Option<&mut Entry> {
        self.find(&session.group, &session.member).ok().filter(|entry| Arc::ptr_eq(&entry.session, session))
    }

    fn insert(&mut self, entry: Entry) {
        let (group, member) = (Arc::clone(&entry.session.group), Arc::clone(&entry.session.member));
        self.sessions += 1;
        self.partitions += entry.partitions.len();
        self.connections.insert(entry.connection, Arc::clone(&group));
        self.groups.entry(group).or_default().insert(member, entry);
    }

    fn remove(&mut self, group: &str, member: &str) -> Option<Ended> {
        let members = self.groups.get_mut(group)?;
        let entry = members.remove(member)?;
        if members.is_empty() {
            self.groups.remove(group);
        }
        self.sessions -= 1;
        self.partitions -= entry.partitions.len();
        entry.session.has_ended.store(true, Ordering::Release);
        let partitions = entry.ids();
        Some((entry.session, partitions))
    }
}

impl Entry {
    fn check(&self, epoch: i32) -> Result<(), ResponseError> {
        if epoch == self.epoch { Ok(()) } else { Err(ResponseError::InvalidShareSessionEpoch) }
    }

    fn ids(&self) -> Vec<PartitionId> {
        self.partitions.iter().map(|cached| cached.id).collect()
    }

    /// The partitions in `ids` that are not in the session, in order.
    fn unknown(&self, ids: &[PartitionId]) -> Vec<PartitionId> {
        let mut unknown: HashSet<_> = ids.iter().collect();
        for cached in &self.partitions {
            unknown.remove(&cached.id);
        }
        ids.iter().filter(|id| unknown.contains(id)).copied().collect()
    }
}

fn has_room(in_all_sessions: usize, in_session: usize, more: usize) -> bool {
    in_session + more <= SESSION_PARTITIONS_MAX && in_all_sessions + more <= ALL_SESSIONS_PARTITIONS_MAX
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use ResponseError::{InvalidShareSessionEpoch, ShareSessionLimitReached, ShareSessionNotFound};
    use uuid::Uuid;

    use super::*;

    const A: (&str, &str) = ("g", "a");
    const B: (&str, &str) = ("g", "b");

    fn ids(indexes: impl IntoIterator<Item = i32>) -> Vec<PartitionId> {
        indexes.into_iter().map(|index| PartitionId { topic: Uuid::from_u128(7), index }).collect()
    }

    #[test]
    fn each_request_needs_the_next_epoch() {
        let sessions = ShareSessions::default();
        assert_eq!(sessions.resume(A, 1).err(), Some(ShareSessionNotFound));
        assert_eq!(sessions.resume(A, CLOSING_EPOCH).err(), Some(ShareSessionNotFound));
        sessions.open(A, 1, &ids([0]), 9).unwrap();
        assert_eq!(sessions.resume(A, OPENING_EPOCH).err(), Some(InvalidShareSessionEpoch));
        assert_eq!(sessions.fetch(A, 2, &[], &[]).err(), Some(InvalidShareSessionEpoch));
        sessions.fetch(A, 1, &[], &[]).unwrap();
        sessions.resume(A, 2).unwrap();
        assert_eq!(sessions.resume(A, 2).err(), Some(InvalidShareSessionEpoch));
        assert_eq!(next_epoch(i32::MAX), 1);
    }

    #[test]
    fn a_response_lists_partitions_that_are_new_or_have_records_or_a_recent_error() {
        let sessions = ShareSessions::default();
        let session = sessions.open(A, 1, &ids(0..4), 9).unwrap();
        assert_eq!(sessions.fetch(A, 1, &ids([1, 4]), &ids([3])).unwrap().1, ids([0, 1, 2, 4]));
        let results = |flags: [(bool, bool); 4]| -> Vec<_> {
            ids([0, 1, 2, 4])
                .into_iter()
                .zip(flags)
                .map(|(id, (records, error))| (id, records, error))
                .collect()
        };
        let first = results([(true, false), (false, true), (false, false), (false, false)]);
        assert_eq!(sessions.select(&session, 1, &first).unwrap(), [true, true, false, true]);
        assert_eq!(
            sessions.fetch(A, 2, &[], &[]).unwrap().1,
            ids([1, 2, 4, 0]),
            "who had records comes last"
        );
        let quiet = results([(false, false); 4]);
        assert_eq!(sessions.select(&session, 1, &quiet), Err(InvalidShareSessionEpoch), "overtaken");
        assert_eq!(sessions.select(&session, 2, &quiet).unwrap(), [false, true, false, false]);
    }

    #[test]
    fn sessions_and_their_partitions_are_bounded_but_a_member_may_replace_its_own() {
        let sessions = ShareSessions::default();
        let old = sessions.open(A, 1, &[], 1).unwrap();
        assert_eq!(sessions.open(B, 2, &[], 1).err(), Some(ShareSessionLimitReached));
        let new = sessions.open(A, 3, &ids([0]), 1).unwrap();
        assert!(old.has_ended() && !new.has_ended() && old.generation < new.generation);
        let many = ids(1..=SESSION_PARTITIONS_MAX as i32);
        assert_eq!(sessions.fetch(A, 1, &many, &[]).err(), Some(ShareSessionLimitReached));
        assert_eq!(sessions.close(&new).unwrap().1, ids([0]));
        assert_eq!((sessions.count(), sessions.table().partitions), (0, 0));
    }

    #[test]
    fn closing_an_old_connection_keeps_the_replacement_session() {
        let sessions = ShareSessions::default();
        sessions.open(A, 1, &[], 9).unwrap();
        let new = sessions.open(A, 2, &[], 9).unwrap();
        let ended = sessions.disconnect(1).unwrap();
        assert!(ended.sessions.is_empty() && ended.idle_groups.is_empty() && !new.has_ended());
        let ended = sessions.disconnect(2).unwrap();
        assert_eq!((ended.sessions.len(), ended.idle_groups.len()), (1, 1));
        assert!(sessions.disconnect(2).is_none());
        assert!(sessions.open(B, 3, &[], 9).unwrap().generation > ended.idle_groups[0].1);
    }
}
