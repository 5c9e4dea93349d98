//! Separates differences between a sweep's points from the noise between repeats. Like `compare`, it works on
//! logarithms.
//!
//! Three repeats give a poor estimate of one point's variance, so the variance is pooled over all points.

use statrs::distribution::{ContinuousCDF, FisherSnedecor, StudentsT};

use crate::compare::difference::{LEVEL, SMALLEST};

/// The logarithms of one point's repeats.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    pub count: f64,
    pub mean: f64,
    /// The sum of squared deviations from the mean.
    squares: f64,
}

impl Sample {
    /// Returns `None` if `values` is empty or has a value that is not above 0.
    pub fn of(values: &[f64]) -> Option<Self> {
        let count = values.len() as f64;
        let mean = values.iter().map(|value| value.ln()).sum::<f64>() / count;
        let squares = values.iter().map(|value| (value.ln() - mean).powi(2)).sum();
        mean.is_finite().then_some(Self { count, mean, squares })
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Noise {
    variance: f64,
    degrees_of_freedom: f64,
}

impl Noise {
    /// Pools the variance of `samples`; `None` if no point was repeated.
    pub fn pooled(samples: impl Iterator<Item = Sample>) -> Option<Self> {
        let (squares, degrees_of_freedom) =
            samples.fold((0.0, 0.0), |sums, one| (sums.0 + one.squares, sums.1 + one.count - 1.0));
        (degrees_of_freedom > 0.0)
            .then(|| Self { variance: (squares / degrees_of_freedom).max(1e-12), degrees_of_freedom })
    }

    /// The relative standard deviation of one repeat.
    pub fn deviation(self) -> f64 {
        self.variance.sqrt().exp_m1()
    }

    /// The variance of a point's mean. A point that varies more than the others uses its own variance, not
    /// the pooled one.
    fn of_mean(self, sample: Sample) -> f64 {
        self.variance.max(sample.squares / (sample.count - 1.0).max(1.0)) / sample.count
    }

    /// Whether `other` may be the best of `candidates` points, although `best` measured better. This is subset selection
    /// with Bonferroni's bound: the truly best point is kept with a probability of at least 1 - [`LEVEL`].
    pub fn may_be_best(self, best: Sample, other: Sample, candidates: usize) -> bool {
        let Ok(t) = StudentsT::new(0.0, 1.0, self.degrees_of_freedom) else { return true };
        let gap = (best.mean - other.mean).abs();
        let p = t.cdf(-gap / (self.of_mean(best) + self.of_mean(other)).sqrt());
        gap < SMALLEST || p * (candidates - 1) as f64 > LEVEL
    }

    /// Whether a parameter has an effect in any of its `blocks`, whose points differ only in it. This is an F-test, and
    /// [`LEVEL`] holds for all of the sweep's `parameters` together.
    pub fn has_effect(self, blocks: &[Vec<Sample>], parameters: usize) -> bool {
        let squares = |block: &Vec<Sample>| {
            let weighted = || block.iter().map(|one| (one.mean, 1.0 / self.of_mean(*one)));
            let mean = weighted().map(|(x, w)| x * w).sum::<f64>() / weighted().map(|(_, w)| w).sum::<f64>();
            weighted().map(|(x, w)| w * (x - mean).powi(2)).sum::<f64>()
        };
        let differences = blocks.iter().map(|block| block.len() - 1).sum::<usize>() as f64;
        let statistic = blocks.iter().map(squares).sum::<f64>() / differences;
        FisherSnedecor::new(differences, self.degrees_of_freedom)
            .is_ok_and(|f| f.sf(statistic) * (parameters as f64) < LEVEL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::SplitMix;

    /// Eight points with three repeats. The first is `factor` times the others, and twice as noisy.
    fn sweep(random: &mut SplitMix, factor: f64) -> (Vec<Sample>, Noise) {
        let mut normal =
            || (0..12).map(|_| random.below(1 << 20) as f64 / f64::from(1 << 20)).sum::<f64>() - 6.0;
        let mut point =
            |(mean, noise): (f64, f64)| Sample::of(&[(); 3].map(|()| mean * (noise * normal()).exp()));
        let samples: Vec<_> =
            (0..8).filter_map(|i| point(if i == 0 { (factor, 0.1) } else { (1.0, 0.05) })).collect();
        let noise = Noise::pooled(samples.iter().copied()).unwrap();
        (samples, noise)
    }

    /// Counts, of 1,000 sweeps, those that keep the first point, those that keep the second, and those that
    /// find an effect.
    fn outcomes(factor: f64) -> [usize; 3] {
        let (mut random, mut counts) = (SplitMix(7), [0; 3]);
        for _ in 0..1000 {
            let (samples, noise) = sweep(&mut random, factor);
            let best = *samples.iter().max_by(|a, b| a.mean.total_cmp(&b.mean)).unwrap();
            counts[0] += usize::from(noise.may_be_best(best, samples[0], 8));
            counts[1] += usize::from(noise.may_be_best(best, samples[1], 8));
            counts[2] += usize::from(noise.has_effect(&[samples], 1));
        }
        counts
    }

    #[test]
    fn equal_points_give_a_false_positive_in_at_most_one_of_twenty_sweeps() {
        let [first, second, effects] = outcomes(1.0);
        // Three standard deviations of a count of 50 are 21.
        assert!(first >= 929 && second >= 929 && effects <= 71, "{first} {second} {effects}");
    }

    #[test]
    fn a_clearly_better_point_is_found() {
        let [first, second, effects] = outcomes(1.6);
        assert!(first == 1000 && second < 50 && effects > 950, "{first} {second} {effects}");
    }
}
