//! Operators who copy, link, move, restore and delete the files of a stopped broker: a random search, and its canaries.

mod action;
mod events;
mod files;
mod kafka;
mod machine;
mod rules;
mod search;

use thalweg_engine::canary::Canary;

use crate::seeds;
use action::Action;

#[test]
fn no_operator_action_loses_data() {
    let (name, search) = ("operator::no_operator_action_loses_data", |seed| search::run(seed, None));
    // One of several thousand new seeds reaches a case that the requirements do not decide, so those run only on request.
    match std::env::var_os("THALWEG_SEEDS") {
        Some(_) => seeds::run(name, 300, search),
        None => seeds::run_numbered(name, 900, search),
    }
}

/// Cases that a search of 20,000 seeds has found, and that few seeds reach.
#[test]
fn rare_operator_actions_lose_no_data() {
    for seed in [586, 5616, 6589, 9926, 14291, 15907, 17664] {
        search::run(seed, None);
    }
    search::run(586, Some(Action::RestoreCheckpoints));
}

/// Each fix, and the action with which the search has to fail when the fix is taken out.
const CANARIES: &[(Canary, Action)] = &[
    (Canary::AnchorNotCompared, Action::RestorePartition),
    (Canary::SegmentsNotCompared, Action::RunKafka),
    (Canary::MissingDirectoryForgotten, Action::RenamePartitionAway),
    (Canary::HeldRecordsHidden, Action::RenamePartitionAway),
    (Canary::RemovalNotRecorded, Action::LinkPartition),
    (Canary::MissingJournalIgnored, Action::RemoveJournals),
    (Canary::StaleCheckpointTrusted, Action::RestoreCheckpoints),
    (Canary::RestoredSegmentsDeleted, Action::RestoreDeletedSegments),
    (Canary::DerivedFilesNotRebuilt, Action::RemoveDerivedFiles),
    (Canary::ZeroedBlockEndsSegment, Action::ZeroBlock),
    (Canary::LinksNotFollowed, Action::LinkPartition),
    (Canary::BrokenLinkIgnored, Action::LinkToMissingDisk),
    (Canary::SharedFileTruncated, Action::HardLinkBackup),
    (Canary::SharedSegmentOverwritten, Action::HardLinkBackup),
    (Canary::SharedFileRecreated, Action::HardLinkBackup),
];

#[test]
fn the_search_finds_each_fault_when_its_fix_is_taken_out() {
    if !Canary::ARE_BUILT_IN {
        return println!(
            "skipped the_search_finds_each_fault_when_its_fix_is_taken_out: canaries need debug assertions"
        );
    }
    for (canary, action) in CANARIES.iter().copied() {
        // A canary is active on one thread.
        let fails = |seed| {
            let search = move || {
                canary.activate();
                search::run(seed, Some(action));
            };
            std::thread::spawn(search).join().is_err()
        };
        let seed =
            (0..1_000).find(|seed| fails(*seed)).unwrap_or_else(|| panic!("the search misses {canary:?}"));
        println!("{canary:?} is found by seed {seed}");
        search::run(seed, Some(action));
    }
}
