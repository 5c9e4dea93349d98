//! The balancer and the cluster's load, for `/metrics`, the status page and `/may-stop`. Names appear only if the broker shows details.

use serde_json::{Value, json};
use thalweg_balance::message::{Note, Phase, Status};
use thalweg_balance::planner::Reason;
use thalweg_balance::stop::StopResponse;
use thalweg_metadata::{BalancerStatistics, MetadataImage};

use crate::exposition::{Exposition, Kind};
use crate::view::{View, detail};

pub(crate) fn write(out: &mut Exposition, view: &View<'_>) {
    let statistics = view.first_sample().and_then(|sample| sample.balancer);
    let mut gauge = |name, help, of: fn(BalancerStatistics) -> u64| {
        let mut family = out.family(Kind::Gauge, name, help);
        statistics.into_iter().for_each(|statistics| family.sample(&[], of(statistics)));
    };
    gauge("thalweg_balancer_moves", "On the active controller: the balancer's moves in progress.", |it| {
        it.moves as u64
    });
    gauge(
        "thalweg_balancer_remaining_bytes",
        "What the balancer's moves, planned ones too, have yet to copy.",
        |it| it.bytes_left,
    );
    gauge(
        "thalweg_balancer_blocked",
        "1 if replicas are lost or a disk is too full, and an operator has to act.",
        |it| it.is_blocked.into(),
    );
    gauge("thalweg_balancer_paused", "1 if the balancer is paused.", |it| it.is_paused.into());
}

fn status<'a>(view: &'a View<'_>) -> Option<&'a Result<Status, String>> {
    view.first_sample()?.survey.balancer.as_deref()
}

fn sentence(image: &MetadataImage, note: &Note) -> String {
    match note.partitions.count {
        _ if image.config.shows_details() => note.to_string(),
        0 => note.text.clone(),
        count => format!("{} Partitions: {count}.", note.text),
    }
}

pub(crate) fn warnings(view: &View<'_>) -> Vec<String> {
    let blocked = status(view).into_iter().flatten().filter(|status| status.phase == Phase::Blocked);
    blocked
        .flat_map(|status| &status.notes)
        .filter(|note| note.needs_operator)
        .map(|note| sentence(&view.image, note))
        .collect()
}

pub(crate) fn json(view: &View<'_>) -> Option<Value> {
    let status = match status(view)? {
        Ok(status) => status,
        Err(error) => return Some(json!({ "error": error })),
    };
    let pending =
        |(reason, pending): (&Reason, _)| json!({ "reason": reason.describe(), "pending": pending });
    let moves = status.moves.iter().map(|one| {
        json!({
            "partition": detail(&view.image, &one.name.to_string()),
            "from": one.from,
            "to": one.to,
            "reason": one.reason.describe(),
            "bytes": one.bytes,
            "copied": one.copied_bytes,
            "obstacle": one.obstacle,
        })
    });
    Some(json!({
        "mode": status.mode,
        "phase": status.phase.name(),
        "bytes_left": status.bytes_left,
        "seconds_left": status.seconds_left,
        "planned": Vec::from_iter(status.planned.iter().map(pending)),
        "advised": Vec::from_iter(status.advised.iter().map(pending)),
        "moves": Vec::from_iter(moves),
        "notes": Vec::from_iter(status.notes.iter().map(|note| sentence(&view.image, note))),
        "states": Value::from_iter(status.brokers.iter().map(|broker| (broker.id.to_string(), broker.state.clone()))),
    }))
}

pub(crate) fn load_json(view: &View<'_>) -> Option<Value> {
    let mut top = view.first_sample()?.survey.top.as_deref()?.clone();
    top.rank(view.topics_max());
    Some(json!(top))
}

/// The body of the response to `/may-stop`.
pub(crate) fn stop_text(image: &MetadataImage, response: &StopResponse) -> String {
    let Some(refusal) = &response.refusal else { return "yes\n".to_owned() };
    let left = match (response.bytes_left, response.seconds_left) {
        (0, _) => String::new(),
        (bytes, None) => format!(" {bytes} bytes are left to copy."),
        (bytes, Some(seconds)) => format!(" {bytes} bytes are left to copy, which takes about {seconds} s."),
    };
    format!("no: {}{left}\n", sentence(image, refusal))
}
