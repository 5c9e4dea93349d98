//! What a sweep of segment sizes shows if some were not filled. Such a size was not tested, but it is a
//! measurement of never rolling, against which the other sizes' rolls have a cost.

use super::sentence::{self, INCONCLUSIVE_RATIO};
use super::study::{Candidate, Flaw, Study};
use super::verdict::{Contest, Gain, Verdict};
use super::words::either;
use crate::compare::difference::SMALLEST;

/// The default of `segment.bytes`, in Kafka and in Thalweg.
const DEFAULT_BYTES: u64 = 1 << 30;

/// Replaces the verdict on the filled sizes, unless they beat never rolling: a larger size may be better than all of them.
pub fn against_never_rolling(study: &Study<'_>, verdict: Verdict) -> Verdict {
    let unfilled = study.levels_with(Some(Flaw::NotFilled));
    let Some(all) = Contest::of_all_sizes(study) else { return verdict };
    if !lacks_default(study)
        && unfilled.iter().all(|level| all.is_beaten(*level) || study.is_overloaded(*level))
    {
        return verdict;
    }
    let filled = Vec::from_iter(study.levels().filter(|level| !unfilled.contains(level)));
    let beaten = Vec::from_iter(filled.iter().copied().filter(|level| all.is_beaten(*level)));
    let gain = match (beaten.last(), &verdict) {
        (Some(largest), _) => Some(all.gain(all.best(), *largest)),
        (None, Verdict::Better { gain, .. }) => Some(*gain),
        (None, _) => None,
    };
    let is_worse = |level: &usize| match gain {
        Some(gain) => beaten.contains(level) || gain.loser == *level,
        None => study.is_overloaded(*level),
    };
    let levels = Vec::from_iter(filled.into_iter().filter(is_worse));
    match verdict {
        _ if !levels.is_empty() => Verdict::Avoid { levels, gain },
        Verdict::Depends { .. } | Verdict::HeldRate { .. } if !unfilled.is_empty() => {
            Verdict::Flawed { remaining: None }
        }
        verdict => verdict,
    }
}

/// The headline and the reason of [`Verdict::Avoid`].
pub fn avoid(study: &Study<'_>, levels: &[usize], gain: Option<Gain>) -> (String, String) {
    let sizes = match levels.last() {
        Some(largest) if largest + 1 == levels.len() => study.factor.phrase(&[*largest]) + " and below",
        _ => study.factor.phrase(levels),
    };
    let reason = gain.map_or("the rate was not held.".into(), |gain| {
        let winner = match study.flaw(gain.winner) {
            Some(Flaw::NotFilled) => "never rolling".into(),
            _ => study.factor.phrase(&[gain.winner]),
        };
        format!("{winner} gave {}.", sentence::advantage(study, gain))
    });
    (format!("Avoid {sizes}"), reason)
}

/// `no segment was filled`, unless a few repeats of these points did fill one.
fn shortfall(study: &Study<'_>, points: &[&Candidate<'_>], size: &str) -> String {
    let repeats = points.iter().map(|one| one.point.repeats.len()).sum::<usize>();
    match points.iter().map(|one| study.filled_repeats(one)).sum::<usize>() {
        0 => format!("no {size}segment was filled"),
        filled => format!("a {size}segment was filled in only {filled} of {repeats} measurements"),
    }
}

pub fn not_filled(study: &Study<'_>, levels: &[usize]) -> String {
    let points = Vec::from_iter(levels.iter().flat_map(|level| study.points_at(*level)));
    let sizes = either(levels.iter().map(|level| study.factor.label(*level)));
    let mut repeats = points.iter().flat_map(|one| &one.point.repeats);
    if let Some(obstacle) = repeats.find_map(|repeat| repeat["segments"]["obstacle"].as_str()) {
        return format!("at {sizes}, {obstacle}");
    }
    let most = points.iter().flat_map(|one| one.point.bytes_per_partition()).fold(0.0, f64::max);
    format!(
        "{} at {sizes} (at most {} per partition). Use a longer --duration, a higher rate or smaller sizes",
        shortfall(study, &points, ""),
        bytesize::ByteSize(most as u64)
    )
}

/// What is known about the rolls of the largest size that was filled, if they were not found to cost anything.
pub fn cost_of_rolls(study: &Study<'_>, unfilled: &[usize]) -> Option<String> {
    let contest = Contest::of_all_sizes(study).filter(|_| !unfilled.is_empty())?;
    let filled = study.levels_with(None).pop().filter(|level| !contest.is_beaten(*level))?;
    let (never, size) = (contest.best_of(unfilled), study.factor.label(filled));
    let (gain, bound) = (contest.gain(never, filled), contest.bound(never, filled));
    Some(if bound.exp() <= INCONCLUSIVE_RATIO {
        let percent = (100.0 * bound.exp_m1()).ceil().max(1.0);
        format!("Rolling at {size} costs at most {percent:.0} % in {}.", study.table.objective.name())
    } else if gain.log >= SMALLEST {
        let measured = sentence::change(study, gain.log);
        format!(
            "The cost of rolling at {size} is inconclusive: never rolling measured {measured}, which may be noise."
        )
    } else {
        format!("The cost of rolling at {size} is inconclusive: the noise could hide it.")
    })
}

/// Whether these are segment sizes, of which none stands for the default: all are smaller, and were filled.
pub fn lacks_default(study: &Study<'_>) -> bool {
    let is_small = |level| study.factor.segment_bytes(level).is_some_and(|bytes| bytes < DEFAULT_BYTES);
    study.levels().all(is_small) && study.levels_with(Some(Flaw::NotFilled)).is_empty()
}

/// Says where a size was not filled, if it was elsewhere. The partition count usually decides it.
pub fn partly_filled(study: &Study<'_>, level: usize) -> Option<String> {
    let at_level = study.table.candidates.iter().filter(|one| study.factor.level_of(one.point) == level);
    let (filled, unfilled): (Vec<_>, Vec<_>) = at_level.partition(|one| study.is_filled(one));
    if filled.is_empty() || unfilled.is_empty() {
        return None;
    }
    let explained = study.table.factors.iter().find_map(|other| {
        let is_never_filled = |at: &usize| filled.iter().all(|one| other.level_of(one.point) != *at);
        let never = Vec::from_iter((0..other.levels.len()).filter(is_never_filled));
        let explains_all = unfilled.iter().all(|one| never.contains(&other.level_of(one.point)));
        explains_all.then(|| format!("With {}", other.phrase(&never)))
    });
    let counted = || format!("In {} of {} points", unfilled.len(), filled.len() + unfilled.len());
    let shortfall = shortfall(study, &unfilled, &(study.factor.label(level) + " "));
    Some(format!("{}, {shortfall}.", explained.unwrap_or_else(counted)))
}
