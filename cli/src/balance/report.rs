//! The plan as text: each broker before and after, the moves, and what they copy.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write};
use std::time::Duration;

use jiff::fmt::friendly::{Spacing, SpanPrinter};
use thalweg_balance::planner::{Broker, Move, Reason, Room};
use thalweg_balance::{Disk, Disks};

use super::options::Options;
use super::proposal::Proposal;
use crate::doctor::size;

/// The maximum number of moves that are listed without `--verbose`.
const MOVES_SHOWN: usize = 30;

/// The maximum number of names in one message.
const NAMES_SHOWN: usize = 10;

pub fn plan(out: &mut dyn Write, proposal: &Proposal, options: &Options) -> io::Result<()> {
    let moves: Vec<&Move> = proposal.resumed.iter().chain(&proposal.moves).collect();
    brokers(out, proposal)?;
    let closed =
        proposal.cluster.brokers.iter().filter(|broker| !broker.leaving && broker.room == Room::None);
    let closed = Vec::from_iter(closed.map(|broker| broker.id));
    if !closed.is_empty() {
        let (closed, limit) = (list(closed), options.fill_percent);
        writeln!(
            out,
            "These brokers get no replicas, because they are cordoned or more than {limit} % full: {closed}.\n"
        )?;
    }
    if !moves.is_empty() {
        list_moves(out, &moves, if options.verbose { moves.len() } else { MOVES_SHOWN })?;
    }
    if !moves.is_empty() || proposal.shortfall.is_none() {
        summary(out, &moves, options.throttle)?;
    }
    let narrowing = Vec::from_iter(proposal.narrowing_moves().map(|one| &one.topic_partition));
    if !narrowing.is_empty() {
        writeln!(
            out,
            "These partitions will span fewer racks, because the brokers of the unused ones are cordoned or full: {}. Run thalweg \
             rebalance once they have room.",
            list(narrowing)
        )?;
    }
    // Without other work, it is the command's error.
    if let Some(shortfall) = proposal.shortfall.as_ref().filter(|_| proposal.has_work()) {
        writeln!(out, "{shortfall}")?;
    }
    if !proposal.resumed.is_empty() {
        writeln!(
            out,
            "An earlier run or the balancer has started {} of these moves.",
            proposal.resumed.len()
        )?;
    }
    if proposal.foreign > 0 {
        writeln!(
            out,
            "The plan assumes that {} by other tools will complete.",
            count(proposal.foreign, "reassignment")
        )?;
    }
    out.flush()
}

#[derive(Default, Clone, Copy)]
struct Load {
    replicas: usize,
    leaders: usize,
    bytes: u64,
}

/// The load of each broker, where `replicas` selects the replica list of each partition in `moves`.
fn loads(proposal: &Proposal, moves: &[Move], replicas: fn(&Move) -> &Vec<i32>) -> BTreeMap<i32, Load> {
    let replaced: BTreeMap<_, _> = moves.iter().map(|one| (&one.topic_partition, replicas(one))).collect();
    let mut loads: BTreeMap<i32, Load> = BTreeMap::new();
    for partition in &proposal.cluster.partitions {
        let replicas = replaced.get(&partition.topic_partition).copied().unwrap_or(&partition.replicas);
        for (position, broker) in replicas.iter().enumerate() {
            let load = loads.entry(*broker).or_default();
            load.replicas += 1;
            load.leaders += usize::from(position == 0);
            load.bytes += partition.bytes;
        }
    }
    loads
}

fn brokers(out: &mut dyn Write, proposal: &Proposal) -> io::Result<()> {
    let before = loads(proposal, &proposal.resumed, |one| &one.from);
    let after = loads(proposal, &proposal.moves, |one| &one.to);
    let row = |broker: &Broker| {
        let [old, new] = [&before, &after].map(|loads| loads.get(&broker.id).copied().unwrap_or_default());
        [
            broker.id.to_string(),
            broker.rack.as_deref().unwrap_or("-").escape_debug().to_string(),
            change(old.replicas, new.replicas),
            change(old.leaders, new.leaders),
            change(size(old.bytes), size(new.bytes)),
            proposal.disks.get(&broker.id).and_then(free_space).unwrap_or_else(|| "-".to_owned()),
        ]
    };
    table(
        out,
        ["BROKER", "RACK", "REPLICAS", "LEADERS", "SIZE", "FREE NOW"],
        proposal.cluster.brokers.iter().map(row),
    )?;
    writeln!(out)
}

/// A broker's free space, for a table. None if it is unknown.
pub fn free_space(disks: &Disks) -> Option<String> {
    match disks.usable().filter_map(Disk::used_percent).max() {
        _ if disks.is_cordoned() => Some("cordoned".to_owned()),
        fullest => Some(format!("{} ({} % full)", size(disks.free_bytes()), fullest?)),
    }
}

pub fn ids(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

fn list_moves(out: &mut dyn Write, moves: &[&Move], shown: usize) -> io::Result<()> {
    let row = |one: &&Move| {
        let copied = if one.copies() == 0 { "-".to_owned() } else { size(one.bytes_to_copy()) };
        [one.topic_partition.to_string(), change(ids(&one.from), ids(&one.to)), copied]
    };
    table(out, ["PARTITION", "REPLICAS", "COPY"], moves.iter().take(shown).map(row))?;
    if moves.len() > shown {
        writeln!(out, "... and {} more; --verbose lists all.", moves.len() - shown)?;
    }
    writeln!(out)
}

fn summary(out: &mut dyn Write, moves: &[&Move], throttle: u64) -> io::Result<()> {
    if moves.is_empty() {
        return writeln!(out, "No moves are needed.");
    }
    let copies = count(moves.iter().map(|one| one.copies()).sum(), "replica");
    let bytes = size(moves.iter().map(|one| one.bytes_to_copy()).sum());
    let reordered = count(
        moves.iter().filter(|one| one.copies() == 0 && one.to.len() == one.from.len()).count(),
        "partition",
    );
    writeln!(
        out,
        "The plan copies {copies} ({bytes}), and changes only the preferred leader of {reordered}."
    )?;
    for reason in [Reason::Relief, Reason::Racks, Reason::Traffic] {
        let number = moves.iter().filter(|one| one.reason == reason).count();
        if number > 0 {
            writeln!(out, "It moves {} to {}.", count(number, "partition"), reason.describe())?;
        }
    }
    let lowered = moves.iter().filter(|one| one.to.len() < one.from.len()).count();
    if lowered > 0 {
        writeln!(
            out,
            "It lowers the replication factor of {}, so fewer disks will hold their records.",
            count(lowered, "partition")
        )?;
    }
    let mut received: BTreeMap<i32, u64> = BTreeMap::new();
    let mut sent: BTreeMap<i32, u64> = BTreeMap::new();
    for one in moves {
        if let [only] = one.from[..] {
            *sent.entry(only).or_default() += one.bytes_to_copy();
        }
        one.added().for_each(|broker| *received.entry(broker).or_default() += one.bytes);
    }
    let seconds = received.into_values().chain(sent.into_values()).max().unwrap_or(0) / throttle;
    if seconds > 0 {
        writeln!(out, "At {}/s per broker, that takes at least {}.", size(throttle), duration(seconds))?;
    }
    Ok(())
}

pub fn change<T: Display + PartialEq>(old: T, new: T) -> String {
    if old == new { old.to_string() } else { format!("{old} -> {new}") }
}

pub fn table<const N: usize>(
    out: &mut dyn Write,
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> io::Result<()> {
    let rows: Vec<[String; N]> = std::iter::once(header.map(str::to_owned)).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    for row in &rows {
        let cells: Vec<String> =
            row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        writeln!(out, "{}", cells.join("   ").trim_end())?;
    }
    Ok(())
}

/// Formats a count with its noun: `1 move`, `2 moves`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Lists the first few names, and how many more there are.
pub fn list(names: impl IntoIterator<Item = impl Display>) -> String {
    let mut names = names.into_iter();
    let shown = names.by_ref().take(NAMES_SHOWN).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

pub fn duration(seconds: u64) -> String {
    let printer = SpanPrinter::new().spacing(Spacing::BetweenUnitsAndDesignators);
    printer.unsigned_duration_to_string(&Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::super::options::tests::options;
    use super::super::snapshot::Snapshot;
    use super::super::view::tests::view;
    use super::*;

    #[test]
    fn the_plan_shows_brokers_before_and_after_the_moves_and_the_bytes_to_copy() {
        let view = view(&[1, 2, 3], &[&[1, 3], &[2, 1]]);
        let sizes =
            view.partitions.keys().map(|topic_partition| (topic_partition.clone(), 10 << 30)).collect();
        let disks = [(2, super::super::snapshot::tests::disks(50))].into();
        let (snapshot, options) = (Snapshot { view, sizes, disks, ..Snapshot::default() }, options("3"));
        let mut out = Vec::new();
        plan(&mut out, &Proposal::new(&snapshot, &options, &[]).unwrap(), &options).unwrap();
        let expected = "\
BROKER   RACK   REPLICAS   LEADERS   SIZE                   FREE NOW
1        -      2          1         20.0 GiB               -
2        -      1 -> 2     1         10.0 GiB -> 20.0 GiB   46.6 GiB (50 % full)
3        -      1 -> 0     0         10.0 GiB -> 0 B        -

PARTITION   REPLICAS     COPY
t-0         1,3 -> 1,2   10.0 GiB

The plan copies 1 replica (10.0 GiB), and changes only the preferred leader of 0 partitions.
At 50.0 MiB/s per broker, that takes at least 3 m 24 s.
";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn a_long_list_is_truncated() {
        assert_eq!(list(1..=12), "1, 2, 3, 4, 5, 6, 7, 8, 9, 10 and 2 more");
    }
}
