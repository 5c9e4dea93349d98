//! Chooses the configuration lines to paste. They set only the parameters that mattered, and to a combination
//! of values that was measured and held its rate.

use std::collections::{BTreeMap, BTreeSet};

use super::effect::Effect;
use super::parameter::{self, Block};
use super::sentence::{Kind, Sentence};
use super::study::{Candidate, Study, Table};
use super::verdict::{Gain, Slice, Verdict, contenders};
use super::{interaction, segments, words};
use crate::stored::Point;

/// Everything that is known about one factor. A table's findings are in the order of its factors.
pub struct Finding<'t> {
    pub study: Study<'t>,
    pub verdict: Verdict,
    pub effect: Effect,
}

impl Finding<'_> {
    /// The points of the values that are still in contention.
    pub fn open_points(&self) -> Vec<String> {
        let levels = match self.effect.sentence.kind {
            Kind::Inconclusive => contenders(&self.study),
            Kind::Use => Some(self.verdict.winners()).filter(|winners| winners.len() > 1).unwrap_or_default(),
            _ => Vec::new(),
        };
        levels
            .into_iter()
            .flat_map(|level| self.study.points_at(level))
            .filter_map(|one| one.point.sweep_point.clone())
            .collect()
    }

    /// For a sweep beside other work, which may favor any value.
    pub fn leave_undecided(&mut self) {
        if self.study.factor.is_setting() && self.effect.sentence.kind != Kind::Untested {
            let headline = format!("{} is undecided", words::capitalized(&self.study.factor.subject()));
            self.effect.sentence = Sentence {
                kind: Kind::Inconclusive,
                headline,
                reason: "other programs have used the cores.".into(),
            };
            self.effect.levels.iter_mut().for_each(|level| level.is_recommended = false);
        }
    }

    /// The setting whose value decides the value of this one.
    fn deciding_setting(&self) -> Option<usize> {
        let Verdict::Depends { on, .. } = self.verdict else { return None };
        (self.effect.sentence.kind == Kind::Depends && self.study.table.factors[on].is_setting())
            .then_some(on)
    }

    /// Whether a point has a value that this finding recommends, if it recommends any.
    fn allows(&self, candidate: &Candidate<'_>) -> bool {
        let level = self.study.factor.level_of(candidate.point);
        match (&self.verdict, self.effect.sentence.kind) {
            (Verdict::Depends { on, choices }, Kind::Depends) => {
                let place = self.study.table.factors[*on].level_of(candidate.point);
                choices.iter().all(|(slice, choice)| slice.level != place || *choice == level)
            }
            (verdict, Kind::Use) => verdict.winners().contains(&level),
            _ => true,
        }
    }
}

/// The best point among those that all findings allow, and that held their rate.
pub fn chosen<'t>(table: &'t Table<'t>, findings: &[Finding<'_>]) -> Option<&'t Candidate<'t>> {
    let is_allowed = |one: &&Candidate<'_>| {
        one.has_figures()
            && !one.point.has_missed_rate()
            && table.factors.iter().all(|factor| factor.obstacle(one.point).is_none())
            && findings.iter().all(|found| found.allows(one))
    };
    // An average is more reliable than one point's figure, so the levels that are best on average come first.
    let favorites = |one: &Candidate<'_>| {
        let is_favorite = |found: &&Finding<'_>| {
            // Partitions can be added later, and never removed.
            let (winners, is_count) = (found.verdict.winners(), found.study.factor.names == ["partitions"]);
            let favorite = if is_count { winners.iter().min() } else { winners.first() };
            favorite == Some(&found.study.factor.level_of(one.point))
        };
        findings.iter().filter(is_favorite).count()
    };
    let allowed = table.candidates.iter().filter(is_allowed);
    allowed.max_by(|a, b| favorites(a).cmp(&favorites(b)).then(table.score(a).total_cmp(&table.score(b))))
}

/// The indices of the factors that are pasted.
fn mattered(findings: &[Finding<'_>]) -> BTreeSet<usize> {
    let mut mattered = BTreeSet::new();
    for (index, found) in findings.iter().enumerate() {
        mattered.extend((found.effect.sentence.kind == Kind::Use).then_some(index));
        mattered.extend(found.deciding_setting().into_iter().flat_map(|other| [index, other]));
    }
    mattered
}

/// Withdraws each recommendation that showed no gain beside the others. Of two that cure the same problem, the one with
/// the larger gain stays.
pub fn withdraw_redundant(chosen: &Candidate<'_>, findings: &mut [Finding<'_>]) {
    let is_deciding = |index: usize| findings.iter().any(|found| found.deciding_setting() == Some(index));
    let gain = |(index, found): (usize, &Finding<'_>)| match found.verdict {
        Verdict::Better { gain, .. } if found.effect.sentence.kind == Kind::Use && !is_deciding(index) => {
            Some((index, gain))
        }
        _ => None,
    };
    let mut gains: Vec<(usize, Gain)> = findings.iter().enumerate().filter_map(gain).collect();
    gains.sort_by(|a, b| a.1.log.total_cmp(&b.1.log));
    for (index, gain) in gains {
        let others = mattered(findings).into_iter().filter(|other| *other != index);
        let others = others.map(|other| findings[other].study.factor);
        let others = Vec::from_iter(others.map(|other| (other, other.level_of(chosen.point))));
        let Finding { study, effect, .. } = &mut findings[index];
        let is_beside = |point: &Point| others.iter().all(|(other, level)| other.level_of(point) == *level);
        if interaction::shows_no_gain(study, gain, |block| is_beside(block[0].point)) {
            let all = contenders(study);
            let is_certain = interaction::excludes_gain(study, &all, &all, |block| is_beside(block[0].point));
            let others = Vec::from_iter(others.iter().map(|(other, level)| other.phrase(&[*level])));
            effect.sentence = Sentence::redundant(study, gain, &others.join(" and "), is_certain);
            effect.levels.iter_mut().for_each(|level| level.is_recommended = false);
        }
    }
}

/// The chosen point's values of the parameters that mattered.
pub fn advice(chosen: &Candidate<'_>, findings: &[Finding<'_>]) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    for Finding { study, effect, .. } in mattered(findings).into_iter().map(|index| &findings[index]) {
        let level = study.factor.level_of(chosen.point);
        let is_tested =
            !matches!(effect.sentence.kind, Kind::Untested | Kind::Avoid) && !segments::lacks_default(study);
        if study.flaw(level).is_none() && is_tested {
            settings.extend(study.factor.assignments(level));
        }
    }
    settings
}

/// The lines of the advice, followed by those that depend on the workload. If the current settings are kept, the advice for those is
/// withdrawn.
pub fn blocks(
    advice: &BTreeMap<String, String>,
    keeps_current: bool,
    findings: &mut [Finding<'_>],
) -> Vec<Block> {
    let is_withdrawn = |name: &str| keeps_current && parameter::has_current_value(name);
    for Finding { study, verdict, effect } in findings.iter_mut() {
        if effect.sentence.kind == Kind::Use && study.factor.names.iter().any(|name| is_withdrawn(name)) {
            let (subject, best) = (study.factor.subject(), study.factor.phrase(&verdict.winners()));
            effect.sentence.kind = Kind::Matters;
            effect.sentence.headline =
                format!("{} is best at {best}, among these", words::capitalized(&subject));
            effect.levels.iter_mut().for_each(|level| level.is_recommended = false);
        }
    }
    let left = advice.clone().into_iter().filter(|(name, _)| !is_withdrawn(name)).collect();
    parameter::blocks(&left).into_iter().chain(findings.iter().flat_map(by_workload)).collect()
}

/// For a setting that depends on the workload, its main line for each workload.
fn by_workload(found: &Finding<'_>) -> Vec<Block> {
    let Verdict::Depends { on, choices } = &found.verdict else { return Vec::new() };
    let workload = &found.study.table.factors[*on];
    if found.effect.sentence.kind != Kind::Depends
        || workload.is_setting()
        || segments::lacks_default(&found.study)
    {
        return Vec::new();
    }
    let block = |same: Vec<&(Slice, usize)>| {
        let block =
            parameter::blocks(&found.study.factor.assignments(same[0].1).collect()).into_iter().next()?;
        let place = workload.phrase(&Vec::from_iter(same.iter().map(|(slice, _)| slice.level)));
        Some(Block { title: format!("{}, with {place}", block.title), ..block })
    };
    super::grouped(choices.iter(), |choice| choice.1).into_iter().filter_map(block).collect()
}
