//! `thalweg restore --from-store` on a directory store. The system tests start a broker on its result.

use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::Command;

use bytes::Bytes;
use tempfile::TempDir;
use thalweg_config::tiered::TieredConfig;
use thalweg_engine_core::format::snapshot::{self, ProducerEntry};
use thalweg_engine_core::format::{epoch_checkpoint, partition_metadata, topic_id, transaction_index};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{EpochStart, SegmentIndexes};
use thalweg_lifecycle::backup::{INCOMPLETE_NAME, MANIFEST_NAME, UNCLAIMED_NAME, check_startable};
use thalweg_tiered::layout::{Objects, Source};
use thalweg_tiered::segment::{RemoteSegment, SegmentId, SegmentState};
use thalweg_tiered::store::{self, block_on};
use uuid::Uuid;

const EPOCH: i32 = 4;

struct Content(Vec<Bytes>);

impl Source for Content {
    fn next(&mut self) -> Pin<Box<dyn Future<Output = Result<Vec<Bytes>, String>> + '_>> {
        Box::pin(std::future::ready(Ok(std::mem::take(&mut self.0))))
    }
}

struct Home(TempDir);

impl Home {
    fn new(settings: &str) -> Home {
        let home = Home(tempfile::tempdir().unwrap());
        fs::create_dir(home.path("store")).unwrap();
        let base = "log.dirs=data\nremote.log.storage.system.enable=true\nrsm.config.storage.root=store\n\
                    rlmm.config.remote.log.metadata.topic.num.partitions=2\n";
        fs::write(home.path("server.properties"), format!("{base}{settings}")).unwrap();
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Uploads ten offsets of `t-0`. A transaction is open from the last of them. A higher `id` is a later upload.
    fn upload(&self, id: u128, start_offset: i64) {
        self.upload_in(EPOCH, id, start_offset);
    }

    /// The log has been in `epoch` since offset 0.
    fn upload_in(&self, epoch: i32, id: u128, start_offset: i64) {
        let config = TieredConfig::for_directory(self.path("store"));
        let objects = Objects::new(store::open(&config).unwrap(), &config).unwrap();
        let (partition, end_offset) =
            (PartitionId { topic: Uuid::from_u128(id), index: 0 }, start_offset + 9);
        let segment = RemoteSegment {
            id: SegmentId { topic: "t".into(), partition, uuid: Uuid::new_v4() },
            start_offset,
            end_offset,
            max_timestamp_ms: 1,
            broker_id: 0,
            event_timestamp_ms: id.try_into().unwrap(),
            epochs: vec![EpochStart { epoch, start_offset }],
            size_bytes: 7,
            custom: None,
            state: SegmentState::CopyStarted,
            is_transaction_index_empty: true,
        };
        let producer = ProducerEntry {
            producer_id: 77,
            producer_epoch: 0,
            last_sequence: 0,
            last_offset: end_offset,
            offset_delta: 0,
            timestamp: 1,
            coordinator_epoch: -1,
            current_txn_first_offset: end_offset,
        };
        let indexes = SegmentIndexes {
            producer_snapshot: snapshot::encode(&[producer]).into(),
            leader_epochs: format!("0\n1\n{epoch} 0\n").into(),
            ..SegmentIndexes::default()
        };
        block_on(objects.upload(&segment, &indexes, &mut Content(vec!["records".into()]))).unwrap();
    }

    /// Whether the restore succeeds. It must leave the store as it is.
    fn restores(&self, arguments: &[&str]) -> bool {
        let before = files(&self.path("store"));
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.current_dir(self.0.path()).args(["restore", "--from-store", "--config", "server.properties"]);
        let ended = command.args(arguments).output().unwrap();
        println!("{ended:?}");
        assert_eq!(files(&self.path("store")), before);
        assert!(matches!(ended.status.code(), Some(0..=2)));
        ended.status.success()
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path("data").join(name)).unwrap()
    }

    fn has_log_start(&self, offset: i64) -> bool {
        let checkpoint = String::from_utf8(self.read("log-start-offset-checkpoint")).unwrap();
        checkpoint.lines().any(|line| line == format!("t 0 {offset}"))
    }
}

fn files(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> = paths
        .flat_map(
            |path| if path.is_dir() { files(&path) } else { vec![(path.clone(), fs::read(path).unwrap())] },
        )
        .collect();
    all.sort();
    all
}

fn with_uploads(starts: &[i64]) -> Home {
    let home = Home::new("");
    starts.iter().for_each(|start| home.upload(500, *start));
    home
}

#[test]
fn a_log_continues_behind_its_uploads_in_a_higher_epoch_and_aborts_what_was_open() {
    let home = with_uploads(&[0, 10]);
    assert!(home.restores(&["--partitions", "t=2"]));
    assert!(home.has_log_start(0) && home.path("data/t-1").is_dir());
    let epochs = epoch_checkpoint::decode(&home.read("t-0/leader-epoch-checkpoint")).unwrap();
    assert!(
        matches!(epochs[..], [old, new] if old.epoch == EPOCH && new.epoch > EPOCH && new.start_offset == 20)
    );
    let aborted = transaction_index::decode(&home.read("t-0/00000000000000000020.txnindex")).unwrap();
    assert!(
        matches!(aborted[..], [one] if (one.producer_id, one.first_offset, one.last_offset) == (77, 19, 20))
    );
    let producers = snapshot::decode(&home.read("t-0/00000000000000000021.snapshot")).unwrap();
    assert!(matches!(producers[..], [one] if (one.last_offset, one.current_txn_first_offset) == (19, -1)));
    check_startable(&home.path("data"), false).unwrap();
}

#[test]
fn records_before_a_hole_are_served_only_on_request() {
    for (arguments, log_start) in [(&[][..], 20), (&["--across-holes"], 0)] {
        let home = with_uploads(&[0, 20]);
        assert!(home.restores(arguments) && home.has_log_start(log_start), "{arguments:?}");
    }
}

#[test]
fn a_crash_during_parallel_uploads_does_not_cost_the_history_before_them() {
    let home = with_uploads(&[0, 10, 30]);
    assert!(home.restores(&[]) && home.has_log_start(0));
    assert!(home.path("data/t-0/00000000000000000020.log").exists());
}

#[test]
fn the_topic_id_of_the_last_upload_is_restored_unless_another_is_named() {
    let older = format!("t={}", topic_id::format(Uuid::from_u128(500)));
    for (arguments, id) in [(&[][..], 600), (&["--topic-id", &older], 500)] {
        let home = with_uploads(&[0, 10]);
        home.upload(600, 0);
        assert!(home.restores(arguments));
        assert_eq!(partition_metadata::decode(&home.read("t-0/partition.metadata")), Ok(Uuid::from_u128(id)));
    }
}

/// A lost log began again at offset 0 in a higher epoch, and no option brought its old records back.
#[test]
fn any_history_of_a_partition_can_be_chosen_and_continues_above_the_epochs_of_all() {
    const LATER: i32 = 1 << 29;
    for (arguments, end) in
        [(&[][..], 10), (&["--history", "t-0=7:19"], 20), (&["--history", "t-0=4:29"], 30)]
    {
        let home = with_uploads(&[0, 10, 20]);
        [(7, 0), (7, 10), (LATER, 0)]
            .into_iter()
            .for_each(|(epoch, start)| home.upload_in(epoch, 500, start));
        assert!(home.restores(arguments) && home.has_log_start(0));
        let epochs = epoch_checkpoint::decode(&home.read("t-0/leader-epoch-checkpoint")).unwrap();
        assert!(matches!(epochs[..], [_, new] if new.epoch > LATER && new.start_offset == end), "{epochs:?}");
    }
}

#[test]
fn a_dry_run_and_a_mistaken_restore_write_nothing() {
    let home = with_uploads(&[0]);
    assert!(home.restores(&["--dry-run"]));
    let unknown = format!("t={}", topic_id::format(Uuid::from_u128(9)));
    let mistakes = [
        &["--partitions", "other=2"][..],
        &["--partitions", "t=0"],
        &["--topic-id", &unknown],
        &["--history", "t-0=4:8"],
        &["--history", "t-1=4:9"],
        &["--overwrite"],
        &["t"],
    ];
    for arguments in mistakes {
        assert!(!home.restores(arguments), "{arguments:?}");
    }
    let member = Home::new("zookeeper.connect=127.0.0.1:1\n");
    member.upload(500, 0);
    let empty = Home::new("");
    assert!(!member.restores(&[]) && !empty.restores(&[]));
    assert!([home, member, empty].iter().all(|home| !home.path("data").exists()));
}

#[test]
fn the_variables_of_a_container_apply_with_from_env_and_are_named_without_it() {
    let home = with_uploads(&[0]);
    let restore = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.current_dir(home.0.path()).env("KAFKA_LOG_DIRS", "volume");
        command
            .args(["restore", "--from-store", "--config", "server.properties"])
            .args(arguments)
            .output()
            .unwrap()
    };
    assert!(String::from_utf8_lossy(&restore(&["--dry-run"]).stderr).contains("KAFKA_LOG_DIRS"));
    assert!(restore(&["--from-env"]).status.success());
    assert!(home.path("volume/t-0").is_dir() && !home.path("data").exists());
}

#[test]
fn log_directories_with_data_are_refused() {
    let home = with_uploads(&[0]);
    assert!(home.restores(&[]));
    let before = files(&home.path("data"));
    assert!(!home.restores(&[]));
    assert_eq!(files(&home.path("data")), before);
}

/// Files in the way of the partitions interrupt the restore in the second directory.
#[test]
fn no_broker_starts_on_an_interrupted_restore_and_a_second_run_completes_it() {
    let home = Home::new("log.dirs=data,more\n");
    home.upload(500, 0);
    let staging = home.path("more").join(INCOMPLETE_NAME);
    fs::create_dir_all(&staging).unwrap();
    for name in ["t-0", "__remote_log_metadata-0", "__remote_log_metadata-1"] {
        fs::write(staging.join(name), "").unwrap();
    }
    assert!(!home.restores(&[]));
    assert!(check_startable(&home.path("data"), false).is_err());
    fs::remove_dir_all(home.path("more")).unwrap();
    assert!(home.restores(&[]));
    assert!(["data", "more"].iter().all(|dir| check_startable(&home.path(dir), false).is_ok()));
}

#[test]
fn each_restored_directory_is_marked_until_the_store_is_claimed_and_a_backup_is_never_claimed() {
    let home = Home::new("log.dirs=data,more\n");
    let claims = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.current_dir(home.0.path()).args(["claim-store", "--config", "server.properties"]);
        command.output().unwrap().status.success()
    };
    let marks = || ["data", "more"].map(|dir| home.path(dir).join(UNCLAIMED_NAME).exists());
    home.upload(500, 0);
    assert!(!claims() && home.restores(&[]));
    let manifest = home.path("more").join(MANIFEST_NAME);
    fs::write(&manifest, "").unwrap();
    assert!(!claims() && marks() == [true; 2]);
    // A broker has run on it.
    fs::write(home.path("more").join(thalweg_engine_core::checkpoint::BASE_NAME), "").unwrap();
    assert!(claims() && marks() == [false; 2] && !manifest.exists() && claims());
}
