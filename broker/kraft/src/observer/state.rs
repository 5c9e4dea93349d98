//! Decides what to fetch next, and which of the fetched batches are committed. No I/O.
//!
//! A leader also sends batches above its high watermark, which a later leader may not have. So they are
//! buffered here, and passed to the loader only after a response confirms that they are a prefix of the
//! leader's log. Invariants: batches that the loader has applied are never rolled back, and the high
//! watermark never decreases.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::fetch_snapshot_response::PartitionSnapshot;
use thalweg_protocol::batch::{BatchHeaderWalker, BatchView, WalkStop};
use thalweg_runtime::{EventLoop, Turns};

use crate::bounds::observer::{BATCH_BYTES_MAX, FETCH_BYTES_MAX, FETCH_WAIT_MAX, UNCOMMITTED_BYTES_MAX};
use crate::loader::{LoadError, Loader, Snapshot};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ObserverError {
    /// The response is unusable, but a retry may succeed. The other errors are fatal.
    #[error("{0}")]
    Response(String),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(
        "the active controller lacks committed records that this broker has applied, up to offset {} in epoch {}. The quorum has \
         lost data, or was restored from a backup. No log was deleted. Check the controllers before you start this broker again: it \
         will set aside the logs of partitions that they no longer know",
        .0.end_offset - 1, .0.epoch
    )]
    LostData(Position),
}

/// The end of a prefix of the log, with the epoch of its last record. It is also the id of that prefix's snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub end_offset: i64,
    pub epoch: i32,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    Fetch(Fetch),
    Snapshot(SnapshotPart),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fetch {
    pub from: Position,
    /// The highest known high watermark, or -1.
    pub high_watermark: i64,
    pub bytes_max: i32,
    pub wait: Duration,
    /// The maximum wait to use with a leader that does not respond when only its high watermark advances
    /// (before KIP-1166).
    pub polling_wait: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct SnapshotPart {
    pub id: Position,
    /// The byte position in the snapshot.
    pub position: i64,
}

impl Fetch {
    /// A fetch that only queries the high watermark.
    pub(super) fn probe(from: Position) -> Fetch {
        Fetch { from, high_watermark: -1, bytes_max: 1, wait: Duration::ZERO, polling_wait: Duration::ZERO }
    }
}

/// The observer's fetch state: applied position, uncommitted batches and snapshot download.
pub(super) struct Observer {
    pub loader: Loader,
    /// The end of the batches that the loader has applied.
    applied: Position,
    /// The fetched batches after `applied`, each with its end position.
    uncommitted: VecDeque<(Position, Bytes)>,
    uncommitted_bytes: usize,
    high_watermark: i64,
    /// The number of consecutive responses without a batch.
    idle_responses: u32,
    download: Option<Download>,
}

struct Download {
    next: SnapshotPart,
    /// The bytes of an incomplete batch: a snapshot chunk may end within a batch.
    partial: Vec<u8>,
    snapshot: Snapshot,
}

impl Observer {
    pub(super) fn new(loader: Loader) -> Observer {
        Observer {
            loader,
            applied: Position::default(),
            uncommitted: VecDeque::new(),
            uncommitted_bytes: 0,
            high_watermark: -1,
            idle_responses: 0,
            download: None,
        }
    }

    pub(super) fn applied(&self) -> Position {
        self.applied
    }

    /// Whether the loader has applied everything that is known to be committed, and the log is not empty (KAFKA-15389).
    pub(super) fn is_at_high_watermark(&self) -> bool {
        self.high_watermark > 0
            && self.loader.offset() + 1 >= self.high_watermark
            && self.loader.has_metadata_version()
    }

    pub(super) fn request(&self) -> Request {
        if let Some(download) = &self.download {
            return Request::Snapshot(SnapshotPart { ..download.next });
        }
        let polling_wait = match self.uncommitted.is_empty() {
            true => FETCH_WAIT_MAX,
            false => Duration::from_millis(1 << self.idle_responses.min(16)).min(FETCH_WAIT_MAX),
        };
        let (from, high_watermark) = (self.end(), self.high_watermark);
        Request::Fetch(Fetch {
            from,
            high_watermark,
            bytes_max: FETCH_BYTES_MAX,
            wait: FETCH_WAIT_MAX,
            polling_wait,
        })
    }

    /// Handles the leader's successful response to the current Fetch.
    pub(super) async fn fetched(
        &mut self,
        response: &PartitionData,
        event_loop: &impl EventLoop,
    ) -> Result<(), ObserverError> {
        self.high_watermark = self.high_watermark.max(response.high_watermark);
        let snapshot =
            Position { end_offset: response.snapshot_id.end_offset, epoch: response.snapshot_id.epoch };
        if snapshot.end_offset > self.applied.end_offset {
            self.begin_download(snapshot);
            return Ok(());
        }
        if snapshot.end_offset >= 0 || response.diverging_epoch.end_offset >= 0 {
            return self.diverged();
        }
        self.idle_responses = self.idle_responses.saturating_add(1);
        let mut turns = Turns::new(event_loop);
        self.commit(&mut turns).await?;
        self.append(&response.records.clone().unwrap_or_default(), &mut turns).await
    }

    /// Handles the leader's successful response to the current FetchSnapshot.
    pub(super) async fn downloaded(
        &mut self,
        response: &PartitionSnapshot,
        event_loop: &impl EventLoop,
    ) -> Result<(), ObserverError> {
        let Some(mut download) = self.download.take() else { return Ok(()) };
        download.append(response, &mut Turns::new(event_loop)).await?;
        if download.next.position < response.size {
            self.download = Some(download);
            return Ok(());
        }
        if !download.partial.is_empty() || !download.snapshot.is_complete() {
            return Err(unusable("its snapshot does not end with a footer"));
        }
        self.applied = download.next.id;
        self.loader.install(download.snapshot);
        Ok(())
    }

    /// Discards the snapshot download after any failure. Another controller has other snapshots, and the same
    /// one may have deleted this one.
    pub(super) fn abandon_snapshot(&mut self) {
        self.download = None;
    }

    fn end(&self) -> Position {
        self.uncommitted.back().map_or(self.applied, |(end, _)| *end)
    }

    fn begin_download(&mut self, id: Position) {
        self.drop_uncommitted();
        let snapshot = self.loader.begin_snapshot(id.end_offset);
        self.download =
            Some(Download { next: SnapshotPart { id, position: 0 }, partial: Vec::new(), snapshot });
    }

    /// Handles a diverging epoch: the leader's log does not contain the fetched position.
    fn diverged(&mut self) -> Result<(), ObserverError> {
        if self.uncommitted.is_empty() {
            return Err(ObserverError::LostData(self.applied));
        }
        self.drop_uncommitted();
        Ok(())
    }

    fn drop_uncommitted(&mut self) {
        self.uncommitted.clear();
        self.uncommitted_bytes = 0;
    }

    async fn append(
        &mut self,
        records: &Bytes,
        turns: &mut Turns<'_, impl EventLoop>,
    ) -> Result<(), ObserverError> {
        let before = self.end();
        for batch in BatchHeaderWalker::checked(records) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(WalkStop::Incomplete { .. }) => break,
                Err(corrupt) => return Err(unusable(corrupt)),
            };
            let end = Position { end_offset: batch.last_offset + 1, epoch: batch.leader_epoch };
            self.push(batch.base_offset, end, records.slice(batch.position..batch.end()))?;
            self.commit(turns).await?;
        }
        if !records.is_empty() && self.end() == before {
            return Err(unusable("it has sent no whole batch"));
        }
        Ok(())
    }

    /// Buffers a fetched batch. The first batch after a snapshot may overlap the snapshot.
    fn push(&mut self, base_offset: i64, end: Position, batch: Bytes) -> Result<(), ObserverError> {
        let Position { end_offset: expected, epoch } = self.end();
        if base_offset > expected || end.end_offset <= expected || end.epoch < epoch {
            return Err(unusable(format!(
                "its batch at offset {base_offset} in epoch {} does not follow offset {} in epoch {epoch}",
                end.epoch,
                expected - 1
            )));
        }
        if self.uncommitted_bytes + batch.len() > UNCOMMITTED_BYTES_MAX {
            return Err(unusable(format!(
                "it has more than {UNCOMMITTED_BYTES_MAX} bytes of uncommitted records"
            )));
        }
        self.uncommitted_bytes += batch.len();
        self.uncommitted.push_back((end, batch));
        self.idle_responses = 0;
        Ok(())
    }

    /// Applies the whole batches below the high watermark.
    async fn commit(&mut self, turns: &mut Turns<'_, impl EventLoop>) -> Result<(), ObserverError> {
        while let Some((end, batch)) =
            self.uncommitted.front().filter(|(end, _)| end.end_offset <= self.high_watermark)
        {
            self.loader.apply_in_turns(&BatchView::parse(batch).map_err(unusable)?, turns).await?;
            self.uncommitted_bytes -= batch.len();
            self.applied = *end;
            self.uncommitted.pop_front();
        }
        Ok(())
    }
}

impl Download {
    async fn append(
        &mut self,
        response: &PartitionSnapshot,
        turns: &mut Turns<'_, impl EventLoop>,
    ) -> Result<(), ObserverError> {
        let id = Position { end_offset: response.snapshot_id.end_offset, epoch: response.snapshot_id.epoch };
        let bytes = &response.unaligned_records;
        if self.next != (SnapshotPart { id, position: response.position }) || bytes.is_empty() {
            return Err(unusable("it has not sent the requested part of its snapshot"));
        }
        self.next.position += i64::try_from(bytes.len()).unwrap_or(i64::MAX);
        self.partial.extend_from_slice(bytes);
        let mut batches = BatchHeaderWalker::checked(&self.partial);
        while let Some(batch) = batches.next_view() {
            match batch {
                Ok((_, batch)) => self.snapshot.apply_in_turns(&batch, turns).await?,
                Err(WalkStop::Incomplete { needed, .. }) if needed <= BATCH_BYTES_MAX => {}
                Err(corrupt) => return Err(unusable(format!("its snapshot is damaged: {corrupt}"))),
            }
        }
        let used = batches.position();
        self.partial.drain(..used);
        Ok(())
    }
}

fn unusable(reason: impl ToString) -> ObserverError {
    ObserverError::Response(reason.to_string())
}
