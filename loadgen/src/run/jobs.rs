//! Divides a run's producers and consumers among its workers.

use crate::cluster::{Placed, by_leader};
use crate::plan::Traffic;
use crate::worker::{ConsumerJob, Jobs, ProducerJob};

/// Distributes producers and consumers over the workers. Each gets one task (lane) per broker that leads any
/// of its partitions; a keyed producer or the member of a group gets a single task.
pub(super) fn divide(
    traffic: &Traffic,
    has_members: bool,
    placed: &[Placed],
    threads: usize,
    cpus: &[usize],
) -> Vec<Jobs> {
    let by_leader = by_leader(placed);
    let lanes: Vec<Vec<u32>> = match traffic.keyed {
        Some(_) => vec![(0..placed.len() as u32).collect()],
        None => by_leader.values().cloned().collect(),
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
    let mut dealt = 0;
    for partitions in by_leader.values().filter(|_| !has_members) {
        // A consumer without a partition would have nothing to do.
        for c in 0..traffic.consumers.min(partitions.len()) {
            let share: Vec<u32> = partitions.iter().copied().skip(c).step_by(traffic.consumers).collect();
            let member = (dealt + c) % traffic.consumers;
            consumers.extend((0..traffic.groups).map(|group| ConsumerJob {
                group,
                member,
                partitions: share.clone(),
            }));
        }
        dealt += partitions.len();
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
