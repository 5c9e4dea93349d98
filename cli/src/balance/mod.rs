//! `thalweg rebalance`, `decommission` and `replicate`: plan replica moves, show them, and execute them under a throttle.
//!
//! A [`snapshot`] of the cluster becomes a [`proposal`], whose moves come from the planner of `thalweg-balance`. A controller that has
//! a balancer then takes over ([`delegation`]). In any other cluster the moves go to an [`execution`].
//!
//! Such a run keeps no state of its own and handles no signal. The controller stores the moves in progress, and
//! the [`throttle`] settings mark those that this tool started, so the same command resumes after any
//! interruption, on any machine.

mod balancer;
mod cancellation;
mod delegation;
mod election;
mod execution;
mod may_stop;
mod options;
mod progress;
mod proposal;
pub(crate) mod report;
mod retirement;
mod safety;
mod snapshot;
mod task;
mod throttle;
mod view;

use std::io::Write;

use thalweg_balance::planner::Reason;

use crate::bounds::BALANCE_ROUNDS_MAX;
use crate::client::Client;
use crate::failure::Failure;
use crate::options::Parsed;
use crate::session;
use crate::tool::Tool;
pub use balancer::BALANCER;
use cancellation::Cancellation;
use execution::Execution;
pub use may_stop::MAY_STOP;
use options::{Action, Options};
use proposal::Proposal;
use snapshot::Snapshot;
use throttle::Throttle;
use view::View;

pub const REBALANCE: Tool = Tool {
    name: "rebalance",
    summary: "Evens out replicas, bytes, leaders and traffic across the brokers, with the fewest moves.",
    on_nothing: None,
    spec: &options::SPEC,
    run: |parsed, out| run(parsed, Options::of_rebalance(parsed)?, out),
};

pub const DECOMMISSION: Tool = Tool {
    name: "decommission",
    summary: "Moves all replicas off a broker, running or not: decommission BROKER_ID...",
    on_nothing: None,
    spec: &options::DECOMMISSION_SPEC,
    run: |parsed, out| run(parsed, Options::of_decommission(parsed)?, out),
};

pub const REPLICATE: Tool = Tool {
    name: "replicate",
    summary: "Raises all topics, the internal ones too, to three replicas.",
    on_nothing: None,
    spec: &options::REPLICATE_SPEC,
    run: |parsed, out| run(parsed, Options::of_replicate(parsed)?, out),
};

fn run(parsed: &Parsed, mut options: Options, out: &mut dyn Write) -> Result<(), Failure> {
    let mut client = session::connect(parsed)?;
    let snapshot = Snapshot::take(&mut client)?;
    if options.leaving.is_empty() && options.factor.is_none() {
        let most = snapshot.balancer.as_ref().and_then(|status| status.rebalance_percent_max);
        options.fill_percent = options.fill_percent.min(most.unwrap_or(u32::MAX));
    }
    let options = &options;
    let throttle = Throttle::find(&mut client, &snapshot, options.throttle)?;
    let mut run = Run { client, parsed, options, throttle, out };
    match options.action {
        Action::Show => run.show(&snapshot),
        Action::Execute => run.execute(snapshot),
        Action::Cancel => run.cancel(&snapshot),
    }
}

struct Run<'a> {
    client: Client,
    parsed: &'a Parsed,
    options: &'a Options,
    throttle: Throttle,
    out: &'a mut dyn Write,
}

impl Run<'_> {
    /// The first proposal of a run.
    fn propose(&self, snapshot: &Snapshot) -> Result<Proposal, Failure> {
        let of_balancer =
            snapshot.balancer.iter().flat_map(|status| &status.moves).map(|one| one.name.clone());
        let own = Vec::from_iter(self.throttle.inherited_moves().iter().cloned().chain(of_balancer));
        let proposal = Proposal::new(snapshot, self.options, &own)?;
        Ok(proposal.resuming(snapshot, self.throttle.presumed_moves()))
    }

    /// Names the settings that new replicas would apply differently. Refuses to lower replication factors if that would stop
    /// producers, or leave records only on brokers that may delete them. Refuses to raise them if the brokers' files differ.
    fn check_settings(&mut self, proposal: &Proposal, view: &View) -> Result<(), Failure> {
        if !proposal.has_work() {
            return Ok(());
        }
        let refuse = |differences: Vec<String>| match &differences[..] {
            [] => Ok(()),
            found => Err(Failure::message(format!("{} Nothing was moved.", found.join("\n")))),
        };
        if self.options.shrinks {
            let (settings, connection) = self.settings()?;
            settings.check_lowering(&proposal.moves, &connection).map_err(Failure::message)?;
            return refuse(settings.differences());
        }
        // A user who may move replicas need not be allowed to read the brokers' settings.
        let settings = safety::Settings::of_brokers(&mut self.client, view).unwrap_or_default();
        if self.options.factor.is_some() {
            refuse(settings.file_differences())?;
        }
        Ok(settings.differences().iter().try_for_each(|warning| writeln!(self.out, "{warning}"))?)
    }

    /// The cluster's settings, and the options with which a command reaches it.
    fn settings(&mut self) -> Result<(safety::Settings, String), Failure> {
        let mut connection = Vec::new();
        for name in ["bootstrap-server", "command-config"] {
            connection
                .extend(self.parsed.value(name)?.map(|value| format!("--{name} {}", safety::quoted(value))));
        }
        let settings = view::retry(&mut self.client, |client| {
            let view = View::fetch(client, None)?;
            safety::Settings::fetch(client, &view)
        })?;
        Ok((settings, connection.join(" ")))
    }

    fn show(&mut self, snapshot: &Snapshot) -> Result<(), Failure> {
        if let Err(unknown) = proposal::check_known(snapshot, &self.options.leaving) {
            if snapshot.keeps_members {
                writeln!(
                    self.out,
                    "If a broker that is down is still a member of the cluster, --execute unregisters it."
                )?;
            }
            return Err(unknown);
        }
        let proposal = self.propose(snapshot)?;
        report::plan(self.out, &proposal, self.options)?;
        self.check_settings(&proposal, &snapshot.view)?;
        if self.throttle.is_set() {
            writeln!(
                self.out,
                "An earlier run has not finished. Resume it with --execute, or end it with --cancel."
            )?;
        } else if let Some(order) = snapshot.balancer.as_ref().and_then(|status| status.order.as_ref()) {
            writeln!(
                self.out,
                "The controller is carrying out an earlier run. Follow or change it with --execute, or end it with: {}",
                delegation::cancellation(order)
            )?;
        } else if proposal.has_work() {
            writeln!(self.out, "Nothing has changed yet. Add --execute to carry out this plan.")?;
        } else {
            check_room(proposal.shortfall)?;
            self.conclude(snapshot)?;
        }
        Ok(())
    }

    fn execute(&mut self, snapshot: Snapshot) -> Result<(), Failure> {
        // Brokers that are down and empty need no plan, so what stands in the way of one does not keep them. Otherwise it changes nothing.
        let leaving = &self.options.leaving;
        let needs_plan =
            leaving.is_empty() || proposal::absent(&snapshot.view, leaving).len() < leaving.len();
        let proposal = match self.propose(&snapshot) {
            Err(refusal) if needs_plan => return Err(refusal),
            proposal => proposal.ok(),
        };
        // A broker that an interrupted run has emptied may have been stopped, which looks the same as a mistyped id.
        if let Err(unknown) = self.unregister_absent(&snapshot) {
            return self.release_after(Err(unknown));
        }
        let Some(proposal) = proposal else { return self.conclude(&snapshot) };
        report::plan(self.out, &proposal, self.options)?;
        let delegates = snapshot.balancer.is_some() && !self.throttle.is_set();
        let moved = self
            .check_settings(&proposal, &snapshot.view)
            .and_then(|()| if delegates { self.delegate(proposal) } else { self.move_replicas(proposal) });
        let shortfall = self.release_after(moved)?;
        election::elect_preferred(&mut self.client, self.out)?;
        check_room(shortfall)?;
        let snapshot = Snapshot::take(&mut self.client)?;
        self.conclude(&snapshot)
    }

    /// Unregisters the leaving brokers that are down and empty, and fails for one that is not a member.
    fn unregister_absent(&mut self, snapshot: &Snapshot) -> Result<(), Failure> {
        for id in proposal::absent(&snapshot.view, &self.options.leaving) {
            if !snapshot.keeps_members || !retirement::unregister(&mut self.client, id)? {
                return Err(proposal::unknown_broker(&snapshot.view, id));
            }
        }
        Ok(())
    }

    /// Removes the throttle even if the run has failed. If both fail, the run's error is returned.
    fn release_after<T>(&mut self, outcome: Result<T, Failure>) -> Result<T, Failure> {
        let released = self.throttle.release(&mut self.client, self.out);
        if let (Err(_), Err(failure)) = (&outcome, &released) {
            tell!("{}", failure.text());
        }
        outcome.and_then(|value| released.map(|()| value))
    }

    /// Returns the [shortfall](Proposal::shortfall) that remains.
    fn delegate(&mut self, proposal: Proposal) -> Result<Option<String>, Failure> {
        if !proposal.has_work() {
            return Ok(proposal.shortfall);
        }
        delegation::run(&mut self.client, &proposal, self.options, self.out)?;
        // A broker may have stopped since, which is no failure of this run.
        let snapshot = Snapshot::take(&mut self.client)?;
        Ok(self.propose(&snapshot).ok().and_then(|proposal| proposal.shortfall))
    }

    /// Executes the proposal, and plans again if topics have changed meanwhile. A leaving broker may also
    /// have received new replicas, and a new topic may have too few. Returns the last plan's [shortfall](Proposal::shortfall).
    fn move_replicas(&mut self, mut proposal: Proposal) -> Result<Option<String>, Failure> {
        for round in 0..BALANCE_ROUNDS_MAX {
            if !proposal.has_work() {
                return Ok(proposal.shortfall);
            }
            if round > 0 {
                writeln!(self.out, "Topics or disks have changed meanwhile. The new plan:")?;
                report::plan(self.out, &proposal, self.options)?;
            }
            writeln!(
                self.out,
                "You can interrupt this command at any time. Run it again to finish and remove the throttle."
            )?;
            let is_partial =
                proposal.shortfall.is_some() || proposal.moves.iter().any(|one| one.reason == Reason::Relief);
            let execution = Execution::new(proposal, self.options);
            let is_outdated = execution.run(&mut self.client, &mut self.throttle, self.out)?;
            if !is_outdated && !is_partial && self.options.leaving.is_empty() && self.options.factor.is_none()
            {
                return Ok(None);
            }
            proposal = Proposal::new(&Snapshot::take(&mut self.client)?, self.options, &[])?;
        }
        Err(Failure::message(
            "Topics keep changing faster than their replicas move. Run the command again later.",
        ))
    }

    /// Prints the final line. A leaving broker is safe to stop only if no broker's metadata still assigns it a replica.
    fn conclude(&mut self, snapshot: &Snapshot) -> Result<(), Failure> {
        if let Some(factor) = self.options.factor {
            return self.conclude_replication(&snapshot.view, factor);
        }
        if self.options.leaving.is_empty() {
            writeln!(self.out, "{}", rebalance_conclusion(&snapshot.view))?;
        }
        proposal::check_empty(snapshot, &self.options.leaving)?;
        let unregisters = snapshot.keeps_members && matches!(self.options.action, Action::Execute);
        for id in &self.options.leaving {
            if unregisters {
                retirement::unregister(&mut self.client, *id)?;
            }
            let is_live = snapshot.view.is_live(*id);
            let state = if is_live {
                "holds no replicas and is safe to stop"
            } else {
                "is not running and holds no replicas"
            };
            let outlook = match (unregisters, snapshot.keeps_members) {
                (true, _) => " It is no longer a member of the cluster.",
                (false, true) => " Add --execute to unregister it, so that no new topic uses it.",
                (false, false) if is_live => " Until it stops, new topics may use it.",
                (false, false) => "",
            };
            writeln!(self.out, "Broker {id} {state}.{outlook}")?;
        }
        Ok(())
    }

    fn conclude_replication(&mut self, view: &View, factor: usize) -> Result<(), Failure> {
        proposal::check_replicated(view, factor)?;
        writeln!(self.out, "Every partition has at least {}.", report::count(factor, "replica"))?;
        let (settings, connection) = self.settings()?;
        let mut risks = settings.risks(factor, &connection);
        let lagging = view.partitions.iter().filter(|(_, one)| one.isr.len() < factor);
        let lagging: Vec<_> = lagging.map(|(name, _)| name).collect();
        if !lagging.is_empty() {
            risks.push(format!(
                "Replicas of {} are out of sync. Check their brokers' logs.",
                report::list(lagging)
            ));
        }
        if !risks.is_empty() {
            writeln!(self.out, "\nWhat still puts records at risk:\n- {}", risks.join("\n- "))?;
        }
        Ok(())
    }

    fn cancel(&mut self, snapshot: &Snapshot) -> Result<(), Failure> {
        if let Some(status) =
            snapshot.balancer.as_ref().filter(|status| status.order.is_some() || !self.throttle.is_set())
        {
            delegation::cancel(&mut self.client, status, self.options, self.out)?;
            if !self.throttle.is_set() {
                return Ok(());
            }
        }
        let cancellation = Cancellation::new(
            &snapshot.view,
            self.throttle.inherited_moves(),
            self.throttle.presumed_moves(),
        );
        cancellation.run(&mut self.client, self.out)?;
        self.throttle.release(&mut self.client, self.out)
    }
}

fn check_room(shortfall: Option<String>) -> Result<(), Failure> {
    shortfall.map_or(Ok(()), |shortfall| Err(Failure::message(shortfall)))
}

fn rebalance_conclusion(view: &View) -> String {
    if view.reassignments.is_empty() {
        return "The rebalance is complete.".to_owned();
    }
    format!(
        "Reassignments are still in progress: {}. Run the command again once they have ended.",
        report::list(view.reassignments.keys())
    )
}

#[cfg(test)]
mod tests {
    use super::view::tests::{moving, view};
    use super::*;

    #[test]
    fn replicate_needs_enough_brokers_and_is_not_complete_while_a_copy_is_in_progress() {
        let options = Options { factor: Some(3), ..options::tests::options("") };
        let propose = |view| Proposal::new(&Snapshot { view, ..Snapshot::default() }, &options, &[]);
        assert!(propose(view(&[1], &[&[1]])).unwrap_err().text().contains("thalweg migrate"));
        assert!(propose(view(&[1, 2], &[])).unwrap_err().text().contains("--replication-factor 2"));
        assert!(!propose(view(&[1, 2, 3], &[])).unwrap().has_work());
        let wide = || view(&[1, 2, 3, 4], &[&[1, 2, 3], &[1, 2, 3, 4]]);
        assert!(!propose(wide()).unwrap().has_work());
        assert!(proposal::check_replicated(&wide(), 3).is_ok());
        let raising = propose(moving(wide(), 1, 3)).unwrap();
        assert_eq!(
            (raising.moves.len(), raising.awaited.len()),
            (0, 1),
            "the controller raises internal topics itself"
        );
        assert!(proposal::check_replicated(&moving(wide(), 1, 3), 3).unwrap_err().text().contains(": t-0."));
    }

    #[test]
    fn a_rebalance_is_not_complete_while_any_reassignment_is_in_progress() {
        assert_eq!(rebalance_conclusion(&view(&[1, 2], &[&[1]])), "The rebalance is complete.");
        let conclusion = rebalance_conclusion(&moving(view(&[1, 2], &[&[2, 1]]), 1, 2));
        assert!(conclusion.starts_with("Reassignments are still in progress: t-0."), "{conclusion}");
    }
}
