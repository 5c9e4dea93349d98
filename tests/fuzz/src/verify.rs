//! A log directory of arbitrary files: the verification ends, and never panics.

use std::fs;

use thalweg_engine_core::verify::log_dirs;
use thalweg_protocol::batch::BatchBuilder;

pub fn run(data: &[u8]) {
    let Some(parts) = crate::parts::<(Vec<(i64, i32, i64)>, bool, Vec<u8>, Vec<u8>)>(data) else { return };
    let (batches, is_clean, tail, other) = parts;
    // Valid batches with any offsets, epochs and timestamps reach the checks that follow the CRC.
    let batch = |(offset, epoch, timestamp): &(i64, i32, i64)| {
        let offset = if epoch % 2 == 0 { offset % 8 } else { *offset };
        BatchBuilder::new().base_offset(offset).leader_epoch(*epoch).record(*timestamp, None, Some(b"v")).build()
    };
    let segment: Vec<u8> = batches.iter().take(16).flat_map(batch).chain(tail).collect();
    let dir = std::env::temp_dir().join(format!("thalweg-fuzz-verify-{}", std::process::id()));
    let put = |name: &str, bytes: &[u8]| drop(fs::write(dir.join(name), bytes));
    let _ = fs::create_dir_all(dir.join("topic-0"));
    put("topic-0/00000000000000000000.log", &segment);
    put("topic-0/00000000000000000005.log", data);
    for kind in ["index", "timeindex", "txnindex", "snapshot"] {
        put(&format!("topic-0/00000000000000000000.{kind}"), &other);
    }
    put("thalweg-journal.0.d.0", data);
    put("thalweg-checkpoint", &other);
    if is_clean {
        put(".kafka_cleanshutdown", b"");
    }
    let summary = log_dirs(std::slice::from_ref(&dir), &mut |finding| drop(finding.to_string()));
    let _ = fs::remove_dir_all(&dir);
    assert_eq!(summary.partitions, 1);
}
