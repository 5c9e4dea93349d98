//! Plans that tools write to ZooKeeper: `/admin/reassign_partitions` and `/admin/preferred_replica_election`.
//!
//! A tool waits for its node to disappear. An entry is removed from the node when it has completed, cannot be
//! executed, or is superseded by an AlterPartitionReassignments request, so the next controller resumes with
//! the remaining entries.

use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_node_store::Op;

use super::super::super::node::{self, PlanNode, PlannedPartition, path};
use super::super::assignment::Assignment;
use super::super::outbox::Name;
use super::super::state::{Election, ReassignmentStep};
use super::{ActiveController, Failure};

type Targets = BTreeMap<Name, Vec<i32>>;

/// The contents of `/admin/reassign_partitions`.
#[derive(Default)]
pub(super) struct ReassignmentPlan {
    /// The version of the node, or None if it does not exist.
    version: Option<i32>,
    targets: Targets,
}

impl ActiveController {
    pub(super) async fn follow_plans(&self) -> Result<(), Failure> {
        if self.unread.election_plan.replace(false)
            && let Some((version, partitions)) = self.read_plan(path::PREFERRED_ELECTION).await?
        {
            self.elect_preferred(&partitions).await?;
            self.rewrite_plan(path::PREFERRED_ELECTION, version, &Targets::new()).await?;
        }
        if self.unread.reassignment_plan.replace(false) {
            let found = self.read_plan(path::REASSIGN_PARTITIONS).await?;
            let plan = found.map(|(version, targets)| ReassignmentPlan { version: Some(version), targets });
            self.plan.replace(plan.unwrap_or_default());
        }
        self.reassign_as_planned().await
    }

    /// Reads a plan's version and entries, and watches its node. A plan that cannot be parsed is left untouched.
    async fn read_plan(&self, path: &str) -> Result<Option<(i32, Targets)>, Failure> {
        if self.zk.with_retries(|zk| zk.exists(path, true)).await?.is_none() {
            return Ok(None);
        }
        let Some((data, stat)) = self.zk.with_retries(|zk| zk.get(path, false)).await? else {
            return Ok(None);
        };
        let plan = match node::read::<PlanNode>(path, &data) {
            Ok(plan) => plan,
            Err(error) => {
                tracing::error!(
                    event = "admin_node_invalid",
                    "Ignoring a reassignment or election request in the metadata store: {error}. Correct or delete the node."
                );
                return Ok(None);
            }
        };
        let entry =
            |planned: PlannedPartition| ((Rc::from(planned.topic), planned.partition), planned.replicas);
        let targets: Targets = plan.partitions.into_iter().map(entry).collect();
        // The tool may have created a partition just before its plan.
        let unknown = targets.keys().filter(|name| self.state.borrow().assigned(name).is_none());
        let (known, new): (Vec<_>, Vec<_>) =
            unknown.map(|(topic, _)| topic).partition(|topic| self.state.borrow().topic(topic).is_some());
        self.unread.changed.borrow_mut().extend(known.iter().map(|topic| topic.to_string()));
        // A name that was not listed may not be a valid path.
        match new.is_empty() {
            true => self.read_changed_topics().await?,
            false => self.read_topics().await?,
        }
        self.settle().await?;
        Ok(Some((stat.version, targets)))
    }

    async fn elect_preferred(&self, partitions: &Targets) -> Result<(), Failure> {
        let requested: Vec<_> = partitions.keys().map(|(topic, index)| (topic.to_string(), *index)).collect();
        for ((topic, index), elected) in self.run_election(Election::Preferred, Some(&requested)).await? {
            if let Err(error) = elected {
                tracing::info!("Skipping the preferred leader election for {topic}-{index}: {error:?}");
            }
        }
        Ok(())
    }

    async fn reassign_as_planned(&self) -> Result<(), Failure> {
        let (mut steps, mut refused) = (Vec::new(), Vec::new());
        for (name, target) in &self.plan.borrow().targets {
            match self.state.borrow().planned(name, target) {
                Ok(step) => steps.extend(step.map(ReassignmentStep::pinned)),
                Err(cause) => {
                    let ((topic, index), plan) = (name, path::REASSIGN_PARTITIONS);
                    tracing::warn!(
                        "Dropping the reassignment of {topic}-{index} to {target:?} from {plan}: {cause}"
                    );
                    refused.push(name.clone());
                }
            }
        }
        self.write_reassignments(steps).await?;
        self.drop_from_plan(|name, target| {
            let is_done = |assigned: &Assignment| !assigned.is_reassigning() && assigned.replicas == target;
            refused.binary_search(name).is_ok() || self.state.borrow().assigned(name).is_some_and(is_done)
        })
        .await
    }

    /// Removes entries from `/admin/reassign_partitions`, and deletes the node with the last entry.
    pub(super) async fn drop_from_plan(
        &self,
        is_over: impl Fn(&Name, &[i32]) -> bool,
    ) -> Result<(), Failure> {
        let (version, rest) = {
            let ReassignmentPlan { version, targets } = &*self.plan.borrow();
            let Some(version) = *version else { return Ok(()) };
            if !targets.is_empty() && !targets.iter().any(|(name, target)| is_over(name, target)) {
                return Ok(());
            }
            let mut rest = targets.clone();
            rest.retain(|name, target| !is_over(name, target));
            (version, rest)
        };
        self.rewrite_plan(path::REASSIGN_PARTITIONS, version, &rest).await?;
        self.plan
            .replace(ReassignmentPlan { version: (!rest.is_empty()).then_some(version + 1), targets: rest });
        Ok(())
    }

    /// Writes the remaining entries. Fails if the tool has changed the node since it was read.
    async fn rewrite_plan(&self, path: &str, version: i32, rest: &Targets) -> Result<(), Failure> {
        let entry = |((topic, partition), replicas): (&Name, &Vec<i32>)| PlannedPartition {
            topic: topic.to_string(),
            partition: *partition,
            replicas: replicas.clone(),
        };
        let plan = PlanNode { version: 1, partitions: rest.iter().map(entry).collect() };
        let op = match rest.is_empty() {
            true => Op::Delete { path: path.to_owned(), version },
            false => Op::set(path, node::write(&plan), version),
        };
        self.fence
            .write(&self.zk, vec![op])
            .await
            .map(drop)
            .map_err(|cause| Failure::write_failed(path, cause))
    }
}
