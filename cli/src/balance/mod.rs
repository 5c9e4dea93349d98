//! `thalweg rebalance` and `thalweg decommission`: plan replica moves, show them, and carry them out under a throttle.
//!
//! A [`snapshot`] of the cluster becomes a [`proposal`], whose moves come from the [`planner`] and go to an [`execution`].
//!
//! A run keeps no state of its own and handles no signal. The controller has the moves in progress, and the [`throttle`] settings
//! say which of them are ours, so the same command resumes after any interruption, on any machine.

mod election;
mod execution;
mod options;
mod planner;
mod progress;
mod proposal;
mod report;
mod snapshot;
mod task;
mod throttle;
mod view;

use std::io::Write;

use kafka_protocol::error::ResponseError;

use crate::admin::{Place, reassignments};
use crate::bounds::BALANCE_ROUNDS_MAX;
use crate::client::Client;
use crate::failure::Failure;
use crate::options::Parsed;
use crate::session;
use crate::tool::Tool;
use execution::Execution;
use options::{Action, Options};
use proposal::Proposal;
use snapshot::Snapshot;
use throttle::Throttle;

pub const REBALANCE: Tool = Tool {
    name: "rebalance",
    summary: "Evens out replicas, leaders and bytes across the brokers, with the fewest moves.",
    on_nothing: None,
    spec: &options::SPEC,
    run: |parsed, out| run(parsed, &Options::of_rebalance(parsed)?, out),
};

pub const DECOMMISSION: Tool = Tool {
    name: "decommission",
    summary: "Moves all replicas off a broker, running or not: decommission BROKER_ID...",
    on_nothing: None,
    spec: &options::SPEC,
    run: |parsed, out| run(parsed, &Options::of_decommission(parsed)?, out),
};

fn run(parsed: &Parsed, options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let mut client = session::connect(parsed)?;
    let snapshot = Snapshot::take(&mut client)?;
    let throttle = Throttle::find(&mut client, &snapshot, options.throttle)?;
    let mut run = Run { client, options, throttle, out };
    match options.action {
        Action::Show => run.show(&snapshot),
        Action::Execute => run.execute(snapshot),
        Action::Cancel => run.cancel(),
    }
}

struct Run<'a> {
    client: Client,
    options: &'a Options,
    throttle: Throttle,
    out: &'a mut dyn Write,
}

impl Run<'_> {
    /// The first proposal of a run. A broker that an interrupted run has emptied may be gone without a trace.
    fn propose(&self, snapshot: &Snapshot) -> Result<Proposal, Failure> {
        if !self.throttle.is_set() {
            proposal::check_known(snapshot, &self.options.leaving)?;
        }
        Proposal::new(snapshot, self.options, self.throttle.inherited_moves())
    }

    fn show(&mut self, snapshot: &Snapshot) -> Result<(), Failure> {
        let proposal = self.propose(snapshot)?;
        report::plan(self.out, &proposal, self.options)?;
        if self.throttle.is_set() {
            writeln!(
                self.out,
                "An earlier run has not finished. Resume it with --execute, or end it with --cancel."
            )?;
        } else if proposal.has_work() {
            writeln!(self.out, "Nothing has changed yet. Add --execute to carry out this plan.")?;
        } else {
            self.conclude(snapshot)?;
        }
        Ok(())
    }

    fn execute(&mut self, snapshot: Snapshot) -> Result<(), Failure> {
        let proposal = self.propose(&snapshot)?;
        report::plan(self.out, &proposal, self.options)?;
        let moved = self.move_replicas(proposal);
        let released = self.throttle.release(&mut self.client, self.out);
        if let (Err(_), Err(failure)) = (&moved, &released) {
            tell!("{}", failure.text());
        }
        moved.and(released)?;
        election::elect_preferred(&mut self.client, self.out)?;
        let snapshot = Snapshot::take(&mut self.client)?;
        self.conclude(&snapshot)
    }

    /// Plans again if topics have changed meanwhile. A leaving broker may also have received new ones.
    fn move_replicas(&mut self, mut proposal: Proposal) -> Result<(), Failure> {
        for round in 0..BALANCE_ROUNDS_MAX {
            if !proposal.has_work() {
                return Ok(());
            }
            if round > 0 {
                writeln!(self.out, "Topics have changed meanwhile. The new plan:")?;
                report::plan(self.out, &proposal, self.options)?;
            }
            writeln!(
                self.out,
                "You can interrupt this command at any time. Run it again to finish and remove the throttle."
            )?;
            let execution = Execution::new(proposal, self.options.concurrent_moves);
            let is_outdated = execution.run(&mut self.client, &mut self.throttle, self.out)?;
            if !is_outdated && self.options.leaving.is_empty() {
                return Ok(());
            }
            proposal = Proposal::new(&Snapshot::take(&mut self.client)?, self.options, &[])?;
        }
        Err(Failure::message(
            "Topics keep changing faster than their replicas move. Run the command again later.",
        ))
    }

    /// The last line. Only a snapshot in which no broker's metadata names a leaving broker makes it safe to stop.
    fn conclude(&mut self, snapshot: &Snapshot) -> Result<(), Failure> {
        if self.options.leaving.is_empty() {
            writeln!(self.out, "The rebalance is complete.")?;
        }
        proposal::check_empty(snapshot, &self.options.leaving)?;
        for id in &self.options.leaving {
            if snapshot.view.is_live(*id) {
                writeln!(
                    self.out,
                    "Broker {id} holds no replicas and is safe to stop. Until it stops, new topics may use it."
                )?;
            } else {
                writeln!(self.out, "Broker {id} is not running and holds no replicas.")?;
            }
        }
        Ok(())
    }

    fn cancel(&mut self) -> Result<(), Failure> {
        let places: Vec<Place> = self.throttle.inherited_moves().to_vec();
        if !places.is_empty() {
            let mut rejections = reassignments::cancel(&mut self.client, &places)?.into_iter();
            if let Some((place, error)) =
                rejections.find(|(_, one)| one.code != ResponseError::NoReassignmentInProgress)
            {
                return Err(Failure::message(format!(
                    "Failed to cancel the move of {place}: {}",
                    error.message
                )));
            }
        }
        writeln!(
            self.out,
            "Cancelled {}. Completed moves stay in effect.",
            report::count(places.len(), "move")
        )?;
        self.throttle.release(&mut self.client, self.out)
    }
}
