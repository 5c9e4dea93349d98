//! `compare --metric`: whether B is worse than A by more than a tolerance.
//!
//! A point passes or fails only if the whole 95 % interval of its ratio is on one side of the tolerance.

use clap::ValueEnum;

use super::difference::test_all;
use super::{failed_points, metrics, pairs};
use crate::gate::{Judgement, Verdict};
use crate::stored::{Figure, Point};

/// A percentage, as a fraction.
pub fn tolerance(text: &str) -> Result<f64, String> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    percent
        .filter(|percent| (0.0..=1000.0).contains(percent))
        .map(|percent| percent / 100.0)
        .ok_or("expected a percentage, such as 5%".into())
}

pub fn judge(a: &[Point], b: &[Point], figure: Figure, tolerance: f64) -> Result<Judgement, String> {
    let (pairs, failed) = (pairs(a, b)?, failed_points(b));
    if pairs.iter().all(|(one, other)| figure.of(one).is_none() && figure.of(other).is_none()) {
        let name = figure.to_possible_value().map(|value| value.get_name().to_string()).unwrap_or_default();
        return Err(format!(
            "--metric {name}: the results do not have this figure; name another, or measure with --consumers or --server-pid"
        ));
    }
    let mut checks = Vec::from_iter(
        failed.iter().map(|(name, _)| (Verdict::Fail, format!("{name}: a measurement of B failed"))),
    );
    let is_unpaired = |one: &&Point| pairs.iter().all(|(paired, _)| !std::ptr::eq(*paired, *one));
    let missing = a
        .iter()
        .filter(is_unpaired)
        .map(Point::name)
        .filter(|name| failed.iter().all(|(other, _)| other != name));
    checks.extend(missing.map(|name| (Verdict::Undecided, format!("{name}: B has no result"))));
    for (one, other) in pairs {
        let (verdict, reason) = of_point(one, other, figure, tolerance)?;
        checks.push((verdict, format!("{}: {reason}", other.name())));
    }
    Ok(Judgement { otherwise: Verdict::Pass, checks })
}

fn of_point(a: &Point, b: &Point, figure: Figure, tolerance: f64) -> Result<(Verdict, String), String> {
    let is_overloaded =
        |point: &Point| point.repeats_below_rate() + point.failed_searches() == point.repeats.len();
    let is_cut_short =
        |point: &Point| point.is_partial || point.repeats.iter().any(|repeat| repeat["interrupted"] == true);
    let Some(difference) = test_all(&metrics(a, b, &[figure])?).pop() else {
        return Ok((
            if b.has_failures() { Verdict::Fail } else { Verdict::Undecided },
            format!("a side has no {}", figure.name()),
        ));
    };
    // The ratios at which B is at its best and at its worst, turned so that higher is worse.
    let (best, worst, limit) = match figure.is_higher_better() {
        true => (-difference.high, -difference.low, tolerance - 1.0),
        false => (difference.low, difference.high, 1.0 + tolerance),
    };
    let allowed =
        format!("{:.2}x in {}, and {:.2}x is allowed", difference.ratio, figure.name(), limit.abs());
    Ok(match () {
        () if b.has_failures() => (Verdict::Fail, "a run of B failed".into()),
        () if a.has_failures() => (Verdict::Undecided, "a run of A failed".into()),
        () if is_cut_short(a) || is_cut_short(b) => (Verdict::Undecided, "a run was cut short".into()),
        () if is_overloaded(b) && !a.has_missed_rate() && a.failed_searches() == 0 => {
            (Verdict::Fail, "A held the rate, and B did not".into())
        }
        () if a.has_missed_rate() || b.has_missed_rate() => {
            (Verdict::Undecided, "the rate was not always held; lower it".into())
        }
        () if worst <= limit => (Verdict::Pass, allowed),
        () if best > limit => (Verdict::Fail, allowed),
        () => {
            (Verdict::Undecided, format!("{allowed}, which is within the noise; measure with more --repeats"))
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn run(figures: &[f64]) -> [Point; 1] {
        let repeat = |figure: &f64| json!({ "records_per_second": figure, "server_cpu_us_per_record": figure, "window_seconds": 1.0 });
        [Point { repeats: figures.iter().map(repeat).collect(), ..Point::default() }]
    }

    #[test]
    fn only_an_interval_on_one_side_of_the_tolerance_decides() {
        let a = run(&[99.0, 100.0, 101.0]);
        let verdicts = |b: &[f64]| {
            [Figure::Throughput, Figure::CpuPerRecord]
                .map(|figure| judge(&a, &run(b), figure, 0.1).unwrap().verdict())
        };
        assert_eq!(verdicts(&[96.0, 97.0, 98.0]), [Verdict::Pass; 2]);
        assert_eq!(verdicts(&[79.0, 80.0, 81.0]), [Verdict::Fail, Verdict::Pass]);
        assert_eq!(verdicts(&[119.0, 120.0, 121.0]), [Verdict::Pass, Verdict::Fail]);
        assert_eq!(verdicts(&[60.0, 100.0, 150.0]), [Verdict::Undecided; 2]);
        assert_eq!(verdicts(&[100.0]), [Verdict::Undecided; 2]);
    }

    #[test]
    fn a_failed_run_fails_however_fast_it_was_and_a_missing_figure_is_refused() {
        let (a, mut b) = (run(&[99.0, 101.0]), run(&[200.0, 201.0]));
        b[0].repeats[0]["failures"] = json!(["rejected"]);
        assert_eq!(judge(&a, &b, Figure::Throughput, 0.1).unwrap().verdict(), Verdict::Fail);
        assert!(judge(&a, &b, Figure::EndToEndP99, 0.1).unwrap_err().starts_with("--metric end-to-end-p99:"));
    }

    #[test]
    fn a_tolerance_needs_its_percent_sign() {
        assert_eq!(
            ["5%", "2.5 %", "0.05", "-1%", "NaN%"].map(|text| tolerance(text).ok()),
            [Some(0.05), Some(0.025), None, None, None]
        );
    }
}
