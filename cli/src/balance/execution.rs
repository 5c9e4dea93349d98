//! Executes a plan, a few partitions at a time, and tolerates broker restarts and controller failovers.
//!
//! Each step compares the active moves with the cluster and acts on the difference, so a step that fails can
//! be repeated. A move starts only if its partition still has the replicas that the plan assumed. The
//! controller removes the old replica only after the new one has joined the ISR, so no move takes a partition
//! below `min.insync.replicas`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use thalweg_balance::bounds::ORDERED_COPIES_MAX;
use thalweg_balance::planner::Move;

use super::cancellation;
use super::options::Options;
use super::progress::{Progress, Status};
use super::proposal::Proposal;
use super::report::list;
use super::snapshot::{disks_of, log_sizes};
use super::task::{Origin, State, Task};
use super::throttle::Throttle;
use super::view::{self, OUTAGE_MAX, POLL_INTERVAL, View};
use crate::admin::{TopicPartition, reassignments, records};
use crate::client::{Client, ClientError, KafkaError};
use crate::failure::Failure;

const MEASURE_INTERVAL: Duration = Duration::from_millis(500);

pub struct Execution {
    /// Two queues: moves that copy data, and moves that only reorder replicas. The next move is at the end of each.
    queues: [Vec<Move>; 2],
    concurrent_moves: usize,
    /// How full a disk may become, as producers go on writing, before the copies to it are given up.
    abandon_percent: u32,
    active: Vec<Task>,
    /// The topics whose throttle lists differ from the active moves.
    stale_topics: BTreeSet<String>,
    /// The totals of the finished moves.
    finished: Status,
    /// Whether a move was dropped because its partition has changed.
    is_outdated: bool,
    next_measurement: Instant,
    /// Why the moves might not advance, as of the last step.
    obstacle: Option<String>,
    progress: Progress,
}

impl Execution {
    pub fn new(proposal: Proposal, options: &Options) -> Execution {
        let (copying, reordering) = proposal.moves.into_iter().rev().partition(|one| one.copies() > 0);
        let resumed = proposal.resumed.into_iter().map(|one| Task::new(one, Origin::Resumed));
        Execution {
            queues: [copying, reordering],
            concurrent_moves: options.concurrent_moves,
            abandon_percent: options.disk_limit_percent.midpoint(100),
            active: resumed
                .chain(proposal.awaited.into_iter().map(|one| Task::new(one, Origin::Foreign)))
                .collect(),
            stale_topics: BTreeSet::new(),
            finished: Status::default(),
            is_outdated: false,
            next_measurement: Instant::now(),
            obstacle: None,
            progress: Progress::on_stdout(),
        }
    }

    /// Runs the moves, and returns whether the plan has become outdated.
    pub fn run(
        mut self,
        client: &mut Client,
        throttle: &mut Throttle,
        out: &mut dyn Write,
    ) -> Result<bool, Failure> {
        let outcome = self.step_until_done(client, throttle, out);
        self.progress.end_line(out)?;
        outcome.map(|()| self.is_outdated)
    }

    fn step_until_done(
        &mut self,
        client: &mut Client,
        throttle: &mut Throttle,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut last_success = Instant::now();
        while self.refill() {
            match self.step(client, throttle, out) {
                Ok(()) => last_success = Instant::now(),
                Err(Failure::Client(error))
                    if view::is_transient(&error) && last_success.elapsed() < OUTAGE_MAX =>
                {
                    self.obstacle = Some(format!("Requests to the cluster fail: {error}"));
                }
                Err(failure) => return Err(failure),
            }
            let receivers = self.active.iter().flat_map(|task| task.planned.added()).collect();
            self.progress.update(out, self.status(), self.obstacle.as_deref(), &receivers, Instant::now())?;
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Activates queued moves up to the limits. Returns whether any move is active.
    fn refill(&mut self) -> bool {
        let own = self.active.iter().filter(|task| task.origin != Origin::Foreign);
        let (copying, reordering): (Vec<_>, Vec<_>) = own.partition(|task| task.planned.copies() > 0);
        let free = [
            self.concurrent_moves.saturating_sub(copying.len()),
            ORDERED_COPIES_MAX.saturating_sub(reordering.len()),
        ];
        for (queue, free) in self.queues.iter_mut().zip(free) {
            let next = queue.drain(queue.len().saturating_sub(free)..);
            self.active.extend(next.map(|one| Task::new(one, Origin::Planned)));
        }
        !self.active.is_empty()
    }

    fn step(
        &mut self,
        client: &mut Client,
        throttle: &mut Throttle,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let view = View::fetch(
            client,
            Some(self.active.iter().map(|task| task.planned.topic_partition.topic.as_str()).collect()),
        )?;
        self.advance(&view)?;
        self.obstacle = self.active.iter().find_map(|task| task.obstacle(&view));
        if self.active.iter().any(Task::is_throttled) {
            let starts_batch =
                self.active.iter().any(|task| task.is_throttled() && task.state == State::Ready);
            let kept = throttle.set_rates(client, &view, starts_batch)?;
            if !kept.is_empty() {
                let notice = format!(
                    "Broker {}: the throttle rate that is already set applies instead of --throttle.",
                    list(kept)
                );
                self.progress.notify(out, &notice)?;
            }
        }
        self.update_lists(client, throttle)?;
        self.start_ready(client)?;
        let full = self.measure(client, &view)?;
        full.map_or(Ok(()), |broker| self.abandon(client, &view, broker))
    }

    /// This tool's active moves to `broker`, except those whose new replica the ISR needs.
    fn copies_to(&self, view: &View, broker: i32) -> Vec<TopicPartition> {
        let own = self.active.iter().filter(|task| task.is_throttled()).map(|task| &task.planned);
        let copies =
            own.filter(|one| one.added().any(|id| id == broker)).map(|one| one.topic_partition.clone());
        copies.filter(|one| view.endangered_replica(one, &[]).is_none()).collect()
    }

    /// Cancels the copies to a broker whose disk is about to refuse records, and ends the run.
    fn abandon(&self, client: &mut Client, view: &View, broker: i32) -> Result<(), Failure> {
        let copies = self.copies_to(view, broker);
        cancellation::cancel(client, &copies)?;
        Err(Failure::message(format!(
            "A disk of broker {broker} has become more than {} % full, so the moves of {} are cancelled. Run the command again for a \
             plan without that broker.",
            self.abandon_percent,
            list(&copies)
        )))
    }

    /// Updates every task's state, and retires those that have ended.
    fn advance(&mut self, view: &View) -> Result<(), Failure> {
        for task in &mut self.active {
            task.observe(view, Instant::now());
            if task.is_throttled() && matches!(task.state, State::Ready | State::Done | State::Dropped) {
                self.stale_topics.insert(task.planned.topic_partition.topic.clone());
            }
        }
        for task in self.active.extract_if(.., |task| matches!(task.state, State::Done | State::Dropped)) {
            self.is_outdated |= task.state == State::Dropped;
            self.finished.add(&task.planned, task.planned.bytes_to_copy(), true);
        }
        match self.active.iter().find(|task| task.state == State::Superseded) {
            Some(task) => Err(Failure::message(format!(
                "Another tool has cancelled or replaced the move of {}. Run the command again for a new plan.",
                task.planned.topic_partition
            ))),
            None => Ok(()),
        }
    }

    fn update_lists(&mut self, client: &mut Client, throttle: &mut Throttle) -> Result<(), ClientError> {
        while let Some(topic) = self.stale_topics.first() {
            let throttled = self.active.iter().filter(|task| task.is_throttled()).map(|task| &task.planned);
            throttle.set_moves(
                client,
                topic,
                &throttled.filter(|one| one.topic_partition.topic == *topic).collect::<Vec<_>>(),
            )?;
            self.stale_topics.pop_first();
        }
        Ok(())
    }

    fn start_ready(&mut self, client: &mut Client) -> Result<(), Failure> {
        let ready: Vec<&mut Task> =
            self.active.iter_mut().filter(|task| task.state == State::Ready).collect();
        if ready.is_empty() {
            return Ok(());
        }
        let targets = ready
            .iter()
            .map(|task| (task.planned.topic_partition.clone(), task.planned.to.clone()))
            .collect();
        let rejections = reassignments::alter(client, &targets)?;
        for task in ready.into_iter().filter(|task| !rejections.contains_key(&task.planned.topic_partition)) {
            task.state = State::Running;
        }
        for (topic_partition, error) in rejections {
            let message = format!("The controller rejects the move of {topic_partition}: {}", error.message);
            if !may_be_transient(&error) {
                return Err(Failure::message(message));
            }
            self.obstacle = Some(message);
        }
        Ok(())
    }

    /// Measures progress by comparing the log sizes of the new replicas and their leaders. A broker reports
    /// all its logs, so the interval grows if responses are slow. Returns a receiving broker that is too full.
    fn measure(&mut self, client: &mut Client, view: &View) -> Result<Option<i32>, ClientError> {
        let began = Instant::now();
        if began < self.next_measurement {
            return Ok(None);
        }
        let topic_partitions: BTreeSet<&TopicPartition> =
            self.active.iter().map(|task| &task.planned.topic_partition).collect();
        let brokers: BTreeSet<i32> =
            self.active.iter().flat_map(|task| task.measured_brokers(view)).collect();
        let mut sizes: BTreeMap<TopicPartition, BTreeMap<i32, u64>> = BTreeMap::new();
        let mut full = None;
        for broker in brokers {
            let dirs = records::log_dirs(client, broker)?;
            if !self.copies_to(view, broker).is_empty()
                && disks_of(&dirs).is_fuller_than(self.abandon_percent)
            {
                full = Some(broker);
            }
            for (topic_partition, bytes) in
                log_sizes(&dirs).filter(|(topic_partition, _)| topic_partitions.contains(topic_partition))
            {
                sizes.entry(topic_partition.clone()).or_default().insert(broker, bytes);
            }
        }
        for task in &mut self.active {
            task.record_sizes(view, &sizes.remove(&task.planned.topic_partition).unwrap_or_default());
        }
        self.next_measurement =
            Instant::now() + MEASURE_INTERVAL.max(began.elapsed() * 4).min(MEASURE_INTERVAL * 20);
        Ok(full)
    }

    fn status(&self) -> Status {
        let mut status = self.finished;
        self.queues.iter().flatten().for_each(|one| status.add(one, 0, false));
        self.active.iter().for_each(|task| status.add(&task.planned, task.copied_bytes, false));
        status
    }
}

/// Whether a rejection may be explained by the next metadata: the topic is being deleted, or a new replica's
/// broker has just stopped.
fn may_be_transient(error: &KafkaError) -> bool {
    error.code.is_retriable() || error.code == ResponseError::InvalidReplicaAssignment
}

#[cfg(test)]
mod tests {
    use super::super::options::tests::options;
    use super::super::snapshot::Snapshot;
    use super::super::view::tests::view;
    use super::*;

    #[test]
    fn a_move_is_activated_only_when_another_has_ended() {
        let snapshot = Snapshot { view: view(&[1, 2], &[&[1], &[1], &[1], &[1]]), ..Snapshot::default() };
        let mut execution = Execution::new(
            Proposal::new(&snapshot, &options("1"), &[]).unwrap(),
            &options("--max-concurrent-moves 2"),
        );
        let mut active_after = |view: View| {
            execution.advance(&view).unwrap();
            execution.refill();
            execution
                .active
                .iter()
                .map(|task| task.planned.topic_partition.partition)
                .collect::<BTreeSet<_>>()
        };
        assert_eq!(active_after(view(&[1, 2], &[&[1], &[1], &[1], &[1]])), [0, 1].into());
        assert_eq!(active_after(view(&[1, 2], &[&[1], &[1], &[1], &[1]])), [0, 1].into());
        assert_eq!(active_after(view(&[1, 2], &[&[1], &[2], &[1], &[1]])), [0, 2].into());
        assert_eq!(active_after(view(&[1, 2], &[])), [3].into());
        assert!(execution.is_outdated);
    }
}
