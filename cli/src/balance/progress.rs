//! The progress of an execution: a bar on a terminal, occasional lines elsewhere, and a warning when nothing advances.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use thalweg_balance::planner::Move;

use super::report::{duration, list};
use crate::doctor::size;

const LINE_INTERVAL: Duration = Duration::from_secs(5);
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const OUTPACED: &str = "The new replicas are not catching up. The throttle must exceed the rate at which producers write to the \
                        moving partitions: interrupt this command, and run it again with a higher --throttle.";

/// The cause of a stall in which not a byte was copied.
fn idle(receivers: &BTreeSet<i32>) -> String {
    if receivers.is_empty() {
        return "The controller has not completed the moves. Its log has the cause.".to_owned();
    }
    format!(
        "Nothing was copied. The log of broker {} has the cause, such as a full disk, a refused login between brokers, or another \
         object store than the leader's.",
        list(receivers)
    )
}

#[derive(Debug, Default, Clone, Copy)]
pub struct Status {
    moves: u64,
    finished_moves: u64,
    bytes: u64,
    copied_bytes: u64,
}

impl Status {
    /// The status of a run of which only so much is left. The totals grow if the cluster has changed.
    pub fn with_remaining(self, moves: u64, bytes: u64) -> Status {
        let (all_moves, all_bytes) =
            (self.moves.max(self.finished_moves + moves), self.bytes.max(self.copied_bytes + bytes));
        Status {
            moves: all_moves,
            finished_moves: all_moves - moves,
            bytes: all_bytes,
            copied_bytes: all_bytes - bytes,
        }
    }

    pub fn add(&mut self, planned: &Move, copied_bytes: u64, is_finished: bool) {
        self.moves += 1;
        self.finished_moves += u64::from(is_finished);
        self.bytes += planned.bytes_to_copy();
        self.copied_bytes += copied_bytes;
    }

    fn remaining_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.copied_bytes)
    }

    pub fn is_complete(&self) -> bool {
        self.finished_moves == self.moves
    }

    /// The progress in percent. Each move counts as an extra MiB, so that empty partitions advance it too and
    /// it reaches 100 only at the end.
    fn percent(&self) -> u64 {
        let work = |bytes: u64, moves: u64| u128::from(bytes) + (u128::from(moves) << 20);
        (work(self.copied_bytes, self.finished_moves) * 100 / work(self.bytes, self.moves).max(1)).min(100)
            as u64
    }
}

pub struct Progress {
    /// Hidden unless the output is a terminal.
    bar: ProgressBar,
    printed_at: Option<Instant>,
    first: Option<(Instant, Status)>,
    /// The furthest status, and when it was reached or last warned about.
    furthest: Option<(Instant, Status)>,
}

impl Progress {
    pub fn on_stdout() -> Progress {
        Progress::new(ProgressDrawTarget::stdout())
    }

    fn new(target: ProgressDrawTarget) -> Progress {
        let style = ProgressStyle::with_template("[{bar:20}] {wide_msg}").expect("a valid template");
        let bar = ProgressBar::with_draw_target(Some(100), target).with_style(style.progress_chars("#-"));
        Progress { bar, printed_at: None, first: None, furthest: None }
    }

    /// `obstacle` is the likely cause of a stall, if one is known. `receivers` are the brokers that should be copying.
    pub fn update(
        &mut self,
        out: &mut dyn Write,
        status: Status,
        obstacle: Option<&str>,
        receivers: &BTreeSet<i32>,
        now: Instant,
    ) -> io::Result<()> {
        let has_copied = self.furthest.is_some_and(|(_, before)| status.copied_bytes > before.copied_bytes);
        if self.is_stalled(status, now) {
            let cause = obstacle.map_or_else(
                || if has_copied { OUTPACED.to_owned() } else { idle(receivers) },
                str::to_owned,
            );
            self.notify(out, &format!("No progress for {} s. {cause}", STALL_TIMEOUT.as_secs()))?;
        }
        let line = self.line(status, now);
        if !self.bar.is_hidden() {
            // The bar bypasses the buffer of `out`.
            out.flush()?;
            self.bar.set_message(line);
            self.bar.set_position(status.percent());
        } else if status.is_complete() || self.printed_at.is_none_or(|then| now - then >= LINE_INTERVAL) {
            writeln!(out, "{line}")?;
            self.printed_at = Some(now);
        }
        out.flush()
    }

    pub fn notify(&self, out: &mut dyn Write, notice: &str) -> io::Result<()> {
        self.bar.suspend(|| writeln!(out, "{notice}").and_then(|()| out.flush()))
    }

    /// Leaves the bar on the screen, if one was drawn.
    pub fn end_line(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.bar.is_hidden() || self.first.is_none() {
            return Ok(());
        }
        self.bar.abandon();
        writeln!(out)
    }

    /// Whether the moves have stalled. Copied bytes alone do not count as progress, since producers may write
    /// faster than the throttle allows.
    fn is_stalled(&mut self, status: Status, now: Instant) -> bool {
        let (since, furthest) = *self.furthest.get_or_insert((now, status));
        let has_advanced = status.finished_moves > furthest.finished_moves
            || status.remaining_bytes() < furthest.remaining_bytes();
        let is_stalled = !has_advanced && now - since >= STALL_TIMEOUT;
        if has_advanced || is_stalled {
            self.furthest = Some((now, status));
        }
        is_stalled
    }

    fn line(&mut self, status: Status, now: Instant) -> String {
        let (began, first) = *self.first.get_or_insert((now, status));
        let Status { moves, finished_moves, bytes, copied_bytes } = status;
        let (percent, copied, total) = (status.percent(), size(copied_bytes), size(bytes));
        let mut line = format!("{percent:3}%  {finished_moves}/{moves} moves  {copied} of {total}");
        let (seconds, gained) =
            ((now - began).as_secs_f64(), first.remaining_bytes().saturating_sub(status.remaining_bytes()));
        if seconds >= 2.0 && gained > 0 && !status.is_complete() {
            let left = status.remaining_bytes() as f64 * seconds / gained as f64;
            line += &format!("  {} left", duration(left.ceil() as u64));
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output for one move, given its size and the copied bytes in MiB every ten seconds.
    fn shown(is_terminal: bool, sizes: &[(u64, u64)], obstacle: Option<&str>) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let terminal = console::Term::read_write_pair(file.reopen().unwrap(), file.reopen().unwrap());
        let terminal = ProgressDrawTarget::term_like(Box::new(terminal));
        let target = if is_terminal { terminal } else { ProgressDrawTarget::hidden() };
        let (mut progress, mut out, began) = (Progress::new(target), Vec::new(), Instant::now());
        for (step, (bytes, copied)) in (0..).zip(sizes) {
            let status =
                Status { moves: 1, finished_moves: 0, bytes: bytes << 20, copied_bytes: copied << 20 };
            progress
                .update(&mut out, status, obstacle, &[2].into(), began + Duration::from_secs(10 * step))
                .unwrap();
        }
        progress.end_line(&mut out).unwrap();
        std::fs::read_to_string(file).unwrap() + str::from_utf8(&out).unwrap()
    }

    #[test]
    fn a_terminal_gets_one_bar_and_a_file_plain_lines() {
        let sizes = [(99, 0), (99, 50)];
        let expected = "  0%  0/1 moves  0 B of 99.0 MiB\n 50%  0/1 moves  50.0 MiB of 99.0 MiB  10 s left\n";
        assert_eq!(shown(false, &sizes, None), expected);
        let bar = shown(true, &sizes, None);
        assert!(bar.contains("[##########----------]  50%") && bar.lines().count() == 1, "{bar:?}");
    }

    #[test]
    fn a_broker_that_copies_nothing_is_named_instead_of_the_throttle() {
        let said = shown(false, &[(3, 0); 4], None);
        assert!(said.contains("log of broker 2") && !said.contains("throttle"), "{said}");
    }

    #[test]
    fn a_throttle_below_the_produce_rate_is_reported_although_bytes_are_copied() {
        let outpaced = [(100, 0), (120, 10), (140, 20), (160, 30)];
        assert!(shown(false, &outpaced, None).contains("higher --throttle"));
        assert!(
            shown(false, &outpaced, Some("Broker 3 is down."))
                .contains("No progress for 30 s. Broker 3 is down.\n")
        );
        assert!(!shown(false, &[(100, 0), (105, 10), (110, 20), (115, 30)], None).contains("No progress"));
    }
}
