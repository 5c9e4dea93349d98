//! This broker's disks and logs. Nothing here touches a log directory, so a disk that hangs is still reported.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_balance::message::{Load, LogLoad};
use thalweg_balance::{Disk, Disks};
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_engine_core::log::Log;
use thalweg_runtime::{InTurns, on_all_shards};

use super::Inquiries;

const PRODUCE: i16 = 0;

/// One shard's part.
struct Part {
    disks: Vec<Disk>,
    logs: Vec<(String, LogLoad)>,
    produce_latency: Vec<u64>,
}

pub(super) async fn report(inquiries: &Rc<Inquiries>) -> Load {
    let (mut load, mut disks) = (Load::default(), Vec::<Disk>::new());
    for part in on_all_shards(inquiries, of_shard).await {
        load.produce_latency.resize(part.produce_latency.len(), 0);
        load.produce_latency.iter_mut().zip(part.produce_latency).for_each(|(sum, count)| *sum += count);
        for (index, disk) in part.disks.into_iter().enumerate() {
            match disks.get_mut(index) {
                Some(known) => {
                    (known.is_offline, known.is_full) =
                        (known.is_offline || disk.is_offline, known.is_full || disk.is_full)
                }
                None => disks.push(disk),
            }
        }
        part.logs
            .into_iter()
            .for_each_in_turns(&inquiries.io, |(topic, log)| load.logs.entry(topic).or_default().push(log))
            .await;
    }
    load.logs
        .values_mut()
        .for_each_in_turns(&inquiries.io, |logs| logs.sort_unstable_by_key(|log| log.partition))
        .await;
    Load { disks: Disks(disks), ..load }
}

async fn of_shard(there: Rc<Inquiries>) -> Part {
    let (image, volumes) = (there.broker.metadata.snapshot(), there.storage.volumes());
    let dirs = &there.broker.config.log_dirs;
    let disk = |dir: &PathBuf| {
        let volume =
            volumes.iter().find(|volume| volume.dir() == dir).filter(|volume| volume.failure().is_none());
        Disk {
            path: dir.display().to_string(),
            space: volume.and_then(|volume| there.broker.metrics.space_of(volume)),
            device: volume.map(|volume| volume.device),
            is_offline: volume.is_none(),
            is_cordoned: image.config.is_cordoned(dir),
            is_full: volume.is_some_and(|volume| volume.disk_space.check().is_err()),
        }
    };
    let index_of = |dir: &Path| dirs.iter().position(|other| other == dir).unwrap_or(0);
    let mut logs = Vec::new();
    let add = |log: Rc<Log>| {
        if log.id().topic != METADATA_TOPIC_ID {
            let (name, traffic) = (log.name(), there.traffic.update(&log));
            let (disk, bytes) = (index_of(log.volume().dir()), log.size_bytes());
            let (appended_bytes, read_bytes) = (traffic.appended_bytes, traffic.read_bytes);
            logs.push((
                name.topic.clone(),
                LogLoad { partition: name.partition, disk, bytes, appended_bytes, read_bytes },
            ));
        }
    };
    there.storage.logs().into_iter().for_each_in_turns(&there.io, add).await;
    there.traffic.prune(&there, &image).await;
    let produce = there.broker.metrics.counters.requests(PRODUCE);
    let produce_latency =
        produce.map(|requests| requests.latency.read().buckets.to_vec()).unwrap_or_default();
    Part { disks: dirs.iter().map(disk).collect(), logs, produce_latency }
}
