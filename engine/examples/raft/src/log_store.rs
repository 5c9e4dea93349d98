//! One Raft group in two logs. In the first, an entry's index is its offset. The last record of the second has the vote and the
//! other state. All groups of an engine share their syncs. The engine must have one shard,
//! so that a batch can change both logs.

use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thalweg_engine::{Engine, LogHandle, Record, StoredRecord};
use tokio::sync::RwLock;

use crate::Types;

/// A leader may send more at once than fits `Options::batch_bytes_max`. A larger entry gets an append of its own.
const APPEND_BYTES: usize = 1 << 20;
const READ_BYTES: usize = 64 << 10;
/// A name has at most this many partitions.
const GROUPS_PER_NAME: u32 = 10_000;

#[derive(Clone, Default, Serialize, Deserialize)]
struct State {
    vote: Option<VoteOf<Types>>,
    committed: Option<LogIdOf<Types>>,
    purged: Option<LogIdOf<Types>>,
}

#[derive(Clone)]
pub struct LogStore {
    engine: Engine,
    entries: LogHandle,
    states: LogHandle,
    /// Held exclusively while records are removed, so that a read in several steps sees one version of the log.
    removal: Arc<RwLock<()>>,
}

impl LogStore {
    pub async fn open(engine: &Engine, group: u32) -> io::Result<LogStore> {
        let log = |name: &str| match group / GROUPS_PER_NAME {
            0 => engine.log_async(name, group),
            number => engine.log_async(&format!("{name}.{number}"), group % GROUPS_PER_NAME),
        };
        let (entries, states) = (log("raft-entries").await?, log("raft-state").await?);
        Ok(LogStore { engine: engine.clone(), entries, states, removal: Arc::default() })
    }

    async fn state(&self) -> io::Result<State> {
        let _stable = self.removal.read().await;
        Ok(last(&self.states).await?.unwrap_or_default())
    }

    /// Durably changes the state.
    async fn update(&mut self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let mut state = self.state().await?;
        change(&mut state);
        Ok(self.states.append_async([encode(&state)?]).await.map(drop)?)
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let _stable = self.removal.read().await;
        let stored = self.entries.offsets().await?;
        let mut next = stored.start.max(match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        });
        let mut entries = Vec::new();
        while stored.contains(&next) && range.contains(&next) {
            let records = self.entries.read(next, READ_BYTES).await?;
            for record in
                records.iter().filter(|it| stored.contains(&it.offset) && range.contains(&it.offset))
            {
                entries.push(decode(record)?);
            }
            next = records.next_offset();
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.state().await?.vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let (purged, last) = (self.state().await?.purged, last::<EntryOf<Types>>(&self.entries).await?);
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.map(|entry| entry.log_id).or(purged) })
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.update(|state| state.vote = Some(*vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.update(|state| state.committed = committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<Types>>> {
        Ok(self.state().await?.committed)
    }

    /// It waits for the disk, because the entries must be readable when it returns, and the engine reads only what is durable.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let (entries, stored) = (Vec::from_iter(entries), self.entries.offsets().await?);
        if let Some(first) =
            entries.first().filter(|first| stored.is_empty() && first.log_id.index != stored.end)
        {
            self.entries.restart_at(first.log_id.index).await?;
        }
        let records = entries.iter().map(encode).collect::<io::Result<Vec<_>>>()?;
        let (mut first, mut rest) = (0, &records[..]);
        while !rest.is_empty() {
            let (appended, later) = rest.split_at(count_within(rest, APPEND_BYTES));
            let mut batch = self.engine.batch();
            batch.append_at(&self.entries, entries[first].log_id.index, appended);
            (first, rest) = (first + appended.len(), later);
            batch.commit_async().await?;
        }
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let _exclusive = self.removal.write().await;
        let stored = self.entries.offsets().await?;
        Ok(self
            .entries
            .truncate(last.map_or(0, |last| last.index + 1).clamp(stored.start, stored.end))
            .await?)
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        let state = encode(&State { purged: Some(last), ..self.state().await? })?;
        let _exclusive = self.removal.write().await;
        let (entries, states) = (self.entries.offsets().await?, self.states.offsets().await?);
        // One batch keeps the state and the entries in step through a crash. It also succeeds on a full disk, because it frees space.
        let mut batch = self.engine.batch();
        match last.index + 1 {
            // A snapshot from the leader may reach beyond the end of the log.
            start if start > entries.end => batch.restart_at(&self.entries, start),
            start => batch.delete_before(&self.entries, start),
        };
        batch.delete_before(&self.states, states.end).append(&self.states, [state]);
        Ok(batch.commit_async().await.map(drop)?)
    }
}

/// How many of the first records have values of at most `bytes_max` in all, but at least one.
fn count_within(records: &[Record], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |record: &&Record| {
        bytes += record.value.as_ref().map_or(0, |value| value.len());
        bytes <= bytes_max
    };
    records.iter().take_while(fits).count().max(1)
}

async fn last<T: DeserializeOwned>(log: &LogHandle) -> io::Result<Option<T>> {
    let Some(offset) = log.offsets().await?.next_back() else { return Ok(None) };
    log.read(offset, 1).await?.first().map(decode).transpose()
}

fn encode(value: &impl Serialize) -> io::Result<Record> {
    Ok(Record::new(serde_json::to_vec(value)?))
}

fn decode<T: DeserializeOwned>(record: &StoredRecord) -> io::Result<T> {
    Ok(serde_json::from_slice(record.value.as_deref().unwrap_or_default())?)
}
