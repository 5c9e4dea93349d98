//! The sizes of generated values: one size, or a weighted distribution such as `200B:90+4KiB..64KiB:10`.
//!
//! It has no commas, because those separate the values of a sweep.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::SplitMix;
use crate::units;

pub const VALUE_BYTES_MAX: u64 = 100 << 20;
const PARTS_MAX: usize = 1000;
const SYNTAX: &str =
    "write a size (1KiB), a range (100B..2KiB), or several with weights (200B:90+4KiB..64KiB:10)";

#[derive(Debug, Clone, PartialEq)]
pub struct Sizes {
    /// Ranges of equally likely sizes, each with the sum of the weights up to it.
    parts: Vec<(RangeInclusive<u64>, f64)>,
    text: String,
}

impl Sizes {
    pub fn fixed(bytes: u64) -> Self {
        Self { parts: vec![(bytes..=bytes, 1.0)], text: format!("{bytes}B") }
    }

    pub fn min(&self) -> u64 {
        self.parts.iter().map(|(range, _)| *range.start()).min().unwrap_or(0)
    }

    pub fn max(&self) -> u64 {
        self.parts.iter().map(|(range, _)| *range.end()).max().unwrap_or(0)
    }

    pub fn mean(&self) -> f64 {
        let (mut sum, mut before) = (0.0, 0.0);
        for (range, up_to) in &self.parts {
            sum += (range.start() + range.end()) as f64 / 2.0 * ((up_to - before) / self.total_weight());
            before = *up_to;
        }
        sum
    }

    fn total_weight(&self) -> f64 {
        self.parts.last().map_or(0.0, |(_, up_to)| *up_to)
    }

    /// The size that a random `seed` selects.
    pub fn draw(&self, seed: u64) -> u64 {
        let mut random = SplitMix(seed);
        let at = random.next_u64() as f64 / u64::MAX as f64 * self.total_weight();
        let (range, _) = &self.parts[self.parts.partition_point(|(_, up_to)| *up_to < at)];
        range.start() + random.below(range.end() - range.start() + 1)
    }
}

impl FromStr for Sizes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.split('+').count() > PARTS_MAX {
            return Err(format!("a distribution has at most {PARTS_MAX} parts"));
        }
        let (mut parts, mut total) = (Vec::new(), 0.0);
        for part in text.split('+') {
            let (range, weight) = part.split_once(':').unwrap_or((part, "1"));
            let weight = weight
                .trim()
                .trim_end_matches('%')
                .parse::<f64>()
                .ok()
                .filter(|weight| (1e-9..=1e15).contains(weight));
            total +=
                weight.ok_or_else(|| format!("the weight of `{part}` is not a number above 0; {SYNTAX}"))?;
            parts.push((size_range(range)?, total));
        }
        Ok(Self { parts, text: text.trim().to_string() })
    }
}

fn size_range(text: &str) -> Result<RangeInclusive<u64>, String> {
    let (low, high) = text.split_once("..").unwrap_or((text, text));
    let size = |text| units::bytes(text).map_err(|_invalid| format!("`{text}` is not a size; {SYNTAX}"));
    match (size(low)?, size(high)?) {
        (low, high) if low == 0 || high > VALUE_BYTES_MAX => {
            Err("a record size must be between 1B and 100MiB".into())
        }
        (low, high) if low > high => Err(format!("the range `{text}` must begin with its smaller size")),
        (low, high) => Ok(low..=high),
    }
}

impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_drawn_by_their_weights() {
        let sizes: Sizes = "200B:90 + 1000..3000:10".parse().unwrap();
        assert_eq!((sizes.min(), sizes.max(), sizes.mean().round()), (200, 3000, 380.0));
        let drawn = Vec::from_iter((0..100_000).map(|seed| sizes.draw(seed)));
        assert!(drawn.iter().all(|size| *size == 200 || (1000..=3000).contains(size)));
        assert!(drawn.iter().filter(|size| **size == 200).count().abs_diff(90_000) < 500);
        assert!((drawn.iter().sum::<u64>() as f64 / 1e5 - 380.0).abs() < 8.0);
    }

    #[test]
    fn a_mistake_is_refused_with_the_syntax() {
        for (text, fix) in [
            ("", "4KiB..64KiB"),
            ("1-5", "range"),
            ("5..1", "smaller"),
            ("0", "1B"),
            ("1:0", "weight"),
            ("1:nan", "weight"),
            ("1+", "size"),
        ] {
            assert!(text.parse::<Sizes>().is_err_and(|e| e.contains(fix)), "{text}");
        }
    }

    #[test]
    fn whatever_parses_draws_within_its_bounds() {
        let words = ["1", "90", "0", "..", ":", "+", "KiB", "GB", ".", "e9", " ", "%", "-"];
        let (mut random, mut parsed) = (SplitMix(1), 0);
        for _ in 0..50_000 {
            let text: String =
                (0..=random.below(8)).map(|_| words[random.below(words.len() as u64) as usize]).collect();
            let Ok(sizes) = text.parse::<Sizes>() else { continue };
            let bounds = sizes.min() as f64..=sizes.max() as f64;
            assert!(
                bounds.contains(&(sizes.draw(random.next_u64()) as f64))
                    && bounds.contains(&sizes.mean().round()),
                "{text}"
            );
            parsed += 1;
        }
        assert!(parsed > 500);
    }
}
