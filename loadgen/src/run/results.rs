//! The results of a run, and the files that hold them. The files are also written while the run goes on, so that a
//! crash loses only the last `--save-interval`.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::deletion::OwnOffsets;
use crate::access::Access;
use crate::budget::Budget;
use crate::cli::RunOptions;
use crate::measured::{Measured, Target};
use crate::output::{Kind, Output};
use crate::payload::Source;
use crate::plan::Traffic;
use crate::report;

/// The files of `--json` and `--hdr`.
#[derive(Debug, Default)]
pub struct Outputs {
    json: Option<Output>,
    hdr: Option<Output>,
}

impl Outputs {
    /// `kind` is that of `json`. `inputs` are the command's other files, which must not be overwritten.
    pub fn new(
        kind: Kind,
        json: Option<&Path>,
        hdr: Option<&Path>,
        inputs: &[&Path],
    ) -> Result<Self, String> {
        let others = Vec::from_iter(inputs.iter().copied().chain(json));
        Ok(Self {
            json: json.map(|path| Output::new(kind, path, inputs)).transpose()?,
            hdr: hdr.map(|path| Output::new(Kind::Histograms, path, &others)).transpose()?,
        })
    }

    pub(super) fn of(o: &RunOptions) -> Result<Self, String> {
        Self::new(Kind::Result, o.json.as_deref(), o.hdr.as_deref(), &o.inputs())
    }

    /// Writes the files, and prints the table whatever happens to them. Returns true if nothing has failed.
    pub fn publish(&self, repeats: &[Measured], config: &Value) -> Result<bool, String> {
        let Some(pooled) = Measured::pooled(repeats) else { return Ok(false) };
        let written = self.contents(repeats, config).map(|(file, bytes)| file.write_or_keep(&bytes?));
        let mut errors = Vec::from_iter(written.filter_map(Result::err));
        errors.extend(report::print(&report::table(&pooled, repeats)).err().map(|e| e.to_string()));
        if errors.is_empty() {
            Ok(!pooled.has_failed() && !pooled.has_leftovers())
        } else {
            Err(errors.join("; "))
        }
    }

    fn contents<'a>(
        &'a self,
        repeats: &'a [Measured],
        config: &'a Value,
    ) -> impl Iterator<Item = (&'a Output, Result<Vec<u8>, String>)> {
        let document = || format!("{:#}\n", report::document(repeats, config)).into_bytes();
        let json = self.json.iter().map(move |file| (file, Ok(document())));
        json.chain(
            self.hdr.iter().map(|file| (file, report::hdr(repeats).map_err(|e| format!("--hdr: {e}")))),
        )
    }
}

/// The repeats that a run has finished.
pub(super) struct Results<'a> {
    outputs: &'a Outputs,
    pub target: Arc<Target>,
    pub config: Value,
    pub repeats: Vec<Measured>,
    /// Includes the phases that are not reported, and outlives a run that fails.
    pub own_offsets: Rc<OwnOffsets>,
    pub budget: Arc<Budget>,
    /// Until then, the end of a repeat saves nothing.
    next_save: Instant,
}

impl<'a> Results<'a> {
    pub fn new(
        outputs: &'a Outputs,
        o: &RunOptions,
        traffic: &Traffic,
        access: &Access,
        target: Target,
        own_offsets: Rc<OwnOffsets>,
    ) -> Self {
        Self {
            outputs,
            config: config(o, traffic, access, &target),
            target: Arc::new(target),
            repeats: Vec::new(),
            own_offsets,
            budget: Arc::new(Budget::new(o.max_bytes)),
            next_save: Instant::now(),
        }
    }

    /// Saves the finished repeats, unless that would take more than a tenth of the time. Each save encodes all of them again.
    pub fn save_between_repeats(&mut self, interval_max: Duration) {
        let began = Instant::now();
        if began >= self.next_save {
            self.save_partial(|| None);
            self.next_save = Instant::now() + (began.elapsed() * 10).min(interval_max);
        }
    }

    /// Saves the finished repeats and the `current` one as a partial result. A failure does not end the run.
    pub fn save_partial(&self, current: impl FnOnce() -> Option<Measured>) {
        if [&self.outputs.json, &self.outputs.hdr].into_iter().flatten().all(Output::is_stream) {
            return;
        }
        let mut repeats = self.repeats.clone();
        repeats.extend(current());
        repeats.last_mut().into_iter().for_each(|last| last.is_partial = true);
        for (file, bytes) in
            self.outputs.contents(&repeats, &self.config).filter(|(file, _)| !file.is_stream())
        {
            if let Err(e) = bytes.and_then(|bytes| file.write(&bytes)) {
                try_eprintln!("thalweg-loadgen: {e}; the run goes on, and tries again");
            }
        }
    }
}

/// The effective workload as JSON. What concerns the topics is read back from the broker.
fn config(o: &RunOptions, traffic: &Traffic, access: &Access, target: &Target) -> Value {
    let of_target = json!({
        "label": o.label, "bootstrap_server": o.bootstrap_server, "cluster_id": target.cluster_id, "brokers": target.brokers,
        "topic": o.topic, "topics": target.topics, "partitions": target.partitions / target.topics.max(1),
        "replication_factor": target.replication_factor, "topic_config": target.named_settings,
        "topic_settings": target.settings, "server_pids": o.server_pids(),
        "security_protocol": access.protocol().name(), "sasl_mechanism": access.mechanism(),
    });
    let of_producers = json!({
        "producers": o.producers, "record_size": traffic.record_bytes,
        "record_sizes": (o.record_size.min() < o.record_size.max()).then(|| o.record_size.to_string()),
        "payload_content": if let Source::File(file) = &traffic.source { Some(file.checksum()) } else { None },
        "payload_file": o.payload_file.as_ref().map(|file| file.display().to_string()),
        "batch_bytes": o.batch_bytes,
        "linger_us": o.linger.as_micros() as u64, "in_flight": o.in_flight, "acks": format!("{:?}", o.acks).to_lowercase(),
        "compression": o.compression, "keys": o.keys, "keyed": o.keyed_settings(), "compressible_percent": o.compressible,
        "rate": format!("{:?}", o.rate), "rate_records_per_second": traffic.offered_records_per_second(),
        "idempotent": o.idempotent, "transaction": o.transaction, "abort_every": o.abort_every,
    });
    let of_consumers = json!({
        "consumers": o.consumers, "groups": o.groups, "from": o.from, "replay": o.replay, "lag_bytes": o.lag, "reread": o.reread,
        "fetch_max_bytes": o.fetch_max_bytes, "partition_fetch_bytes": o.partition_fetch_bytes,
        "commit": o.commits(), "group": o.group, "commit_interval_us": o.effective_commit_interval().map(|time| time.as_micros() as u64),
        "share_group": o.share_group, "share_max_records": o.share_group.as_ref().map(|_| o.share_max_records),
    });
    let of_run = json!({
        "threads": o.threads, "cpus": o.cpus.as_ref().map(|c| &c.0), "warmup_seconds": o.warmup.as_secs_f64(),
        "duration_seconds": o.duration.as_secs_f64(), "repeats": o.repeats, "verify": o.verify, "ledger": o.ledger.is_some(),
    });
    let of_application = json!({
        "assignor": o.effective_assignor(), "burst": o.burst, "processing_time_us": o.processing_time.map(|time| time.as_secs_f64() * 1e6),
        "fetch_min_bytes": o.fetch_min_bytes, "fetch_max_wait_ms": o.fetch_max_wait.map(|time| time.as_millis() as u64),
    });
    report::joined([of_application, of_target, of_producers, of_consumers, of_run])
}
