//! Finds the combinations in which a value that is better on average gains nothing.

use super::noise::Estimate;
use super::study::{Block, Study};
use super::verdict::{Gain, contenders};
use crate::compare::difference::LEVEL;

/// A smaller ratio that is also within the noise is no gain.
const GAIN_RATIO_MIN: f64 = 1.1;

/// A gain that exists only at some levels of another factor.
pub struct Confined {
    pub factor: usize,
    pub with: Vec<usize>,
    pub without: Vec<usize>,
    /// The gain at the levels `with`.
    pub gain: Gain,
}

/// Whether the gain's winner has no advantage in the selected blocks. Noise alone can hide an advantage, so one that
/// exists on average must also be significantly larger in the other blocks.
pub fn gains_nothing(study: &Study<'_>, gain: Gain, is_selected: impl Fn(&Block<'_>) -> bool) -> bool {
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

impl Confined {
    /// Where an average gain comes from, if that is not everywhere. The factor that concentrates it most counts.
    pub fn of(study: &Study<'_>, gain: Gain) -> Option<Self> {
        let by = |factor: usize| {
            let place = |block: &Block<'_>| study.table.factors[factor].level_of(block[0].point);
            let measured = std::collections::BTreeSet::from_iter(study.blocks.iter().map(place));
            let (without, with): (Vec<usize>, Vec<usize>) =
                measured.iter().partition(|level| gains_nothing(study, gain, |one| place(one) == **level));
            let blocks =
                Vec::from_iter(study.blocks.iter().filter(|one| with.contains(&place(one))).cloned());
            let scores = study.scores(study.table.ranked_by(), &blocks).filter(|_| !without.is_empty())?;
            let log = scores[&gain.winner].log - scores[&gain.loser].log;
            Some(Self { factor, with, without, gain: Gain { log, ..gain } })
        };
        let all = (0..study.table.factors.len()).filter(|_| gain.slice.is_none()).filter_map(by);
        all.max_by(|a, b| a.gain.log.total_cmp(&b.gain.log))
    }
}
