//! Verifies that every acknowledged record is in its partition exactly once, at the acknowledged offset, in
//! order and unchanged. It compares the acknowledgements with what consumers read, and does no I/O.
//!
//! A record that was sent but never acknowledged may or may not be present (its broker may have crashed in
//! between), but must not be duplicated. Records of a committed transaction count as acknowledged, those of
//! an aborted one must be invisible, and a transaction with an unknown outcome must be atomic.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::ledger::{Acked, TransactionEntry};
use crate::payload::Verifiable;

/// Consecutive intact records of one producer, as a consumer read them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeenRange {
    /// Index of the partition that they were read from.
    pub partition: u32,
    pub offset: i64,
    pub run: u32,
    pub producer: u32,
    pub first_sequence: u64,
    pub count: u32,
}

/// The verifiable records that a consumer has read.
#[derive(Debug, Default, Clone)]
pub struct Seen {
    pub ranges: Vec<SeenRange>,
    /// Records or batches whose bytes are wrong.
    pub corrupt: u64,
    /// Records that carry another partition's index.
    pub misplaced: u64,
    /// Records that none of the verified runs wrote.
    pub foreign: u64,
    pub examples: Vec<String>,
}

const EXAMPLES_MAX: usize = 10;

impl Seen {
    pub fn example(&mut self, text: impl FnOnce() -> String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text());
        }
    }

    /// Adds an intact record. If it continues the last range, that range is extended.
    pub fn note(&mut self, p: &Verifiable, partition: u32, offset: i64) {
        if let Some(last) = self.ranges.last_mut() {
            let count = u64::from(last.count);
            let continues = last.partition == partition
                && (last.run, last.producer) == (p.run, p.producer)
                && last.first_sequence + count == p.sequence
                && last.offset + count as i64 == offset
                && last.count < u32::MAX;
            if continues {
                last.count += 1;
                return;
            }
        }
        self.ranges.push(SeenRange {
            partition,
            offset,
            run: p.run,
            producer: p.producer,
            first_sequence: p.sequence,
            count: 1,
        });
    }

    /// Counts the records of all but these `runs` as foreign.
    pub fn keep_runs(&mut self, runs: &[u32]) {
        let others = self.ranges.extract_if(.., |range| !runs.contains(&range.run));
        self.foreign += others.map(|range| u64::from(range.count)).sum::<u64>();
    }

    pub fn merge(&mut self, other: Seen) {
        self.ranges.extend(other.ranges);
        self.corrupt += other.corrupt;
        self.misplaced += other.misplaced;
        self.foreign += other.foreign;
        self.examples.extend(other.examples);
        self.examples.truncate(EXAMPLES_MAX);
    }
}

/// The result of the verification. Counts are in records unless stated otherwise.
#[derive(Debug, Default, Clone, serde::Serialize, serde::Deserialize)]
pub struct Audit {
    pub acknowledged: u64,
    pub found: u64,
    pub lost: u64,
    pub duplicated: u64,
    pub reordered: u64,
    pub corrupt: u64,
    pub misplaced: u64,
    /// Acknowledged at one offset, found at another.
    pub moved: u64,
    /// Records that are present although no acknowledgement arrived. This is allowed.
    pub unacknowledged_present: u64,
    pub foreign: u64,
    /// Records of aborted transactions that a `read_committed` consumer received.
    pub aborted_present: u64,
    /// Transactions of which some records are there and others not.
    pub split_transactions: u64,
    pub examples: Vec<String>,
}

impl Audit {
    pub fn is_clean(&self) -> bool {
        self.faults() == 0
    }

    pub fn faults(&self) -> u64 {
        let records =
            self.lost + self.duplicated + self.reordered + self.corrupt + self.misplaced + self.moved;
        records + self.aborted_present + self.split_transactions
    }

    /// Combines two results that cover different records.
    pub fn plus(mut self, other: &Audit) -> Audit {
        self.acknowledged += other.acknowledged;
        self.found += other.found;
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
        self.corrupt += other.corrupt;
        self.misplaced += other.misplaced;
        self.moved += other.moved;
        self.unacknowledged_present += other.unacknowledged_present;
        self.foreign += other.foreign;
        self.aborted_present += other.aborted_present;
        self.split_transactions += other.split_transactions;
        self.examples.extend(other.examples.iter().cloned());
        self.examples.truncate(EXAMPLES_MAX);
        self
    }

    fn example(&mut self, text: impl FnOnce() -> String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text());
        }
    }
}

/// Acknowledged ranges of one producer in one partition, with a mark for each record found.
#[derive(Default)]
struct AckedRanges {
    /// First sequence -> (count, base offset, index of its first mark).
    ranges: BTreeMap<u64, (u32, i64, usize)>,
    marks: Vec<bool>,
    extras: HashSet<u64>,
    last: Option<u64>,
    allows_late_extras: bool,
}

/// Records of transactions that were not known to be committed.
struct UncommittedRecords<'a> {
    transactions: Vec<(&'a TransactionEntry, u64)>,
    /// First sequence -> (count, index of its transaction).
    ranges: HashMap<AckedRangesKey, BTreeMap<u64, (u32, usize)>>,
}

impl<'a> UncommittedRecords<'a> {
    fn of(transactions: &'a [(u32, TransactionEntry)]) -> Self {
        let mut out = UncommittedRecords { transactions: Vec::new(), ranges: HashMap::new() };
        for (run, transaction) in transactions.iter().filter(|(_, t)| t.committed != Some(true)) {
            for a in &transaction.batches {
                let ranges = out.ranges.entry((*run, a.producer, a.partition)).or_default();
                ranges.insert(a.first_sequence, (a.count, out.transactions.len()));
            }
            out.transactions.push((transaction, 0));
        }
        out
    }

    fn note(&mut self, claimant: AckedRangesKey, sequence: u64) {
        let ranges = self.ranges.get(&claimant);
        let found = ranges.and_then(|ranges| ranges.range(..=sequence).next_back());
        if let Some((_, (_, at))) = found.filter(|(first, (count, _))| sequence < **first + u64::from(*count))
        {
            self.transactions[*at].1 += 1;
        }
    }

    fn resolve(&self, out: &mut Audit) {
        for (transaction, found) in self.transactions.iter().filter(|(_, found)| *found > 0) {
            let records: u64 = transaction.batches.iter().map(|a| u64::from(a.count)).sum();
            let name = || format!("producer {} transaction {}", transaction.producer, transaction.number);
            if transaction.committed == Some(false) {
                out.aborted_present += found;
                out.example(|| format!("{} was aborted, but {found} of its records were found", name()));
            } else if *found != records {
                out.split_transactions += 1;
                out.example(|| format!("{}: found only {found} of {records} records", name()));
            }
        }
    }
}

/// Runs the verification. Each item of `acked` and `transactions` is paired with its run id. In `seen`,
/// partitions may interleave in any order. In the `abandoning` runs, an unacknowledged record may follow
/// newer ones, because it came over a closed connection.
pub fn audit(
    acked: &[(u32, Acked)],
    transactions: &[(u32, TransactionEntry)],
    abandoning: &[u32],
    mut seen: Seen,
) -> Audit {
    let mut out = Audit {
        corrupt: seen.corrupt,
        misplaced: seen.misplaced,
        foreign: seen.foreign,
        examples: std::mem::take(&mut seen.examples),
        ..Audit::default()
    };
    let committed = transactions.iter().filter(|(_, t)| t.committed == Some(true));
    let committed = committed.flat_map(|(run, t)| t.batches.iter().map(|a| (*run, *a)));
    let mut claims = claims(acked.iter().copied().chain(committed), &mut out);
    let mut doubtful = UncommittedRecords::of(transactions);
    // Partition indices are per run, and one partition is read through one index: order by offset within it.
    seen.ranges.sort_unstable_by_key(|r| (r.partition, r.offset));
    for range in &seen.ranges {
        let claim = claims.entry((range.run, range.producer, range.partition)).or_default();
        claim.allows_late_extras = abandoning.contains(&range.run);
        for i in 0..u64::from(range.count) {
            doubtful.note((range.run, range.producer, range.partition), range.first_sequence + i);
            check(claim, range, range.first_sequence + i, range.offset + i as i64, &mut out);
        }
    }
    for ((run, producer, partition), claim) in &claims {
        count_lost(claim, &mut out, (*run, *producer, *partition));
    }
    doubtful.resolve(&mut out);
    out
}

type AckedRangesKey = (u32, u32, u32);

fn claims(
    acked: impl Iterator<Item = (u32, Acked)>,
    out: &mut Audit,
) -> HashMap<AckedRangesKey, AckedRanges> {
    let mut claims: HashMap<AckedRangesKey, AckedRanges> = HashMap::new();
    for (run, a) in acked {
        out.acknowledged += u64::from(a.count);
        let claim = claims.entry((run, a.producer, a.partition)).or_default();
        let mark = claim.marks.len();
        claim.marks.resize(mark + a.count as usize, false);
        if claim.ranges.insert(a.first_sequence, (a.count, a.base_offset, mark)).is_some() {
            out.duplicated += u64::from(a.count);
            out.example(|| {
                format!("producer {} sequence {} was acknowledged twice", a.producer, a.first_sequence)
            });
        }
    }
    claims
}

fn check(claim: &mut AckedRanges, range: &SeenRange, sequence: u64, offset: i64, out: &mut Audit) {
    let place = || {
        format!(
            "partition {} offset {offset}: producer {} sequence {sequence}",
            range.partition, range.producer
        )
    };
    let found = claim.ranges.range(..=sequence).next_back().map(|(&first, &r)| (first, r));
    let claimed = found.filter(|&(first, (count, ..))| sequence < first + u64::from(count));
    let again = match claimed {
        Some((first, (_, base, mark))) => {
            let within = sequence - first;
            let again = std::mem::replace(&mut claim.marks[mark + within as usize], true);
            if !again {
                out.found += 1;
            }
            if !again && base >= 0 && base + within as i64 != offset {
                out.moved += 1;
                out.example(|| format!("{}, acknowledged at offset {}", place(), base + within as i64));
            }
            again
        }
        None => {
            out.unacknowledged_present += 1;
            !claim.extras.insert(sequence)
        }
    };
    let may_be_late = claimed.is_none() && claim.allows_late_extras;
    if again {
        out.duplicated += 1;
        out.example(|| format!("{} is duplicated", place()));
    } else if !may_be_late && claim.last.is_some_and(|last| sequence < last) {
        out.reordered += 1;
        out.example(|| format!("{} after {}", place(), claim.last.unwrap_or_default()));
    }
    claim.last = claim.last.max(Some(sequence));
}

fn count_lost(claim: &AckedRanges, out: &mut Audit, (_, producer, partition): AckedRangesKey) {
    for (&first, &(count, base, mark)) in &claim.ranges {
        let lost: Vec<usize> = (0..count as usize).filter(|i| !claim.marks[mark + i]).collect();
        if let Some(at) = lost.first() {
            out.lost += lost.len() as u64;
            let sequence = first + *at as u64;
            out.example(|| {
                format!(
                    "partition {partition} offset {}: producer {producer} sequence {sequence} is lost",
                    base + *at as i64
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acked(first: u64, count: u32, offset: i64) -> (u32, Acked) {
        (1, Acked { producer: 0, partition: 0, first_sequence: first, count, base_offset: offset })
    }

    fn range(first: u64, count: u32, offset: i64) -> SeenRange {
        SeenRange { partition: 0, offset, run: 1, producer: 0, first_sequence: first, count }
    }

    fn verdict(acks: &[(u32, Acked)], ranges: &[SeenRange]) -> Audit {
        audit(acks, &[], &[], Seen { ranges: ranges.to_vec(), ..Seen::default() })
    }

    #[test]
    fn each_kind_of_fault_is_counted_separately() {
        let acks = [acked(0, 5, 0), acked(5, 5, 5)];
        assert!(verdict(&acks, &[range(0, 5, 0), range(5, 5, 5)]).is_clean());
        assert_eq!(verdict(&acks, &[range(0, 5, 0)]).lost, 5);
        assert_eq!(verdict(&acks, &[range(0, 5, 0), range(5, 5, 5), range(5, 5, 10)]).duplicated, 5);
        assert_eq!(verdict(&acks, &[range(5, 5, 0), range(0, 5, 5)]).reordered, 5);
        assert_eq!(verdict(&acks, &[range(0, 5, 0), range(5, 5, 6)]).moved, 5);
        let extra = verdict(&acks, &[range(0, 5, 0), range(5, 5, 5), range(10, 2, 10)]);
        assert!(extra.is_clean() && extra.unacknowledged_present == 2);
        let twice = verdict(&acks, &[range(0, 5, 0), range(5, 5, 5), range(10, 1, 10), range(10, 1, 11)]);
        assert_eq!(twice.duplicated, 1);
    }

    #[test]
    fn only_an_abandoned_batch_may_be_stored_out_of_order() {
        let acks = [acked(0, 5, -1), acked(10, 5, -1)];
        let faults = |abandoning: &[u32], firsts: &[u64]| {
            let ranges = firsts.iter().zip(0..).map(|(first, at)| range(*first, 5, at * 5)).collect();
            let found = audit(&acks, &[], abandoning, Seen { ranges, ..Seen::default() });
            (found.reordered, found.duplicated, found.lost)
        };
        assert_eq!(faults(&[1], &[0, 10, 5]), (0, 0, 0));
        assert_eq!(faults(&[2], &[0, 10, 5]), (5, 0, 0));
        assert_eq!(faults(&[1], &[10, 0]), (5, 0, 0));
        assert_eq!(faults(&[1], &[5, 0, 10]), (5, 0, 0));
        assert_eq!(faults(&[1], &[0, 5, 10, 5]), (0, 5, 0));
        assert_eq!(faults(&[1], &[10, 5]), (0, 0, 5));
    }

    #[test]
    fn a_transaction_must_be_atomic() {
        let transaction = |committed| {
            let batches = vec![acked(0, 5, 0).1, acked(5, 5, 5).1];
            [(1, TransactionEntry { producer: 0, number: 1, committed, batches })]
        };
        let verdict = |committed, ranges: &[SeenRange]| {
            audit(&[], &transaction(committed), &[], Seen { ranges: ranges.to_vec(), ..Seen::default() })
        };
        let (whole, half) = ([range(0, 5, 0), range(5, 5, 5)], [range(0, 5, 0)]);
        assert!(verdict(Some(true), &whole).is_clean());
        assert_eq!(verdict(Some(true), &half).lost, 5);
        assert!(verdict(Some(false), &[]).is_clean());
        assert_eq!(verdict(Some(false), &half).aborted_present, 5);
        assert!(verdict(None, &whole).is_clean() && verdict(None, &[]).is_clean());
        assert_eq!(verdict(None, &half).split_transactions, 1);
    }
}
