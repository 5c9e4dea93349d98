//! Decides, before a session begins, which etcd cluster the endpoints stand for.
//!
//! A *stray* member answers at an endpoint, but is a cluster of its own: it was started with an empty disk, or restored alone. By
//! itself it looks healthy, so all endpoints are asked. Invariant: an empty etcd is never chosen while another one has the data, or
//! while most members may be those of another one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thalweg_engine_core::reactor::sync::Notify;
use thalweg_runtime::{first_of, join_all};

use crate::bounds::BALANCER_SAMPLES;
use crate::endpoints::Endpoints;
use crate::error::Failure;
use crate::gateway::Gateway;
use crate::message::{self, Members};
use crate::names::{Member, Name};
use crate::shared::Shared;
use crate::sighting::{Content, Sighting};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// Most members belong to it, and it has the data. No further response can change that.
    Certain(u64),
    /// It is the best of those that have responded.
    Best(u64),
    /// It is the only one that has responded, but with at most half of the members, and it lacks the original data.
    Minority(u64),
    Undecided,
}

/// `unheard` is the number of members that have not responded.
pub(crate) fn choose(sightings: &[Sighting], unheard: usize) -> Choice {
    let mut clusters: BTreeMap<u64, (BTreeSet<u64>, Content)> = BTreeMap::new();
    for one in sightings {
        let (members, content) = clusters.entry(one.etcd_id).or_insert((BTreeSet::new(), one.content));
        members.insert(one.member_id);
        *content = one.content.max(*content);
    }
    let total = unheard + clusters.values().map(|(members, _)| members.len()).sum::<usize>();
    let with = |least| Vec::from_iter(clusters.iter().filter(|(_, (_, content))| *content >= least));
    match clusters.iter().find(|(_, (members, _))| 2 * members.len() > total) {
        Some((id, (_, Content::Copy | Content::Original))) => Choice::Certain(*id),
        Some((id, _)) if with(Content::Copy).is_empty() => Choice::Best(*id),
        Some(_) => Choice::Undecided,
        None => match (&with(Content::Original)[..], &with(Content::Nothing)[..]) {
            ([(id, _)], _) => Choice::Best(**id),
            (_, [(id, _)]) => Choice::Minority(**id),
            _ => Choice::Undecided,
        },
    }
}

/// The responses so far.
#[derive(Default)]
struct Tally {
    sightings: Vec<(Member, Sighting)>,
    /// Why a member has refused the login.
    refusal: Option<String>,
}

impl Tally {
    fn unheard(&self, endpoints: &Endpoints) -> usize {
        let unheard = |name: &Name| {
            let known = name.known();
            let heard = self.sightings.iter().filter(|(member, _)| known.contains(member)).count();
            name.member_count().saturating_sub(heard)
        };
        let by_name = endpoints.names.iter().map(|name| ((&name.host, name.port), unheard(name)));
        BTreeMap::from_iter(by_name).values().sum()
    }

    fn choice(&self, endpoints: &Endpoints) -> Choice {
        choose(&Vec::from_iter(self.sightings.iter().map(|(_, one)| *one)), self.unheard(endpoints))
    }
}

/// Asks all members, and sets the etcd cluster's id if the responses decide it. Failures are reported. Returns why a member has
/// refused the login, if there is no decision.
pub(crate) async fn run(shared: &Shared, timeout: Duration) -> Option<String> {
    let (endpoints, tally) = (&shared.endpoints, ask_all(shared, timeout).await);
    let chosen = match tally.choice(endpoints) {
        Choice::Certain(id) | Choice::Best(id) => id,
        _ if tally.sightings.is_empty() || tally.refusal.is_some() => return tally.refusal,
        Choice::Minority(id) if is_large_enough(endpoints, &tally, timeout).await => id,
        choice => {
            shared.report(&endpoints.config, &Failure::Ambiguous(explain(&tally, choice)));
            return None;
        }
    };
    endpoints.etcd_id.set(Some(chosen));
    for (_, stray) in tally.sightings.iter().filter(|(_, one)| one.etcd_id != chosen) {
        endpoints.strays.borrow_mut().entry(stray.address).or_default();
        let has_data = stray.content != Content::Nothing;
        shared.report(&stray.address, &Failure::Stray { found: stray.etcd_id, expected: chosen, has_data });
    }
    None
}

async fn ask_all(shared: &Shared, timeout: Duration) -> Tally {
    let (endpoints, tally, news) = (&shared.endpoints, RefCell::new(Tally::default()), Notify::new());
    let ask = async |member: Member| {
        let gateway = &mut Gateway::to_any_cluster(endpoints, &member, timeout);
        match gateway.identify().await {
            Ok(first) => {
                let is_only_address = endpoints.names.len() == 1 && endpoints.names[0].member_count() == 1;
                let is_doubtful = is_only_address && first.content != Content::Original;
                let others = if is_doubtful { sample(gateway).await } else { Vec::new() };
                let all = others.into_iter().chain([first]).map(|one| (member.clone(), one));
                tally.borrow_mut().sightings.extend(all);
                news.notify_all();
            }
            Err(failure) => {
                shared.report(&member.address, &failure);
                if let Failure::Refused(why) = failure {
                    tally.borrow_mut().refusal = Some(why);
                }
            }
        }
    };
    let ask_name = async |name: &Name| match name.resolved(timeout).await {
        Ok(members) => drop(join_all(members.into_iter().map(&ask).collect()).await),
        Err(failure) => shared.report(&name.host, &failure),
    };
    let all = async { drop(join_all(endpoints.names.iter().map(|name| ask_name(name)).collect()).await) };
    let enough = async {
        while !matches!(tally.borrow().choice(endpoints), Choice::Certain(_)) {
            news.notified().await;
        }
    };
    first_of(Box::pin(all), enough).await;
    tally.take()
}

/// Asks the same address on several new connections, because a load balancer spreads them over its members.
pub(crate) async fn sample(gateway: &Gateway<'_>) -> Vec<Sighting> {
    let samples = (0..BALANCER_SAMPLES).map(|_| async { gateway.sibling().identify().await.ok() });
    join_all(samples.collect()).await.into_iter().flatten().collect()
}

/// Whether the only etcd that has responded has at least half as many members as the endpoints name. A stray one has only itself.
async fn is_large_enough(endpoints: &Endpoints, tally: &Tally, timeout: Duration) -> bool {
    let gateway = &mut Gateway::to_any_cluster(endpoints, &tally.sightings[0].0, timeout);
    let heard = BTreeSet::from_iter(tally.sightings.iter().map(|(_, one)| one.member_id)).len();
    let size = members(gateway).await.map_or(0, |list| list.members.len()).max(heard);
    // The address may have got its real member back since it was asked, and the list is then that of another cluster.
    2 * size >= heard + tally.unheard(endpoints)
        && gateway.identify().await.is_ok_and(|again| again.etcd_id == tally.sightings[0].1.etcd_id)
}

pub(crate) async fn members(gateway: &mut Gateway<'_>) -> Result<Members, Failure> {
    message::decode(&gateway.call("cluster/member/list", "{}").await?)
}

fn explain(tally: &Tally, choice: Choice) -> String {
    let found = BTreeSet::from_iter(tally.sightings.iter().map(|(_, one)| {
        let content = match one.content {
            Content::Nothing => "no metadata",
            Content::Copy => "metadata from a snapshot",
            Content::Original => "metadata",
        };
        format!("{} is in etcd cluster {:x} and has {content}", one.address, one.etcd_id)
    }));
    let found = Vec::from_iter(found).join("; ");
    match choice {
        Choice::Minority(_) => format!(
            "most endpoints do not respond, and the others may be stray members ({found}). Start the other members. If they are \
             gone for good, remove them from etcd.endpoints"
        ),
        _ => format!(
            "the endpoints are members of different etcd clusters ({found}). Stop the stray members, or remove them from \
             etcd.endpoints"
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::Choice::{Best, Certain, Minority, Undecided};
    use super::Content::{Copy, Nothing, Original};
    use super::*;

    #[test]
    fn an_empty_or_restored_member_is_not_preferred_to_the_cluster() {
        for (responses, unheard, expected) in [
            (&[(1, Original), (1, Original)][..], 1, Certain(1)),
            (&[(2, Original), (1, Original), (1, Original)], 0, Certain(1)),
            (&[(2, Copy), (2, Copy)], 1, Certain(2)),
            (&[(1, Nothing), (1, Nothing), (2, Nothing)], 0, Best(1)),
            (&[(2, Nothing), (1, Original)], 1, Best(1)),
            (&[(2, Copy), (1, Original)], 0, Best(1)),
            (&[(1, Original)], 2, Best(1)),
            (&[(2, Nothing)], 2, Minority(2)),
            (&[(2, Copy)], 2, Minority(2)),
            (&[(2, Nothing), (2, Nothing), (1, Original)], 0, Undecided),
            (&[(2, Original), (1, Original)], 1, Undecided),
            (&[(2, Nothing), (1, Nothing)], 1, Undecided),
            (&[], 3, Undecided),
        ] {
            let address = SocketAddr::from(([10, 0, 0, 1], 1));
            let sightings = (0..).zip(responses).map(|(member_id, &(etcd_id, content))| Sighting {
                address,
                etcd_id,
                member_id,
                content,
            });
            assert_eq!(choose(&Vec::from_iter(sightings), unheard), expected, "{responses:?}");
        }
    }
}
