//! How much each parameter matters. Only points that differ in nothing else are compared.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::noise::{Noise, Sample};
use super::{Candidate, Objective};
use crate::compare::difference::SMALLEST;

#[derive(Debug, Serialize)]
pub struct Effect {
    /// The parameter's name. Parameters that advance together count as one.
    pub parameter: String,
    /// The ratio between its best and its worst value, as a geometric mean over the other parameters.
    pub average: String,
    /// The largest such ratio for any values of the other parameters.
    pub largest: String,
    pub verdict: String,
}

/// The effect of each parameter, the strongest first.
pub(super) fn effects(points: &[Candidate<'_>], objective: Objective, noise: Option<Noise>) -> Vec<Effect> {
    let factors = factors(points);
    let mut effects: Vec<_> =
        factors.iter().map(|factor| effect(points, factor, objective, noise, factors.len())).collect();
    effects.sort_by(|a, b| b.0.total_cmp(&a.0));
    effects.into_iter().map(|(_, effect)| effect).collect()
}

/// The parameters that vary. Those whose values correspond one to one form a single factor.
fn factors<'p>(points: &[Candidate<'p>]) -> Vec<Vec<&'p str>> {
    let levels = |names: &[&str]| points.iter().map(|one| level(one, names)).collect::<BTreeSet<_>>().len();
    let names: BTreeSet<&str> =
        points.iter().flat_map(|one| one.point.varied.keys()).map(String::as_str).collect();
    let mut factors: Vec<Vec<&str>> = Vec::new();
    for name in names.into_iter().filter(|name| levels(&[name]) > 1) {
        let is_tied = |other: &str| [levels(&[other]), levels(&[name, other])] == [levels(&[name]); 2];
        match factors.iter_mut().find(|factor| is_tied(factor[0])) {
            Some(factor) => factor.push(name),
            None => factors.push(vec![name]),
        }
    }
    factors
}

fn level(one: &Candidate<'_>, factor: &[&str]) -> String {
    let values = factor.iter().map(|name| one.point.varied.get(*name).map_or("unset", String::as_str));
    values.collect::<Vec<_>>().join(" + ")
}

/// Returns the effect of `factor`, and its size for sorting.
fn effect(
    points: &[Candidate<'_>],
    factor: &[&str],
    objective: Objective,
    noise: Option<Noise>,
    factors: usize,
) -> (f64, Effect) {
    let levels = Vec::from_iter(points.iter().map(|one| level(one, factor)).collect::<BTreeSet<_>>());
    let mut by_others: BTreeMap<_, BTreeMap<String, Sample>> = BTreeMap::new();
    for one in points {
        let others =
            Vec::from_iter(one.point.varied.iter().filter(|(name, _)| !factor.contains(&name.as_str())));
        by_others.entry(others).or_default().insert(level(one, factor), one.sample);
    }
    // A block that lacks a value would bias the average. Each block has its samples in the order of `levels`.
    let complete = by_others.into_values().filter(|block| block.len() == levels.len());
    let blocks: Vec<Vec<Sample>> = complete.map(|block| block.into_values().collect()).collect();
    let parameter = factor.join(" + ");
    if blocks.is_empty() {
        let verdict = "cannot be separated from the other parameters".into();
        return (0.0, Effect { parameter, average: "-".into(), largest: "-".into(), verdict });
    }
    let score =
        |at: usize| blocks.iter().map(|block| objective.score(block[at])).sum::<f64>() / blocks.len() as f64;
    let mut order: Vec<usize> = (0..levels.len()).collect();
    order.sort_by(|a, b| score(*b).total_cmp(&score(*a)));
    let (best, worst) = (order[0], order[order.len() - 1]);
    let gaps =
        blocks.iter().flat_map(|block| block.iter().flat_map(|a| block.iter().map(|b| a.mean - b.mean)));
    let (average, largest) = (score(best) - score(worst), gaps.fold(0.0, f64::max));
    let direction = format!("best at {}, worst at {}", levels[best], levels[worst]);
    let verdict = match noise {
        None => format!("{direction}; may be noise"),
        Some(noise) if largest < SMALLEST || !noise.has_effect(&blocks, factors) => "within the noise".into(),
        Some(_) if average < largest / 4.0 => "its best value depends on the other parameters".into(),
        Some(_) => direction,
    };
    let ratio = |gap: f64| format!("{:.2}x", gap.exp());
    (average, Effect { parameter, average: ratio(average), largest: ratio(largest), verdict })
}
