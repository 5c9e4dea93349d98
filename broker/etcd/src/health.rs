//! The state of an etcd, and what an operator must do about it. The status page and `thalweg doctor` share these verdicts. Pure.
//!
//! Invariant: a value that etcd has not reported is None. No default stands in for it.

use std::time::Duration;

use crate::bounds::{QUOTA_WARNING_PERCENT, UNCOMPACTED_REVISIONS_MAX, UNCOMPACTED_TIME_MAX};

/// The result of an [inspection](crate::Inspector).
#[derive(Debug, Default)]
pub struct Health {
    pub members: Vec<MemberHealth>,
    /// Whether a cluster's id is below the prefix.
    pub has_cluster: bool,
    pub revision: Option<i64>,
    /// The revision of the last compaction, or 0.
    pub compacted_revision: Option<i64>,
    /// For how long the inspector has seen that same revision.
    pub uncompacted_for: Duration,
}

#[derive(Debug, Default)]
pub struct MemberHealth {
    /// HOST:PORT. No two members have the same.
    pub name: String,
    /// Why a linearizable read below the prefix has failed.
    pub failure: Option<String>,
    pub status: Status,
    /// etcd's own cluster id.
    pub(crate) etcd_id: Option<String>,
}

/// What a member reports about itself.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub version: Option<String>,
    /// The size of the database file, which counts against the quota.
    pub size_bytes: Option<u64>,
    /// What a defragmentation would leave of it.
    pub in_use_bytes: Option<u64>,
    pub quota_bytes: Option<u64>,
    /// Those of [`Health::ALARMS`] that any member has raised.
    pub alarms: Option<Vec<&'static str>>,
}

impl Health {
    pub const ALARMS: [&str; 2] = ["NOSPACE", "CORRUPT"];

    /// Whether a member serves reads below the prefix.
    pub fn is_up(&self) -> bool {
        self.members.iter().any(|member| member.failure.is_none())
    }

    pub fn has_alarm(&self, alarm: &str) -> Option<bool> {
        self.members.iter().filter_map(|member| Some(member.status.alarms.as_ref()?.contains(&alarm))).max()
    }

    /// How much history etcd keeps, as a sentence.
    pub fn history(&self) -> Option<String> {
        Some(match (self.revision?, self.compacted_revision?) {
            (revision, 0) => format!("etcd is at revision {revision}, and has never been compacted"),
            (revision, compacted) => {
                format!("etcd is at revision {revision}, and was last compacted at revision {compacted}")
            }
        })
    }

    /// What keeps the cluster from using etcd.
    pub fn faults(&self) -> Vec<String> {
        let mut faults = Vec::from_iter(self.failures().filter(|_| !self.is_up()));
        let fixes = [
            "Its database is full: run etcdctl compact, etcdctl defrag and etcdctl alarm disarm, as in docs/etcd.md",
            "Replace the member that etcdctl alarm list names, and run etcdctl alarm disarm",
        ];
        let raised = Self::ALARMS.iter().zip(fixes).filter(|(alarm, _)| self.has_alarm(alarm) == Some(true));
        faults.extend(raised.map(|(alarm, fix)| {
            format!("etcd has the alarm {alarm}, so no leader can be elected and no broker can start. {fix}")
        }));
        let mut identified = self.members.iter().filter(|member| member.etcd_id.is_some());
        if let Some(one) = identified.next()
            && let Some(other) = identified.find(|other| other.etcd_id != one.etcd_id)
        {
            faults.push(format!(
                "{} and {} are members of different etcd clusters. Correct etcd.endpoints",
                one.name, other.name
            ));
        }
        faults
    }

    /// What may become a fault.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.failures().filter(|_| self.is_up()));
        let is_full = self.has_alarm("NOSPACE") == Some(true);
        warnings.extend(self.members.iter().filter(|_| !is_full).filter_map(MemberHealth::quota_warning));
        let uncompacted = match self.revision.zip(self.compacted_revision) {
            Some((revision, 0)) if revision > UNCOMPACTED_REVISIONS_MAX => format!("{revision} revisions"),
            Some(_) if self.uncompacted_for > UNCOMPACTED_TIME_MAX => {
                format!("{} hours", self.uncompacted_for.as_secs() / 3600)
            }
            _ => return warnings,
        };
        warnings.push(format!(
            "etcd has not been compacted for {uncompacted}, so its database grows until it is full. Start it with \
             --auto-compaction-retention=1h"
        ));
        warnings
    }

    fn failures(&self) -> impl Iterator<Item = String> {
        self.members.iter().filter_map(|member| {
            Some(format!("cannot use etcd at {}: {}", member.name, member.failure.as_ref()?))
        })
    }
}

impl MemberHealth {
    fn quota_warning(&self) -> Option<String> {
        let percent = self.status.size_bytes?.saturating_mul(100).checked_div(self.status.quota_bytes?)?;
        (percent >= QUOTA_WARNING_PERCENT).then(|| {
            format!(
                "the database of etcd at {} has reached {percent}% of its quota. Compact and defragment it as in docs/etcd.md, or \
                 raise --quota-backend-bytes",
                self.name
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reported_quota_gives_a_warning() {
        let warns = |(size, quota_bytes)| {
            let status = Status { size_bytes: Some(size), quota_bytes, ..Status::default() };
            MemberHealth { status, ..MemberHealth::default() }.quota_warning().is_some()
        };
        assert_eq!([(79, Some(100)), (80, Some(100)), (u64::MAX, None)].map(warns), [false, true, false]);
    }

    #[test]
    fn compaction_is_missing_if_it_never_began_or_has_stopped_but_not_in_a_new_or_busy_etcd() {
        let warnings = |(revision, compacted_revision, hours): (i64, Option<i64>, u64)| {
            let uncompacted_for = Duration::from_secs(hours * 3600);
            Health { revision: Some(revision), compacted_revision, uncompacted_for, ..Health::default() }
                .warnings()
                .len()
        };
        assert_eq!([(200_000, Some(0), 0), (9000, Some(0), 27), (9000, Some(5), 27)].map(warnings), [1; 3]);
        assert_eq!([(9000, Some(0), 1), (900_000, Some(5), 24), (900_000, None, 27)].map(warnings), [0; 3]);
    }
}
