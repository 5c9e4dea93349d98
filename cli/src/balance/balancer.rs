//! `thalweg balancer`: shows what the controller's balancer does, and pauses or resumes it.

use std::collections::BTreeMap;
use std::io::{self, Write};

use thalweg_balance::message::{BrokerStatus, Command, MoveStatus, Pending, Phase, Status};
use thalweg_balance::planner::Reason;

use super::report::{change, count, duration, free_space, ids, table};
use super::{delegation, view};
use crate::doctor::size;
use crate::failure::Failure;
use crate::options::{HELP, Parsed, Spec, VERSION, flag};
use crate::session::{self, BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::tool::Tool;

const SPEC: Spec = Spec {
    options: &[BOOTSTRAP_SERVER, COMMAND_CONFIG, flag("json", "Print the status as JSON."), HELP, VERSION],
    abbreviations: false,
};

pub const BALANCER: Tool = Tool {
    name: "balancer",
    summary: "Shows how the cluster heals and balances itself, or stops that: balancer [status|pause|resume]",
    on_nothing: None,
    spec: &SPEC,
    run,
};

fn run(parsed: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let pauses = match &Vec::from_iter(parsed.rest.iter().map(String::as_str))[..] {
        [] | ["status"] => None,
        ["pause"] => Some(true),
        ["resume"] => Some(false),
        words => {
            return Err(Failure::usage(format!(
                "'{}' is not an action. Use status, pause or resume.",
                words.join(" ")
            )));
        }
    };
    parsed.require(&["bootstrap-server"])?;
    let mut client = session::connect(parsed)?;
    if let Some(pauses) = pauses {
        view::retry(&mut client, |client| delegation::command::<()>(client, &Command::SetPaused(pauses)))?;
    }
    let status: Status = delegation::command(&mut client, &Command::Status)?;
    match parsed.has("json") {
        true => Ok(writeln!(out, "{}", serde_json::json!(status))?),
        false => Ok(print(out, &status)?),
    }
}

fn print(out: &mut dyn Write, status: &Status) -> io::Result<()> {
    let activity = match status.phase {
        Phase::Steady => "has nothing to do",
        Phase::Moving => "is moving replicas",
        Phase::Waiting => "is waiting",
        Phase::Blocked => "is blocked",
        Phase::Paused => "is paused, until you run thalweg balancer resume",
    };
    writeln!(out, "The balancer (mode {}) {activity}.", status.mode)?;
    match (status.bytes_left, status.seconds_left) {
        (0, _) => (),
        (bytes, None) => writeln!(out, "Left to copy: {}.", size(bytes))?,
        (bytes, Some(seconds)) => {
            writeln!(out, "Left to copy: {}, which takes about {}.", size(bytes), duration(seconds))?
        }
    }
    pending(out, "Planned", &status.planned)?;
    pending(out, "Advised", &status.advised)?;
    if status.advised.keys().any(|reason| *reason > Reason::Rebalance) {
        writeln!(out, "To follow the advice, run thalweg rebalance, or set balancer.mode=full.")?;
    }
    status.notes.iter().try_for_each(|note| writeln!(out, "{note}"))?;
    writeln!(out)?;
    let header = ["BROKER", "RACK", "STATE", "REPLICAS", "LEADERS", "SIZE", "FREE", "TRAFFIC", "THROTTLE"];
    table(out, header, status.brokers.iter().map(broker_row))?;
    if !status.moves.is_empty() {
        writeln!(out)?;
        table(
            out,
            ["PARTITION", "REPLICAS", "COPIED", "REASON", "OBSTACLE"],
            status.moves.iter().map(move_row),
        )?;
    }
    Ok(())
}

fn pending(out: &mut dyn Write, title: &str, by_reason: &BTreeMap<Reason, Pending>) -> io::Result<()> {
    let line = |(reason, pending): (&Reason, &Pending)| {
        writeln!(
            out,
            "{title}: {} ({}) to {}.",
            count(pending.moves, "move"),
            size(pending.bytes),
            reason.describe()
        )
    };
    by_reason.iter().try_for_each(line)
}

fn broker_row(broker: &BrokerStatus) -> [String; 9] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    [
        broker.id.to_string(),
        or_dash(broker.rack.as_ref().map(|rack| rack.escape_debug().to_string())),
        broker.state.clone(),
        broker.replicas.to_string(),
        broker.leaders.to_string(),
        or_dash(broker.disks.as_ref().map(|_| size(broker.bytes))),
        or_dash(broker.disks.as_ref().and_then(free_space)),
        format!("{}/s", size(broker.traffic)),
        or_dash(broker.pace.map(|pace| format!("{}/s", size(pace)))),
    ]
}

fn move_row(one: &MoveStatus) -> [String; 5] {
    [
        one.name.to_string(),
        change(ids(&one.from), ids(&one.to)),
        format!("{} of {}", size(one.copied_bytes), size(one.bytes)),
        one.reason.describe().to_owned(),
        one.obstacle.clone().unwrap_or_else(|| "-".to_owned()),
    ]
}
