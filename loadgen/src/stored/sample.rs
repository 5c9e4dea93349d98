//! A point's figures, and the noise between its repeats.
//!
//! Every figure is that of all repeats together, as `run` prints it: a rate is the mean over the measured time,
//! and a percentile is that of the merged histograms. Answers, tables, charts and `compare` all take their
//! figures from here. Performance varies multiplicatively, so the statistics work on logarithms.

use hdrhistogram::Histogram;
use serde_json::Value;

use super::Point;

/// A figure and the noise of the repeats that it comes from.
#[derive(Debug, Clone)]
pub struct Sample {
    /// The logarithm of the figure.
    pub log: f64,
    /// How far the logarithm of each repeat is from their mean.
    pub deviations: Vec<f64>,
}

impl Sample {
    /// The mean of `values`; `None` if there are none, or if one is not above 0.
    pub fn of(values: &[f64]) -> Option<Self> {
        Self::around(values.iter().sum::<f64>() / values.len() as f64, values)
    }

    fn around(figure: f64, values: &[f64]) -> Option<Self> {
        let mean = values.iter().map(|value| value.ln()).sum::<f64>() / values.len() as f64;
        let deviations = values.iter().map(|value| value.ln() - mean).collect();
        (mean.is_finite() && figure > 0.0).then(|| Self { log: figure.ln(), deviations })
    }

    /// A percentile of the merged `histograms`, in microseconds; `None` if they are empty.
    ///
    /// One slow repeat can decide a merged percentile, which then varies more than a mean of the repeats does.
    /// The jackknife, which leaves out each repeat in turn, measures that. The larger of both estimates counts.
    pub fn of_percentile(histograms: &[Histogram<u64>], percentile: f64) -> Option<Self> {
        let read = |histogram: &Histogram<u64>| histogram.value_at_percentile(percentile).max(1) as f64;
        let merged = super::merge(histograms)?;
        let repeats = || histograms.iter().filter(|one| !one.is_empty());
        let plain = Self::around(read(&merged), &Vec::from_iter(repeats().map(read)))?;
        let leave_out = |one: &Histogram<u64>| {
            let mut others = merged.clone();
            others.subtract(one).ok().map(|()| read(&others))
        };
        let without = repeats().map(leave_out).collect::<Option<Vec<_>>>()?;
        let mut jackknife = Self::around(read(&merged), &without)?;
        jackknife.deviations.iter_mut().for_each(|deviation| *deviation *= 1.0 - plain.count());
        Some(if jackknife.squares() > plain.squares() { jackknife } else { plain })
    }

    pub fn figure(&self) -> f64 {
        self.log.exp()
    }

    /// The number of repeats.
    pub fn count(&self) -> f64 {
        self.deviations.len() as f64
    }

    /// The sum of the squared deviations.
    pub fn squares(&self) -> f64 {
        self.deviations.iter().map(|deviation| deviation * deviation).sum()
    }
}

impl Point {
    /// The mean over the measured time of the number at a JSON pointer; `None` if no repeat has it.
    pub fn mean(&self, pointer: &str) -> Option<f64> {
        let weighted = |repeat: &Value| {
            Some((repeat.pointer(pointer)?.as_f64()?, repeat["window_seconds"].as_f64().unwrap_or(1.0)))
        };
        let repeats = self.repeats.iter().filter_map(weighted);
        let (sum, seconds) = repeats.fold((0.0, 0.0), |all, one| (all.0 + one.0 * one.1, all.1 + one.1));
        (seconds > 0.0).then(|| sum / seconds)
    }

    /// [`Point::mean`], with the noise of the repeats that measured more than 0.
    pub fn sample(&self, pointer: &str) -> Option<Sample> {
        let positive = Vec::from_iter(self.values(pointer).into_iter().filter(|value| *value > 0.0));
        Sample::around(self.mean(pointer)?, &positive)
    }

    /// A percentile of a kind of latency; `None` if the point has no readable histogram of it.
    pub fn percentile(&self, kind: &str, percentile: f64) -> Option<Sample> {
        Sample::of_percentile(&self.histograms(kind).ok()?, percentile)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_rate_is_the_mean_over_the_measured_time() {
        let repeat = |rate: f64, seconds: f64| json!({ "rate": rate, "window_seconds": seconds });
        let point = Point { repeats: vec![repeat(100.0, 3.0), repeat(500.0, 1.0)], ..Point::default() };
        assert_eq!(point.mean("/rate"), Some(200.0));
        assert!((point.sample("/rate").unwrap().figure() - 200.0).abs() < 1e-9);
        assert_eq!(point.mean("/absent"), None);
    }

    #[test]
    fn a_slow_repeat_decides_the_p99_and_counts_as_noise() {
        let histogram = |us: u64| {
            let mut histogram = Histogram::<u64>::new_with_bounds(1, 1 << 30, 3).unwrap();
            histogram.record_n(us, 1000).unwrap();
            histogram
        };
        let sample = Sample::of_percentile(&[100, 100, 1000].map(histogram), 99.0).unwrap();
        assert_eq!(sample.figure().round(), 1000.0);
        assert!(sample.squares() > 2.0 * Sample::of(&[100.0, 100.0, 1000.0]).unwrap().squares());
        assert_eq!(Sample::of_percentile(&[histogram(7)], 99.0).unwrap().deviations, [0.0]);
    }
}
