//! Puts a verdict into one sentence, and adds the remarks that qualify it.

use serde::Serialize;

use super::interaction::Confined;
use super::objective::Objective;
use super::study::{Candidate, Flaw, Study};
use super::verdict::{Contest, Gain, Slice, Verdict};
use super::words::{self, capitalized};
use super::{grouped, parameter, segments};
use crate::compare::difference::SMALLEST;

/// Levels that are known to be within this ratio of each other are equivalent in practice.
const EQUIVALENT_RATIO: f64 = 1.1;
/// If a larger ratio is within the noise, the sweep is inconclusive.
pub const INCONCLUSIVE_RATIO: f64 = 1.2;
/// A larger bound only says that the repeats disagree, so it is not printed.
const BOUND_RATIO_MAX: f64 = 10.0;
/// A smaller change in the size of batches is not worth a remark.
const BATCH_RATIO_MIN: f64 = 1.25;
const MORE_DATA: &str = "Use more --repeats or a longer --duration";

/// What a sentence says, for programs.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Use,
    /// Some values are worse, but the best one is unknown.
    Avoid,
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
                let most = if levels.len() > 1 && charted(study, *gain) >= SMALLEST { "up to " } else { "" };
                let reason = format!("{most}{}{}.", located_advantage(study, *gain), p99_price(study, *gain));
                (Kind::Use, study.factor.advice(levels), reason)
            }
            Verdict::Better { gain, .. } => {
                let (winner, advantage) =
                    (study.factor.phrase(&[gain.winner]), located_advantage(study, *gain));
                let reason = format!("{winner} gives {advantage}{}.", p99_price(study, *gain));
                (Kind::Matters, format!("{subject} matters"), reason)
            }
            Verdict::Depends { on, choices } => depends(study, *on, choices),
            Verdict::HeldRate { levels, overloaded } => {
                let failure = if is_search(study) { "sustained no rate" } else { "did not hold the rate" };
                let reason = format!("{} {failure}.", study.factor.phrase(overloaded));
                match study.factor.is_setting() {
                    true => (Kind::Use, study.factor.advice(levels), reason),
                    false => (Kind::Matters, format!("{subject} matters"), reason),
                }
            }
            Verdict::Avoid { levels, gain } => {
                let (headline, reason) = segments::avoid(study, levels, *gain);
                (Kind::Avoid, headline, reason)
            }
            Verdict::NoDifference { levels, gain, bound, regret } => {
                no_difference(study, levels, *gain, *bound, *regret)
            }
            Verdict::Flawed { remaining } => flawed(study, *remaining),
            Verdict::Confounded => {
                let reason = "no other parameters were measured with each of its values.".into();
                (Kind::Untested, format!("{subject} cannot be separated from the other parameters"), reason)
            }
        };
        Self { kind, headline, reason }
    }

    /// For a setting whose `gain` did not show with the `others` that are recommended. `is_certain` says that the
    /// intervals exclude a relevant gain of any of its values there.
    pub fn redundant(study: &Study<'_>, gain: Gain, others: &str, is_certain: bool) -> Self {
        let (subject, winner) = (capitalized(&study.factor.subject()), study.factor.phrase(&[gain.winner]));
        let gives = match gain.slice.is_some() || Confined::of(study, gain).is_some() {
            true => format!("{winner} gives {}.", located_advantage(study, gain)),
            false => format!(
                "{winner} gives {} on average, but showed no gain in that combination.",
                advantage(study, gain)
            ),
        };
        if is_certain {
            return Self {
                kind: Kind::NoEffect,
                headline: format!("{subject} gains nothing with {others}"),
                reason: gives,
            };
        }
        let reason = format!("{gives} {}.", more_data(study, MORE_DATA));
        Self {
            kind: Kind::Inconclusive,
            headline: format!("{subject} is inconclusive with {others}"),
            reason,
        }
    }
}

fn is_search(study: &Study<'_>) -> bool {
    study.table.objective == Objective::SustainedRate
}

/// The advice for an inconclusive result. More repeats are no advice for a sweep that has some left.
fn more_data(study: &Study<'_>, advice: &'static str) -> &'static str {
    if study.table.is_unfinished { "Resume the sweep" } else { advice }
}

/// `35 % higher throughput`.
pub fn change(study: &Study<'_>, log: f64) -> String {
    change_of(study.table.objective, log)
}

pub fn change_of(objective: Objective, log: f64) -> String {
    match objective.is_latency() {
        true => format!("{} lower {}", words::fall(log), objective.name()),
        false => format!("{} higher {}", words::rise(log), objective.name()),
    }
}

/// The logarithm of the ratio between the gain's levels in the chart, which averages over all slices.
fn charted(study: &Study<'_>, gain: Gain) -> f64 {
    let scores = study.scores(study.table.ranked_by(), &study.blocks);
    scores.map_or(gain.log, |scores| scores[&gain.winner].log - scores[&gain.loser].log)
}

/// The [`advantage`], and where it exists if that is not everywhere.
fn located_advantage(study: &Study<'_>, gain: Gain) -> String {
    let Some(confined) = Confined::of(study, gain) else { return advantage(study, gain) };
    let with = study.table.factors[confined.factor].phrase(&confined.with);
    format!("{} on average, with a gain only if you use {with}", advantage(study, gain))
}

/// `35 % higher throughput than 1 partition`. The figure is always that of the chart.
pub fn advantage(study: &Study<'_>, gain: Gain) -> String {
    let (log, loser, objective) =
        (charted(study, gain), study.factor.phrase(&[gain.loser]), study.table.objective);
    let place = gain.slice.map(|slice| study.table.factors[slice.factor].phrase(&[slice.level]));
    match (place, log >= SMALLEST) {
        (None, true) => format!("{} than {loser}", change(study, log)),
        (None, false) => format!("about the same {} as {loser}", objective.name()),
        (Some(place), true) => {
            format!("{} than {loser} on average, most clearly with {place}", change(study, log))
        }
        (Some(place), false) => {
            let better = if objective.is_latency() { "lower" } else { "higher" };
            format!("{better} {} than {loser} if you use {place}, though not on average", objective.name())
        }
    }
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

fn no_difference(
    study: &Study<'_>,
    levels: &[usize],
    gain: Gain,
    bound: f64,
    regret: f64,
) -> (Kind, String, String) {
    let (subject, metric) = (capitalized(&study.factor.subject()), study.table.objective.name());
    let inconclusive = format!("{subject} is inconclusive");
    if bound.is_infinite() {
        let measured = format!("{} measured {}", study.factor.phrase(&[gain.winner]), advantage(study, gain));
        let advice = more_data(study, "Use --repeats 3 or more");
        let doubt = if gain.log < SMALLEST { "how much the noise hides" } else { "that from noise" };
        let reason = format!("{measured}, but one repeat cannot tell {doubt}. {advice}.");
        return (Kind::Inconclusive, inconclusive, reason);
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
        // Other levels may be much worse, but the user needs to know only that none is much better.
        _ if regret.exp() <= INCONCLUSIVE_RATIO && study.factor.is_setting() => {
            let most = (100.0 * regret.exp_m1()).ceil().max(1.0);
            let headline = format!("{} is a safe choice", study.factor.phrase(&[gain.winner]));
            (
                Kind::NoEffect,
                headline,
                format!("no other value is more than {most:.0} % better in {metric}{but}."),
            )
        }
        _ => {
            let advice = more_data(study, MORE_DATA);
            (Kind::Inconclusive, inconclusive, format!("{}{but}. {advice}.", hidden(study, bound)))
        }
    }
}

/// What the noise could hide. A huge bound comes from an outlier, so its point is named instead.
fn hidden(study: &Study<'_>, bound: f64) -> String {
    let metric = study.table.objective.name();
    let squares = |one: &Candidate<'_>| one.sample(study.table.ranked_by()).map_or(0.0, |all| all.squares());
    match study.table.candidates.iter().max_by(|a, b| squares(a).total_cmp(&squares(b))) {
        Some(noisiest) if bound.exp() > BOUND_RATIO_MAX => {
            format!("{metric} varies too much between repeats, most of all at {}", noisiest.point.name())
        }
        _ => format!("the noise could hide a difference of {} in {metric}", words::rise(bound)),
    }
}

/// What happened instead of the levels that did not take effect; `None` if all did.
fn unapplied(study: &Study<'_>) -> Option<String> {
    let reasons = study.levels().filter_map(|level| study.unapplied(level));
    let distinct = grouped(reasons, Clone::clone).into_iter().map(|mut same| same.remove(0));
    Some(words::some_of(distinct)).filter(|text| !text.is_empty())
}

fn flawed(study: &Study<'_>, remaining: Option<usize>) -> (Kind, String, String) {
    let subject = capitalized(&study.factor.subject());
    let unfilled = study.levels_with(Some(Flaw::NotFilled));
    let not_filled = (!unfilled.is_empty()).then(|| segments::not_filled(study, &unfilled));
    if let Some(reason) = not_filled.or_else(|| unapplied(study)) {
        return (Kind::Untested, format!("{subject} was not tested"), format!("{reason}."));
    }
    let is_usable = |level: &usize| study.flaw(*level) != Some(Flaw::Unusable);
    if study.levels().filter(is_usable).count() < 2 {
        return (
            Kind::Untested,
            format!("{subject} was not tested"),
            "fewer than two of its values are usable.".into(),
        );
    }
    let (success, advice) = match is_search(study) {
        true => ("sustained a rate", "Use more --repeats or a higher latency limit"),
        false => ("held the rate", "Use more --repeats or a lower --rate"),
    };
    match remaining {
        Some(level) => {
            let (only, advice) = (study.factor.phrase(&[level]), more_data(study, advice));
            let reason = format!("only {only} always {success}, which may be chance. {advice}.");
            (Kind::Inconclusive, format!("{subject} is inconclusive"), reason)
        }
        None => {
            let advice = if is_search(study) { "Raise the latency limit" } else { "Lower --rate" };
            (
                Kind::Untested,
                format!("{subject} is undecided"),
                format!("no value always {success}. {advice}."),
            )
        }
    }
}

/// Says how the points that missed a fixed rate count in the averages.
fn overloads(study: &Study<'_>) -> impl Iterator<Item = String> {
    let is_mixed = |level: &usize| {
        study.flaw(*level) != Some(Flaw::RateMissed)
            && study.points_at(*level).any(|one| one.point.has_missed_rate())
    };
    let mixed = Vec::from_iter(study.levels().filter(is_mixed));
    let remarks = [
        (study.overloaded_blocks > 0)
            .then(|| "Combinations in which no value held the rate are left out.".into()),
        (!mixed.is_empty())
            .then(|| format!("The p99 with {} includes a missed rate.", study.factor.phrase(&mixed))),
    ];
    remarks.into_iter().flatten()
}

/// The sentences that qualify a verdict.
pub fn remarks(study: &Study<'_>, verdict: &Verdict) -> Vec<String> {
    let unfilled = study.levels_with(Some(Flaw::NotFilled));
    let not_ranked = |reason: String| format!("Not ranked: {reason}.");
    let mut remarks = Vec::new();
    match verdict {
        Verdict::Confounded => return remarks,
        // The sentence has the first of these reasons.
        Verdict::Flawed { .. } if unfilled.is_empty() => {}
        Verdict::Flawed { .. } => remarks.extend(unapplied(study).map(not_ranked)),
        _ => {
            let not_filled = (!unfilled.is_empty()).then(|| segments::not_filled(study, &unfilled));
            remarks.extend(not_filled.into_iter().chain(unapplied(study)).map(not_ranked));
        }
    }
    remarks.extend(study.levels().filter_map(|level| study.obstacle(level)).map(not_ranked));
    remarks.extend(segments::cost_of_rolls(study, &unfilled));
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
    remarks.extend(study.levels().filter_map(|level| segments::partly_filled(study, level)));
    remarks.extend(
        segments::lacks_default(study).then(|| {
            "Larger sizes, such as the default of 1GiB, were not measured, so none is advised.".into()
        }),
    );
    if study.idle_blocks > 0 {
        remarks.push("Combinations in which no size was filled are left out.".into());
    }
    remarks.extend(overloads(study).chain(batches(study)));
    if !study.factor.is_setting() && matches!(verdict, Verdict::Better { .. } | Verdict::Depends { .. }) {
        let is_guarantee = study.factor.names.iter().any(|name| parameter::is_guarantee(name));
        let what = match study.factor.names.iter().any(|name| name.contains('.')) {
            _ if is_guarantee => "a guarantee",
            true => "not known to be harmless",
            false => "part of the workload",
        };
        remarks.push(format!("It is {what}, so no value is recommended."));
    }
    remarks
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
    // Batches also follow the rate, which differs between searches, and falls short in an overload.
    let is_disturbed = |level: usize| {
        study.unapplied(level).is_some() || study.points_at(level).any(|one| one.point.has_missed_rate())
    };
    if is_search(study) || is_disturbed(0) || is_disturbed(last) {
        return None;
    }
    let (from, to) = (size(0)?, size(last)?);
    let verb = if to < from { "shrink" } else { "grow" };
    (from.max(to) / from.min(to) >= BATCH_RATIO_MIN).then(|| {
        let [first, last] = [0, last].map(|level| study.factor.phrase(&[level]));
        format!("Batches {verb} from {} with {first} to {} with {last}.", words::size(from), words::size(to))
    })
}
