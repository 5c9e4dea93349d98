//! Incremental fetch sessions (KIP-227), a bounded number per shard.
//!
//! A client that repeatedly fetches the same partitions sends only the changes, and the response includes
//! only partitions with new data or state. A session lives on the shard of the connection that opened it. On
//! another shard, or after eviction, it is not found, and the client starts over with a full fetch. The
//! semantics are those of Kafka 3.2.0's `FetchSession.scala`. Unlike there, a fetch probes only the partitions that are due
//! (`partitions`).

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, hash_map};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_config::BrokerConfig;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{LogWatch, WatchSet};
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_metadata::MetadataImage;
use thalweg_protocol::fetch::{FINAL_EPOCH, FetchRequest, INITIAL_EPOCH, next_session_epoch};
use thalweg_runtime::budget::MemoryBudget;

use super::entry::{Entry, TopicKey, entries};
use super::found::{Found, Reader};
use super::partitions::{SessionPartitions, weight};
use crate::bounds::{
    FETCH_SESSION_PARTITION_BYTES, FETCH_SESSION_PARTITIONS_MAX, FETCH_SESSIONS_PARTITIONS_MAX,
    SESSIONLESS_WATCHES_MAX, USUAL_NAME_BYTES_MAX,
};

/// A session that has been idle for this long may be evicted for a new one (Kafka's
/// `MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`).
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);

/// First version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;

/// The sessions of one shard.
pub(crate) struct FetchSessions {
    sessions: RefCell<HashMap<i32, Session>>,
    /// The total [`weight`] of the partitions of all sessions.
    partitions: Cell<usize>,
    partitions_max: usize,
    sessions_max: usize,
    /// One permit for each partition that a fetch without a session watches while it waits.
    pub(super) sessionless_watches: Semaphore,
}

/// A session that is moving to another shard.
pub(crate) struct OpenSession {
    id: i32,
    session: Session,
}

/// A request's partitions and session, after the session has been resolved.
#[derive(Debug)]
pub(crate) struct Context {
    /// The session id; 0 for a sessionless fetch.
    pub session_id: i32,
    /// The epoch that the session expects next. If it changes, a later request has taken the session over.
    epoch: i32,
    /// The partitions to probe, in the order in which `max_bytes` is distributed.
    pub entries: Vec<Entry>,
    /// For each entry, its watch.
    pub watches: Vec<LogWatch>,
    /// What the watches report to, and those of the session's other partitions.
    pub watch_set: WatchSet,
    /// Whether this is a full fetch, whose response includes every partition.
    pub is_new: bool,
}

impl Context {
    pub(super) fn without_session(entries: Vec<Entry>) -> Context {
        let watch_set = WatchSet::default();
        let watches = entries.iter().map(|_| watch_set.watch(0)).collect();
        Context { session_id: 0, epoch: FINAL_EPOCH, entries, watches, watch_set, is_new: true }
    }

    /// A context of the session, without entries yet.
    fn of(session_id: i32, session: &Session, is_new: bool) -> Context {
        let (epoch, watch_set) = (session.epoch, session.partitions.watch_set().clone());
        Context { session_id, epoch, entries: Vec::new(), watches: Vec::new(), watch_set, is_new }
    }
}

/// For each entry, whether the response includes it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Visible(Vec<bool>);

impl Visible {
    pub(crate) fn all(count: usize) -> Visible {
        Visible(vec![true; count])
    }

    pub(crate) fn shows(&self, at: usize) -> bool {
        self.0.get(at).copied().unwrap_or(true)
    }
}

struct Session {
    by_ids: bool,
    /// The epoch that the next request must have.
    epoch: i32,
    used: Monotonic,
    partitions: SessionPartitions,
}

impl FetchSessions {
    pub(crate) fn new(config: &BrokerConfig, shards: u16, budget: &MemoryBudget) -> FetchSessions {
        let shards = usize::from(shards).max(1);
        let partitions_max = budget.fetch_session_bytes / shards / FETCH_SESSION_PARTITION_BYTES;
        FetchSessions {
            partitions_max: partitions_max.clamp(FETCH_SESSION_PARTITIONS_MAX, FETCH_SESSIONS_PARTITIONS_MAX),
            ..FetchSessions::with_capacity(config.fetch_sessions_max.div_ceil(shards))
        }
    }

    fn with_capacity(sessions_max: usize) -> FetchSessions {
        let partitions_max = FETCH_SESSIONS_PARTITIONS_MAX;
        let sessionless_watches = Semaphore::new(SESSIONLESS_WATCHES_MAX);
        FetchSessions {
            sessions: RefCell::default(),
            partitions: Cell::new(0),
            partitions_max,
            sessions_max,
            sessionless_watches,
        }
    }

    /// The number of open sessions.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.sessions.borrow().len()
    }

    #[cfg(test)]
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Finds or opens the session of a request. If the cache is full, a full fetch proceeds without a session.
    ///
    /// # Errors
    /// The session is unknown or its epoch is wrong. The client starts over with a full fetch.
    pub(crate) fn open(
        &self,
        fetch: &FetchRequest,
        now: Monotonic,
        random: impl FnMut() -> u64,
    ) -> Result<Context, ResponseError> {
        if fetch.session_epoch != FINAL_EPOCH && fetch.session_epoch != INITIAL_EPOCH {
            return self.continue_session(fetch, now);
        }
        self.remove(&mut self.sessions.borrow_mut(), fetch.session_id);
        let entries = entries(fetch);
        Ok(match fetch.session_epoch == INITIAL_EPOCH && self.admits(&entries, now) {
            true => self.create(entries, fetch.version() >= TOPIC_IDS_FROM, now, random),
            false => Context::without_session(entries),
        })
    }

    fn continue_session(&self, fetch: &FetchRequest, now: Monotonic) -> Result<Context, ResponseError> {
        let mut sessions = self.sessions.borrow_mut();
        let session = sessions.get_mut(&fetch.session_id).ok_or(ResponseError::FetchSessionIdNotFound)?;
        if session.epoch != fetch.session_epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        if session.by_ids != (fetch.version() >= TOPIC_IDS_FROM) {
            return Err(ResponseError::FetchSessionTopicIdError);
        }
        let changed = entries(fetch);
        if !changed.iter().all(|entry| is_kept(&entry.topic)) {
            // The client starts over with a full fetch, and continues without a session.
            self.remove(&mut sessions, fetch.session_id);
            return Err(ResponseError::FetchSessionIdNotFound);
        }
        let before = session.partitions.weight();
        for entry in changed {
            session.partitions.put(entry);
        }
        for topic in fetch.forgotten() {
            let key = TopicKey::of(topic.topic);
            topic
                .partitions
                .filter(|_| is_kept(&key))
                .for_each(|index| session.partitions.remove(&key, index));
        }
        let (count, after) = (session.partitions.count(), session.partitions.weight());
        self.partitions.set(self.partitions.get() - before + after);
        let grows_too_large = after > before && self.partitions.get() > self.partitions_max;
        if count == 0 || count > FETCH_SESSION_PARTITIONS_MAX || grows_too_large {
            let session = self.remove(&mut sessions, fetch.session_id);
            let entries = session.map_or_else(Vec::new, |session| session.partitions.into_entries());
            return Ok(Context::without_session(entries));
        }
        session.epoch = next_session_epoch(session.epoch);
        session.used = now;
        Ok(Context::of(fetch.session_id, session, false))
    }

    /// Whether a session can hold these entries. It may evict others for that.
    fn admits(&self, entries: &[Entry], now: Monotonic) -> bool {
        (1..=FETCH_SESSION_PARTITIONS_MAX).contains(&entries.len())
            && entries.iter().all(|entry| is_kept(&entry.topic))
            && self.make_room(entries.iter().map(|entry| weight(&entry.topic)).sum(), now)
    }

    fn create(
        &self,
        entries: Vec<Entry>,
        by_ids: bool,
        now: Monotonic,
        mut random: impl FnMut() -> u64,
    ) -> Context {
        let mut sessions = self.sessions.borrow_mut();
        let id = loop {
            let id = i32::try_from(random() >> 33).unwrap_or(0);
            if id != 0 && !sessions.contains_key(&id) {
                break id;
            }
        };
        let mut partitions = SessionPartitions::default();
        let watches = entries.iter().map(|entry| partitions.put(entry.clone()).clone()).collect();
        self.partitions.set(self.partitions.get() + partitions.weight());
        let session = Session { by_ids, epoch: next_session_epoch(INITIAL_EPOCH), used: now, partitions };
        let context = Context { entries, watches, ..Context::of(id, &session, true) };
        sessions.insert(id, session);
        context
    }

    /// Sets the context's entries to the partitions that are due now. Call it before each probe. Returns false if the session has
    /// been closed or taken over, so that the fetch has nothing left to wait for.
    pub(super) fn select_due(
        &self,
        context: &mut Context,
        image: &Arc<MetadataImage>,
        reader: &Reader,
        now: Monotonic,
    ) -> bool {
        if context.session_id == 0 {
            context.watch_set.take_changed();
            return true;
        }
        let selected = self.with_partitions(context.session_id, context.epoch, |partitions| {
            partitions.mark_due(image, reader, now);
            if !context.is_new {
                (context.entries, context.watches) = partitions.due();
            }
        });
        selected.is_some()
    }

    /// Takes the results of a probe after which the fetch waits.
    pub(super) fn note_probes(&self, context: &Context, found: &[Found]) {
        self.with_partitions(context.session_id, context.epoch, |partitions| {
            context
                .watches
                .iter()
                .zip(found)
                .for_each(|(watch, found)| partitions.note_probe(watch.key(), found));
        });
    }

    /// None unless the session exists and has this epoch.
    fn with_partitions<R>(
        &self,
        id: i32,
        epoch: i32,
        work: impl FnOnce(&mut SessionPartitions) -> R,
    ) -> Option<R> {
        let mut sessions = self.sessions.borrow_mut();
        Some(work(&mut sessions.get_mut(&id).filter(|session| session.epoch == epoch)?.partitions))
    }

    /// Evicts the least recently used sessions that are evictable until a session of this weight fits.
    /// Returns whether it fits.
    fn make_room(&self, weight: usize, now: Monotonic) -> bool {
        let mut sessions = self.sessions.borrow_mut();
        while sessions.len() >= self.sessions_max || self.partitions.get() + weight > self.partitions_max {
            let oldest = sessions.iter().map(|(id, session)| (session.used, *id)).min();
            let Some((_, id)) = oldest.filter(|(used, _)| now.since(*used) >= EVICTABLE_AFTER) else {
                return false;
            };
            self.remove(&mut sessions, id);
        }
        true
    }

    /// Removes and returns a session, so that it can move to another shard with its connection.
    pub(crate) fn export(&self, id: i32) -> Option<OpenSession> {
        let session = self.remove(&mut self.sessions.borrow_mut(), id)?;
        Some(OpenSession { id, session })
    }

    /// Adds a session from another shard if the cache has room. Otherwise its client starts over with a full fetch.
    pub(crate) fn import(&self, open: OpenSession) {
        if !self.make_room(open.session.partitions.weight(), open.session.used) {
            return;
        }
        if let hash_map::Entry::Vacant(position) = self.sessions.borrow_mut().entry(open.id) {
            self.partitions.set(self.partitions.get() + open.session.partitions.weight());
            position.insert(open.session);
        }
    }

    fn remove(&self, sessions: &mut HashMap<i32, Session>, id: i32) -> Option<Session> {
        let session = sessions.remove(&id)?;
        self.partitions.set(self.partitions.get() - session.partitions.weight());
        Some(session)
    }

    /// Returns the session id for a throttled response. A newly opened session is removed again, because clients ignore
    /// the session id of a response without partitions (KIP-219).
    pub(crate) fn postpone(&self, context: &Context) -> i32 {
        if context.is_new {
            self.remove(&mut self.sessions.borrow_mut(), context.session_id);
            return 0;
        }
        context.session_id
    }

    /// Records the state that is about to be sent, and returns the entries that the response includes.
    pub(crate) fn update(&self, context: &Context, found: &[Found]) -> Visible {
        let shown = self.with_partitions(context.session_id, context.epoch, |partitions| {
            let results = context.watches.iter().zip(found);
            results.map(|(watch, found)| partitions.note(watch.key(), found) || context.is_new).collect()
        });
        shown.map_or_else(|| Visible::all(found.len()), Visible)
    }
}

/// Whether a session may cache partitions of this topic. It may not if the name is longer than any valid topic name.
fn is_kept(topic: &TopicKey) -> bool {
    topic.name_bytes() <= USUAL_NAME_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::fetch_request::{self, FetchPartition, FetchTopic, ForgottenTopic};
    use kafka_protocol::protocol::{Encodable, StrBytes};

    use thalweg_engine_core::log::Isolation;

    use super::super::found::{Bounds, Records};
    use super::*;

    const NOW: Monotonic = Monotonic(1_000_000_000);

    /// A request for partitions of topic `t`, each with its fetch offset.
    fn request(session: (i32, i32), partitions: &[(i32, i64)], forgotten: &[i32]) -> FetchRequest {
        let name = || TopicName(StrBytes::from_static_str("t"));
        let requested = partitions.iter().map(|(index, offset)| {
            FetchPartition::default()
                .with_partition(*index)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(100)
        });
        let topic = FetchTopic::default().with_topic(name()).with_partitions(requested.collect());
        let gone = ForgottenTopic::default().with_topic(name()).with_partitions(forgotten.to_vec());
        let request = fetch_request::FetchRequest::default()
            .with_session_id(session.0)
            .with_session_epoch(session.1)
            .with_topics(vec![topic])
            .with_forgotten_topics_data(vec![gone]);
        let mut frame = BytesMut::new();
        request.encode(&mut frame, 12).unwrap();
        FetchRequest::decode(frame.freeze(), 0, 12).unwrap()
    }

    const CONSUMER: Reader = Reader {
        isolation: Isolation::Uncommitted,
        follower: None,
        broker_epoch: -1,
        from_any: true,
        same_rack: None,
        allows_sendfile: true,
        full_probe_interval: Duration::from_secs(5),
    };

    thread_local! {
        static IMAGE: Arc<MetadataImage> = Arc::new(MetadataImage::sample(1, &[]));
    }

    /// Opens or continues a session, and selects its due partitions.
    fn open(
        sessions: &FetchSessions,
        fetch: &FetchRequest,
        now: Monotonic,
    ) -> Result<Context, ResponseError> {
        let mut next = 0u64;
        let mut context = sessions.open(fetch, now, || {
            next += 1;
            next << 33
        })?;
        assert!(IMAGE.with(|image| sessions.select_due(&mut context, image, &CONSUMER, now)));
        Ok(context)
    }

    fn found(high_watermark: i64, records: &'static [u8]) -> Found {
        let bounds = Bounds {
            high_watermark,
            last_stable: high_watermark,
            visible_end: high_watermark,
            log_start: 0,
            batch_bytes_max: 0,
            readable: !records.is_empty(),
            readable_bytes: Some(records.len()),
            diverging: None,
            preferred_replica: None,
            role: Default::default(),
            is_open: true,
            tier: Default::default(),
        };
        let in_memory = if records.is_empty() { Vec::new() } else { vec![Bytes::from_static(records)] };
        Found { records: Records { in_memory, in_file: None }, ..Found::new(Ok(bounds)) }
    }

    fn indexes(context: &Context) -> Vec<i32> {
        context.entries.iter().map(|entry| entry.index).collect()
    }

    #[test]
    fn a_session_applies_added_changed_and_forgotten_partitions() {
        let sessions = FetchSessions::with_capacity(10);
        let full = open(&sessions, &request((0, 0), &[(0, 5), (1, 6)], &[]), NOW).unwrap();
        assert!(full.session_id > 0 && full.is_new);
        let next = open(&sessions, &request((full.session_id, 1), &[(1, 9), (2, 0)], &[0]), NOW).unwrap();
        assert_eq!((next.session_id, next.is_new, indexes(&next)), (full.session_id, false, vec![1, 2]));
        assert_eq!(next.entries[0].fetch_offset, 9);
    }

    #[test]
    fn a_wrong_epoch_and_an_unknown_session_have_different_errors() {
        let sessions = FetchSessions::with_capacity(10);
        let id = open(&sessions, &request((0, 0), &[(0, 0)], &[]), NOW).unwrap().session_id;
        let refused = |session| open(&sessions, &request(session, &[], &[]), NOW).unwrap_err();
        assert_eq!(refused((id, 2)), ResponseError::InvalidFetchSessionEpoch);
        assert_eq!(refused((id + 1, 1)), ResponseError::FetchSessionIdNotFound);
        assert!(open(&sessions, &request((id, 1), &[], &[]), NOW).is_ok());
        assert_eq!(refused((id, 1)), ResponseError::InvalidFetchSessionEpoch);
        open(&sessions, &request((id, -1), &[(0, 0)], &[]), NOW).unwrap();
        assert!(sessions.is_empty(), "the final epoch closes the session");
    }

    #[test]
    fn only_changed_partitions_are_returned_and_served_ones_move_to_the_end() {
        let sessions = FetchSessions::with_capacity(10);
        let full = open(&sessions, &request((0, 0), &[(0, 0), (1, 0), (2, 0)], &[]), NOW).unwrap();
        let id = full.session_id;
        let nothing = [found(3, b""), found(3, b""), found(3, b"")];
        assert_eq!(sessions.update(&full, &nothing), Visible::all(3));
        let second = open(&sessions, &request((id, 1), &[], &[]), NOW).unwrap();
        let news = [found(3, b"records"), found(3, b""), found(4, b"")];
        assert_eq!(sessions.update(&second, &news), Visible(vec![true, false, true]));
        let third = open(&sessions, &request((id, 2), &[], &[]), NOW).unwrap();
        assert_eq!(indexes(&third), [1, 2, 0]);
        let failed = Found::new(Err(ResponseError::OffsetOutOfRange));
        let error_then_same = [failed, found(4, b""), found(3, b"")];
        assert_eq!(sessions.update(&third, &error_then_same), Visible(vec![true, false, false]));
        let same = [found(3, b""), found(4, b""), found(3, b"")];
        assert_eq!(sessions.update(&third, &same), Visible(vec![true, false, false]));
    }

    /// A session of three partitions with the high watermark 3, whose reader is at the end of the first two.
    fn settled(sessions: &FetchSessions) -> i32 {
        let full = open(sessions, &request((0, 0), &[(0, 3), (1, 3), (2, 1)], &[]), NOW).unwrap();
        sessions.update(&full, &[found(3, b""), found(3, b""), found(3, b"")]);
        full.session_id
    }

    #[test]
    fn a_partition_is_not_probed_again_once_its_reader_is_at_the_end() {
        let sessions = FetchSessions::with_capacity(10);
        let id = settled(&sessions);
        assert_eq!(indexes(&open(&sessions, &request((id, 1), &[], &[]), NOW).unwrap()), [2]);
        let sought = open(&sessions, &request((id, 2), &[(0, 9)], &[]), NOW).unwrap();
        assert_eq!(indexes(&sought), [0, 2]);
        sessions.update(&sought, &[Found::new(Err(ResponseError::OffsetOutOfRange)), found(1, b"")]);
        assert_eq!(indexes(&open(&sessions, &request((id, 3), &[], &[]), NOW).unwrap()), [0]);
    }

    /// A session of one partition, whose reader has just got the records from offset 0 to `served`. The log ends at 3.
    fn served(sessions: &FetchSessions, reader: &Reader, served: i64) -> i32 {
        let mut full = sessions.open(&request((0, 0), &[(0, 0)], &[]), NOW, || 1 << 33).unwrap();
        IMAGE.with(|image| sessions.select_due(&mut full, image, reader, NOW));
        sessions.update(&full, &[Found { next_offset: served, ..found(3, b"records") }]);
        full.session_id
    }

    #[test]
    fn only_a_consumer_that_moves_on_to_the_end_of_the_log_is_not_probed() {
        let follower = Reader { follower: Some(2), ..CONSUMER };
        for (reader, end, next, probes) in [
            (&CONSUMER, 3, 3, 0),
            (&CONSUMER, 3, 2, 1),
            (&CONSUMER, 3, 4, 1),
            (&CONSUMER, 2, 2, 1),
            (&follower, 3, 3, 1),
        ] {
            let sessions = FetchSessions::with_capacity(10);
            let fetch = request((served(&sessions, reader, end), 1), &[(0, next)], &[]);
            let mut context = sessions.open(&fetch, NOW, || 0).unwrap();
            IMAGE.with(|image| sessions.select_due(&mut context, image, reader, NOW));
            assert_eq!(context.entries.len(), probes, "served to {end}, and fetches from {next}");
        }
    }

    /// The fetch in between is throttled or taken over, and may have taken the watch's report of an append.
    #[test]
    fn a_consumer_that_moves_on_to_the_end_one_fetch_later_is_probed() {
        let sessions = FetchSessions::with_capacity(10);
        let id = served(&sessions, &CONSUMER, 3);
        assert_eq!(indexes(&open(&sessions, &request((id, 1), &[], &[]), NOW).unwrap()), [0]);
        assert_eq!(indexes(&open(&sessions, &request((id, 2), &[(0, 3)], &[]), NOW).unwrap()), [0]);
    }

    #[test]
    fn after_a_wait_only_partitions_with_something_to_report_are_probed_again() {
        let sessions = FetchSessions::with_capacity(10);
        let fetch = request((settled(&sessions), 1), &[(0, 3), (1, 4)], &[]);
        let mut context = open(&sessions, &fetch, NOW).unwrap();
        sessions.note_probes(&context, &[found(3, b""), found(4, b""), found(3, b"")]);
        IMAGE.with(|image| sessions.select_due(&mut context, image, &CONSUMER, NOW));
        assert_eq!(indexes(&context), [1, 2], "a new high watermark, and records");
    }

    #[test]
    fn all_partitions_are_probed_with_a_new_image_or_reader_and_at_an_interval() {
        let committed = Reader { isolation: Isolation::Committed, ..CONSUMER };
        let (same, other) =
            (IMAGE.with(Arc::clone), IMAGE.with(|image| Arc::new(MetadataImage::clone(image))));
        for (image, reader, seconds, expected) in [
            (&same, &CONSUMER, 4, 1),
            (&same, &CONSUMER, 5, 3),
            (&other, &CONSUMER, 0, 3),
            (&same, &committed, 0, 3),
        ] {
            let sessions = FetchSessions::with_capacity(10);
            let mut context = open(&sessions, &request((settled(&sessions), 1), &[], &[]), NOW).unwrap();
            sessions.select_due(&mut context, image, reader, NOW.after(Duration::from_secs(seconds)));
            assert_eq!(context.entries.len(), expected);
        }
    }

    #[test]
    fn a_fetch_whose_session_was_taken_over_changes_nothing_in_it() {
        let sessions = FetchSessions::with_capacity(10);
        let id = settled(&sessions);
        let mut stale = open(&sessions, &request((id, 1), &[], &[]), NOW).unwrap();
        open(&sessions, &request((id, 2), &[], &[]), NOW).unwrap();
        assert!(!IMAGE.with(|image| sessions.select_due(&mut stale, image, &CONSUMER, NOW)));
        sessions.update(&stale, &[found(1, b"")]);
        assert_eq!(indexes(&open(&sessions, &request((id, 3), &[], &[]), NOW).unwrap()), [2]);
    }

    #[test]
    fn sessions_are_bounded_and_only_idle_ones_are_evicted() {
        let sessions = FetchSessions::with_capacity(1);
        assert_ne!(open(&sessions, &request((0, 0), &[(0, 0)], &[]), NOW).unwrap().session_id, 0);
        let soon = NOW.after(Duration::from_secs(119));
        assert_eq!(open(&sessions, &request((0, 0), &[(0, 0)], &[]), soon).unwrap().session_id, 0);
        let later = NOW.after(Duration::from_secs(120));
        assert_ne!(open(&sessions, &request((0, 0), &[(0, 0)], &[]), later).unwrap().session_id, 0);
        assert_eq!(sessions.len(), 1);
    }

    #[test]
    fn the_session_epoch_wraps_around_to_1() {
        assert_eq!(next_session_epoch(i32::MAX), 1);
    }

    #[test]
    fn the_partition_limit_of_all_sessions_depends_on_the_memory() {
        let config = thalweg_config::resolve(Default::default(), 1).unwrap().0;
        let fits =
            |memory| FetchSessions::new(&config, 2, &MemoryBudget::new(memory, None)).make_room(500_000, NOW);
        assert!(!fits(512 << 20) && fits(4 << 30));
    }

    #[test]
    fn idle_sessions_are_also_evicted_at_the_partition_limit() {
        let sessions = FetchSessions::with_capacity(10);
        let fetch = request((0, 0), &[(0, 0)], &[]);
        assert_ne!(open(&sessions, &fetch, NOW).unwrap().session_id, 0);
        assert!(!sessions.make_room(FETCH_SESSIONS_PARTITIONS_MAX, NOW));
        assert!(
            sessions.make_room(FETCH_SESSIONS_PARTITIONS_MAX, NOW.after(EVICTABLE_AFTER))
                && sessions.is_empty()
        );
    }
}
