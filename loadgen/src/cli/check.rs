//! Combinations of `run`'s options that are refused. Each message names the option to change.

use std::time::Duration;

use super::{Acks, RunOptions};
use crate::payload::{Delimiter, VERIFIABLE_HEADER_BYTES};
use crate::plan::{From, Traffic};
use crate::producer::keyed::single_record_batch_bytes;
use crate::units::Rate;

impl RunOptions {
    pub(super) fn check(&self, traffic: &Traffic) -> Result<(), String> {
        let verifiable = traffic.verifiable;
        let rules = [
            (
                self.producers + self.consumers == 0,
                "specify --producers or --consumers (both are 0)".to_string(),
            ),
            (
                self.producers > 100_000 || self.consumers > 100_000,
                "at most 100000 producers or consumers are supported".into(),
            ),
            (self.batch_bytes > 200 << 20, "--batch-bytes must not exceed 200MiB".into()),
            (
                verifiable && self.record_size.min() < VERIFIABLE_HEADER_BYTES as u64,
                format!("--verify and --ledger need --record-size {VERIFIABLE_HEADER_BYTES}B or more"),
            ),
            (
                verifiable && self.acks == Acks::None,
                "--verify and --ledger need --acks 1 or all: 0 acknowledges nothing".into(),
            ),
            (
                self.verify && self.producers == 0,
                "--verify needs --producers; to check a ledger use `verify --ledger FILE`".into(),
            ),
            (
                self.is_idempotent() && self.acks != Acks::All,
                "--idempotent and --transaction need --acks all (KIP-98)".into(),
            ),
            (
                self.is_idempotent() && self.in_flight > 5,
                "--idempotent and --transaction need --in-flight 5 or less (KIP-98)".into(),
            ),
            (self.abort_every > 0 && self.transaction == 0, "--abort-every needs --transaction".into()),
            (self.transaction > 0 && self.producers == 0, "--transaction needs --producers above 0".into()),
            (
                self.share_group.is_some() && self.consumers == 0,
                "--share-group needs --consumers above 0".into(),
            ),
            (
                self.share_group.is_some() && self.transaction > 0,
                "--share-group cannot be used with --transaction".into(),
            ),
            (
                self.share_group.as_ref().is_some_and(|name| name.trim().is_empty() || name.len() > 240),
                "--share-group must have 1 to 240 characters".into(),
            ),
            (self.lag.is_some() && self.consumers == 0, "--lag needs --consumers above 0".into()),
            (self.lag.is_some() && self.transaction > 0, "--lag cannot be used with --transaction".into()),
            (
                self.lag == Some(0) && self.from == From::Latest,
                "--lag 0 leaves nothing to read: give a size, or add --from earliest for the existing records".into(),
            ),
            (
                self.limits.end_to_end_p99_max.is_some() && (self.consumers == 0 || self.replay),
                "--end-to-end-p99-max needs --consumers above 0, without --replay".into(),
            ),
            (self.limits.p99_max.is_some() && self.producers == 0, "--p99-max needs --producers above 0".into()),
            (self.limits.rate_min == Some(Rate::Max), "--rate-min needs a figure, such as 100000/s or 50MB/s".into()),
            (self.duration.is_zero(), "--duration must be above 0".into()),
            (self.save_interval < Duration::from_millis(100), "--save-interval must be 100ms or more".into()),
            (
                self.replay && (self.from != From::Earliest || self.consumers == 0 || self.verify),
                "--replay needs --from earliest, --consumers above 0 and no --verify".into(),
            ),
            (self.topic.is_empty() || self.topic.len() > 240, "--topic must have 1 to 240 characters".into()),
        ];
        first_broken(rules)?;
        self.check_application_options(traffic)
    }

    /// Checks the options that imitate an application.
    fn check_application_options(&self, traffic: &Traffic) -> Result<(), String> {
        let writes = self.producers > 0 || self.lag.is_some_and(|bytes| bytes > 0);
        let one_record = single_record_batch_bytes(traffic) as u64;
        let one_batch = self.batch_bytes.max(one_record);
        first_broken([
            (
                (traffic.keyed.is_some() || self.compressible.is_some()) && !writes,
                "--keyed, --sticky and --compressible need --producers above 0, or a --lag to write".to_string(),
            ),
            (
                self.payload_file.is_some() && !writes,
                "--payload-file needs --producers above 0, or a --lag to write".into(),
            ),
            (self.key_separator == Some(Delimiter::None), "--key-separator needs a text, such as \\t".into()),
            (
                self.burst.is_some() && (traffic.offered_records_per_second().is_none() || self.lag.is_some()),
                "--burst needs producers with a --rate, and no --lag".into(),
            ),
            (
                self.burst.is_some_and(|burst| !self.duration.as_nanos().is_multiple_of(burst.period_ns.into())),
                "--duration must be a multiple of the period of --burst".into(),
            ),
            (
                self.consumers == 0
                    && (self.processing_time.or(self.fetch_max_wait).is_some() || self.fetch_min_bytes.is_some() || self.assignor.is_some() || self.consumer_config.is_some()),
                "--processing-time, --assignor, --fetch-min-bytes, --fetch-max-wait and --consumer-config need --consumers above 0".into(),
            ),
            (traffic.processing_time > Duration::from_secs(60), "--processing-time must not exceed 1m".into()),
            (self.effective_fetch_wait() >= self.drain && self.fetch_max_wait.is_some(), "--fetch-max-wait must be below --drain".into()),
            (self.keyed && self.keys > 0, "--keyed cannot be used with --keys: use --distinct-keys".into()),
            (self.keyed && self.transaction > 0, "--keyed cannot be used with --transaction; measure the keys and the transactions in a run each".into()),
            (
                traffic.keyed.is_some() && !(one_record..=200 << 20).contains(&self.max_request_bytes),
                format!("--max-request-bytes must be between {one_record}B (one record) and 200MiB"),
            ),
            (
                traffic.keyed.is_some() && !(one_batch..=4 << 30).contains(&self.buffer_bytes),
                format!("--buffer-bytes must be between {one_batch}B (one batch) and 4GiB"),
            ),
            (
                self.compressible.is_some() && traffic.verifiable,
                "--compressible cannot be used with --verify or --ledger, whose values are text".into(),
            ),
            (self.commits() && self.consumers == 0, "--commit and --group need --consumers above 0".into()),
            (self.commit_interval.is_some() && !self.commits(), "--commit-interval needs --commit or --group".into()),
            (
                self.commits() && self.consumers * self.groups as usize > 1000,
                "--commit and --group support at most 1000 consumers over all --groups; use several instances".into(),
            ),
            (
                self.group.as_ref().is_some_and(|name| name.trim().is_empty() || name.len() > 240),
                "--group must have 1 to 240 characters".into(),
            ),
            (self.groups > 1 && self.consumers == 0, "--groups needs --consumers above 0".into()),
            (
                self.groups > 1 && (self.share_group.is_some() || self.lag.is_some()),
                "--groups cannot be used with --share-group or --lag".into(),
            ),
            (
                self.consumers * self.groups as usize > 100_000,
                "at most 100000 consumers are supported over all --groups".into(),
            ),
        ])
    }
}

/// Fails with the message of the first rule that is broken.
fn first_broken(rules: impl IntoIterator<Item = (bool, String)>) -> Result<(), String> {
    rules.into_iter().find(|(broken, _)| *broken).map_or(Ok(()), |(_, message)| Err(message))
}
