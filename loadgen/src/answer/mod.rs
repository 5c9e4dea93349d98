//! The answer of a sweep: for each parameter, one sentence and its own effect on throughput and p99. Then come
//! the configuration lines for the parameters that mattered, and the workload.
//!
//! The points of one broker and table are split into `factor`s. A `study` arranges them for one factor, `noise`
//! estimates the uncertainty, `verdict` decides what the data supports, `sentence` says it, and `choice` selects
//! the lines to paste, which must beat the `baseline`. `segments` and `interaction` qualify a verdict, and `consistency` the whole sweep.
//! The terminal and the HTML report show the same text, which is made here.

pub mod baseline;
mod choice;
pub mod consistency;
mod effect;
mod factor;
mod interaction;
mod noise;
mod objective;
pub mod parameter;
mod segments;
mod sentence;
mod study;
#[cfg(test)]
mod tests;
pub mod threads;
mod verdict;
pub mod words;
pub mod workload;

use std::collections::BTreeMap;

use serde::Serialize;

use crate::stored::Point;
use crate::sweep::scenario;
use crate::sweep::store::Plan;
use baseline::Baseline;
use choice::Finding;
pub use effect::{Effect, Figure, Level};
use objective::Objective;
use parameter::Block;
use study::{Candidate, Study, Table};
use verdict::Verdict;

/// The answer for those points of one sweep table that have the same objective.
#[derive(Debug, Serialize)]
pub struct Answer {
    pub broker: String,
    /// The table's name; empty if it has none.
    pub table: String,
    pub objective: Objective,
    pub throughput_heading: &'static str,
    pub p99_heading: &'static str,
    pub effects: Vec<Effect>,
    /// What the figures of the charts are.
    pub legend: String,
    /// Reasons not to rely on the answer.
    pub doubts: Vec<String>,
    /// What the lines gain over the current settings, or why there are none. `None` if no parameter has a current value.
    pub baseline: Option<String>,
    pub blocks: Vec<Block>,
    /// The parameters and values that the sweep's own points favor.
    #[serde(skip)]
    pub advice: BTreeMap<String, String>,
    /// The id of the chosen point, if its advice replaces current settings.
    #[serde(skip)]
    pub to_confirm: Option<String>,
    /// The points whose thread counts are ranked at an equal rate, and that rate.
    #[serde(skip)]
    pub to_equalize: Option<(Vec<String>, f64)>,
    /// The ids of the points for which more repeats may decide something.
    #[serde(skip)]
    pub open_points: Vec<String>,
    pub workload: String,
    /// The names of the points that are ranked, or that a doubt names as not ranked.
    pub points: Vec<String>,
    /// The name of the point that represents the recommendation; `None` if no such point held its rate.
    pub chosen: Option<String>,
    /// Whether it says which segment sizes were filled, which makes the runs' warnings about that redundant.
    #[serde(skip)]
    pub covers_segments: bool,
}

/// The answers of all sweeps in some results.
#[derive(Debug, Default)]
pub struct Answers {
    pub answers: Vec<Answer>,
    /// The doubts about sweeps that have too few results for an answer.
    pub warnings: Vec<String>,
}

/// Groups `items` by `key`. The groups are in the order of their first members.
fn grouped<T, K: PartialEq>(items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<Vec<T>> {
    let mut groups: Vec<Vec<T>> = Vec::new();
    for item in items {
        match groups.iter_mut().find(|group| key(&group[0]) == key(&item)) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

/// Single runs have no answer. `plan` returns the plan of a point's sweep.
pub fn answers(points: &[Point], plan: impl Fn(&Point) -> Plan) -> Answers {
    let swept = points.iter().filter(|point| point.sweep_point.is_some());
    let mut all = Answers::default();
    for sweep in grouped(swept, |point| (point.origin.clone(), point.label.clone())) {
        let plan = plan(sweep[0]);
        let unfinished = consistency::unfinished(&sweep, &plan);
        let (mut answers, omissions) = of_sweep(&sweep, &plan, unfinished.is_some());
        let changed =
            tables(sweep, &plan).into_iter().filter_map(|table| consistency::changed_settings(&table));
        let flaws = unfinished.into_iter().chain(changed);
        let sentences = omissions.iter().filter(|(_, names)| !names.is_empty()).map(|(reason, names)| {
            format!("Not ranked, because {reason}: {}.", words::some_of(names.iter().cloned()))
        });
        match answers.first_mut() {
            None => all.warnings.extend(flaws.chain(sentences)),
            Some(first) => {
                first.doubts.splice(..0, flaws);
                first.doubts.extend(sentences);
                first.points.extend(omissions.into_iter().flat_map(|(_, names)| names));
            }
        }
        all.answers.extend(answers);
    }
    all
}

/// Why some points are not ranked, and their names.
type Omission = (&'static str, Vec<String>);

fn of_sweep(points: &[&Point], plan: &Plan, is_unfinished: bool) -> (Vec<Answer>, [Omission; 3]) {
    let is_marked = |point: &Point| point.sweep_point.as_ref().is_some_and(|id| plan.failed.contains_key(id));
    let unmarked = points.iter().copied().filter(|point| !is_marked(point) && !point.varied.is_empty());
    let (failed, sound): (Vec<&Point>, Vec<&Point>) = unmarked.partition(|point| point.has_failures());
    let (mut answers, mut empty) = (Vec::new(), Vec::new());
    for table in tables(sound, plan) {
        let (objective, mut candidates) = (Objective::of_all(&table), Vec::new());
        for point in table {
            let candidate = Candidate::of(point, objective);
            empty.extend((!candidate.as_ref().is_some_and(Candidate::has_figures)).then(|| point.name()));
            candidates.extend(candidate);
        }
        answers.extend(Answer::of(&Table::of(objective, candidates, is_unfinished), &plan.confirmations));
    }
    let (marked, others): (Vec<_>, Vec<_>) =
        plan.points.iter().partition(|one| plan.failed.contains_key(&one.id));
    let failed = marked.into_iter().map(scenario::Point::name).chain(failed.into_iter().map(Point::name));
    let is_absent = |one: &&scenario::Point| points.iter().all(|p| p.sweep_point.as_ref() != Some(&one.id));
    let omissions = [
        ("a measurement failed", failed.collect()),
        ("a repeat measured nothing, or sustained no rate", empty),
        ("there is no result", others.into_iter().filter(is_absent).map(scenario::Point::name).collect()),
    ];
    (answers, omissions)
}

/// Tables may be unnamed, so they are also distinguished by their varied and fixed parameters.
fn tables<'p>(points: Vec<&'p Point>, plan: &Plan) -> Vec<Vec<&'p Point>> {
    grouped(points.into_iter(), |point: &&'p Point| {
        let planned = plan.points.iter().find(|one| point.sweep_point.as_ref() == Some(&one.id));
        let settings = planned.into_iter().flat_map(|one| &one.settings);
        let fixed = Vec::from_iter(settings.filter(|(name, _)| !point.varied.contains_key(*name)));
        (&point.table, Vec::from_iter(point.varied.keys()), fixed, Objective::of(point))
    })
}

impl Answer {
    /// Returns `None` if the table has nothing to compare.
    fn of(table: &Table<'_>, confirmations: &[Point]) -> Option<Self> {
        let first = table
            .candidates
            .iter()
            .find(|one| one.has_figures())
            .filter(|_| !table.factors.is_empty())?
            .point;
        let finding = |factor| {
            let study = Study::of(table, factor);
            let verdict = Verdict::of(&study);
            Finding { effect: Effect::of(&study, &verdict), study, verdict }
        };
        let mut findings = Vec::from_iter(table.factors.iter().map(finding));
        let points = Vec::from_iter(table.candidates.iter().map(|one| one.point));
        let chosen = choice::chosen(table, &findings);
        if let Some(chosen) = chosen {
            choice::withdraw_redundant(chosen, &mut findings);
        }
        let mut to_equalize = None;
        for Finding { study, effect, .. } in
            findings.iter_mut().filter(|found| found.study.factor.shares_cores)
        {
            to_equalize = chosen.and_then(|chosen| threads::to_measure(study, chosen));
            let (sentence, remark) =
                threads::verdict(study, to_equalize.as_ref().map_or(&[], |(ids, _)| ids), confirmations);
            (effect.sentence, effect.remarks) = (sentence, vec![remark]);
        }
        let mut doubts = doubts(&points);
        let disturbance = consistency::disturbance(&points);
        let open_points =
            Vec::from_iter(findings.iter().filter(|_| disturbance.is_none()).flat_map(Finding::open_points));
        if disturbance.is_some() {
            findings.iter_mut().for_each(Finding::leave_undecided);
        }
        doubts.extend(disturbance);
        if chosen.is_none() && findings.iter().any(|found| found.effect.sentence.kind == sentence::Kind::Use)
        {
            doubts
                .push("No point with all of these values succeeded, so there are no lines to paste.".into());
        }
        let advice = chosen.map_or(BTreeMap::new(), |chosen| choice::advice(chosen, &findings));
        let replacing = advice.iter().filter(|(name, _)| parameter::has_current_value(name));
        let lines = Vec::from_iter(replacing.map(|(name, value)| words::values(name, value))).join(" with ");
        let to_confirm = chosen.filter(|_| !lines.is_empty()).map(|chosen| chosen.point);
        let baseline = to_confirm.map(|chosen| Baseline::of(table, chosen, &lines, confirmations));
        let is_kept = baseline.as_ref().is_some_and(|baseline| baseline.is_kept);
        let blocks = chosen.map_or(Vec::new(), |_| choice::blocks(&advice, is_kept, &mut findings));
        Some(Self {
            broker: first.label.clone(),
            table: first.table.clone(),
            objective: table.objective,
            throughput_heading: table.objective.throughput_heading(),
            p99_heading: table.objective.p99_heading(first),
            legend: legend(table),
            doubts,
            baseline: baseline.map(|baseline| baseline.sentence).or_else(|| baseline::unchanged(&findings)),
            blocks,
            advice,
            to_confirm: to_confirm.and_then(|chosen| chosen.sweep_point.clone()),
            to_equalize,
            open_points,
            workload: workload::sentence(&points),
            points: points.iter().map(|point| point.name()).collect(),
            chosen: chosen.map(|one| one.point.name()),
            covers_segments: findings
                .iter()
                .any(|found| found.study.factor.segment_bytes(0).is_some() && !found.study.blocks.is_empty()),
            effects: findings.into_iter().map(|found| found.effect).collect(),
        })
    }
}

fn legend(table: &Table<'_>) -> String {
    let figures = match table.factors.len() {
        1 => "Figures are those of all repeats together",
        _ => "Figures are averaged over the other parameters",
    };
    match table.noise(table.ranked_by()).deviation() {
        Some(noise) => {
            format!("{figures}, with 95 % intervals; repeats vary by {}.", words::rise(noise.ln_1p()))
        }
        None => format!("{figures}; one repeat gives no intervals."),
    }
}

fn doubts(points: &[&Point]) -> Vec<String> {
    let doubt = |applies: fn(&Point) -> bool, cause: &str, consequence: &str| {
        let place = match Vec::from_iter(points.iter().filter(|point| applies(point)))[..] {
            [] => return None,
            [only] => format!("at {}", only.name()),
            ref some => format!("in {} of {} points", some.len(), points.len()),
        };
        Some(format!("{cause} {place}, {consequence}."))
    };
    let doubts = [
        doubt(Point::has_missed_rate, "The rate was not held", "and such a point is never recommended"),
        doubt(|p| p.has_warning("throttled"), "A quota throttled the load", "which can hide differences"),
        doubt(|p| p.has_warning("foreign_writes"), "Other producers wrote to the topic", "which adds load"),
        doubt(
            Point::is_limited_by_load_generator,
            "The load generator may have been the limit",
            "which can hide differences",
        ),
        doubt(
            |point| point.server["brokers"].as_u64() > Some(1),
            "The brokers shared one disk",
            "so it limits them earlier than a disk for each would",
        ),
        doubt(|point| point.is_partial, "A run had not ended", "so its figures are preliminary"),
    ];
    doubts.into_iter().flatten().collect()
}
