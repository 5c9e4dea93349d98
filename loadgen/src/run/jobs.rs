//! Divides a run's producers and consumers among its workers.

use std::collections::BTreeMap;

use crate::cluster::{Placed, by_leader};
use crate::plan::Traffic;
use crate::worker::{ConsumerJob, Jobs, ProducerJob};

/// Distributes producers and consumers over the workers. Each gets one task (lane) per broker that leads any
/// of its partitions; a keyed or transactional producer or the member of a group gets a single task.
pub(super) fn divide(
    traffic: &Traffic,
    has_members: bool,
    placed: &[Placed],
    threads: usize,
    cpus: &[usize],
) -> Vec<Jobs> {
    let by_leader = by_leader(placed);
    let lanes: Vec<Vec<u32>> = match traffic.keyed.is_some() || traffic.transaction_records > 0 {
        true => vec![(0..placed.len() as u32).collect()],
        false => by_leader.values().cloned().collect(),
    };
    let of = (traffic.producers * lanes.len()) as u32;
    let mut producers = Vec::new();
    for _ in 0..traffic.producers {
        for partitions in &lanes {
            producers.push(ProducerJob {
                number: producers.len() as u32,
                of,
                partitions: partitions.clone(),
            });
        }
    }
    let (mut consumers, members) =
        (Vec::new(), if has_members { traffic.consumers * traffic.groups } else { 0 });
    let owners = owners(traffic, placed);
    for partitions in by_leader.values().filter(|_| !has_members && traffic.consumers > 0) {
        let mut shares = BTreeMap::<usize, Vec<u32>>::new();
        partitions.iter().for_each(|index| shares.entry(owners[*index as usize]).or_default().push(*index));
        for (member, share) in shares {
            consumers.extend((0..traffic.groups).map(|group| ConsumerJob {
                group,
                member,
                partitions: share.clone(),
            }));
        }
    }
    let mut jobs = vec![Jobs::default(); threads.min((producers.len() + consumers.len() + members).max(1))];
    let count = jobs.len();
    for (i, job) in jobs.iter_mut().enumerate() {
        job.cpu = (!cpus.is_empty()).then(|| cpus[i % cpus.len()]);
    }
    producers.into_iter().enumerate().for_each(|(i, p)| jobs[i % count].producers.push(p));
    consumers.into_iter().enumerate().for_each(|(i, c)| jobs[count - 1 - i % count].consumers.push(c));
    (0..members).for_each(|i| jobs[count - 1 - i % count].members.push(i));
    jobs
}

/// The consumer of each of `placed`, which is ordered by topic and partition.
fn owners(traffic: &Traffic, placed: &[Placed]) -> Vec<usize> {
    let mut owners = Vec::new();
    match traffic.assignor {
        Some(assignor) => {
            for topic in placed.chunk_by(|a, b| a.topic == b.topic) {
                owners.extend(assignor.owners(topic.len(), owners.len(), traffic.consumers));
            }
        }
        None => {
            owners.resize(placed.len(), 0);
            let dealt = by_leader(placed).into_values().flatten().zip((0..traffic.consumers).cycle());
            dealt.for_each(|(index, owner)| owners[index as usize] = owner);
        }
    }
    owners
}
