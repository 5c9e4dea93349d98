//! The parts of a [stream's](super::stream) running checkpoint. Each shard hands in the entries of its own logs, and the committer writes
//! the latest part of every shard as one file.
//!
//! An older part stays valid, because the file's replay starts no later than at the first commit that any part
//! [needs](super::needs). Invariants: no file is written before every shard has a part in it, since recovery takes a log that the file
//! lacks for a removed one. The file is clean only if all parts are.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thalweg_engine_format::checkpoint::Encoder;
use thalweg_engine_format::unit::Sequence;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::sync::Signal;

use super::file::Lane;
use super::stream::Seat;

const LANES: [Lane; 2] = [Lane::Durable, Lane::Cached];

pub(super) struct Parts {
    state: Mutex<State>,
    /// Raised for the committer when a part is handed in, or a shard no longer prepares one.
    changed: Signal,
    /// Raised for a seat when the write of its part has ended.
    written: Vec<Signal>,
}

struct State {
    seats: Vec<Share>,
    /// The first commits that the last durable checkpoint needs.
    needed: [u64; 2],
    /// Set once the committer has stopped.
    abandoned: Option<IoFailure>,
}

/// What one seat has in the checkpoint.
#[derive(Clone, Default)]
struct Share {
    entries: Option<Arc<Encoder>>,
    is_clean: bool,
    is_preparing: bool,
    /// Another shard waits for this one to sync its logs and hand in a part.
    is_requested: bool,
    /// How many parts the seat has handed in.
    handed_in: u64,
    /// Set until a draft takes the latest part: see [`Part::began_bytes`].
    waiting: Option<u64>,
    /// The number of the last part whose write has ended, and how.
    outcome: Option<(u64, Result<Written, IoFailure>)>,
}

/// One shard's logs in a checkpoint.
pub struct Part {
    /// It has the checkpoint's header, and is clean if the part is.
    pub entries: Encoder,
    pub is_clean: bool,
    /// The first commit of each lane that recovery needs beside these entries.
    pub needed: [u64; 2],
    /// The durable journal's committed bytes when the shard began to sync its logs.
    pub began_bytes: u64,
}

/// The content of the next checkpoint file.
pub struct Draft {
    pub entries: Vec<Arc<Encoder>>,
    pub is_clean: bool,
    /// The first commit of each lane that any part needs; 0 for a lane without a journal.
    pub needed: [u64; 2],
    /// The earliest [`Part::began_bytes`] of the new parts.
    pub began_bytes: u64,
    /// The seats that wait for this write, and the numbers of their parts.
    waiting: Vec<(usize, u64)>,
}

/// A checkpoint file that is durable.
#[derive(Clone, Copy)]
pub struct Written {
    /// Recovery replays the journals from these commits on. Other shards may keep them far below those of a shard's own part.
    pub needed: [u64; 2],
    pub bytes: usize,
}

/// A shard that is syncing its logs for a part. The committer waits a while for it, so that one write serves several shards.
pub struct Preparing<'a>(&'a Seat);

impl Parts {
    pub fn new(seats: usize) -> Parts {
        let state = State { seats: vec![Share::default(); seats], needed: [0, 0], abandoned: None };
        let written = (0..seats).map(|_| Signal::default()).collect();
        Parts { state: Mutex::new(state), changed: Signal::default(), written }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn abandon(&self, failure: &IoFailure) {
        self.lock().abandoned = Some(failure.clone());
        self.written.iter().for_each(Signal::raise);
    }
}

impl Seat {
    /// Hands in the logs as they are at the start, for the checkpoints that other shards write before this one has news.
    pub fn hand_in_first(&self, entries: Encoder) {
        self.stream.parts.lock().seats[self.index].entries = Some(Arc::new(entries));
        self.wake_checkpoint_writer();
    }

    /// Asks the other shards that still need commits for a part with all their logs synced.
    pub fn request_parts(&self) {
        let seats = &mut self.stream.parts.lock().seats;
        for (index, seat) in seats.iter_mut().enumerate().filter(|(index, _)| *index != self.index) {
            seat.is_requested = LANES.iter().any(|lane| self.queue(*lane).has_recorded(index));
        }
    }

    pub fn take_part_request(&self) -> bool {
        std::mem::take(&mut self.stream.parts.lock().seats[self.index].is_requested)
    }

    /// Whether this shard's latest part keeps the commits of other shards needed. An amendment does that although no log is dirty.
    pub fn holds_others_back(&self) -> bool {
        self.sharers() > 1 && self.queue(Lane::Durable).has_recorded(self.index)
    }

    pub fn prepare_part(&self) -> Preparing<'_> {
        self.stream.parts.lock().seats[self.index].is_preparing = true;
        Preparing(self)
    }

    /// The first commits that the last durable checkpoint needs.
    pub fn checkpointed_sequences(&self) -> [u64; 2] {
        self.stream.parts.lock().needed
    }

    pub fn wake_checkpoint_writer(&self) {
        self.stream.parts.changed.raise();
    }

    /// For the committer: ready when a part may have been handed in.
    pub async fn parts_changed(&self) {
        self.stream.parts.changed.wait().await;
    }

    /// Whether a part waits for a write, and another one is about to be handed in.
    pub fn expects_more_parts(&self) -> bool {
        let seats = &self.stream.parts.lock().seats;
        seats.iter().any(|seat| seat.waiting.is_some()) && seats.iter().any(|seat| seat.is_preparing)
    }

    /// For the committer: the next file, if a part waits for one. It must [end](Self::end_draft) one draft before it takes the next.
    pub fn take_draft(&self) -> Option<Draft> {
        let seats = &mut self.stream.parts.lock().seats;
        let began_bytes = seats.iter().filter_map(|seat| seat.waiting).min()?;
        let entries = match &mut seats[..] {
            // No other shard writes this part again, and it may be large.
            [only] => Vec::from_iter(only.entries.take()),
            all => all.iter().map(|seat| seat.entries.clone()).collect::<Option<_>>()?,
        };
        let needed = LANES.map(|lane| match self.queue(lane).opened() {
            Some(Ok(())) => self.queue(lane).first_recorded().get(),
            _ => 0,
        });
        let is_clean = seats.iter().all(|seat| seat.is_clean);
        let waiting = seats.iter_mut().enumerate();
        let waiting =
            waiting.filter_map(|(index, seat)| seat.waiting.take().map(|_| (index, seat.handed_in)));
        Some(Draft { entries, is_clean, needed, began_bytes, waiting: waiting.collect() })
    }

    /// Tells the waiting shards the size of the draft's durable file, or why there may be none.
    pub fn end_draft(&self, draft: Draft, outcome: Result<usize, IoFailure>) {
        let (parts, needed) = (&self.stream.parts, draft.needed);
        let outcome = outcome.map(|bytes| Written { needed, bytes });
        let mut state = parts.lock();
        if outcome.is_ok() {
            state.needed = needed;
        }
        for (seat, number) in &draft.waiting {
            state.seats[*seat].outcome = Some((*number, outcome.clone()));
        }
        drop(state);
        draft.waiting.iter().for_each(|(seat, _)| parts.written[*seat].raise());
    }
}

impl Preparing<'_> {
    /// Waits until a checkpoint with this part is durable. A shard hands in one part at a time.
    ///
    /// # Errors
    /// If that checkpoint fails. The part may still become durable, with this file or with a later one.
    pub async fn hand_in(self, part: Part) -> Result<Written, IoFailure> {
        let seat = self.0;
        let parts = &seat.stream.parts;
        let number = {
            let share = &mut parts.lock().seats[seat.index];
            // A draft must get the entries and the sequences of the same part, so both change under the lock.
            for lane in LANES {
                seat.queue(lane).record(seat.index, Sequence::new(part.needed[lane.index()]));
            }
            (share.entries, share.is_clean) = (Some(Arc::new(part.entries)), part.is_clean);
            (share.handed_in, share.waiting) = (share.handed_in + 1, Some(part.began_bytes));
            share.handed_in
        };
        drop(self);
        loop {
            {
                let state = parts.lock();
                match (&state.seats[seat.index].outcome, &state.abandoned) {
                    (Some((ended, outcome)), _) if *ended == number => return outcome.clone(),
                    (_, Some(failure)) => return Err(failure.clone()),
                    _ => (),
                }
            }
            parts.written[seat.index].wait().await;
        }
    }
}

impl Drop for Preparing<'_> {
    fn drop(&mut self) {
        self.0.stream.parts.lock().seats[self.0.index].is_preparing = false;
        self.0.wake_checkpoint_writer();
    }
}
