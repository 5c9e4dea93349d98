//! Which commits of a shared journal each shard still needs. Pure; no I/O.
//!
//! A shard tells that only now and then, when it flushes or takes part in a checkpoint. So a shard whose entries all lie below what it
//! has told needs nothing until its next entry, however many commits the others make. An idle shard thus holds no file back.

use thalweg_engine_format::unit::Sequence;

use crate::canary::Canary;

pub(super) struct Needs(Vec<Need>);

#[derive(Clone, Copy, Default)]
struct Need {
    /// The commit of the seat's latest entry.
    last: Sequence,
    /// The first commit that recovery needs beside the seat's latest part of the checkpoint, which may not be durable yet.
    recorded: Option<Sequence>,
    /// The first commit that the seat has not released.
    unreleased: Option<Sequence>,
    /// The seat was asked to free space, and has released nothing since.
    is_asked: bool,
}

impl Need {
    fn advanced(&self, first: Option<Sequence>, needed: Sequence) -> Option<Sequence> {
        first.map(|first| first.max(needed)).filter(|first| *first <= self.last)
    }

    fn holds(&self, last_of_file: Option<Sequence>) -> bool {
        self.unreleased.is_some_and(|first| last_of_file.is_none_or(|last| first <= last))
    }
}

impl Needs {
    pub fn new(seats: usize) -> Needs {
        Needs(vec![Need::default(); seats])
    }

    /// Returns whether it is the seat's first entry in that commit.
    pub fn note_entry(&mut self, seat: usize, sequence: Sequence) -> bool {
        let need = &mut self.0[seat];
        assert!(need.last <= sequence, "a shard's entries are committed out of order");
        need.recorded.get_or_insert(sequence);
        need.unreleased.get_or_insert(sequence);
        std::mem::replace(&mut need.last, sequence) != sequence
    }

    /// The seat's new part of the checkpoint needs no commit below `needed`.
    pub fn record(&mut self, seat: usize, needed: Sequence) {
        let need = &mut self.0[seat];
        need.recorded = need.advanced(need.recorded, needed);
    }

    pub fn release(&mut self, seat: usize, needed: Sequence) {
        let need = &mut self.0[seat];
        (need.unreleased, need.is_asked) = (need.advanced(need.unreleased, needed), false);
    }

    pub fn has_recorded(&self, seat: usize) -> bool {
        self.0[seat].recorded.is_some()
    }

    /// `unended` is the first commit that is not durable yet.
    pub fn first_recorded(&self, unended: Sequence) -> Sequence {
        let seats = if Canary::CheckpointIgnoresOtherShards.is_active() { &self.0[..1] } else { &self.0 };
        seats.iter().filter_map(|need| need.recorded).fold(unended, Sequence::min)
    }

    pub fn first_unreleased(&self, unended: Sequence) -> Sequence {
        let seats = if Canary::ReleaseIgnoresOtherShards.is_active() { &self.0[..1] } else { &self.0 };
        seats.iter().filter_map(|need| need.unreleased).fold(unended, Sequence::min)
    }

    /// Whether it is up to this seat to free the file with this last commit, or the active file. If no seat needs the file, it has only
    /// empty commits left, and any seat can free it.
    pub fn should_free(&self, seat: usize, last_of_file: Option<Sequence>) -> bool {
        self.0[seat].holds(last_of_file) || !self.0.iter().any(|need| need.holds(last_of_file))
    }

    /// The seats that need the file with this last commit, and have not been asked yet.
    pub fn ask_to_free(&mut self, last_of_file: Sequence) -> Vec<usize> {
        let seats = self.0.iter_mut().enumerate().filter(|(_, need)| need.holds(Some(last_of_file)));
        seats
            .filter_map(|(seat, need)| (!std::mem::replace(&mut need.is_asked, true)).then_some(seat))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(sequence: u64) -> Sequence {
        Sequence::new(sequence)
    }

    #[test]
    fn the_shard_that_lags_most_decides_and_an_idle_one_does_not() {
        let mut needs = Needs::new(3);
        [(0, 4), (1, 5), (0, 9)]
            .into_iter()
            .for_each(|(seat, commit)| assert!(needs.note_entry(seat, at(commit))));
        needs.record(0, at(8));
        assert_eq!((needs.first_recorded(at(10)), needs.first_unreleased(at(10))), (at(5), at(4)));
        needs.record(1, at(6));
        assert_eq!(needs.first_recorded(at(10)), at(8));
        needs.record(0, at(10));
        assert_eq!(needs.first_recorded(at(50)), at(50));
        needs.note_entry(1, at(50));
        assert_eq!(needs.first_recorded(at(60)), at(50), "not 6, which may be freed");
    }

    #[test]
    fn only_the_shards_that_hold_a_file_are_asked_to_free_it_and_only_once() {
        let mut needs = Needs::new(3);
        [(0, 4), (1, 9)].into_iter().for_each(|(seat, commit)| assert!(needs.note_entry(seat, at(commit))));
        assert_eq!([needs.ask_to_free(at(5)), needs.ask_to_free(at(5))], [vec![0], vec![]]);
        assert_eq!([0, 1, 2].map(|seat| needs.should_free(seat, Some(at(5)))), [true, false, false]);
        needs.release(0, at(10));
        assert_eq!([0, 1, 2].map(|seat| needs.should_free(seat, Some(at(5)))), [true; 3]);
    }
}
