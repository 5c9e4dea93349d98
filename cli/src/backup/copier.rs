//! Copies the bytes of segments: throttled, with progress reports, and without filling the page cache.

use std::fs::File;
use std::io::{IsTerminal, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use thalweg_engine_core::io::{AlignedBuf, PAGE_BYTES};

use super::Result;
use super::files::{Access, failed};
use super::room::Room;
use super::segment::SegmentWriter;
use super::source::Segment;
use crate::bounds::{COPY_CHUNK_BYTES, PROGRESS_INTERVAL};
use crate::doctor::size;
use crate::failure::Failure;

/// An empty file in the copy of a partition with a damaged batch. Nothing of it is reused, so each copy reports the damage.
pub(super) const DAMAGED_NAME: &str = "thalweg.damaged";

/// The highest nice value.
const LOWEST_PRIORITY: i32 = 19;

/// The target number of chunks per second of a throttled copy.
const CHUNKS_PER_SECOND: u64 = 200;

/// Copies segments, applies the throttle and reports progress.
pub(super) struct Copier {
    /// Whether to report no progress.
    pub is_quiet: bool,
    /// Checked before each write, because the broker may fill the disk meanwhile.
    pub room: Option<Room>,
    has_copied_damage: bool,
    bytes_per_second: Option<u64>,
    ignores_damage: bool,
    buffer: AlignedBuf,
    total_bytes: u64,
    copied_bytes: u64,
    started: Instant,
    /// The earliest time at which the throttle allows the next chunk.
    due: Instant,
    reported: Instant,
}

impl Copier {
    pub fn new(bytes_per_second: Option<u64>, ignores_damage: bool) -> Copier {
        let chunk_bytes = bytes_per_second.and_then(|rate| usize::try_from(rate / CHUNKS_PER_SECOND).ok());
        let chunk_bytes =
            chunk_bytes.unwrap_or(usize::MAX).clamp(*COPY_CHUNK_BYTES.start(), *COPY_CHUNK_BYTES.end());
        let (buffer, now) = (AlignedBuf::zeroed(chunk_bytes), Instant::now());
        Copier {
            is_quiet: false,
            room: None,
            has_copied_damage: false,
            bytes_per_second,
            ignores_damage,
            buffer,
            total_bytes: 0,
            copied_bytes: 0,
            started: now,
            due: now,
            reported: now,
        }
    }

    /// Sets the total size for progress reports. A throttled copy also lowers the process's CPU priority.
    pub fn begin(&mut self, total_bytes: u64) {
        if self.bytes_per_second.is_some() {
            // A failure is harmless: the tool then competes with the broker.
            let _priority = rustix::process::setpriority_process(None, LOWEST_PRIORITY);
        }
        let now = Instant::now();
        self.copied_bytes = 0;
        (self.total_bytes, self.started, self.due, self.reported) = (total_bytes, now, now, now);
        if !self.is_quiet {
            tell!("Copying {}", size(total_bytes));
        }
    }

    pub fn ignores_damage(&self) -> bool {
        self.ignores_damage
    }

    pub fn has_copied_damage(&self) -> bool {
        self.has_copied_damage
    }

    pub fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    /// Copies `segment` from byte `from` on into `dir`, as a segment with `base_offset`.
    pub fn copy(&mut self, segment: &Segment, from: u64, dir: &Path, base_offset: i64) -> Result<()> {
        let chunk_bytes =
            usize::try_from(segment.bytes - from).unwrap_or(usize::MAX).clamp(PAGE_BYTES, self.buffer.len());
        let mut writer = SegmentWriter::create(dir, base_offset, segment.access, chunk_bytes)?;
        let mut position = from;
        while position < segment.bytes {
            if let Some(room) = &self.room {
                room.check(self.total_bytes.saturating_sub(self.copied_bytes))?;
            }
            let chunk = segment.read(&mut self.buffer, position, segment.bytes - position)?;
            writer.write(chunk)?;
            let bytes = chunk.len() as u64;
            position += bytes;
            self.advance(bytes);
        }
        // Preserve the modification time: retention uses it if the records have no timestamps.
        let modified =
            segment.file.get(&segment.path)?.metadata().and_then(|metadata| metadata.modified()).ok();
        writer.finish(modified, |damage| {
            let what = format!("{} has a damaged batch at byte {}", segment.path.display(), from + damage);
            if !self.ignores_damage {
                return Err(Failure::message(format!("{what}. To copy it as it is, add --ignore-damage.")));
            }
            tell!("{what}, which is copied as it is");
            self.has_copied_damage = true;
            segment.access.write(&dir.join(DAMAGED_NAME), &[])
        })
    }

    /// Copies a whole file without checking or syncing it.
    pub fn copy_file(&mut self, from: &Path, to: &Path) -> Result<()> {
        let original = File::open(from).map_err(failed("open", from))?;
        let metadata = original.metadata().map_err(failed("read", from))?;
        let mut copy = Access::of(&metadata).writable().create(to)?;
        loop {
            let copied = std::io::copy(&mut (&original).take(self.buffer.len() as u64), &mut copy);
            match copied.map_err(failed("copy", from))? {
                0 => break,
                bytes => self.advance(bytes),
            }
        }
        metadata.modified().and_then(|time| copy.set_modified(time)).map_err(failed("write", to))
    }

    fn advance(&mut self, bytes: u64) {
        self.copied_bytes += bytes;
        let now = Instant::now();
        if let Some(rate) = self.bytes_per_second {
            // Do not burst to make up for time lost to a slow disk.
            self.due = (self.due + Duration::from_secs_f64(bytes as f64 / rate as f64)).max(now);
            std::thread::sleep(self.due - now);
        }
        if !self.is_quiet && now - self.reported >= Duration::from_secs(1) {
            self.report(now);
        }
    }

    fn report(&mut self, now: Instant) {
        let is_terminal = std::io::stderr().is_terminal();
        let is_first = self.reported == self.started;
        if !is_terminal && !is_first && now - self.reported < PROGRESS_INTERVAL {
            return;
        }
        self.reported = now;
        let rate = self.copied_bytes as f64 / self.started.elapsed().as_secs_f64();
        let left_s = self.total_bytes.saturating_sub(self.copied_bytes) as f64 / rate;
        let percent = 100 * self.copied_bytes / self.total_bytes.max(1);
        let (copied, total, rate) = (size(self.copied_bytes), size(self.total_bytes), size(rate as u64));
        // Move the cursor up one line, and erase that line.
        let over = if is_terminal && !is_first { "\x1b[A\x1b[2K" } else { "" };
        tell!("{over}Copied {copied} of {total} ({percent}%) at {rate}/s, {left_s:.0} s left");
    }
}
