//! Decides what the data supports for one factor.
//!
//! The levels are compared in pairs: on average, and within each *slice*, which is one level of another factor. A
//! level that loses a comparison is ruled out. Bonferroni's bound divides [`LEVEL`] among all comparisons of a table,
//! so that at most one in twenty sweeps of equivalent settings claims any difference.

use std::collections::BTreeMap;

use super::noise::Estimate;
use super::study::{Flaw, Metric, Study};
use super::{grouped, segments};
use crate::compare::difference::LEVEL;

/// The shares of a factor's false positive rate: for its averages, for its slices, and for a remark on its p99.
const SHARE_OF_AVERAGES: f64 = 0.7;
const SHARE_OF_SLICES: f64 = 0.15;
const SHARE_OF_P99: f64 = 0.15;

/// One level of another factor, as indices.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Slice {
    pub factor: usize,
    pub level: usize,
}

/// The advantage of one level over another, as the logarithm of a ratio.
#[derive(Debug, Clone, Copy)]
pub struct Gain {
    pub winner: usize,
    pub loser: usize,
    pub log: f64,
    /// Set if the advantage is that within one slice.
    pub slice: Option<Slice>,
}

#[derive(Debug)]
pub enum Verdict {
    /// Only `levels` lose no comparison. The gain's winner is the one of them that measured best. The levels in
    /// `slower` are as good by the objective, but have a higher p99 than the winner.
    Better { levels: Vec<usize>, gain: Gain, slower: Vec<Gain> },
    /// Every level loses somewhere. Each level of the factor `on` has its own choice.
    Depends { on: usize, choices: Vec<(Slice, usize)> },
    /// `levels` held the rate, and are not known to differ. The levels in `overloaded` never held it.
    HeldRate { levels: Vec<usize>, overloaded: Vec<usize> },
    /// The segment sizes `levels` are worse, by `gain` or else by missing the rate. No size is recommended, because
    /// one that was not filled was as good as any, or the default was not measured.
    Avoid { levels: Vec<usize>, gain: Option<Gain> },
    /// None of `levels` loses. The 95 % intervals of all differences end below the logarithm `bound`.
    /// Those of any level's advantage over the gain's winner end below `regret`.
    NoDifference { levels: Vec<usize>, gain: Gain, bound: f64, regret: f64 },
    /// Fewer than two levels are free of flaws.
    Flawed { remaining: Option<usize> },
    /// No two points differ only in this factor.
    Confounded,
}

/// The pairwise comparisons of some levels.
pub struct Contest {
    scores: BTreeMap<usize, Estimate>,
    levels: Vec<usize>,
    /// The false positive rate of each comparison.
    risk: f64,
    slice: Option<Slice>,
}

impl Contest {
    fn of(study: &Study<'_>, metric: Metric, levels: Vec<usize>, share: f64) -> Option<Self> {
        let risk = share * LEVEL / (study.table.factors.len() * pairs(study)) as f64;
        Some(Self { scores: study.scores(metric, &study.blocks)?, levels, risk, slice: None })
    }

    /// The contest by the objective in which the segment sizes that were not filled also take part.
    pub fn of_all_sizes(study: &Study<'_>) -> Option<Self> {
        let levels = [contenders(study), study.levels_with(Some(Flaw::NotFilled))].concat();
        Self::of(study, study.table.ranked_by(), levels, SHARE_OF_AVERAGES)
    }

    /// The contest by p99; `None` if that is the objective. Once the factor is known to matter, this contest adds no
    /// false positives, and can be less strict.
    pub fn of_p99(study: &Study<'_>, does_matter: bool) -> Option<Self> {
        let share = if does_matter { 1.0 } else { SHARE_OF_P99 };
        Self::of(study, Metric::P99, contenders(study), share)
            .filter(|_| study.table.ranked_by() != Metric::P99)
    }

    pub fn best_of(&self, levels: &[usize]) -> usize {
        levels.iter().copied().max_by(|a, b| self.scores[a].log.total_cmp(&self.scores[b].log)).unwrap_or(0)
    }

    pub fn best(&self) -> usize {
        self.best_of(&self.levels)
    }

    pub fn gain(&self, winner: usize, loser: usize) -> Gain {
        Gain { winner, loser, log: self.scores[&winner].log - self.scores[&loser].log, slice: self.slice }
    }

    pub fn beats(&self, winner: usize, loser: usize) -> bool {
        self.scores[&winner].minus(self.scores[&loser]).is_gain(self.risk)
    }

    /// The upper end of the 95 % interval of the advantage of `one` over `other`.
    pub fn bound(&self, one: usize, other: usize) -> f64 {
        let difference = self.scores[&one].minus(self.scores[&other]);
        difference.log + difference.margin()
    }

    pub fn is_beaten(&self, level: usize) -> bool {
        self.levels.iter().any(|other| self.beats(*other, level))
    }

    /// The largest advantage of `winner` over a level that is beaten.
    pub fn largest_gain(&self, winner: usize) -> Option<Gain> {
        let beaten = self.levels.iter().filter(|level| self.is_beaten(**level));
        largest(beaten.map(|loser| self.gain(winner, *loser))).filter(|gain| gain.log > 0.0)
    }

    fn no_difference(&self) -> Verdict {
        let pairs = self.levels.iter().flat_map(|a| self.levels.iter().map(move |b| (*a, *b)));
        let bound = pairs.filter(|(a, b)| a != b).map(|(a, b)| self.bound(a, b)).fold(0.0, f64::max);
        let others = self.levels.iter().filter(|level| **level != self.best());
        let regret = others.clone().map(|other| self.bound(*other, self.best())).fold(0.0, f64::max);
        let gains = others.map(|loser| self.gain(self.best(), *loser));
        largest(gains).map_or(Verdict::Confounded, |gain| Verdict::NoDifference {
            levels: self.levels.clone(),
            gain,
            bound,
            regret,
        })
    }
}

fn largest(gains: impl Iterator<Item = Gain>) -> Option<Gain> {
    gains.max_by(|a, b| a.log.total_cmp(&b.log))
}

/// The levels that take part. A workload is never recommended, so a missed rate does not exclude it.
pub fn contenders(study: &Study<'_>) -> Vec<usize> {
    let takes_part = |level: &usize| match study.flaw(*level) {
        Some(Flaw::NotApplied | Flaw::Unusable | Flaw::NotSustained | Flaw::NotFilled) => false,
        Some(Flaw::RateMissed) => !study.factor.is_setting(),
        None => true,
    };
    study.levels().filter(takes_part).collect()
}

/// The number of pairs of levels that are compared, which includes the segment sizes that were not filled.
fn pairs(study: &Study<'_>) -> usize {
    let count = contenders(study).len() + study.levels_with(Some(Flaw::NotFilled)).len();
    (count * count.saturating_sub(1) / 2).max(1)
}

/// A contest within each level of each other factor.
fn slices(study: &Study<'_>, levels: &[usize]) -> Vec<Contest> {
    let mut slices = Vec::new();
    for (index, other) in study.table.factors.iter().enumerate() {
        let mut parts = grouped(study.blocks.iter().cloned(), |block| other.level_of(block[0].point));
        parts.sort_by_key(|blocks| other.level_of(blocks[0][0].point));
        for blocks in parts.iter().filter(|blocks| blocks.len() < study.blocks.len()) {
            let slice = Slice { factor: index, level: other.level_of(blocks[0][0].point) };
            slices.extend(study.scores(study.table.ranked_by(), blocks).map(|scores| (slice, scores)));
        }
    }
    let risk =
        SHARE_OF_SLICES * LEVEL / (study.table.factors.len() * slices.len().max(1) * pairs(study)) as f64;
    let contest = |(slice, scores)| Contest { scores, levels: levels.to_vec(), risk, slice: Some(slice) };
    slices.into_iter().map(contest).collect()
}

impl Verdict {
    pub fn of(study: &Study<'_>) -> Self {
        segments::against_never_rolling(study, Self::of_contenders(study))
    }

    fn of_contenders(study: &Study<'_>) -> Self {
        let contenders = contenders(study);
        let Some(average) = Contest::of(study, study.table.ranked_by(), contenders, SHARE_OF_AVERAGES) else {
            return Self::Confounded;
        };
        if average.levels.len() < 2 {
            let remaining = average.levels.first().copied();
            return Self::held_rate(study, &average).unwrap_or(Self::Flawed { remaining });
        }
        let slices = slices(study, &average.levels);
        let is_unbeaten = |level: &usize| slices.iter().chain([&average]).all(|one| !one.is_beaten(*level));
        let levels = Vec::from_iter(average.levels.iter().copied().filter(is_unbeaten));
        if levels.is_empty() {
            return Self::depends(&slices, average.best());
        }
        let winner = average.best_of(&levels);
        let in_a_slice = || largest(slices.iter().filter_map(|slice| slice.largest_gain(winner)));
        match average.largest_gain(winner).or_else(in_a_slice) {
            Some(gain) => Self::better(study, levels, gain),
            None => Self::held_rate(study, &average).unwrap_or_else(|| average.no_difference()),
        }
    }

    /// The levels that the data favors whatever the other factors are, with the favorite first.
    pub fn winners(&self) -> Vec<usize> {
        match self {
            Self::Better { levels, gain, .. } => {
                let others = levels.iter().copied().filter(|level| *level != gain.winner);
                [gain.winner].into_iter().chain(others).collect()
            }
            Self::HeldRate { levels, .. } => levels.clone(),
            _ => Vec::new(),
        }
    }

    fn held_rate(study: &Study<'_>, average: &Contest) -> Option<Self> {
        let is_out = |level: &usize| !average.levels.contains(level) && study.is_overloaded(*level);
        let is_tested =
            |level: &usize| matches!(study.flaw(*level), Some(Flaw::RateMissed | Flaw::NotSustained));
        let overloaded = Vec::from_iter(study.levels().filter(is_out).filter(is_tested));
        let levels = average.levels.clone();
        (!levels.is_empty() && !overloaded.is_empty()).then_some(Self::HeldRate { levels, overloaded })
    }

    /// Among levels with the same throughput, p99 decides.
    fn better(study: &Study<'_>, mut levels: Vec<usize>, gain: Gain) -> Self {
        let mut slower = Vec::new();
        if let Some(p99) = Contest::of_p99(study, true) {
            let beaten = levels.extract_if(.., |level| p99.beats(gain.winner, *level));
            slower.extend(beaten.map(|level| p99.gain(gain.winner, level)));
        }
        Self::Better { levels, gain, slower }
    }

    /// Finds the factor in whose slice the level that is best on average loses the most.
    fn depends(slices: &[Contest], usual: usize) -> Self {
        let upsets = slices.iter().filter(|slice| slice.is_beaten(usual));
        let upset = largest(upsets.map(|slice| slice.gain(slice.best(), usual)));
        let on = upset.and_then(|gain| gain.slice).map_or(0, |slice| slice.factor);
        let choice = |contest: &Contest| {
            let slice = contest.slice.filter(|slice| slice.factor == on)?;
            Some((slice, if contest.is_beaten(usual) { contest.best() } else { usual }))
        };
        Self::Depends { on, choices: slices.iter().filter_map(choice).collect() }
    }
}
