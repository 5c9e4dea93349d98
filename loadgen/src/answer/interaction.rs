//! Finds the combinations in which a value that is better on average gains nothing.

use super::noise::Estimate;
use super::sentence::INCONCLUSIVE_RATIO;
use super::study::{Block, Study};
use super::verdict::{Gain, contenders};
use crate::compare::difference::LEVEL;

/// A smaller ratio that is also within the noise is no gain.
const GAIN_RATIO_MIN: f64 = 1.1;

/// A gain that exists only at some levels of another factor.
pub struct Confined {
    pub factor: usize,
    pub with: Vec<usize>,
}

/// Whether the gain's winner showed no advantage in the selected blocks. Noise alone can hide an advantage, so one that
/// exists on average must also be significantly larger in the other blocks.
pub fn shows_no_gain(study: &Study<'_>, gain: Gain, is_selected: impl Fn(&Block<'_>) -> bool) -> bool {
    let (selected, others): (Vec<_>, Vec<_>) = study.blocks.iter().cloned().partition(|one| is_selected(one));
    let scores = |blocks| study.scores(study.table.ranked_by(), blocks);
    let (Some(here), Some(elsewhere)) = (scores(&selected), scores(&others)) else { return false };
    let over = |level: usize| here[&gain.winner].minus(here[&level]);
    let is_small = |lead: Estimate| lead.log < GAIN_RATIO_MIN.ln() && !lead.is_gain(LEVEL);
    let is_absent = contenders(study).into_iter().map(over).all(is_small);
    let loses = over(gain.loser).negated().is_gain(LEVEL);
    let contrast = elsewhere[&gain.winner].minus(elsewhere[&gain.loser]).minus(over(gain.loser));
    (is_absent || loses) && (gain.slice.is_some() || contrast.is_gain(LEVEL))
}

/// Whether the 95 % intervals in the selected blocks exclude a relevant advantage of `winners` over `losers`.
pub fn excludes_gain(
    study: &Study<'_>,
    winners: &[usize],
    losers: &[usize],
    is_selected: impl Fn(&Block<'_>) -> bool,
) -> bool {
    let selected = Vec::from_iter(study.blocks.iter().filter(|one| is_selected(one)).cloned());
    let Some(scores) = study.scores(study.table.ranked_by(), &selected) else { return false };
    let pairs = winners.iter().flat_map(|a| losers.iter().map(move |b| (a, b))).filter(|(a, b)| a != b);
    pairs
        .map(|(a, b)| scores[a].minus(scores[b]))
        .all(|lead| lead.log + lead.margin() <= INCONCLUSIVE_RATIO.ln())
}

impl Confined {
    /// Where an average gain comes from, if that is not everywhere. The factor that concentrates it most counts.
    pub fn of(study: &Study<'_>, gain: Gain) -> Option<Self> {
        let by = |factor: usize| {
            let place = |block: &Block<'_>| study.table.factors[factor].level_of(block[0].point);
            let measured = std::collections::BTreeSet::from_iter(study.blocks.iter().map(place));
            let has_no_gain = |level: &usize| {
                let is_here = |one: &Block<'_>| place(one) == *level;
                shows_no_gain(study, gain, is_here)
                    && excludes_gain(study, &[gain.winner], &[gain.loser], is_here)
            };
            let (without, with): (Vec<usize>, Vec<usize>) = measured.into_iter().partition(has_no_gain);
            let blocks =
                Vec::from_iter(study.blocks.iter().filter(|one| with.contains(&place(one))).cloned());
            let scores = study.scores(study.table.ranked_by(), &blocks).filter(|_| !without.is_empty())?;
            let log = scores[&gain.winner].log - scores[&gain.loser].log;
            Some((Self { factor, with }, log))
        };
        let all = (0..study.table.factors.len()).filter(|_| gain.slice.is_none()).filter_map(by);
        all.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(confined, _)| confined)
    }
}
