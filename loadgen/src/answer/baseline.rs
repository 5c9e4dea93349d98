//! Holds the lines to paste against the current settings, with the measurements of a sweep's confirmation.

use super::choice::Finding;
use super::noise::Noise;
use super::study::{Candidate, Metric, Table};
use super::{parameter, sentence, words};
use crate::compare::difference::LEVEL;
use crate::stored::Point;

/// The one parameter of a confirmation, and its values.
pub const SIDE: &str = "settings";
pub const CURRENT: &str = "current";
pub const ADVISED: &str = "advised";

/// Pasted lines must not fill a disk that was sized for the current settings.
const RECORD_GROWTH_MAX: f64 = 1.1;

pub struct Baseline {
    /// Whether the current settings are not known to be worse, so that the lines are withheld.
    pub is_kept: bool,
    pub sentence: String,
}

impl Baseline {
    /// `lines` names the advised settings. `confirmations` are those of the whole sweep.
    pub(super) fn of(table: &Table<'_>, chosen: &Point, lines: &str, confirmations: &[Point]) -> Self {
        let latest = table.candidates.iter().map(|one| one.point.measured.1).fold(0.0, f64::max);
        let name = chosen.sweep_point.as_ref().map(|id| format!("point {id}"));
        let own = Vec::from_iter(
            confirmations.iter().filter(|one| Some(&one.table) == name.as_ref() && one.measured.0 >= latest),
        );
        let side =
            |value: &str| own.iter().find(|one| one.varied.get(SIDE).is_some_and(|side| side == value));
        let (Some(current), Some(advised)) = (side(CURRENT), side(ADVISED)) else {
            let sentence = "Not confirmed against the current settings: run the sweep's command again before you paste these lines.";
            return Self { is_kept: !own.is_empty(), sentence: sentence.into() };
        };
        let keep = |reason: String| Self {
            is_kept: true,
            sentence: format!("Keep your current settings: {reason}."),
        };
        let paste = |reason: String| Self { is_kept: false, sentence: format!("Confirmed: {reason}.") };
        let holds = |point: &Point| !point.has_missed_rate() && point.failed_searches() == 0;
        if !holds(advised) {
            return keep(format!("measured again, {lines} did not always hold the rate"));
        }
        let record_bytes = |point: &Point| {
            Some(point.mean("/batching/bytes_per_batch")? / point.mean("/batching/records_per_batch")?)
        };
        if let Some(growth) = record_bytes(advised).zip(record_bytes(current)).map(|(new, old)| new / old)
            && growth > RECORD_GROWTH_MAX
        {
            let more = (growth - 1.0) * 100.0;
            return keep(format!(
                "{lines} makes smaller batches, in which the records take {more:.0} % more disk space and network"
            ));
        }
        if current.repeats.len() > 1
            && current.repeats_below_rate() + current.failed_searches() == current.repeats.len()
        {
            return paste(format!("{lines} held the rate, and the current settings never did"));
        }
        let metric = table.ranked_by();
        let [current, advised] =
            [current, advised].map(|point| Candidate::of(point, table.objective)?.sample(metric).cloned());
        let Some((current, advised)) = current.zip(advised) else {
            return keep(format!("they could not be compared with {lines}"));
        };
        let averages = Noise::pooled([&current, &advised].into_iter())
            .averages(&[vec![&current], vec![&advised]], false);
        let difference = averages[1].minus(averages[0]);
        let gain = if metric == Metric::P99 { difference.negated() } else { difference };
        let change = |log: f64| sentence::change_of(table.objective, log);
        match gain.is_gain(LEVEL) {
            true => paste(format!("{lines} gave {} than the current settings", change(gain.log))),
            false if gain.negated().is_gain(LEVEL) => {
                keep(format!("they gave {} than {lines}", change(-gain.log)))
            }
            false if gain.margin().is_infinite() => {
                keep(format!("one repeat cannot show that {lines} is better. Use --repeats 3 or more"))
            }
            false if gain.log < 0.0 => {
                keep(format!("{lines} measured worse than they did, though within the noise"))
            }
            false => keep(format!(
                "{lines} gained nothing over them beyond the noise of ±{}",
                words::rise(gain.margin())
            )),
        }
    }
}

/// The answer for settings of which none is advised. The verdict on thread counts that share cores says that itself.
pub(super) fn unchanged(findings: &[Finding<'_>]) -> Option<String> {
    let is_kept = |found: &&Finding<'_>| {
        found.study.factor.names.iter().all(|name| parameter::has_current_value(name))
            && found.effect.sentence.kind != sentence::Kind::Depends
            && !found.study.factor.shares_cores
    };
    let titles = Vec::from_iter(findings.iter().filter(is_kept).map(|found| found.study.factor.title()));
    (!titles.is_empty())
        .then(|| format!("Keep your current {}: no other value is shown to be better.", titles.join(" and ")))
}
