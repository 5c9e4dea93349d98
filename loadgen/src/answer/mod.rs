//! The answer of a sweep: its best settings, those that are as good within the noise, and the effect of each parameter.
//!
//! Settings are ranked only against others with the same broker, table and workload. The terminal and the HTML report
//! show the same text, which is made here.

mod effect;
mod noise;
mod objective;
mod parameter;
#[cfg(test)]
mod tests;
mod text;

use serde::Serialize;

use crate::compare::figure;
use crate::screen::time;
use crate::stored::Point;
use crate::sweep::scenario;
use crate::sweep::store::Plan;
use effect::Effect;
use noise::{Noise, Sample};
use objective::Objective;
use parameter::{Block, is_setting};
pub use text::text;

/// The result is inconclusive if points that measured this many times worse than the best are within the noise.
const INCONCLUSIVE_RATIO: f64 = 1.2;

/// The recommendation for those points of one sweep table that have the same objective.
#[derive(Debug, Default, Serialize)]
pub struct Answer {
    pub title: String,
    /// Caveats that apply to the whole recommendation.
    pub notes: Vec<String>,
    pub choices: Vec<Choice>,
    pub effects: Vec<Effect>,
}

/// The best settings for one workload.
#[derive(Debug, Serialize)]
pub struct Choice {
    pub heading: String,
    pub figures: String,
    /// Reasons not to rely on this choice.
    pub doubts: Vec<String>,
    pub blocks: Vec<Block>,
    /// The sentence that introduces `equals`, or explains why there are none.
    pub verdict: String,
    /// The settings that are as good within the noise, with their figures.
    pub equals: Vec<(String, String)>,
}

/// A point that can be ranked.
#[derive(Debug, Clone, Copy)]
struct Candidate<'p> {
    point: &'p Point,
    sample: Sample,
}

impl Candidate<'_> {
    /// The point's varied settings, or its varied workload parameters if `settings` is false.
    fn parameters(&self, settings: bool) -> String {
        let chosen = self.point.varied.iter().filter(|(name, _)| is_setting(name) == settings);
        chosen.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    /// The point's figures as text: the objective first, then the other figures that matter to a user.
    fn figures(&self, objective: Objective) -> String {
        let value = self.sample.mean.exp();
        let other = |pointer| Sample::of(&self.point.values(pointer)).map(|sample| sample.mean.exp());
        let mut parts = vec![match objective.is_latency() {
            true => format!("p99 {}", time(value)),
            false => format!("{} MB/s", figure(value / 1e6)),
        }];
        let p99 = other("/latencies/latency/p99").filter(|_| !objective.is_latency());
        parts.extend(p99.map(|us| format!("p99 {}", time(us))));
        let replayed = other("/consumed_bytes_per_second").filter(|_| self.point.config["replay"] == true);
        parts.extend(replayed.map(|rate| format!("{} MB/s replayed", figure(rate / 1e6))));
        parts.extend(other("/server_cpu_seconds_per_gb").map(|cpu| format!("{} CPU s/GB", figure(cpu))));
        parts.join(", ")
    }

    /// Reasons not to rely on this point. `gap` is the logarithm of its ratio to the worst point that is
    /// within the noise.
    fn doubts(&self, gap: f64) -> Vec<String> {
        let inconclusive = format!(
            "Inconclusive: a difference of {:.1}x is within the noise. Use more --repeats or a longer --duration.",
            gap.exp()
        );
        let is_limited = self.point.warnings().any(|warning| warning.starts_with("load generator"));
        let is_overloaded = self.point.values("/unsent_records").iter().any(|records| *records > 0.0);
        let doubts = [
            (gap.exp() > INCONCLUSIVE_RATIO, inconclusive.as_str()),
            (is_limited, "The load generator may have been the limit: see the warnings."),
            (is_overloaded, "It did not hold the rate: some records were due and never sent."),
        ];
        doubts.into_iter().filter(|(applies, _)| *applies).map(|(_, doubt)| doubt.to_string()).collect()
    }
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

/// The recommendations for all sweeps in `points`; single runs have none. `plan` returns the plan of a point's sweep.
pub fn answers(points: &[Point], plan: impl Fn(&Point) -> Plan) -> Vec<Answer> {
    let swept = points.iter().filter(|point| point.sweep_point.is_some() && !point.varied.is_empty());
    let sweeps = grouped(swept, |point| (point.origin.clone(), point.label.clone()));
    let label = |point: &Point| if sweeps.len() > 1 { point.label.clone() } else { String::new() };
    sweeps.iter().flat_map(|sweep| of_sweep(sweep, &label(sweep[0]), &plan(sweep[0]))).collect()
}

fn of_sweep(points: &[&Point], label: &str, plan: &Plan) -> Vec<Answer> {
    // Tables may be unnamed, so they are also distinguished by their varied and fixed parameters.
    let mut tables = grouped(points.iter().copied(), |point| {
        let planned = plan.points.iter().find(|one| point.sweep_point.as_ref() == Some(&one.id));
        let settings = planned.into_iter().flat_map(|one| &one.settings);
        let fixed = Vec::from_iter(settings.filter(|(name, _)| !point.varied.contains_key(*name)));
        (&point.table, Vec::from_iter(point.varied.keys()), fixed, Objective::of(point))
    });
    if tables.iter().any(|table| table.len() > 1) {
        tables.retain(|table| table.len() > 1);
    }
    let answer = |table: &Vec<&Point>| {
        let objective = Objective::of(table[0]);
        let parts = [label, &table[0].table].into_iter().filter(|part| !part.is_empty());
        let place: String = parts.map(|part| format!(" ({part})")).collect();
        Answer {
            title: format!("Ranked by {}{place}", objective.name()),
            ..Answer::of(table, objective, plan)
        }
    };
    let mut answers: Vec<Answer> = tables.iter().map(answer).collect();
    let (failed, others): (Vec<_>, Vec<_>) =
        plan.points.iter().partition(|one| plan.failed.contains(&one.id));
    let absent = others
        .into_iter()
        .filter(|one| points.iter().all(|point| point.sweep_point.as_ref() != Some(&one.id)));
    answers[0]
        .notes
        .extend(not_ranked("a measurement failed", failed.into_iter().map(scenario::Point::name)));
    answers[0].notes.extend(not_ranked("there is no result", absent.map(scenario::Point::name)));
    answers
}

fn not_ranked(reason: &str, names: impl Iterator<Item = String>) -> Option<String> {
    const NAMES_MAX: usize = 5;
    let mut names: Vec<String> = names.collect();
    if names.len() > NAMES_MAX {
        let more = names.split_off(NAMES_MAX).len();
        names.push(format!("and {more} more"));
    }
    (!names.is_empty()).then(|| format!("Not ranked, because {reason}: {}.", names.join("; ")))
}

impl Answer {
    fn of(points: &[&Point], objective: Objective, plan: &Plan) -> Self {
        let (mut candidates, mut empty) = (Vec::new(), Vec::new());
        let has_failed =
            |point: &Point| point.sweep_point.as_ref().is_some_and(|id| plan.failed.contains(id));
        for point in points.iter().filter(|point| !has_failed(point)) {
            match Sample::of(&objective.values(point)) {
                Some(sample) => candidates.push(Candidate { point, sample }),
                None => empty.push(point.name()),
            }
        }
        let noise = Noise::pooled(candidates.iter().map(|one| one.sample));
        let workloads = grouped(candidates.iter().copied(), |one| one.parameters(false));
        let mut notes = vec![noise.map_or_else(
            || "One repeat gives no estimate of the noise, so any difference may be chance: use --repeats 3 or more.".into(),
            |noise| format!("Figures are geometric means of the repeats, whose standard deviation is {:.0} %.", 100.0 * noise.deviation()),
        )];
        if workloads.len() > 1 {
            notes.push(
                "Each workload and each guarantee, such as acks or durability, is ranked separately.".into(),
            );
        }
        let choices: Vec<Choice> =
            workloads.into_iter().filter_map(|one| Choice::of(one, objective, noise)).collect();
        if choices.is_empty() {
            notes.push(
                "No workload has results for two different settings, so there are none to recommend.".into(),
            );
        }
        notes.extend(not_ranked("a repeat measured nothing, or sustained no rate", empty.into_iter()));
        Self { notes, choices, effects: effect::effects(&candidates, objective, noise), ..Self::default() }
    }
}

impl Choice {
    fn of(mut ranked: Vec<Candidate<'_>>, objective: Objective, noise: Option<Noise>) -> Option<Self> {
        ranked.sort_by(|a, b| objective.score(b.sample).total_cmp(&objective.score(a.sample)));
        let (best, others) = ranked.split_first().filter(|(_, others)| !others.is_empty())?;
        let is_equal = |one: &&Candidate<'_>| {
            noise.is_some_and(|noise| noise.may_be_best(best.sample, one.sample, ranked.len()))
        };
        let equals: Vec<_> = others.iter().filter(is_equal).collect();
        let gap = equals.last().map_or(0.0, |worst| (best.sample.mean - worst.sample.mean).abs());
        let verdict = match equals.len() {
            _ if noise.is_none() => "It is unknown which other settings are as good.".to_string(),
            0 => "Every other setting is worse by more than the noise.".to_string(),
            count if count == others.len() => {
                "No setting is measurably better than another. As good within the noise:".into()
            }
            count => format!("As good within the noise ({count} of the {} others):", others.len()),
        };
        let workload = best.parameters(false);
        let place = if workload.is_empty() { workload } else { format!(" for {workload}") };
        Some(Self {
            heading: format!("Best{place}: {}", best.parameters(true)),
            figures: best.figures(objective),
            doubts: best.doubts(gap),
            blocks: parameter::blocks(&best.point.varied),
            verdict,
            equals: equals.iter().map(|one| (one.parameters(true), one.figures(objective))).collect(),
        })
    }
}
