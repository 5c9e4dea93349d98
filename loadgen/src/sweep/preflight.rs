//! Acts on the [`review`] of a sweep's settings. An unknown key stops the sweep. A key without effect is only
//! a warning, because the same scenario may be meant for another broker too.

use std::collections::BTreeSet;

use super::definition::Definition;
use super::failure::Stop;
use super::review::{self, Finding, Findings};
use super::scenario::Point;
use super::target::Target;
use super::{Due, Settings, precedence, tuning};
use crate::interrupts::Interrupts;

/// Reviews each key at the first point that has it, and returns the findings for the topic settings. A failure
/// is the message with which the sweep stops.
pub fn check(
    sweep: &Definition<'_>,
    target: &mut Target,
    due: &[Due],
    interrupts: &Interrupts,
) -> Result<Findings, Stop> {
    if matches!(target, Target::Running { .. }) && !due.is_empty() {
        refuse_too_large(sweep, target)?;
        refuse_overridden_durability(sweep, target)?;
    }
    let mut findings = Findings::new();
    let (mut server_keys, mut topic_keys) = (BTreeSet::new(), BTreeSet::new());
    for point in due.iter().map(|(_, index)| &sweep.points[*index]) {
        let (server, topic) = (sweep.server_settings(point), sweep.topic_settings(point));
        let has_new_topic_keys = has_new_keys(&mut topic_keys, &topic);
        if !has_new_keys(&mut server_keys, &server) && !has_new_topic_keys {
            continue;
        }
        match target.prepare(server, interrupts) {
            // The measurement fails later, and reports the reason.
            Err(Stop::Failed(_)) => continue,
            other => other?,
        }
        if has_new_topic_keys {
            let replicas = point.replication_factor().map_or(0, |replicas| replicas as i16);
            match review::of_topic(&mut target.connect(), &topic, replicas) {
                Ok(found) => findings.extend(found),
                // A broker on which DescribeConfigs fails or is not authorized is still measured.
                Err(e) => try_eprintln!("warning: the topic settings could not be checked: {e}"),
            }
        }
        refuse_unknown(sweep, target, &findings, point)?;
    }
    Ok(findings)
}

/// A running cluster may be of another make, with higher limits, so it decides.
fn refuse_too_large(sweep: &Definition<'_>, target: &Target) -> Result<(), String> {
    let settings: BTreeSet<_> = sweep.points.iter().flat_map(|point| sweep.topic_settings(point)).collect();
    for (key, value) in &settings {
        if let Err(why) = tuning::check_fits(key, value)
            && review::is_rejected(&mut target.connect(), key, value, 0)
        {
            return Err(why);
        }
    }
    Ok(())
}

/// Only a new topic shows the flush settings and the durability that a running cluster gives to topics.
fn refuse_overridden_durability(sweep: &Definition<'_>, target: &Target) -> Result<(), String> {
    let topics = sweep.points.iter().map(|point| sweep.topic_settings(point));
    let topics: BTreeSet<Settings> =
        topics.filter(|topic| topic.keys().any(|key| precedence::decides_durability(key))).collect();
    if topics.is_empty() {
        return Ok(());
    }
    // The review of the topic settings warns if the cluster cannot be asked.
    let Ok(described) = review::topic_defaults(&mut target.connect()) else { return Ok(()) };
    let checked = topics.iter().try_for_each(|topic| precedence::check_durability(topic, &described));
    checked.map_err(|why| format!("with the cluster's defaults for topics, {why}"))
}

/// Fails unless the brokers start with the settings of at least one point.
pub fn check_start(
    sweep: &Definition<'_>,
    target: &mut Target,
    due: &[Due],
    interrupts: &Interrupts,
) -> Result<(), Stop> {
    let mut outcome = Ok(());
    for (_, index) in due {
        outcome = target.prepare(sweep.server_settings(&sweep.points[*index]), interrupts);
        if !matches!(outcome, Err(Stop::Failed(_))) {
            break;
        }
    }
    outcome
}

/// Fails if the point has an unknown key. A key of `--server-set` belongs to no point, and a plug-in may
/// read it, so it is only a warning.
fn refuse_unknown(
    sweep: &Definition<'_>,
    target: &Target,
    topic: &Findings,
    point: &Point,
) -> Result<(), String> {
    const FIX: &str = "correct the name, or leave the parameter out (--without, for a scenario)";
    let is_unknown = |finding: &&Finding| matches!(finding, Finding::Unknown(_));
    if let Some(finding) = topic.values().find(is_unknown) {
        return Err(format!("{}: {FIX}", finding.text()));
    }
    let swept = point.server_settings();
    match swept.keys().filter_map(|key| target.review()?.findings.get(key)).find(is_unknown) {
        Some(finding) if !sweep.options.allow_unknown_settings => {
            Err(format!("{}: {FIX}. If a plug-in reads it, add --allow-unknown-settings", finding.text()))
        }
        _ => Ok(()),
    }
}

fn has_new_keys(known: &mut BTreeSet<String>, settings: &Settings) -> bool {
    let before = known.len();
    known.extend(settings.keys().cloned());
    known.len() > before
}
