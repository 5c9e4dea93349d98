//! One factor's part of an answer: its sentence, and the figures of its chart.

use serde::Serialize;

use super::noise::Estimate;
use super::sentence::{self, Kind, Sentence};
use super::study::{Flaw, Metric, Study};
use super::verdict::Verdict;

#[derive(Debug, Serialize)]
pub struct Effect {
    /// The parameter's name in the sweep. Parameters that advance together are joined by `+`.
    pub parameter: String,
    /// Its name for users.
    pub title: String,
    pub sentence: Sentence,
    pub remarks: Vec<String>,
    pub levels: Vec<Level>,
}

/// One value of a parameter. Its figures are geometric means over the other parameters.
#[derive(Debug, Serialize)]
pub struct Level {
    pub label: String,
    pub is_recommended: bool,
    /// Why the value cannot be recommended, in two words.
    pub flaw: Option<&'static str>,
    /// In the unit of the answer's heading.
    pub throughput: Option<Figure>,
    pub p99_us: Option<Figure>,
    /// The names of the points that the means are taken over.
    pub points: Vec<String>,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub struct Figure {
    pub value: f64,
    /// The 95 % confidence interval; `None` if no point was repeated.
    pub interval: Option<(f64, f64)>,
}

impl Effect {
    pub(super) fn of(study: &Study<'_>, verdict: &Verdict) -> Self {
        let sentence = Sentence::of(study, verdict);
        let recommended = if sentence.kind == Kind::Use { verdict.winners() } else { Vec::new() };
        let [throughput, p99] =
            [Metric::Throughput, Metric::P99].map(|one| study.averages(one, &study.blocks));
        let level = |at: usize| Level {
            label: study.factor.label(at),
            is_recommended: recommended.contains(&at),
            flaw: study.flaw(at).map(|flaw| match flaw {
                Flaw::NotApplied => "not applied",
                Flaw::Unusable => "not usable",
                Flaw::NotSustained => "none sustained",
                Flaw::NotFilled => "not filled",
                Flaw::RateMissed => "rate missed",
            }),
            throughput: throughput.as_ref().and_then(|all| all.get(&at).copied()).map(Figure::of),
            p99_us: p99.as_ref().and_then(|all| all.get(&at).copied()).map(Figure::of),
            points: study.points_at(at).map(|one| one.point.name()).collect(),
        };
        Self {
            parameter: study.factor.names.join("+"),
            title: study.factor.title(),
            sentence,
            remarks: sentence::remarks(study, verdict),
            levels: study.levels().filter(|_| !study.blocks.is_empty()).map(level).collect(),
        }
    }
}

impl Figure {
    fn of(estimate: Estimate) -> Self {
        let (log, margin) = (estimate.log, estimate.margin());
        let interval = margin.is_finite().then(|| ((log - margin).exp(), (log + margin).exp()));
        // Undo the rounding error of the logarithm, so that a single point's figure is printed as in the table.
        let value = format!("{:.11e}", log.exp()).parse().unwrap_or(log.exp());
        Self { value, interval }
    }
}
