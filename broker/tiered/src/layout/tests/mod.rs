mod damage;
mod keys;
mod plugin;
mod round_trip;

use std::path::PathBuf;

use thalweg_config::tiered::{CustomMetadataFields, EncryptionConfig, KeyPairFiles};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{EpochStart, SegmentIndexes};
use thalweg_runtime::testing::Seeds;
use uuid::Uuid;

use super::*;
use crate::segment::{SegmentId, SegmentState};
use crate::store::{MemoryStore, Operation, block_on};

const MODES: [&str; 4] = ["plain", "compressed", "encrypted", "both"];
const MAIN_KEY: &str = "orders-ASNFZ4mrze_7_7_-3LqYdg/3/00000000000000000100-AAAAAAAAEREAAAAAAAAiIg";
const CHECKSUMS: &str = "/remoteLogSegmentMetadata/thalwegChecksums";
const ALL_FIELDS: CustomMetadataFields =
    CustomMetadataFields { remote_size: true, object_prefix: true, object_key: true };

fn fixture_path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/aiven").join(name)
}

fn fixture(name: &str) -> Bytes {
    std::fs::read(fixture_path(name)).unwrap().into()
}

fn key_pair() -> KeyPairFiles {
    KeyPairFiles { public_key: fixture_path("public.pem"), private_key: fixture_path("private.pem") }
}

fn encryption(id: &str, files: KeyPairFiles) -> Option<EncryptionConfig> {
    Some(EncryptionConfig { active_key_id: id.to_owned(), key_pairs: [(id.to_owned(), files)].into() })
}

fn config(mode: &str) -> TieredConfig {
    TieredConfig {
        chunk_bytes: 1000,
        compression: matches!(mode, "compressed" | "both"),
        encryption: encryption("first", key_pair()).filter(|_| matches!(mode, "encrypted" | "both")),
        ..TieredConfig::for_directory("unused".into())
    }
}

fn content(size: usize, salt: u8) -> Bytes {
    (0..size).map(|at| (((at / 7) * (at / 7) % 251) as u8).wrapping_add(salt)).collect()
}

fn segment(size_bytes: usize) -> RemoteSegment {
    let partition =
        PartitionId { topic: Uuid::from_u64_pair(0x0123_4567_89ab_cdef, 0xfbff_bffe_dcba_9876), index: 3 };
    RemoteSegment {
        id: SegmentId { topic: "orders".into(), partition, uuid: Uuid::from_u64_pair(0x1111, 0x2222) },
        start_offset: 100,
        end_offset: 199,
        max_timestamp_ms: 5000,
        broker_id: 2,
        event_timestamp_ms: 6000,
        epochs: vec![EpochStart { epoch: 2, start_offset: 100 }, EpochStart { epoch: 10, start_offset: 150 }],
        size_bytes: size_bytes as u32,
        custom: None,
        state: SegmentState::CopyFinished,
        is_transaction_index_empty: false,
    }
}

fn indexes(has_transactions: bool) -> SegmentIndexes {
    SegmentIndexes {
        offset: content(16, 1),
        time: Bytes::new(),
        producer_snapshot: content(10, 3),
        leader_epochs: content(20, 4),
        transactions: has_transactions.then(|| content(34, 5)),
    }
}

/// Delivers bytes in steps of a given size, each as two pieces.
struct Steps(Bytes, usize);

impl Source for Steps {
    fn next(&mut self) -> LocalBoxFuture<'_, Result<Vec<Bytes>, String>> {
        let mut step = self.0.split_to(self.1.min(self.0.len()));
        let pieces = if step.is_empty() { Vec::new() } else { vec![step.split_to(step.len() / 3), step] };
        Box::pin(async { Ok(pieces) })
    }
}

fn open(config: &TieredConfig) -> (Arc<MemoryStore>, Objects) {
    let store = MemoryStore::new();
    (Arc::clone(&store), Objects::new(store, config).unwrap())
}

fn upload(objects: &Objects, content: &Bytes) -> Result<RemoteSegment, ObjectError> {
    let segment = segment(content.len());
    let custom = block_on(objects.upload(&segment, &indexes(true), &mut Steps(content.clone(), 70_001)))?;
    Ok(RemoteSegment { custom, ..segment })
}

fn read_all(objects: &Objects, segment: &RemoteSegment) -> Result<(Bytes, [Bytes; 5]), ObjectError> {
    use IndexKind::*;
    block_on(async {
        let manifest = objects.manifest(segment).await?;
        let mut indexes: [Bytes; 5] = Default::default();
        for kind in [Offset, Time, ProducerSnapshot, LeaderEpochs, Transactions] {
            indexes[kind as usize] = objects.index(segment, &manifest, kind).await?;
        }
        Ok((objects.read(segment, &manifest, 0..segment.size_bytes).await?, indexes))
    })
}

/// What `read_all` returns for an intact segment.
fn intact(size: usize, has_transactions: bool) -> (Bytes, [Bytes; 5]) {
    let all = indexes(has_transactions);
    (
        content(size, 0),
        [
            all.offset,
            all.time,
            all.producer_snapshot,
            all.leader_epochs,
            all.transactions.unwrap_or_default(),
        ],
    )
}

fn seeds(test: &'static str, count: u64) -> Seeds {
    Seeds { package: "thalweg-tiered", test, variable: "THALWEG_LAYOUT_SEED", count }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % bound
    }
}
