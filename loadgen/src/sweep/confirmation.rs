//! Measures the settings that a sweep would advise against the current ones, as a small sweep of its own in a subdirectory.
//!
//! The best of many points is partly the luckiest, its lines leave out the parameters that did not matter, and the lists may lack the
//! current values. So only these new measurements show what pasting the lines gains. They include the thread counts at an equal rate.

use std::path::Path;

use serde_json::json;

use super::definition::Definition;
use super::runner::Runner;
use super::scenario::Point;
use super::store::{CONFIRMATION, Store};
use super::{Due, order};
use crate::answer::{Answer, baseline, parameter, threads};
use crate::stored;

/// Returns true if the user has interrupted it. The answer tells of a measurement that has failed.
pub fn measure(runner: &mut Runner<'_>, out: &Path) -> Result<bool, String> {
    let results = stored::load_all(&runner.store.results())?;
    let answers = runner.store.answers()?;
    let mut points = Vec::from_iter(answers.iter().filter_map(|answer| pair(runner.sweep, answer)).flatten());
    points.extend(answers.iter().flat_map(|answer| at_equal_rate(runner.sweep, answer)));
    if points.is_empty() {
        return Ok(false);
    }
    points.iter_mut().zip(1..).for_each(|(point, number)| point.id = format!("{number:03}"));
    // Any further measurement may change the advice.
    let identity =
        json!({ "after": results.iter().map(|point| point.measured.1).fold(0.0, f64::max).to_string() });
    let open = |fresh| Store::open(&out.join(CONFIRMATION), &points, &identity, fresh);
    let store = open(false).or_else(|_outdated| open(true))?;
    store.begin(None)?;
    let mut sweep = runner.sweep.clone();
    sweep.points = points;
    let is_due = |(repeat, index): &Due| !store.has(&sweep.points[*index], *repeat);
    let due = Vec::from_iter(order::order(&sweep.points, sweep.repeats).into_iter().filter(is_due));
    if !due.is_empty() {
        try_eprintln!("measuring {} points again, to confirm the answer", sweep.points.len());
    }
    let topic_findings = std::mem::take(&mut runner.topic_findings);
    let (interrupts, directory, log) = (runner.interrupts, runner.directory, runner.log);
    let tally = Runner {
        sweep: &sweep,
        store: &store,
        target: runner.target,
        interrupts,
        topic_findings,
        directory,
        log,
    }
    .measure_all(&due);
    Ok(tally.is_interrupted)
}

/// The workload and the partitions of the answer's chosen point, with the current settings and with the advised ones.
fn pair(sweep: &Definition<'_>, answer: &Answer) -> Option<[Point; 2]> {
    let chosen = sweep.points.iter().find(|point| Some(&point.id) == answer.to_confirm.as_ref())?;
    let is_kept = |name: &String| !(chosen.varied.contains_key(name) && parameter::has_current_value(name));
    let point = |side: &str| {
        let mut settings = chosen.settings.clone();
        settings
            .retain(|name, _| is_kept(name) || side == baseline::ADVISED && answer.advice.contains_key(name));
        let varied = [(baseline::SIDE.to_string(), side.to_string())].into();
        Point { id: String::new(), table: format!("point {}", chosen.id), varied, settings }
    };
    Some([baseline::CURRENT, baseline::ADVISED].map(point))
}

fn at_equal_rate(sweep: &Definition<'_>, answer: &Answer) -> Vec<Point> {
    let Some((ids, rate)) = &answer.to_equalize else { return Vec::new() };
    let point = |measured: &Point| {
        let (mut settings, varied) =
            (measured.settings.clone(), [("point".to_string(), measured.id.clone())].into());
        settings.insert("rate".into(), format!("{rate}/s"));
        Point { id: String::new(), table: threads::TABLE.into(), varied, settings }
    };
    sweep.points.iter().filter(|point| ids.contains(&point.id)).map(point).collect()
}
