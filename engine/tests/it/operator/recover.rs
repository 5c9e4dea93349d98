//! An operator who resolves conflicts with `thalweg recover`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Durability;
use thalweg_engine_core::recovery::resolve::{accept_journal_loss, inspect, keep_directory, keep_journal};
use thalweg_engine_sim::Prng;

use super::files::batches_below;
use super::machine::{Machine, Stop, Topic};
use super::round::Round;
use crate::harness::Server;

/// Runs `thalweg recover` until a start has all partitions online.
pub fn recover_all(machine: &mut Machine, round: &Round, prng: &mut Prng) -> Server {
    // A start without the journal files may reveal further conflicts, so repeat.
    for _ in 0..3 {
        tracing::debug!("=== recover");
        let before = BTreeSet::from_iter(
            machine.options.dirs.iter().flat_map(|dir| batches_below(&machine.world, dir)),
        );
        let (dirs, topics, choices) = (machine.options.dirs.clone(), machine.topics.clone(), prng.fork());
        let kept = machine.run(async move |io| recover(&io, &dirs, &topics, choices).await);
        let after = BTreeSet::from_iter(
            machine.options.dirs.iter().flat_map(|dir| batches_below(&machine.world, dir)),
        );
        assert!(before.is_subset(&after), "{round}: thalweg recover has deleted records");
        let Some(server) = machine.start() else { continue };
        let contents = machine.contents(&server);
        for (id, mut end) in kept {
            // `docs/backup.md`: the log may end at the gap of a power loss, as it does on the twin.
            let may_have_gap = round.stop == Stop::PowerLoss && round.has_cached_journal;
            let twin = round.reference.get(&id).filter(|_| may_have_gap).map(|twin| twin.end);
            if let Some(twin) = twin.filter(|twin| contents.get(&id).is_some_and(|it| it.end == *twin)) {
                end = end.min(twin);
            }
            assert!(
                contents.get(&id).is_some_and(|served| served.end >= end),
                "{round}: {id} is not served up to {end}"
            );
        }
        if contents.len() == machine.topics.len() {
            return server;
        }
        machine.stop(server, Stop::Kill);
    }
    panic!("{round}: thalweg recover does not bring all partitions online");
}

/// Randomly keeps either the directory or the journal of each offline partition. Returns the offset up to
/// which each must then be served.
async fn recover(
    io: &thalweg_engine_core::reactor::Io,
    dirs: &[PathBuf],
    topics: &[Topic],
    mut prng: Prng,
) -> Vec<(PartitionId, i64)> {
    let inspection = inspect(io, dirs).await.unwrap();
    for (dir, _) in &inspection.incomplete {
        accept_journal_loss(io, dir).await.unwrap();
    }
    let mut kept = Vec::new();
    for dispute in inspection.disputes.iter().filter(|dispute| dispute.is_offline()) {
        let Some(topic) = topics.iter().find(|topic| topic.id == dispute.id) else { continue };
        let journal = dispute
            .held
            .first()
            .and_then(|held| held.records.clone().ok())
            .filter(|it| !it.offsets.is_empty());
        match journal.filter(|_| prng.chance(0.5)) {
            Some(records) => {
                if let Err(refusal) = keep_journal(io, dispute, &topic.name).await {
                    assert!(refusal.to_string().contains("Start and stop it first"), "{refusal}");
                    keep_directory(io, dispute).await.unwrap();
                    continue;
                }
                // A power loss may have left gaps in the journal records of a topic whose durability is not `disk`.
                kept.push((
                    topic.id,
                    if topic.durability == Durability::Disk {
                        records.offsets.end
                    } else {
                        records.offsets.start
                    },
                ));
            }
            None => {
                keep_directory(io, dispute).await.unwrap();
                let end = dispute
                    .directory
                    .as_ref()
                    .filter(|_| dispute.corruption.is_none())
                    .map(|(_, it)| it.offsets.end);
                kept.extend(end.map(|end| (topic.id, end)));
            }
        }
    }
    kept
}
