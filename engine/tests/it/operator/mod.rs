//! Operators who copy, link, move, restore and delete the files of a stopped broker: a random search, and its canaries.

mod action;
mod events;
mod exemption;
mod files;
mod kafka;
mod machine;
mod recover;
mod requirement;
mod round;
mod rules;
mod search;

use thalweg_engine::canary::Canary;

use crate::seeds;
use action::Action;

#[test]
fn no_operator_action_loses_data() {
    let focus = std::env::var("THALWEG_ACTION").ok().map(|name| {
        let named = Action::ALL.into_iter().find(|action| format!("{action:?}") == name);
        named.unwrap_or_else(|| panic!("THALWEG_ACTION must be one of {:?}", Action::ALL))
    });
    let (name, search) = ("operator::no_operator_action_loses_data", |seed| search::run(seed, focus));
    // About one in several thousand new seeds reaches a case that the requirements leave open, so new seeds
    // run only on request.
    match std::env::var_os("THALWEG_SEEDS") {
        Some(_) => seeds::run(name, 300, search),
        None => seeds::run_numbered(name, 900, search),
    }
}

/// Rare cases that long searches have found.
#[test]
fn rare_operator_actions_lose_no_data() {
    for seed in [586, 5616, 6589, 9926, 14291, 15907, 17664, 20478, 21174, 21801, 22156, 24364, 26569, 27381]
    {
        search::run(seed, None);
    }
    for seed in [200_760, 202_472, 203_176, 204_520, 204_612, 309_725, 311_860, 403_153, 405_381, 408_462] {
        search::run(seed, None);
    }
    for seed in [801_055, 911_357, 915_943, 1_009_308] {
        search::run(seed, None);
    }
    search::run(586, Some(Action::RestoreCheckpoints));
    search::run(500_462, Some(Action::RestoreCheckpoints));
    search::run(500_399, Some(Action::RestorePartition));
    search::run(500_170, Some(Action::RestoreSegment));
}

/// The checkpoint brings back journal records from before the move, which the moved log has deleted since.
#[test]
fn an_outdated_checkpoint_does_not_take_a_partition_offline_that_has_moved_away() {
    search::run(100_595, Some(Action::RestoreCheckpoints));
}

/// Canaries, which each disable one fix, and the action with which the search must then fail.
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
fn the_search_detects_each_bug_when_its_fix_is_disabled() {
    if !Canary::ARE_BUILT_IN {
        return crate::report_skipped("canaries need debug assertions");
    }
    for (canary, action) in CANARIES.iter().copied() {
        // A canary is active only on the thread that activates it.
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
