//! Turns committed batches of the metadata log, and its snapshots, into images. No I/O.
//!
//! Invariants: an image never contains only part of a transaction (KIP-868) or of a snapshot. A record that
//! changes nothing, such as a NoOp, only advances the offset and copies no image. An unknown record is an
//! error, and is never skipped.

mod control;
#[cfg(test)]
pub(crate) mod tests;

use thalweg_config::DynamicConfig;
use thalweg_messages::CodecError;
use thalweg_messages::metadata::{ReadError, Record};
use thalweg_metadata::{Contradiction, ImageBuilder, MetadataDelta, MetadataImage, feature};
use thalweg_protocol::batch::{self, BatchView, RecordError};
use thalweg_runtime::{EventLoop, Turns};

use control::Control;
pub(crate) use control::Voter;

/// Why the metadata log cannot be followed beyond a record.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot apply the metadata record at offset {offset}: {fault}")]
pub(crate) struct LoadError {
    /// For a record of a snapshot, the last offset that the snapshot covers.
    pub offset: i64,
    pub fault: LoadFault,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoadFault {
    #[error(
        "{0}. This version reads the records of Kafka 3.9 to 4.4; for a newer metadata.version, upgrade Thalweg"
    )]
    Unreadable(#[from] ReadError),
    #[error("its batch is malformed: {0}")]
    Batch(#[from] RecordError),
    #[error("the key of a control record has no type")]
    ControlKey,
    #[error("cannot read a control record: {0}")]
    Control(#[from] CodecError),
    #[error(transparent)]
    Contradiction(#[from] Contradiction),
    #[error("a transaction begins inside another one, or ends without having begun")]
    Transaction,
}

/// Replays metadata records, and builds images from them.
pub(crate) struct Loader {
    state: Replay,
    /// The records of the open transaction, with their offsets.
    transaction: Option<Vec<(i64, Record)>>,
    /// The offset of the next record.
    end_offset: i64,
    /// The last offset that the image reflects. It does not advance during a transaction.
    offset: i64,
    change: Change,
}

/// The kind of change since the last image was taken.
#[derive(PartialEq)]
enum Change {
    None,
    Records,
    Snapshot,
}

/// A snapshot that is being read.
pub(crate) struct Snapshot {
    state: Replay,
    end_offset: i64,
    has_footer: bool,
}

/// The state that results from replaying the records of a log or a snapshot.
struct Replay {
    builder: ImageBuilder,
    /// The members of a dynamic quorum, if they have changed since the last `take_voters`.
    voters: Option<Vec<Voter>>,
}

impl Loader {
    /// Creates a loader at offset 0, for the broker of `image`.
    pub(crate) fn new(image: &MetadataImage) -> Loader {
        let state = Replay { builder: ImageBuilder::new(image.for_quorum()), voters: None };
        Loader { state, transaction: None, end_offset: 0, offset: -1, change: Change::None }
    }

    /// The last offset that the next image reflects, or -1.
    pub(crate) fn offset(&self) -> i64 {
        self.offset
    }

    /// False until the first leader of a new quorum has written its bootstrap records.
    pub(crate) fn has_metadata_version(&self) -> bool {
        self.state.builder.feature_level(feature::METADATA) > 0
    }

    /// Applies a committed batch, except for the records that a snapshot has covered.
    pub(crate) fn apply(&mut self, batch: &BatchView<'_>) -> Result<(), LoadError> {
        self.steps(batch)?.collect::<Result<(), _>>()?;
        self.advance(batch.last_offset());
        Ok(())
    }

    /// Like [`apply`](Self::apply), for a shard that serves clients. The batch that fences a broker has a record for each of its replicas.
    pub(crate) async fn apply_in_turns(
        &mut self,
        batch: &BatchView<'_>,
        turns: &mut Turns<'_, impl EventLoop>,
    ) -> Result<(), LoadError> {
        run_in_turns(self.steps(batch)?, turns).await?;
        self.advance(batch.last_offset());
        Ok(())
    }

    /// Each step applies a record.
    fn steps(
        &mut self,
        batch: &BatchView<'_>,
    ) -> Result<impl Iterator<Item = Result<(), LoadError>>, LoadError> {
        let at = |offset| move |fault| LoadError { offset, fault };
        self.state.builder.now_ms = batch.max_timestamp();
        let records = batch.records().map_err(|error| at(batch.base_offset())(error.into()))?;
        Ok(records.map(move |record| {
            let record = record.map_err(|error| at(batch.base_offset())(error.into()))?;
            let offset = batch.base_offset().saturating_add(record.offset_delta.into());
            if offset >= self.end_offset {
                self.apply_record(offset, &record, batch.is_control()).map_err(at(offset))?;
            }
            Ok(())
        }))
    }

    /// Lets the topics inherit changed broker settings, which [`take`](Self::take) would do without yielding.
    pub(crate) async fn resolve_in_turns(&mut self, event_loop: &impl EventLoop) {
        self.state.builder.resolve_in_turns(event_loop).await;
    }

    /// Begins to read the snapshot of all records below `end_offset`. Dropping it changes nothing.
    pub(crate) fn begin_snapshot(&self, end_offset: i64) -> Snapshot {
        let mut builder = self.state.builder.for_snapshot();
        builder.offset = end_offset - 1;
        Snapshot { state: Replay { builder, voters: None }, end_offset, has_footer: false }
    }

    /// Replaces the whole state with a complete snapshot.
    pub(crate) fn install(&mut self, snapshot: Snapshot) {
        (self.state, self.transaction, self.change) = (snapshot.state, None, Change::Snapshot);
        self.advance(snapshot.end_offset - 1);
    }

    pub(crate) fn take_voters(&mut self) -> Option<Vec<Voter>> {
        self.state.voters.take()
    }

    /// This broker's dynamic settings, if they have to be resolved for the next image.
    pub(crate) fn unresolved_broker_settings(&self) -> Option<&DynamicConfig> {
        self.state.builder.unresolved_broker_settings()
    }

    /// The next image and its delta from `published`, which is the previous result. None if nothing has changed.
    pub(crate) fn take(
        &mut self,
        published: &MetadataImage,
    ) -> Result<Option<(MetadataImage, MetadataDelta)>, LoadError> {
        let change = std::mem::replace(&mut self.change, Change::None);
        if change == Change::None {
            return Ok(None);
        }
        let builder = &mut self.state.builder;
        builder.check_complete().map_err(|gap| LoadError { offset: self.offset, fault: gap.into() })?;
        let (delta, image) = (builder.take_delta(), builder.image().clone());
        let delta =
            if change == Change::Snapshot { MetadataDelta::between(published, &image) } else { delta };
        Ok(Some((image, delta)))
    }

    fn apply_record(
        &mut self,
        offset: i64,
        record: &batch::Record<'_>,
        is_control: bool,
    ) -> Result<(), LoadFault> {
        if is_control {
            self.state.builder.offset = offset;
            if self.state.apply_control(Control::read(record)?) {
                self.note_change();
            }
        } else {
            self.apply_metadata(offset, Record::read(record.value.unwrap_or_default())?)?;
        }
        self.advance(offset);
        Ok(())
    }

    fn apply_metadata(&mut self, offset: i64, record: Record) -> Result<(), LoadFault> {
        match (record, &mut self.transaction) {
            (Record::NoOp(_), _) => {}
            (Record::BeginTransaction(_), None) => self.transaction = Some(Vec::new()),
            (Record::AbortTransaction(_), Some(_)) => self.transaction = None,
            (Record::EndTransaction(_), Some(_)) => {
                let records = self.transaction.take().unwrap_or_default();
                records.iter().try_for_each(|(offset, record)| self.replay(*offset, record))?;
            }
            (Record::BeginTransaction(_) | Record::AbortTransaction(_) | Record::EndTransaction(_), _) => {
                return Err(LoadFault::Transaction);
            }
            (record, Some(records)) => records.push((offset, record)),
            (record, None) => self.replay(offset, &record)?,
        }
        Ok(())
    }

    fn replay(&mut self, offset: i64, record: &Record) -> Result<(), Contradiction> {
        self.note_change();
        self.state.builder.offset = offset;
        self.state.builder.apply_quorum(record)
    }

    fn note_change(&mut self) {
        if self.change == Change::None {
            self.change = Change::Records;
        }
    }

    fn advance(&mut self, last_offset: i64) {
        self.end_offset = self.end_offset.max(last_offset.saturating_add(1));
        if self.transaction.is_none() {
            self.offset = self.end_offset - 1;
        }
    }
}

impl Snapshot {
    /// Applies the snapshot's next batch.
    pub(crate) fn apply(&mut self, batch: &BatchView<'_>) -> Result<(), LoadError> {
        self.steps(batch)?.collect()
    }

    /// Like [`apply`](Self::apply), for a shard that serves clients.
    pub(crate) async fn apply_in_turns(
        &mut self,
        batch: &BatchView<'_>,
        turns: &mut Turns<'_, impl EventLoop>,
    ) -> Result<(), LoadError> {
        run_in_turns(self.steps(batch)?, turns).await
    }

    /// Whether the last record so far is the footer.
    pub(crate) fn is_complete(&self) -> bool {
        self.has_footer
    }

    /// Each step applies a record.
    fn steps(
        &mut self,
        batch: &BatchView<'_>,
    ) -> Result<impl Iterator<Item = Result<(), LoadError>>, LoadError> {
        let offset = self.end_offset - 1;
        let failed = move |fault| LoadError { offset, fault };
        self.state.builder.now_ms = batch.max_timestamp();
        let records = batch.records().map_err(|error| failed(error.into()))?;
        Ok(records.map(move |record| {
            let record = record.map_err(|error| failed(error.into()))?;
            self.apply_record(&record, batch.is_control()).map_err(failed)
        }))
    }

    fn apply_record(&mut self, record: &batch::Record<'_>, is_control: bool) -> Result<(), LoadFault> {
        self.has_footer = false;
        if is_control {
            let control = Control::read(record)?;
            self.has_footer = matches!(control, Control::SnapshotFooter);
            self.state.apply_control(control);
        } else {
            self.state.builder.apply_quorum(&Record::read(record.value.unwrap_or_default())?)?;
        }
        Ok(())
    }
}

async fn run_in_turns(
    steps: impl Iterator<Item = Result<(), LoadError>>,
    turns: &mut Turns<'_, impl EventLoop>,
) -> Result<(), LoadError> {
    for step in steps {
        step?;
        turns.step().await;
    }
    Ok(())
}

impl Replay {
    /// Returns whether the image may have changed.
    fn apply_control(&mut self, control: Control) -> bool {
        match control {
            Control::KraftVersion(level) => {
                self.builder.set_feature_level(feature::KRAFT, level);
                return true;
            }
            Control::Voters(voters) => self.voters = Some(voters),
            Control::SnapshotFooter | Control::Other => {}
        }
        false
    }
}
