//! `thalweg may-stop`: asks whether a broker may stop now. It exits with 0 only for a yes, so whatever goes wrong means no.

use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use thalweg_balance::PartitionState;
use thalweg_balance::bounds::PERMIT_DURATION;
use thalweg_balance::message::Command;
use thalweg_balance::stop::{Findings, StopRequest, StopResponse};

use super::report::{duration, list};
use super::safety::Settings;
use super::snapshot::Snapshot;
use super::{delegation, view};
use crate::admin::inquiry;
use crate::client::{Client, ClientError};
use crate::doctor::size;
use crate::failure::Failure;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, integer, text};
use crate::session::{self, BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::tool::Tool;

const SPEC: Spec = Spec {
    options: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        integer("wait", "seconds", "Ask again until the answer is yes: for so long, or without a limit.")
            .optional(),
        text("caller", "name", "Ask under this name. The same caller gets yes again for the same broker."),
        text(
            "for",
            "duration",
            "Declare a maintenance, such as 2h, during which the balancer does not replace the broker.",
        ),
        flag("keeps-etcd", "No member of etcd stops with this broker, so do not wait while etcd lacks one."),
        flag("cancel", "End the broker's permit and its maintenance."),
        flag(
            "without-permit",
            "Only check the partitions, in any Kafka cluster. Nothing then keeps two callers from both getting yes.",
        ),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

pub const MAY_STOP: Tool = Tool {
    name: "may-stop",
    summary: "Asks whether a broker may stop without stopping producers: may-stop BROKER_ID",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long one question is retried before the answer is that the cluster cannot tell.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(15);

/// How often a wait repeats its reason.
const REMINDER_INTERVAL: Duration = Duration::from_secs(15);

fn run(parsed: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let request = request(parsed)?;
    let limit = parsed.number::<u32>("wait")?.map(|seconds| Duration::from_secs(seconds.into()));
    let (id, mut client) = (request.broker, session::connect(parsed)?);
    if parsed.has("cancel") {
        let had = if delegation::command(&mut client, &Command::ReturnPermit(id))? {
            "no longer has"
        } else {
            "has not had"
        };
        return Ok(writeln!(out, "Broker {id} {had} a permit or a maintenance.")?);
    }
    client.set_api_timeout(client.settings().api_timeout.min(QUESTION_TIMEOUT));
    let (began, mut told) = (Instant::now(), None::<Instant>);
    loop {
        let asked =
            if parsed.has("without-permit") { check(&mut client, id) } else { ask(&mut client, &request) };
        let response = match asked {
            Err(error) if view::is_transient(&error) => {
                StopResponse::no(format!("The cluster cannot tell: {error}"))
            }
            response => response?,
        };
        let Some(why) = reason(&response) else {
            return Ok(confirm(out, &response, id, !parsed.has("without-permit"))?);
        };
        if !parsed.has("wait") || limit.is_some_and(|limit| began.elapsed() >= limit) {
            return Err(Failure::message(format!("No, broker {id} must not stop now. {why}")));
        }
        if told.is_none_or(|at| at.elapsed() >= REMINDER_INTERVAL) {
            writeln!(out, "Waiting. {why}").and_then(|()| out.flush())?;
            told = Some(Instant::now());
        }
        sleep(RETRY_INTERVAL);
    }
}

fn request(parsed: &Parsed) -> Result<StopRequest, Failure> {
    let broker = match &parsed.rest[..] {
        [word] => word.parse::<i32>().ok().filter(|id| *id >= 0),
        _ => None,
    };
    let broker = broker.ok_or_else(|| {
        Failure::usage("Specify one broker.id: thalweg may-stop BROKER_ID --bootstrap-server HOST:PORT")
    })?;
    parsed.require(&["bootstrap-server"])?;
    parsed.exclude("cancel", &["wait", "for", "caller", "keeps-etcd", "without-permit"])?;
    parsed.exclude("without-permit", &["for", "caller", "keeps-etcd"])?;
    let seconds = |text: &str| {
        let seconds =
            text.parse::<jiff::SignedDuration>().ok().and_then(|span| u64::try_from(span.as_secs()).ok());
        seconds.ok_or_else(|| {
            Failure::usage(format!(
                "--for {text} is not a duration. Specify hours or minutes, such as 48h or 90m."
            ))
        })
    };
    // A name of its own lets this process repeat a question whose response was lost.
    let unique = || format!("may-stop-{}", &uuid::Uuid::new_v4().simple().to_string()[..12]);
    let request = StopRequest {
        broker,
        caller: Some(parsed.value("caller")?.map_or_else(unique, str::to_owned)),
        maintenance_seconds: parsed.value("for")?.map(seconds).transpose()?.unwrap_or(0),
        keeps_etcd: parsed.has("keeps-etcd"),
    };
    request.validate().map_err(Failure::usage)?;
    Ok(request)
}

fn ask(client: &mut Client, request: &StopRequest) -> Result<StopResponse, ClientError> {
    inquiry::command(client, Command::MayStop(request.clone()))?.ok_or_else(|| {
        ClientError::Unusable(
            "No: this cluster's controller gives no permits. That takes etcd or ZooKeeper, and Thalweg 0.5.0 or newer as the controller. \
             Add --without-permit, and make sure that nobody else stops a broker."
                .to_owned(),
        )
    })
}

/// The controller's check, on a snapshot for which every running broker has responded.
fn check(client: &mut Client, id: i32) -> Result<StopResponse, ClientError> {
    let view = Snapshot::take(client)?.view;
    let settings = Settings::fetch(client, &view)?;
    if !view.is_live(id) && !view.partitions.values().any(|partition| partition.replicas.contains(&id)) {
        let running = list(view.brokers.keys());
        return Err(ClientError::Unusable(format!(
            "Broker {id} is not running and holds no replicas. The running brokers are {running}."
        )));
    }
    let mut findings = Findings::default();
    for (name, partition) in view.partitions.iter().filter(|_| view.is_live(id)) {
        let moving = view.reassignments.get(name);
        let state = PartitionState {
            name: name.clone(),
            replicas: moving.map_or_else(|| partition.replicas.clone(), |moving| moving.original()),
            target: moving.map(|moving| moving.target()),
            leader: partition.leader,
            isr: partition.isr.clone(),
            min_isr: settings
                .min_isr(&name.topic)
                .ok_or_else(|| view::unsettled("a topic's min.insync.replicas is unknown"))?,
            ..PartitionState::default()
        };
        findings.check(id, &state, |other| view.is_live(other));
    }
    Ok(findings.response())
}

fn reason(response: &StopResponse) -> Option<String> {
    let refusal = response.refusal.as_ref()?;
    Some(match (response.bytes_left, response.seconds_left) {
        (0, _) => refusal.to_string(),
        (bytes, None) => format!("{refusal} Left to copy: {}.", size(bytes)),
        (bytes, Some(seconds)) => {
            format!("{refusal} Left to copy: {}, which takes about {}.", size(bytes), duration(seconds))
        }
    })
}

fn confirm(out: &mut dyn Write, response: &StopResponse, id: i32, has_permit: bool) -> std::io::Result<()> {
    if !response.unprotected.is_empty() {
        let partitions = &response.unprotected;
        writeln!(
            out,
            "These partitions have no more replicas than min.insync.replicas, and refuse acks=all meanwhile: {partitions}."
        )?;
    }
    match has_permit {
        true => writeln!(
            out,
            "Yes, broker {id} may stop within the next {} minutes.",
            PERMIT_DURATION.as_secs() / 120
        ),
        false => writeln!(out, "Yes, broker {id} may stop now."),
    }
}
