//! Puts a verdict into one sentence, and adds the remarks that qualify it.

use serde::Serialize;

use super::study::{Flaw, Study};
use super::verdict::{Contest, Gain, Slice, Verdict};
use super::words::{self, capitalized, either};
use super::{grouped, parameter};

/// Levels that are known to be within this ratio of each other are equivalent in practice.
const EQUIVALENT_RATIO: f64 = 1.1;
/// If a larger ratio is within the noise, the sweep is inconclusive.
const INCONCLUSIVE_RATIO: f64 = 1.2;
/// A smaller change in the size of batches is not worth a remark.
const BATCH_RATIO_MIN: f64 = 1.25;

/// What a sentence says, for programs.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Use,
    Depends,
    /// A workload parameter or a guarantee has an effect.
    Matters,
    NoEffect,
    Inconclusive,
    /// The measurements did not exercise the factor.
    Untested,
}

/// Reads as "`headline`: `reason`".
#[derive(Debug, Serialize)]
pub struct Sentence {
    pub kind: Kind,
    pub headline: String,
    pub reason: String,
}

impl std::fmt::Display for Sentence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.headline, self.reason)
    }
}

impl Sentence {
    pub fn of(study: &Study<'_>, verdict: &Verdict) -> Self {
        let subject = capitalized(&study.factor.subject());
        let (kind, headline, reason) = match verdict {
            Verdict::Better { levels, gain, .. } if study.factor.is_setting() => {
                let most = if levels.len() > 1 { "up to " } else { "" };
                let reason = format!("{most}{}{}.", advantage(study, *gain), p99_price(study, *gain));
                (Kind::Use, study.factor.advice(levels), reason)
            }
            Verdict::Better { gain, .. } => {
                let (winner, advantage) = (study.factor.phrase(&[gain.winner]), advantage(study, *gain));
                let reason = format!("{winner} gives {advantage}{}.", p99_price(study, *gain));
                (Kind::Matters, format!("{subject} matters"), reason)
            }
            Verdict::Depends { on, choices } => depends(study, *on, choices),
            Verdict::HeldRate { levels, overloaded } => (
                Kind::Use,
                study.factor.advice(levels),
                format!("{} did not hold the rate.", study.factor.phrase(overloaded)),
            ),
            Verdict::NoDifference { levels, gain, bound } => no_difference(study, levels, *gain, *bound),
            Verdict::Flawed { remaining } => flawed(study, *remaining),
            Verdict::Confounded => {
                let reason = "no other parameters were measured with each of its values.".into();
                (Kind::Untested, format!("{subject} cannot be separated from the other parameters"), reason)
            }
        };
        Self { kind, headline, reason }
    }
}

/// `35 % higher throughput than 1 partition`.
fn advantage(study: &Study<'_>, gain: Gain) -> String {
    let objective = study.table.objective;
    let change = match objective.is_latency() {
        true => format!("{} lower", words::fall(gain.log)),
        false => format!("{} higher", words::rise(gain.log)),
    };
    let place = gain.slice.map_or(String::new(), |slice| {
        format!(" if you use {}", study.table.factors[slice.factor].phrase(&[slice.level]))
    });
    format!("{change} {} than {}{place}", objective.name(), study.factor.phrase(&[gain.loser]))
}

/// The end of a sentence if the winner by throughput has a significantly higher p99 than another level.
fn p99_price(study: &Study<'_>, gain: Gain) -> String {
    let contest = Contest::of_p99(study, true);
    match contest.filter(|p99| p99.beats(p99.best(), gain.winner)) {
        None => String::new(),
        Some(p99) => {
            let (rise, lowest) = (words::rise(p99.gain(p99.best(), gain.winner).log), p99.best());
            match lowest == gain.loser {
                true => format!(", but p99 is {rise} higher"),
                false => format!(", but p99 is {rise} higher than with {}", study.factor.phrase(&[lowest])),
            }
        }
    }
}

fn depends(study: &Study<'_>, on: usize, choices: &[(Slice, usize)]) -> (Kind, String, String) {
    let (other, is_setting) = (&study.table.factors[on], study.factor.is_setting());
    let case = |same: Vec<&(Slice, usize)>| {
        let places = Vec::from_iter(same.iter().map(|(slice, _)| slice.level));
        format!("{} with {}", study.factor.phrase(&[same[0].1]), other.phrase(&places))
    };
    let cases =
        Vec::from_iter(grouped(choices.iter(), |choice| choice.1).into_iter().map(case)).join(", and ");
    let headline = format!("{} depends on {}", capitalized(&study.factor.subject()), other.subject());
    match is_setting {
        true => (Kind::Depends, headline, format!("use {cases}.")),
        false => {
            let reason = format!("{} is better at {cases}.", study.table.objective.name());
            (
                Kind::Matters,
                format!("The effect of {} depends on {}", study.factor.subject(), other.subject()),
                reason,
            )
        }
    }
}

fn no_difference(study: &Study<'_>, levels: &[usize], gain: Gain, bound: f64) -> (Kind, String, String) {
    let (subject, metric) = (capitalized(&study.factor.subject()), study.table.objective.name());
    let inconclusive = format!("{subject} is inconclusive");
    if bound.is_infinite() {
        let measured = format!("{} measured {}", study.factor.phrase(&[gain.winner]), advantage(study, gain));
        let advice = "but one repeat cannot tell that from noise. Use --repeats 3 or more";
        return (Kind::Inconclusive, inconclusive, format!("{measured}, {advice}."));
    }
    let p99 = Contest::of_p99(study, false);
    let p99_gain = p99.and_then(|contest| contest.largest_gain(contest.best()));
    let but = p99_gain.map_or(String::new(), |gain| {
        let [winner, loser] = [gain.winner, gain.loser].map(|level| study.factor.phrase(&[level]));
        format!(", but p99 is {} lower with {winner} than with {loser}", words::fall(gain.log))
    });
    let scope = if p99_gain.is_some() { format!("for {metric}") } else { "here".into() };
    let (tested, percent) = (study.factor.phrase(levels), (100.0 * bound.exp_m1()).ceil());
    let same = format!("with {tested}, {metric} is the same within ±{percent:.0} %{but}.");
    match bound.exp() {
        ratio if ratio <= EQUIVALENT_RATIO => {
            (Kind::NoEffect, format!("{subject} does not matter {scope}"), same)
        }
        ratio if ratio <= INCONCLUSIVE_RATIO => {
            (Kind::NoEffect, format!("{subject} matters little {scope}"), same)
        }
        _ => {
            let hidden = format!("the noise could hide a difference of {} in {metric}", words::rise(bound));
            (
                Kind::Inconclusive,
                inconclusive,
                format!("{hidden}{but}. Use more --repeats or a longer --duration."),
            )
        }
    }
}

fn flawed(study: &Study<'_>, remaining: Option<usize>) -> (Kind, String, String) {
    let subject = capitalized(&study.factor.subject());
    let unfilled = study.levels_with(Some(Flaw::NotFilled));
    match remaining {
        _ if !unfilled.is_empty() => (
            Kind::Untested,
            format!("{subject} was not tested"),
            format!("{}.", not_filled(study, &unfilled)),
        ),
        Some(level) => {
            let only = study.factor.phrase(&[level]);
            let reason = format!(
                "only {only} always held the rate, which may be chance. Use more --repeats or a lower --rate."
            );
            (Kind::Inconclusive, format!("{subject} is inconclusive"), reason)
        }
        None => (
            Kind::Untested,
            format!("{subject} is undecided"),
            "no value always held the rate. Lower --rate.".into(),
        ),
    }
}

fn not_filled(study: &Study<'_>, levels: &[usize]) -> String {
    let points = levels.iter().flat_map(|level| study.points_at(*level));
    let most = points.map(|one| one.point.bytes_per_partition()).fold(0.0, f64::max);
    format!(
        "no segment was filled at {} (a partition received at most {}). Use a longer --duration, a higher rate or \
         smaller sizes",
        either(levels.iter().map(|level| study.factor.label(*level))),
        words::size(most.round())
    )
}

/// The sentences that qualify a verdict.
pub fn remarks(study: &Study<'_>, verdict: &Verdict) -> Vec<String> {
    let unfilled = study.levels_with(Some(Flaw::NotFilled));
    let mut remarks = Vec::new();
    match verdict {
        Verdict::Confounded => return remarks,
        Verdict::Flawed { remaining } => {
            remarks.extend(remaining.and_then(|one| cost_of_rolls(study, one, &unfilled)))
        }
        _ if !unfilled.is_empty() => remarks.push(format!("Not ranked: {}.", not_filled(study, &unfilled))),
        _ => {}
    }
    if let Verdict::Better { slower, .. } = verdict {
        let remark = |gain: &Gain| {
            let (level, rise) = (study.factor.phrase(&[gain.loser]), words::rise(gain.log));
            format!(
                "With {level}, {} is within the noise of that, but p99 is {rise} higher.",
                study.table.objective.name()
            )
        };
        remarks.extend(slower.iter().map(remark));
    }
    remarks.extend(study.levels().filter_map(|level| partly_filled(study, level)));
    if study.idle_blocks > 0 {
        remarks.push("Combinations in which no size was filled are left out.".into());
    }
    remarks.extend(batches(study));
    if !study.factor.is_setting() && matches!(verdict, Verdict::Better { .. } | Verdict::Depends { .. }) {
        let is_guarantee = study.factor.names.iter().any(|name| parameter::is_guarantee(name));
        let what = if is_guarantee { "a guarantee" } else { "part of the workload" };
        remarks.push(format!("It is {what}, so no value is recommended."));
    }
    remarks
}

/// What the only size that was filled shows: the cost of its rolls, against sizes that never rolled.
fn cost_of_rolls(study: &Study<'_>, filled: usize, unfilled: &[usize]) -> Option<String> {
    let contest = Contest::of_all_levels(study).filter(|_| !unfilled.is_empty())?;
    let best = contest.best_of(unfilled);
    let (size, cost) = (study.factor.label(filled), advantage(study, contest.gain(best, filled)));
    Some(match contest.beats(best, filled) {
        true => format!("Rolls have a cost: never rolling gave {cost}."),
        false => format!("Rolling at {size} was not measurably worse than never rolling."),
    })
}

/// Says where a size was filled, if that was not everywhere. The partition count usually decides it.
fn partly_filled(study: &Study<'_>, level: usize) -> Option<String> {
    let at_level = study.table.candidates.iter().filter(|one| study.factor.level_of(one.point) == level);
    let (filled, unfilled): (Vec<_>, Vec<_>) = at_level.partition(|one| study.is_filled(one));
    if filled.is_empty() || unfilled.is_empty() {
        return None;
    }
    let explained = study.table.factors.iter().find_map(|other| {
        let is_never_filled = |at: &usize| filled.iter().all(|one| other.level_of(one.point) != *at);
        let never = Vec::from_iter((0..other.levels.len()).filter(is_never_filled));
        let explains_all = unfilled.iter().all(|one| never.contains(&other.level_of(one.point)));
        explains_all.then(|| format!("with {}", other.phrase(&never)))
    });
    let counted = || format!("in {} of its {} points", unfilled.len(), filled.len() + unfilled.len());
    Some(format!(
        "No {} segment was filled {}.",
        study.factor.label(level),
        explained.unwrap_or_else(counted)
    ))
}

/// How the batches of keyed producers change from the first level to the last.
fn batches(study: &Study<'_>) -> Option<String> {
    let size = |level: usize| {
        let keyed =
            study.points_at(level).map(|one| Some(one.point).filter(|p| p.config["keyed"].is_object()));
        let logs = keyed.map(|point| Some(point?.sample("/batching/bytes_per_batch")?.log));
        Some((logs.sum::<Option<f64>>()? / study.blocks.len() as f64).exp())
    };
    let last = study.levels().last()?;
    let (from, to) = (size(0)?, size(last)?);
    let verb = if to < from { "shrink" } else { "grow" };
    (from.max(to) / from.min(to) >= BATCH_RATIO_MIN).then(|| {
        let [first, last] = [0, last].map(|level| study.factor.phrase(&[level]));
        format!("Batches {verb} from {} with {first} to {} with {last}.", words::size(from), words::size(to))
    })
}
