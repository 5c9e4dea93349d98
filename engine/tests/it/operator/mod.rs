//! Operators who copy, link, move, restore and delete the files of a stopped broker: a random search, and its canaries.

mod action;
pub mod events;
mod exemption;
pub mod files;
mod held;
mod kafka;
mod machine;
mod recover;
mod recovery_points;
mod requirement;
mod round;
mod rules;
mod search;
mod torn_journal;

use crate::canary::Canary;

use crate::seeds;
use action::Action;

#[test]
fn no_operator_action_loses_data() {
    let named = |name: &str| {
        let named = Action::ALL.into_iter().find(|action| format!("{action:?}") == name);
        named.unwrap_or_else(|| panic!("THALWEG_ACTION must be a list of {:?}", Action::ALL))
    };
    let focus =
        Vec::from_iter(std::env::var("THALWEG_ACTION").unwrap_or_default().split_terminator(',').map(named));
    let (name, search) = ("operator::no_operator_action_loses_data", |seed| search::run(seed, &focus));
    // About one in several thousand new seeds reaches a case that the requirements leave open, so new seeds
    // run only on request.
    match std::env::var_os("THALWEG_SEEDS") {
        Some(_) => seeds::run(name, 300, search),
        None => seeds::run_numbered(name, 900, search),
    }
}

/// The actions with which a search finds the most.
const DESTRUCTIVE: [Action; 8] = [
    Action::RemoveSegments,
    Action::RestorePartition,
    Action::CopyOverPartition,
    Action::RestoreSegment,
    Action::RestoreCheckpoints,
    Action::RemoveCheckpoints,
    Action::CopyOverLogDir,
    Action::RunKafka,
];

/// Rare cases that long searches have found.
#[test]
fn rare_operator_actions_lose_no_data() {
    for seed in [586, 5616, 6589, 9926, 14291, 15907, 17664, 20478, 21174, 21801, 22156, 24364, 26569, 27381]
    {
        search::run(seed, &[]);
    }
    for seed in [200_760, 202_472, 203_176, 204_520, 204_612, 309_725, 311_860, 403_153, 405_381, 408_462] {
        search::run(seed, &[]);
    }
    for seed in [
        801_055, 911_357, 915_943, 1_009_308, 1_102_784, 1_105_912, 1_301_985, 1_311_472, 1_500_717,
        1_608_311, 1_719_659, 1_808_726, 2_109_223, 2_211_080, 2_302_624, 2_405_382, 2_502_192, 2_517_404,
        2_709_289, 2_805_239, 2_900_303, 3_104_306, 3_301_581, 3_309_057,
    ] {
        search::run(seed, &[]);
    }
    for seed in [1_406_585, 1_407_754, 1_409_233, 1_418_315, 1_418_440] {
        search::run(seed, &DESTRUCTIVE);
    }
    search::run(586, &[Action::RestoreCheckpoints]);
    search::run(500_462, &[Action::RestoreCheckpoints]);
    search::run(500_399, &[Action::RestorePartition]);
    search::run(500_170, &[Action::RestoreSegment]);
}

/// The checkpoint brings back journal records from before the move, which the moved log has deleted since.
#[test]
fn an_outdated_checkpoint_does_not_take_a_partition_offline_that_has_moved_away() {
    search::run(100_595, &[Action::RestoreCheckpoints]);
    search::run(1_713_957, &[]);
    search::run(2_409_671, &[]);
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
                search::run(seed, &[action]);
            };
            std::thread::spawn(search).join().is_err()
        };
        let seed =
            (0..1_000).find(|seed| fails(*seed)).unwrap_or_else(|| panic!("the search misses {canary:?}"));
        println!("{canary:?} is found by seed {seed}");
        search::run(seed, &[action]);
    }
}
