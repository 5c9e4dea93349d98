//! A model of a Kafka broker's run on a log directory: it recovers each log from its segments alone, appends, and stops or crashes.

use std::path::Path;

use thalweg_engine_core::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_core::format::offset_checkpoint::{PartitionOffset, RECOVERY_POINT_FILE_NAME, encode};
use thalweg_engine_core::handover::{GUARD_NAME, Handover, PLAIN_GUARD_NAME};
use thalweg_engine_sim::{Prng, SimWorld};
use thalweg_protocol::batch::stamp;

use super::files::{base_offset, entries, name_of, put, segments, valid_prefix};
use crate::faults::numbered;

/// Kafka's leader epoch, which is above every epoch that Thalweg uses.
const EPOCH: i32 = 1_000;

/// Simulates a Kafka run. The operator first removes Thalweg's guard against that, if there is one.
pub fn run(world: &SimWorld, dir: &Path, handover: Handover, prng: &mut Prng) {
    for name in [GUARD_NAME, PLAIN_GUARD_NAME, ".kafka_cleanshutdown"] {
        let _ = world.remove(dir.join(name));
    }
    let (is_clean, mut points) = (prng.chance(0.5), Vec::new());
    for (directory, _) in entries(world, dir).into_iter().filter(|(_, is_dir)| *is_dir) {
        let Some(parsed) = PartitionDirectory::parse(name_of(&directory)) else { continue };
        if matches!(parsed.stage, DirectoryStage::Live) {
            let end = serve(world, &directory, prng);
            // A clean shutdown syncs every segment, also those that a killed Thalweg has left in the page cache.
            for segment in segments(world, &directory).iter().filter(|_| is_clean) {
                put(world, segment, &world.read_file(segment).unwrap());
            }
            let offset = if is_clean { end } else { 0 };
            points.push(PartitionOffset { topic: parsed.topic, partition: parsed.partition, offset });
        }
    }
    put(world, &dir.join(RECOVERY_POINT_FILE_NAME), &encode(&points));
    if is_clean {
        let marker: &[u8] =
            if handover == Handover::KRaft { br#"{"version":0,"brokerEpoch":7}"# } else { b"" };
        put(world, &dir.join(".kafka_cleanshutdown"), marker);
    }
}

/// Returns the log's end offset.
fn serve(world: &SimWorld, directory: &Path, prng: &mut Prng) -> i64 {
    let (mut active, mut content, mut end) = (directory.join(format!("{:020}.log", 0)), Vec::new(), 0);
    let mut is_truncated = false;
    for segment in segments(world, directory) {
        if is_truncated {
            remove_derived(world, &segment);
            world.remove(&segment).unwrap();
            continue;
        }
        content = world.read_file(&segment).unwrap();
        let (batches, bytes) = valid_prefix(&content);
        end = batches.last().map_or(base_offset(&segment), |last| last.end);
        is_truncated = bytes < content.len();
        content.truncate(bytes);
        active = segment;
    }
    for _ in 0..prng.pick(&[0, 0, 1, 3, 12]) {
        if !content.is_empty() && prng.chance(0.2) {
            store(world, &active, &std::mem::take(&mut content));
            active = directory.join(format!("{end:020}.log"));
        }
        let mut batch = numbered(prng.bits() >> 32, prng.pick(&[30, 5_000])).to_vec();
        stamp(&mut batch, end, EPOCH);
        content.extend(batch);
        end += 1;
    }
    store(world, &active, &content);
    let _ = world.remove(directory.join("leader-epoch-checkpoint"));
    end
}

/// Kafka would write new indexes. The model leaves that to the next broker.
fn store(world: &SimWorld, segment: &Path, content: &[u8]) {
    put(world, segment, content);
    remove_derived(world, segment);
}

fn remove_derived(world: &SimWorld, segment: &Path) {
    for extension in ["index", "timeindex", "txnindex"] {
        let _ = world.remove(segment.with_extension(extension));
    }
}
