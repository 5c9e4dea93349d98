//! The state of an etcd, and what an operator must do about it. The status page and `thalweg doctor` share these verdicts. Pure.
//!
//! Invariant: a value that etcd has not reported is None. No default stands in for it.

use std::time::Duration;

use crate::bounds::{QUOTA_WARNING_PERCENT, UNCOMPACTED_REVISIONS_MAX, UNCOMPACTED_TIME_MAX};
use crate::sighting::Sighting;
use crate::survey::{Choice, choose};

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
    /// There is a login, and the member has not enabled authentication.
    pub is_login_unused: bool,
    pub(crate) sighting: Option<Sighting>,
    /// The ids of the members that it counts to its cluster.
    pub(crate) peers: Option<Vec<u64>>,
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
        faults.extend(self.split());
        faults.extend(self.minority().map(|member| {
            format!(
                "only etcd at {} serves reads. It is a smaller cluster than etcd.endpoints names, and is empty or was restored from a \
                 snapshot, so it may be a stray member, and no broker starts with it. Start the other members, and replace this one \
                 as in docs/etcd.md. If they are gone for good, remove them from etcd.endpoints",
                member.name
            )
        }));
        faults
    }

    /// A member of the only etcd that serves reads, if a starting broker would wait for the others instead.
    pub fn minority(&self) -> Option<&MemberHealth> {
        let sightings = Vec::from_iter(self.members.iter().filter_map(|member| member.sighting));
        let is_minority =
            matches!(choose(&sightings, self.members.len() - sightings.len()), Choice::Minority(_));
        let is_small = |peers: &Vec<u64>| 2 * peers.len() < self.members.len();
        self.members.iter().find(|member| is_minority && member.peers.as_ref().is_some_and(is_small))
    }

    /// The members that a starting broker would pass over.
    pub(crate) fn strays(&self) -> impl Iterator<Item = &MemberHealth> {
        let sightings = Vec::from_iter(self.members.iter().filter_map(|member| member.sighting));
        let chosen = match choose(&sightings, self.members.len() - sightings.len()) {
            Choice::Certain(id) | Choice::Best(id) => Some(id),
            Choice::Minority(_) | Choice::Undecided => None,
        };
        let is_stray = move |member: &&MemberHealth| {
            member.sighting.zip(chosen).is_some_and(|(one, chosen)| one.etcd_id != chosen)
        };
        self.members.iter().filter(is_stray)
    }

    fn split(&self) -> Option<String> {
        let mut pairs =
            self.members.iter().flat_map(|one| self.members.iter().map(move |other| (one, other)));
        let (one, other) = pairs.find(|(one, other)| one.disowns(other))?;
        let strays = Vec::from_iter(self.strays().map(|member| member.name.as_str())).join(" and ");
        let fix = match strays.is_empty() {
            true => "Compare them with etcdctl member list, and stop the stray one".to_owned(),
            false => format!("The stray one is {strays}. Stop it"),
        };
        Some(format!(
            "{} and {} are members of different etcd clusters. {fix}, and replace it as in docs/etcd.md. If it belongs to another \
             application, remove it from etcd.endpoints instead",
            one.name, other.name
        ))
    }

    /// What may become a fault.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.failures().filter(|_| self.is_up()));
        if self.members.iter().any(|member| member.is_login_unused) && self.strays().next().is_none() {
            warnings.push(
                "etcd.username is set, but etcd has not enabled authentication. Run etcdctl auth enable once all brokers have the \
                 login, as in docs/etcd.md"
                    .to_owned(),
            );
        }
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
    /// Whether both serve reads, in different clusters. A member keeps its cluster id after `--force-new-cluster`, but not its peers.
    fn disowns(&self, other: &MemberHealth) -> bool {
        self.sighting.zip(other.sighting).is_some_and(|(own, other)| {
            own.etcd_id != other.etcd_id
                || self.peers.as_ref().is_some_and(|peers| !peers.contains(&other.member_id))
        })
    }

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
    fn a_member_with_another_cluster_id_or_without_its_peers_is_a_fault() {
        let member = |member_id: u64, etcd_id, peers: &[u64]| {
            let (address, content) =
                (([10, 0, 0, member_id as u8], 1).into(), crate::sighting::Content::Original);
            let sighting = Some(Sighting { address, etcd_id, member_id, content });
            MemberHealth {
                name: format!("e{member_id}"),
                sighting,
                peers: Some(peers.to_vec()),
                ..MemberHealth::default()
            }
        };
        let with = |first| Health {
            members: vec![first, member(2, 7, &[1, 2, 3]), member(3, 7, &[1, 2, 3])],
            ..Health::default()
        };
        let found = |health: Health| {
            (health.faults().len(), Vec::from_iter(health.strays().map(|one| one.name.clone())))
        };
        assert_eq!(found(with(member(1, 7, &[1, 2, 3]))), (0, vec![]));
        assert_eq!(found(with(member(1, 8, &[1]))), (1, vec!["e1".to_owned()]));
        assert_eq!(found(with(member(1, 7, &[1]))), (1, vec![]));
    }

    /// The doctor took the restored member for the cluster, and advised adding members to it.
    #[test]
    fn a_restored_member_beside_a_lost_quorum_is_a_fault_and_a_survivor_is_not() {
        use crate::sighting::Content;
        let faults = |content| {
            let sighting =
                Some(Sighting { address: ([10, 0, 0, 1], 1).into(), etcd_id: 8, member_id: 1, content });
            let down = || MemberHealth { failure: Some("no leader".to_owned()), ..MemberHealth::default() };
            let alone = MemberHealth { sighting, peers: Some(vec![1]), ..MemberHealth::default() };
            Health { members: vec![alone, down(), down()], ..Health::default() }.faults().len()
        };
        assert_eq!([Content::Copy, Content::Nothing, Content::Original].map(faults), [1, 1, 0]);
    }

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
