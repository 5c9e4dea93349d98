//! Tests whether two sets of repeats differ. The result is a ratio with its confidence interval, and a
//! verdict that is corrected for multiple comparisons.
//!
//! Performance figures vary multiplicatively, so logarithms are compared, with Welch's t-test, which does not
//! assume equal variances. One comparison tests many metrics of many points; Holm's procedure limits the
//! probability of *any* false positive to the significance level. Each repeat must be a separate run: samples
//! within one run are correlated, and would overstate the confidence.

use statrs::distribution::{ContinuousCDF, StudentsT};

use crate::stored::Sample;

/// The significance level: the probability that a comparison of a broker with itself finds any difference.
pub const LEVEL: f64 = 0.05;
/// Smaller relative differences are ignored, even if they are statistically significant.
pub const SMALLEST: f64 = 0.01;

#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    pub name: String,
    /// The figures of all repeats together.
    pub a: f64,
    pub b: f64,
    /// b / a, and its 95 % confidence interval; infinite with a single repeat.
    pub ratio: f64,
    pub low: f64,
    pub high: f64,
    pub p: f64,
    pub verdict: Verdict,
}

impl Difference {
    pub fn excludes_equality(&self) -> bool {
        self.low > 1.0 || self.high < 1.0
    }

    /// Whether it would be significant as the only metric, but is not among all.
    pub fn is_unconfirmed(&self) -> bool {
        self.verdict == Verdict::WithinNoise
            && self.excludes_equality()
            && (self.ratio - 1.0).abs() >= SMALLEST
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Higher,
    Lower,
    /// Not significant among all metrics, or negligible.
    WithinNoise,
    /// One side has a single repeat, so its variance is unknown.
    TooFewRepeats,
}

/// A metric's values on both sides. `resolution` is their resolution (1 us for latencies), or 0 if they are not rounded.
#[derive(Debug, Clone)]
pub struct Metric {
    pub name: String,
    pub a: Sample,
    pub b: Sample,
    pub resolution: f64,
}

struct Side {
    n: f64,
    mean: f64,
    variance: f64,
}

impl Side {
    /// Computes the statistics of the logarithms. Rounding adds a variance of `resolution` squared over 12, so
    /// that values that happen to be equal are not treated as exact.
    fn of(sample: &Sample, resolution: f64) -> Self {
        let (n, mean) = (sample.count(), sample.log);
        let spread = sample.squares() / (n - 1.0).max(1.0);
        let step = resolution / mean.exp();
        Self { n, mean, variance: spread + step * step / 12.0 + 1e-9 }
    }
}

/// Tests all metrics of one comparison together.
pub fn test_all(metrics: &[Metric]) -> Vec<Difference> {
    let mut out: Vec<Difference> = metrics.iter().map(test).collect();
    // Holm's procedure: the smallest p must pass LEVEL / m, the next LEVEL / (m - 1), and so on until one fails.
    let mut ranked: Vec<usize> =
        (0..out.len()).filter(|i| out[*i].verdict != Verdict::TooFewRepeats).collect();
    ranked.sort_by(|x, y| out[*x].p.total_cmp(&out[*y].p));
    let count = ranked.len();
    for (rank, index) in ranked.into_iter().enumerate() {
        let d = &mut out[index];
        if d.p > LEVEL / (count - rank) as f64 {
            break;
        }
        if (d.ratio - 1.0).abs() >= SMALLEST {
            d.verdict = if d.ratio > 1.0 { Verdict::Higher } else { Verdict::Lower };
        }
    }
    out
}

fn test(m: &Metric) -> Difference {
    let (a, b) = (Side::of(&m.a, m.resolution), Side::of(&m.b, m.resolution));
    let shift = b.mean - a.mean;
    let mut out = Difference {
        name: m.name.clone(),
        a: a.mean.exp(),
        b: b.mean.exp(),
        ratio: shift.exp(),
        low: 0.0,
        high: f64::INFINITY,
        p: 1.0,
        verdict: Verdict::TooFewRepeats,
    };
    if a.n < 2.0 || b.n < 2.0 {
        return out;
    }
    out.verdict = Verdict::WithinNoise;
    let (va, vb) = (a.variance / a.n, b.variance / b.n);
    let error = (va + vb).sqrt();
    // The Welch-Satterthwaite degrees of freedom.
    let freedom = (va + vb).powi(2) / (va.powi(2) / (a.n - 1.0) + vb.powi(2) / (b.n - 1.0));
    if let Ok(t) = StudentsT::new(0.0, 1.0, freedom) {
        out.p = 2.0 * t.cdf(-(shift / error).abs());
        let reach = t.inverse_cdf(1.0 - LEVEL / 2.0) * error;
        (out.low, out.high) = ((shift - reach).exp(), (shift + reach).exp());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::SplitMix;

    /// A standard normal sample, by the Box-Muller transform. A sum of twelve uniforms would have tails that
    /// are too light.
    fn normal(random: &mut SplitMix) -> f64 {
        let mut unit = || (random.next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        let (u, v) = (unit().max(1e-300), unit());
        (-2.0 * u.ln()).sqrt() * (std::f64::consts::TAU * v).cos()
    }

    /// Simulates the repeats of a broker: the metrics share the machine's noise and add their own, and a
    /// noisy neighbour occasionally disturbs a repeat.
    fn repeats(random: &mut SplitMix, n: usize, factor: f64) -> Vec<Vec<f64>> {
        let noise = [0.02, 0.03, 0.06, 0.15, 0.04];
        let mut out = vec![Vec::new(); noise.len()];
        for _ in 0..n {
            let mood = 0.02 * normal(random);
            let disturbed = if random.below(12) == 0 { 0.1 } else { 0.0 };
            for (metric, noise) in noise.iter().enumerate() {
                out[metric].push(1000.0 * factor * (mood + disturbed + noise * normal(random)).exp());
            }
        }
        out
    }

    fn metric(a: &[f64], b: &[f64], resolution: f64) -> Metric {
        Metric { name: String::new(), a: Sample::of(a).unwrap(), b: Sample::of(b).unwrap(), resolution }
    }

    fn compared(random: &mut SplitMix, n: usize, factor: f64) -> Vec<Difference> {
        let metrics: Vec<Metric> = (0..4)
            .flat_map(|_point| {
                let (a, b) = (repeats(random, n, 1.0), repeats(random, n, factor));
                a.into_iter().zip(b).map(|(a, b)| metric(&a, &b, 1.0))
            })
            .collect();
        test_all(&metrics)
    }

    fn is_found(all: &[Difference]) -> bool {
        all.iter().any(|d| matches!(d.verdict, Verdict::Higher | Verdict::Lower))
    }

    #[test]
    fn a_broker_compared_with_itself_differs_in_at_most_one_of_twenty_comparisons() {
        let mut random = SplitMix(20);
        for n in [2, 3, 5, 10] {
            let runs = 1000;
            let alarms = (0..runs).filter(|_| is_found(&compared(&mut random, n, 1.0))).count();
            // The limit is the expected count (one in twenty) plus three standard deviations.
            assert!(alarms <= 50 + 21, "{alarms} false alarms in {runs} comparisons of {n} repeats");
        }
    }

    /// Complements the test above, which a comparison that never finds a difference would pass.
    #[test]
    fn a_difference_that_matters_is_found() {
        let mut random = SplitMix(21);
        let found = (0..200).filter(|_| is_found(&compared(&mut random, 5, 1.3))).count();
        assert!(found >= 190, "{found} of 200");
        // Without Holm's correction, twenty metrics would give a false positive far more often than one time in twenty.
        let naive = (0..200).filter(|_| compared(&mut random, 5, 1.0).iter().any(|d| d.p < LEVEL)).count();
        assert!(naive > 40, "{naive} of 200");
    }

    #[test]
    fn the_confidence_interval_has_its_nominal_coverage() {
        let mut random = SplitMix(22);
        let all: Vec<Difference> = (0..400).flat_map(|_| compared(&mut random, 6, 1.1)).collect();
        let held = all.iter().filter(|d| d.low <= 1.1 && 1.1 <= d.high).count() as f64 / all.len() as f64;
        assert!((0.93..0.985).contains(&held), "{held}");
    }

    #[test]
    fn equal_rounded_values_are_not_treated_as_exact() {
        let rounded = |b: f64| metric(&[31.0; 3], &[b; 3], 1.0);
        assert_eq!(test_all(&[rounded(31.0)])[0].verdict, Verdict::WithinNoise);
        assert_eq!(test_all(&[rounded(62.0)])[0].verdict, Verdict::Higher);
        let single = metric(&[1.0], &[2.0, 2.1], 0.0);
        assert_eq!(test_all(&[single])[0].verdict, Verdict::TooFewRepeats);
    }

    #[test]
    fn tiny_differences_are_ignored_even_if_significant() {
        let exact = |centre: f64| (0..10).map(|i| centre + f64::from(i) * 0.01).collect::<Vec<_>>();
        let close = metric(&exact(1000.0), &exact(1005.0), 0.0);
        assert_eq!(test_all(&[close])[0].verdict, Verdict::WithinNoise);
    }
}
