//! Arranges the points of one table for the study of one factor. Only points that differ in nothing else are compared.

use std::collections::BTreeMap;

use super::factor::Factor;
use super::noise::{Estimate, Noise};
use super::objective::Objective;
use super::{factor, grouped};
use crate::stored::{Point, Sample};

/// A point that has a figure for the objective, or whose search sustained no rate. The latter has no figures.
#[derive(Debug)]
pub struct Candidate<'p> {
    pub point: &'p Point,
    pub throughput: Option<Sample>,
    pub p99: Option<Sample>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Metric {
    Throughput,
    P99,
}

impl<'p> Candidate<'p> {
    pub fn of(point: &'p Point, objective: Objective) -> Option<Self> {
        if point.failed_searches() > 0 {
            return Some(Self { point, throughput: None, p99: None });
        }
        let candidate = Self { point, throughput: objective.throughput(point), p99: objective.p99(point) };
        candidate.sample(Metric::ranked_by(objective)).is_some().then_some(candidate)
    }

    pub fn has_figures(&self) -> bool {
        self.throughput.is_some() || self.p99.is_some()
    }

    pub fn sample(&self, metric: Metric) -> Option<&Sample> {
        match metric {
            Metric::Throughput => self.throughput.as_ref(),
            Metric::P99 => self.p99.as_ref(),
        }
    }
}

impl Metric {
    pub fn ranked_by(objective: Objective) -> Self {
        if objective.is_latency() { Self::P99 } else { Self::Throughput }
    }
}

/// The points of one sweep that have the same fixed parameters and the same objective.
#[derive(Debug)]
pub struct Table<'p> {
    pub objective: Objective,
    pub candidates: Vec<Candidate<'p>>,
    pub factors: Vec<Factor<'p>>,
    /// Whether its sweep has measurements left.
    pub is_unfinished: bool,
}

impl<'p> Table<'p> {
    pub fn of(objective: Objective, candidates: Vec<Candidate<'p>>, is_unfinished: bool) -> Self {
        let factors = factor::factors(&Vec::from_iter(candidates.iter().map(|one| one.point)));
        Self { objective, candidates, factors, is_unfinished }
    }

    pub fn ranked_by(&self) -> Metric {
        Metric::ranked_by(self.objective)
    }

    pub fn noise(&self, metric: Metric) -> Noise {
        Noise::pooled(self.candidates.iter().filter_map(|one| one.sample(metric)))
    }

    /// How good a point is; higher is better.
    pub fn score(&self, candidate: &Candidate<'_>) -> f64 {
        let log = candidate.sample(self.ranked_by()).map_or(0.0, |sample| sample.log);
        if self.objective.is_latency() { -log } else { log }
    }
}

/// Why a level cannot be recommended, however good its figures are.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Flaw {
    /// The broker ignored the value, or used another.
    NotApplied,
    /// The workload or a real client cannot use the value.
    Unusable,
    /// Its searches found no rate.
    NotSustained,
    NotFilled,
    RateMissed,
}

/// Points that differ only in the studied factor: one for each level, in the order of the levels.
pub type Block<'t> = Vec<&'t Candidate<'t>>;

#[derive(Debug)]
pub struct Study<'t> {
    pub table: &'t Table<'t>,
    pub factor: &'t Factor<'t>,
    pub blocks: Vec<Block<'t>>,
    /// The number of blocks that were left out because none of their points filled a segment.
    pub idle_blocks: usize,
    /// The number of blocks that were left out because none of their points held the fixed rate.
    pub overloaded_blocks: usize,
    /// The flaw of each level.
    flaws: Vec<Option<Flaw>>,
}

impl<'t> Study<'t> {
    pub fn of(table: &'t Table<'t>, factor: &'t Factor<'t>) -> Self {
        let others = |one: &&'t Candidate<'t>| {
            Vec::from_iter(one.point.varied.iter().filter(|(name, _)| !factor.names.contains(&name.as_str())))
        };
        let mut blocks = grouped(table.candidates.iter(), others);
        // A block that lacks a level would bias the averages.
        blocks.retain(|block| block.len() == factor.levels.len());
        blocks.iter_mut().for_each(|block| block.sort_by_key(|one| factor.level_of(one.point)));
        let mut study =
            Self { table, factor, blocks, idle_blocks: 0, overloaded_blocks: 0, flaws: Vec::new() };
        let has_figures = |level: &usize| study.points_at(*level).any(Candidate::has_figures);
        let measured = Vec::from_iter(study.levels().filter(has_figures));
        study.blocks.retain(|block| measured.iter().all(|level| block[*level].has_figures()));
        // Where no segment is filled, all sizes behave alike, which would dilute their effect.
        study.idle_blocks = study.keep_blocks_with(Self::is_filled);
        // The latency under an overload grows with the duration, and says nothing about that at a rate that is held.
        study.overloaded_blocks = study.keep_blocks_with(|_, one| !one.point.has_missed_rate());
        study.flaws = study.levels().map(|level| study.find_flaw(level)).collect();
        study
    }

    /// Leaves out the blocks without a useful point, unless that is all of them. Returns their number.
    fn keep_blocks_with(&mut self, is_useful: impl Fn(&Self, &Candidate<'_>) -> bool) -> usize {
        let is_kept = |block: &&Block<'t>| block.iter().any(|one| is_useful(self, one));
        let kept = Vec::from_iter(self.blocks.iter().filter(is_kept).cloned());
        if kept.is_empty() {
            return 0;
        }
        std::mem::replace(&mut self.blocks, kept).len() - self.blocks.len()
    }

    /// How many repeats of a point filled a segment of the size that the factor sets; all, if it sets none.
    pub fn filled_repeats(&self, candidate: &Candidate<'_>) -> usize {
        let size = self.factor.segment_bytes(self.factor.level_of(candidate.point));
        size.map_or(candidate.point.repeats.len(), |bytes| candidate.point.filled_repeats(bytes))
    }

    /// Whether at least half of the point's repeats filled a segment.
    pub fn is_filled(&self, candidate: &Candidate<'_>) -> bool {
        2 * self.filled_repeats(candidate) >= candidate.point.repeats.len()
    }

    pub fn levels(&self) -> std::ops::Range<usize> {
        0..self.factor.levels.len()
    }

    /// The points that a level's averages are taken over.
    pub fn points_at(&self, level: usize) -> impl Iterator<Item = &'t Candidate<'t>> {
        self.blocks.iter().map(move |block| block[level])
    }

    /// What happened instead, if a level did not take effect.
    pub fn unapplied(&self, level: usize) -> Option<String> {
        let of = |one: &Candidate<'_>| self.factor.names.iter().find_map(|name| one.point.unapplied(name));
        self.points_at(level).find_map(of)
    }

    pub fn obstacle(&self, level: usize) -> Option<String> {
        let reason = self.points_at(level).find_map(|one| self.factor.obstacle(one.point))?;
        Some(format!("{}, because {reason}", self.factor.phrase(&[level])))
    }

    pub fn flaw(&self, level: usize) -> Option<Flaw> {
        self.flaws[level]
    }

    fn find_flaw(&self, level: usize) -> Option<Flaw> {
        if !self.points_at(level).any(Candidate::has_figures) {
            return Some(Flaw::NotSustained);
        }
        if self.unapplied(level).is_some() {
            return Some(Flaw::NotApplied);
        }
        if self.obstacle(level).is_some() {
            return Some(Flaw::Unusable);
        }
        if !self.points_at(level).any(|one| self.is_filled(one)) {
            return Some(Flaw::NotFilled);
        }
        self.points_at(level).all(|one| one.point.has_missed_rate()).then_some(Flaw::RateMissed)
    }

    /// Whether a level missed the rate too consistently for chance: in all of several repeats.
    pub fn is_overloaded(&self, level: usize) -> bool {
        let repeats = self.points_at(level).map(|one| one.point.repeats.len()).sum::<usize>();
        let misses = |one: &Candidate<'_>| one.point.repeats_below_rate() + one.point.failed_searches();
        repeats > 1 && self.points_at(level).map(misses).sum::<usize>() == repeats
    }

    pub fn levels_with(&self, flaw: Option<Flaw>) -> Vec<usize> {
        self.levels().filter(|level| self.flaw(*level) == flaw).collect()
    }

    /// The average over `blocks` of each level that has figures; `None` if there are no blocks, or if a point lacks the metric.
    pub fn averages(&self, metric: Metric, blocks: &[Block<'t>]) -> Option<BTreeMap<usize, Estimate>> {
        let levels = || self.levels().filter(|level| self.flaw(*level) != Some(Flaw::NotSustained));
        let samples = |level: usize| blocks.iter().map(|block| block[level].sample(metric)).collect();
        let groups: Vec<Vec<&Sample>> = levels().map(samples).collect::<Option<_>>()?;
        let averages = || self.table.noise(metric).averages(&groups, self.factor.needs_restart());
        (!blocks.is_empty()).then(|| levels().zip(averages()).collect())
    }

    /// The averages with such a sign that higher is better.
    pub fn scores(&self, metric: Metric, blocks: &[Block<'t>]) -> Option<BTreeMap<usize, Estimate>> {
        let score = |average: Estimate| if metric == Metric::P99 { average.negated() } else { average };
        Some(self.averages(metric, blocks)?.into_iter().map(|(level, one)| (level, score(one))).collect())
    }
}
