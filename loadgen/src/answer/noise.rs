//! Separates the differences between a parameter's values from the noise between repeats.
//!
//! Three repeats give a poor estimate of one point's variance, so the variance is pooled over all points.

use statrs::distribution::{ContinuousCDF, StudentsT};

use crate::compare::difference::{LEVEL, SMALLEST};
use crate::stored::Sample;

/// The variance of the logarithm of one repeat. It is infinite if no point was repeated.
#[derive(Debug, Clone, Copy)]
pub struct Noise {
    variance: f64,
    degrees_of_freedom: f64,
}

/// An estimated logarithm, and the variance of the estimate.
#[derive(Debug, Clone, Copy)]
pub struct Estimate {
    pub log: f64,
    variance: f64,
    degrees_of_freedom: f64,
}

impl Noise {
    pub fn pooled<'s>(samples: impl Iterator<Item = &'s Sample>) -> Self {
        let (squares, degrees_of_freedom) =
            samples.fold((0.0, 0.0), |sums, one| (sums.0 + one.squares(), sums.1 + one.count() - 1.0));
        match degrees_of_freedom > 0.0 {
            true => Self { variance: (squares / degrees_of_freedom).max(1e-12), degrees_of_freedom },
            false => Self { variance: f64::INFINITY, degrees_of_freedom },
        }
    }

    /// The relative standard deviation of one repeat; `None` if no point was repeated.
    pub fn deviation(self) -> Option<f64> {
        self.variance.is_finite().then(|| self.variance.sqrt().exp_m1())
    }

    /// The mean logarithm of each group of samples.
    ///
    /// A sweep measures the points with the same broker settings one after the other. If `is_consecutive` says that
    /// the groups are such runs of points, a slow minute affects a whole group, and does not average out.
    pub fn averages(self, groups: &[Vec<&Sample>], is_consecutive: bool) -> Vec<Estimate> {
        let mut averages = Vec::from_iter(groups.iter().map(|group| self.average(group)));
        let independent = averages.iter().map(|one| one.variance).sum::<f64>() / averages.len() as f64;
        let (variance, freedom) = variance_by_repeat(groups);
        if is_consecutive && variance > independent {
            let shared = variance - independent;
            for one in &mut averages {
                // The Welch-Satterthwaite degrees of freedom of a sum of two variances.
                let parts = one.variance.powi(2) / one.degrees_of_freedom + shared.powi(2) / freedom;
                one.variance += shared;
                one.degrees_of_freedom = (one.variance.powi(2) / parts).min(one.degrees_of_freedom);
            }
        }
        averages
    }

    /// A point that varies more than the others uses its own variance, not the pooled one.
    fn average(self, samples: &[&Sample]) -> Estimate {
        let own = |one: &Sample| one.squares() / (one.count() - 1.0).max(1.0);
        let variances = samples.iter().map(|one| self.variance.max(own(one)) / one.count());
        let count = samples.len() as f64;
        Estimate {
            log: samples.iter().map(|one| one.log).sum::<f64>() / count,
            variance: variances.sum::<f64>() / (count * count),
            degrees_of_freedom: self.degrees_of_freedom,
        }
    }
}

/// The variance of a group's average, from how that average changes between repeats, and its degrees of freedom.
fn variance_by_repeat(groups: &[Vec<&Sample>]) -> (f64, f64) {
    let repeats = groups.iter().flatten().map(|one| one.deviations.len()).min().unwrap_or(0);
    let squares = |group: &Vec<&Sample>| {
        let mean = |at: usize| group.iter().map(|one| one.deviations[at]).sum::<f64>() / group.len() as f64;
        (0..repeats).map(|at| mean(at).powi(2)).sum::<f64>()
    };
    match (groups.len() * repeats.saturating_sub(1)) as f64 {
        0.0 => (0.0, 0.0),
        freedom => (groups.iter().map(squares).sum::<f64>() / freedom / repeats as f64, freedom),
    }
}

impl Estimate {
    pub fn negated(self) -> Self {
        Self { log: -self.log, ..self }
    }

    /// The logarithm of the ratio of both.
    pub fn minus(self, other: Self) -> Self {
        Self {
            log: self.log - other.log,
            variance: self.variance + other.variance,
            degrees_of_freedom: self.degrees_of_freedom.min(other.degrees_of_freedom),
        }
    }

    /// Half the width of the 95 % confidence interval; infinite if the noise is unknown.
    pub fn margin(self) -> f64 {
        self.distribution().map_or(f64::INFINITY, |t| t.inverse_cdf(1.0 - LEVEL / 2.0) * self.variance.sqrt())
    }

    /// Whether a difference is positive and not negligible, in a two-sided test with the false positive rate `risk`.
    pub fn is_gain(self, risk: f64) -> bool {
        let is_rare = |t: StudentsT| 2.0 * t.sf(self.log / self.variance.sqrt()) < risk;
        self.log >= SMALLEST && self.distribution().is_some_and(is_rare)
    }

    fn distribution(self) -> Option<StudentsT> {
        StudentsT::new(0.0, 1.0, self.degrees_of_freedom).ok()
    }
}
