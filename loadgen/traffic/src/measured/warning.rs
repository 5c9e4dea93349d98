//! Reasons not to rely on a measurement, and the causes of its failure.

use serde::{Deserialize, Serialize};

use super::Measured;
use crate::units::figure;
use crate::wire::error;

/// A worker's utilization or send delay beyond these limits means that the load generator was itself a bottleneck.
const BUSY_MAX: f64 = 0.9;
const SLIP_US_MAX: u64 = 1000;
const STARVED_MAX: f64 = 0.05;
/// How far the mean size of the window's values may be from that of their source.
const SIZE_DEVIATION_MAX: f64 = 0.1;

/// Identifies a warning for programs, which must not depend on its wording.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    RateNotHeld,
    Throttled,
    SegmentNotFilled,
    ForeignWrites,
    LoadGeneratorLimit,
    /// The run could not delete something that it had created.
    CleanupFailed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub code: Option<Code>,
    pub text: String,
}

impl Warning {
    pub fn new(code: Code, text: String) -> Self {
        Self { code: Some(code), text }
    }

    pub fn plain(text: String) -> Self {
        Self { code: None, text }
    }
}

/// The texts of the checks that apply.
fn applying<const N: usize>(checks: [(bool, String); N]) -> impl Iterator<Item = String> {
    checks.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text)
}

impl Measured {
    /// Whether any record was rejected, lost or corrupt, or the run hit another error.
    pub fn has_failed(&self) -> bool {
        !self.failures().is_empty()
    }

    pub fn has_leftovers(&self) -> bool {
        self.notes.iter().any(|note| note.code == Some(Code::CleanupFailed))
    }

    /// Why the run has failed, with the most likely root cause first.
    pub fn failures(&self) -> Vec<String> {
        let s = &self.stats;
        let mut out = Vec::new();
        for (code, records) in &s.produce_errors {
            out.push(format!("the broker rejected {records} records: {}", self.explained(*code)));
        }
        for (code, count) in &s.fetch_errors {
            out.push(format!("Fetch failed {count} times: {}", self.explained(*code)));
        }
        out.extend(self.errors.iter().cloned());
        out.extend(
            self.pauses.unresolved().map(|e| format!("the load did not resume before the run ended: {e}")),
        );
        let faults = self.audit.as_ref().map_or(0, |audit| audit.faults());
        let is_unanswered = s.sent_records > 0 && s.acked_records == 0 && out.is_empty();
        out.extend(applying([
            (
                s.share.as_ref().is_some_and(|share| share.has_failed),
                "the share group could not accept its records".into(),
            ),
            (faults > 0, format!("the verification found {faults} faults")),
            (is_unanswered, format!("none of the {} records was acknowledged", s.sent_records)),
            // At a fixed rate, lagging consumers only show that the rate is too high, as unsent records do.
            (s.unread_consumers > 0 && !self.is_open_loop, self.unread()),
        ]));
        out
    }

    /// The name of a Kafka error, with its usual cause where the name does not tell it.
    fn explained(&self, code: i16) -> String {
        let setting = |key| self.target.setting(key).map_or(String::new(), |value| format!("={value}"));
        let advice = match code {
            error::OFFSET_OUT_OF_RANGE => {
                "; retention or DeleteRecords removed records before they were read".into()
            }
            error::KAFKA_STORAGE_ERROR => "; the broker's disk is full or has failed: see its log".into(),
            error::MESSAGE_TOO_LARGE => {
                format!(
                    "; lower --batch-bytes or --record-size, or raise max.message.bytes{}",
                    setting("max.message.bytes")
                )
            }
            error::INVALID_RECORD
                if self.target.setting("cleanup.policy").is_some_and(|it| it.contains("compact")) =>
            {
                "; a compacted topic needs records with keys: add --keyed, or in a sweep --set keyed=true"
                    .into()
            }
            error::RECORD_LIST_TOO_LARGE => {
                format!("; a batch is larger than segment.bytes{}", setting("segment.bytes"))
            }
            error::NOT_ENOUGH_REPLICAS | error::NOT_ENOUGH_REPLICAS_AFTER_APPEND => format!(
                "; the topic has replication factor {}, and fewer replicas in sync than min.insync.replicas{}",
                self.target.replication_factor,
                setting("min.insync.replicas")
            ),
            _ => String::new(),
        };
        format!("{} ({code}){advice}", error::name(code))
    }

    /// The failures, and then the reasons to doubt the figures.
    pub fn warnings(&self) -> Vec<String> {
        self.failures().into_iter().chain(self.doubts().into_iter().map(|doubt| doubt.text)).collect()
    }

    pub fn doubts(&self) -> Vec<Warning> {
        let coded = [
            (Code::Throttled, self.throttling()),
            (Code::RateNotHeld, self.missed_rate()),
            (Code::ForeignWrites, self.foreign_writes()),
            (Code::SegmentNotFilled, self.unfilled_segments()),
        ];
        let mut out = self.target.warnings.clone();
        out.extend(coded.into_iter().filter_map(|(code, text)| Some(Warning::new(code, text?))));
        out.extend(
            self.pauses
                .warning()
                .into_iter()
                .chain(self.atypical_sizes())
                .chain(self.gaps())
                .map(Warning::plain),
        );
        out.extend(self.own_limits().map(|text| Warning::new(Code::LoadGeneratorLimit, text)));
        out.extend(self.notes.iter().cloned());
        out
    }

    fn throttling(&self) -> Option<String> {
        (self.throttle.responses > 0).then(|| {
            format!(
                "the broker throttled {} responses, by up to {} ms: the figures show a client quota, not the broker's capacity",
                self.throttle.responses, self.throttle.ms_max
            )
        })
    }

    fn missed_rate(&self) -> Option<String> {
        let offered = self.offered_records_per_second.filter(|_| self.is_rate_held() == Some(false))?;
        let mut counts =
            format!("{:.0} of {offered:.0} records/s were acknowledged", self.records_per_second());
        if self.stats.unsent_records > 0 {
            counts += &format!(", and {} records were due and never sent", self.stats.unsent_records);
        }
        Some(match self.pauses.0.is_empty() {
            true => format!("the rate was not reached: {counts}"),
            false => format!("{counts} in a run that was paused for {:.2} s", self.pauses.total_seconds()),
        })
    }

    /// A short run may meet too few of the large values of a distribution, or only one part of a file.
    fn atypical_sizes(&self) -> Option<String> {
        let (sent, expected) = (self.value_bytes(), self.record_bytes);
        (expected > 0.0 && (sent / expected - 1.0).abs() > SIZE_DEVIATION_MAX).then(|| {
            format!(
                "the window's values had a mean size of {sent:.0} bytes instead of {expected:.0}, and a rate in MB/s is off by \
                 as much; run longer, or shuffle a sorted --payload-file"
            )
        })
    }

    fn foreign_writes(&self) -> Option<String> {
        let records = self.log_growth?.foreign_records;
        (records > 0).then(|| {
            format!("other producers wrote {records} records to the topics meanwhile, which the produce rate does not count")
        })
    }

    fn unfilled_segments(&self) -> Option<String> {
        let is_named = self.target.named_settings.iter().any(|(key, _)| key == "segment.bytes");
        let segments = self.segments().filter(|segments| is_named && !segments.rolled)?;
        if let Some(obstacle) = segments.obstacle {
            return Some(format!("segment.bytes was not tested: {obstacle}"));
        }
        let mib = |bytes: u64| figure(bytes as f64 / 1048576.0);
        Some(format!(
            "a partition got {} MiB, too little to fill a segment of {} MiB; to measure segment.bytes, run longer or \
             with fewer partitions",
            mib(segments.bytes_per_partition),
            mib(segments.segment_bytes)
        ))
    }

    /// Records and time that the figures do not cover.
    fn gaps(&self) -> Vec<String> {
        let s = &self.stats;
        let missing = self.log_growth.map_or(0, |growth| growth.missing_records);
        let mut out = Vec::from_iter(applying([
            (
                missing > 0,
                format!("the end offsets grew by {missing} records less than were counted as produced"),
            ),
            (
                self.warmup_backlog() > 0,
                format!(
                    "{} records of the warm-up were acknowledged late, and are not counted",
                    self.warmup_backlog()
                ),
            ),
            (
                s.sent_records == 0 && s.consumed_records > 0 && s.window_consumed_records == 0,
                format!(
                    "the consumers read all {} records outside the measured window; use --warmup 0s, or --lag 0 without a group",
                    s.consumed_records
                ),
            ),
            (s.unread_consumers > 0 && self.is_open_loop, self.unread()),
            (
                !self.is_caught_up() && !self.interrupted,
                "the consumers did not catch up within --duration; raise it, or lower the producers' --rate"
                    .into(),
            ),
            (
                s.censored_records > 0,
                format!(
                    "{} records had no response when the run ended; their latency is a lower bound",
                    s.censored_records
                ),
            ),
            (
                s.undelivered_records > 0,
                format!(
                    "{} records never reached a consumer; their end-to-end latency is a lower bound",
                    s.undelivered_records
                ),
            ),
            (
                s.unknown_records > 0,
                format!(
                    "{} records were in flight when a connection was lost, a leader changed or the run ended, and may or may not be stored",
                    s.unknown_records
                ),
            ),
            (self.interrupted, "interrupted: the window is shorter than requested".into()),
        ]));
        for (code, n) in s.group.iter().flat_map(|group| &group.commit_errors) {
            out.push(format!("{n} offset commits failed: {} ({code})", error::name(*code)));
        }
        for (code, n) in s.share.iter().flat_map(|share| &share.acknowledge_errors) {
            out.push(format!("the acknowledgement of {n} records failed: {} ({code})", error::name(*code)));
        }
        out
    }

    fn unread(&self) -> String {
        let count = self.stats.unread_consumers;
        format!("{count} consumers had not read to the end within --drain; raise it, or lower the rate")
    }

    fn own_limits(&self) -> impl Iterator<Item = String> {
        let highest = |shares: &[f64]| shares.iter().copied().fold(0.0, f64::max);
        let (busiest, starved) = (highest(&self.worker_busy), highest(&self.worker_starved));
        let late = self.stats.slip.percentile(99.0);
        applying([
            (
                busiest > BUSY_MAX,
                format!(
                    "load generator saturated: a worker used {:.0} % of its core; add --threads or --cpus",
                    busiest * 100.0
                ),
            ),
            (
                starved > STARVED_MAX,
                format!(
                    "load generator starved: a worker spent {:.0} % of the time waiting for a CPU used by other work",
                    starved * 100.0
                ),
            ),
            (
                late > SLIP_US_MAX,
                format!("load generator saturated: 1 % of sends started {late} us or more late"),
            ),
        ])
    }
}
