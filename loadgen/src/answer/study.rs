//! Arranges the points of one table for the study of one factor. Only points that differ in nothing else are compared.

use super::factor::Factor;
use super::noise::{Estimate, Noise};
use super::objective::Objective;
use super::{factor, grouped};
use crate::stored::{Point, Sample};

/// A point that can be ranked: it has a figure for the objective.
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
        let candidate = Self { point, throughput: objective.throughput(point), p99: objective.p99(point) };
        candidate.sample(Metric::ranked_by(objective)).is_some().then_some(candidate)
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
}

impl<'p> Table<'p> {
    pub fn of(objective: Objective, candidates: Vec<Candidate<'p>>) -> Self {
        let factors = factor::factors(&Vec::from_iter(candidates.iter().map(|one| one.point)));
        Self { objective, candidates, factors }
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
        let mut study = Self { table, factor, blocks, idle_blocks: 0 };
        // Where no segment is filled, all sizes behave alike, which would dilute their effect.
        let is_exercised = |block: &&Block<'t>| block.iter().any(|one| study.is_filled(one));
        let exercised = Vec::from_iter(study.blocks.iter().filter(is_exercised).cloned());
        if !exercised.is_empty() {
            study.idle_blocks = study.blocks.len() - exercised.len();
            study.blocks = exercised;
        }
        study
    }

    /// Whether a point filled a segment of the size that the factor sets; true if it sets none.
    pub fn is_filled(&self, candidate: &Candidate<'_>) -> bool {
        let size = self.factor.segment_bytes(self.factor.level_of(candidate.point));
        size.is_none_or(|bytes| candidate.point.has_filled_segment(bytes))
    }

    pub fn levels(&self) -> std::ops::Range<usize> {
        0..self.factor.levels.len()
    }

    /// The points that a level's averages are taken over.
    pub fn points_at(&self, level: usize) -> impl Iterator<Item = &'t Candidate<'t>> {
        self.blocks.iter().map(move |block| block[level])
    }

    pub fn flaw(&self, level: usize) -> Option<Flaw> {
        if !self.points_at(level).any(|one| self.is_filled(one)) {
            return Some(Flaw::NotFilled);
        }
        self.points_at(level).all(|one| one.point.has_missed_rate()).then_some(Flaw::RateMissed)
    }

    /// Whether a level missed the rate too consistently for chance: in all of several repeats.
    pub fn is_overloaded(&self, level: usize) -> bool {
        let repeats = self.points_at(level).map(|one| one.point.repeats.len()).sum::<usize>();
        repeats > 1
            && self.points_at(level).map(|one| one.point.repeats_below_rate()).sum::<usize>() == repeats
    }

    pub fn levels_with(&self, flaw: Option<Flaw>) -> Vec<usize> {
        self.levels().filter(|level| self.flaw(*level) == flaw).collect()
    }

    /// Each level's average over `blocks`; `None` if there are none, or if a point lacks the metric.
    pub fn averages(&self, metric: Metric, blocks: &[Block<'t>]) -> Option<Vec<Estimate>> {
        let samples = |level: usize| blocks.iter().map(|block| block[level].sample(metric)).collect();
        let groups: Vec<Vec<&Sample>> = self.levels().map(samples).collect::<Option<_>>()?;
        (!blocks.is_empty()).then(|| self.table.noise(metric).averages(&groups, self.factor.needs_restart()))
    }

    /// The averages with such a sign that higher is better.
    pub fn scores(&self, metric: Metric, blocks: &[Block<'t>]) -> Option<Vec<Estimate>> {
        let score = |average: Estimate| if metric == Metric::P99 { average.negated() } else { average };
        Some(self.averages(metric, blocks)?.into_iter().map(score).collect())
    }
}
