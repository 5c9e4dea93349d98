//! Leaves a run to the controller's balancer, and follows it. The controller plans again as it goes, and needs no terminal.

use std::collections::BTreeSet;
use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use thalweg_balance::Order;
use thalweg_balance::message::{Command, MoveStatus, Phase, Status};
use thalweg_balance::planner::Reason;

use super::options::Options;
use super::progress::{self, Progress};
use super::proposal::Proposal;
use super::report::{count, list};
use super::view::{self, OUTAGE_MAX, POLL_INTERVAL};
use crate::admin::inquiry;
use crate::client::{Client, ClientError};
use crate::failure::Failure;

/// How long `--cancel` waits for the moves to end.
const CANCELLATION_WAIT: Duration = Duration::from_secs(10);

/// Sends a command to a controller that must have a balancer.
pub fn command<T: DeserializeOwned>(client: &mut Client, command: &Command) -> Result<T, ClientError> {
    inquiry::command(client, command.clone())?.ok_or_else(|| {
        ClientError::Unusable(
            "This cluster's controller has no balancer. That takes etcd or ZooKeeper, and Thalweg 0.5.0 or newer as the controller.".to_owned(),
        )
    })
}

fn order(options: &Options) -> (Order, Reason) {
    let reason = match options.factor {
        Some(_) => Reason::Replicate,
        None if options.leaving.is_empty() => Reason::Rebalance,
        None => Reason::Drain,
    };
    let order = Order {
        leaving: options.leaving.clone(),
        shrinks: options.shrinks,
        factor: options.factor,
        rebalances: reason == Reason::Rebalance,
        throttle: options.throttle,
        concurrent_moves: options.concurrent_moves,
        tolerance_percent: options.tolerance_percent,
        disk_limit_percent: options.disk_limit_percent,
        rack_aware: options.rack_aware,
    };
    (order, reason)
}

/// Returns when the controller has done all that it can do now.
pub fn run(
    client: &mut Client,
    proposal: &Proposal,
    options: &Options,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (order, reason) = order(options);
    view::retry(client, |client| command::<()>(client, &Command::Order(order.clone())))?;
    writeln!(
        out,
        "The controller carries out the plan, also if you interrupt this command. thalweg balancer shows it, and --cancel ends it."
    )?;
    out.flush()?;

    let mut shown = progress::Status::default();
    proposal.resumed.iter().chain(&proposal.moves).for_each(|one| shown.add(one, 0, false));
    let mut progress = Progress::on_stdout();
    let outcome = follow(client, (&order, reason), shown, &mut progress, out);
    progress.end_line(out)?;
    outcome
}

fn follow(
    client: &mut Client,
    (order, reason): (&Order, Reason),
    mut shown: progress::Status,
    progress: &mut Progress,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    loop {
        let status: Status = view::retry_for(OUTAGE_MAX, client, |client| command(client, &Command::Status))?;
        let has_this_run = |other: &Option<Order>| other.as_ref().is_some_and(|other| other.overlaps(order));
        let is_open = has_this_run(&status.order);
        if !is_open && has_this_run(&status.cancelled) {
            return Err(Failure::message(
                "The run was cancelled with --cancel. Completed moves stay in effect.",
            ));
        }
        let moves = status.moves.iter().filter(|one| one.reason == reason);
        let planned = status.planned.get(&reason).copied().unwrap_or_default();
        let bytes_left =
            planned.bytes + moves.clone().map(|one| one.bytes.saturating_sub(one.copied_bytes)).sum::<u64>();
        let moves_left = (planned.moves + moves.clone().count()) as u64;
        // Without a move of its own, an open order waits for something else.
        if moves_left > 0 || !is_open {
            shown = shown.with_remaining(moves_left, bytes_left);
        }
        let receivers = BTreeSet::from_iter(
            moves.flat_map(|one| one.to.iter().copied().filter(|id| !one.from.contains(id))),
        );
        if !is_open || !shown.is_complete() {
            progress.update(out, shown, obstacle(&status).as_deref(), &receivers, Instant::now())?;
        }
        if is_open && reason == Reason::Drain && status.is_order_blocked {
            return Ok(progress.notify(
                out,
                "The controller goes on by itself once it can, until you run this command with --cancel.",
            )?);
        }
        if !is_open {
            return Ok(());
        }
        sleep(POLL_INTERVAL);
    }
}

fn obstacle(status: &Status) -> Option<String> {
    let of_move =
        || status.moves.iter().find_map(|one| Some(format!("{}: {}", one.name, one.obstacle.as_ref()?)));
    match status.phase {
        Phase::Paused => Some("The balancer is paused. Run thalweg balancer resume.".to_owned()),
        _ if status.moves.is_empty() => status.notes.first().map(ToString::to_string),
        _ => of_move().or_else(|| {
            let other = status.moves.iter().find(|one| !one.reason.is_ordered())?;
            Some(format!("The balancer first has to {}.", other.reason.describe()))
        }),
    }
}

/// Ends the work of this command, and waits until its moves are cancelled.
pub fn cancel(
    client: &mut Client,
    before: &Status,
    options: &Options,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (work, reason) = order(options);
    if let Some(other) = before.order.as_ref().filter(|open| !open.overlaps(&work)) {
        return Err(Failure::message(format!(
            "Nothing was cancelled, because the controller has other work. To end that, run: {}",
            cancellation(other)
        )));
    }
    // A move that also drains another broker goes on.
    let others = Vec::from_iter(before.order.iter().flat_map(|open| open.leaving.difference(&work.leaving)));
    let ordered = |status: &Status| {
        let is_own = |one: &&MoveStatus| {
            one.reason == reason
                && (reason != Reason::Drain || one.from.iter().all(|id| !others.contains(&id)))
        };
        Vec::from_iter(status.moves.iter().filter(is_own).map(|one| one.name.clone()))
    };
    view::retry(client, |client| command::<()>(client, &Command::Cancel(work.clone())))?;
    let deadline = Instant::now() + CANCELLATION_WAIT;
    loop {
        let left = ordered(&view::retry(client, |client| command(client, &Command::Status))?);
        if left.is_empty() {
            return Ok(writeln!(
                out,
                "Cancelled {}. Completed moves stay in effect.",
                count(ordered(before).len(), "move")
            )?);
        }
        if Instant::now() > deadline {
            return Err(Failure::message(format!(
                "No further move begins, but these go on, because they are offline or the ISR needs their new replicas: {}.",
                list(left)
            )));
        }
        sleep(POLL_INTERVAL);
    }
}

/// The command that cancels some of an order's work.
pub fn cancellation(order: &Order) -> String {
    let tool = match order.factor {
        _ if !order.leaving.is_empty() => {
            format!("decommission {}", Vec::from_iter(order.leaving.iter().map(i32::to_string)).join(" "))
        }
        Some(_) => "replicate".to_owned(),
        None => "rebalance".to_owned(),
    };
    format!("thalweg {tool} --cancel")
}
