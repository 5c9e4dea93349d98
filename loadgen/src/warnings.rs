//! Deduplicates the warnings of many measurements. Warnings that differ only in their numbers are merged into
//! one, which shows the range of each number.

use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct MergedWarnings {
    sentences: Vec<Sentence>,
    points: BTreeSet<String>,
}

#[derive(Debug)]
struct Sentence {
    /// The text before, between and after the numbers.
    words: Vec<String>,
    numbers: Vec<Range>,
    points: BTreeSet<String>,
}

#[derive(Debug)]
struct Range {
    low: String,
    high: String,
}

fn value(number: &str) -> f64 {
    number.parse().unwrap_or(0.0)
}

/// Splits `text` into the parts around its numbers, and the numbers. The first list is longer by one.
fn split(text: &str) -> (Vec<String>, Vec<String>) {
    let (mut words, mut numbers) = (vec![String::new()], Vec::new());
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| c.is_ascii_digit()) {
        let is_part = |(i, c): (usize, char)| {
            let follows = rest[at + i + c.len_utf8()..].starts_with(|next: char| next.is_ascii_digit());
            c.is_ascii_digit() || c == '.' && follows
        };
        let length = rest[at..].char_indices().find(|one| !is_part(*one)).map_or(rest.len() - at, |(i, _)| i);
        words.last_mut().unwrap_or(&mut String::new()).push_str(&rest[..at]);
        numbers.push(rest[at..at + length].to_string());
        words.push(String::new());
        rest = &rest[at + length..];
    }
    words.last_mut().unwrap_or(&mut String::new()).push_str(rest);
    (words, numbers)
}

impl MergedWarnings {
    /// Registers a measured point, even one without warnings. This shows whether a warning applies to all points.
    pub fn add_point(&mut self, point: &str) {
        self.points.insert(point.to_string());
    }

    pub fn add(&mut self, point: &str, text: &str) {
        self.add_point(point);
        let (words, numbers) = split(text);
        let there = self.sentences.iter().position(|s| s.words == words);
        let index = there.unwrap_or_else(|| {
            let numbers = numbers.iter().map(|n| Range { low: n.clone(), high: n.clone() }).collect();
            self.sentences.push(Sentence { words, numbers, points: BTreeSet::new() });
            self.sentences.len() - 1
        });
        let sentence = &mut self.sentences[index];
        sentence.points.insert(point.to_string());
        for (range, number) in sentence.numbers.iter_mut().zip(numbers) {
            if value(&number) < value(&range.low) {
                range.low = number;
            } else if value(&number) > value(&range.high) {
                range.high = number;
            }
        }
    }

    /// The merged warnings in order of first occurrence, each with the points that it applies to.
    pub fn sentences(&self) -> Vec<String> {
        self.sentences.iter().map(|s| s.text() + &self.place(s)).collect()
    }

    fn place(&self, sentence: &Sentence) -> String {
        match (sentence.points.len(), self.points.len()) {
            (_, 1) => String::new(),
            (1, _) => format!(" ({})", sentence.points.first().map_or("", String::as_str)),
            (some, all) if some < all => format!(" ({some} of {all} points)"),
            _ => " (every point)".to_string(),
        }
    }
}

impl Sentence {
    fn text(&self) -> String {
        let mut out = self.words[0].clone();
        for (range, words) in self.numbers.iter().zip(&self.words[1..]) {
            out += &range.low;
            if range.low != range.high {
                out += &format!(" to {}", range.high);
            }
            out += words;
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_that_differ_only_in_numbers_are_merged_with_ranges() {
        let mut folded = MergedWarnings::default();
        folded.add("a", "1 % of sends began 9535 us late");
        folded.add("b", "1 % of sends began 870 us late");
        folded.add("b", "1 % of sends began 12000.5 us late");
        folded.add("c", "p99.9 is missing.");
        folded.add_point("d");
        let expected = ["1 % of sends began 870 to 12000.5 us late (2 of 4 points)", "p99.9 is missing. (c)"];
        assert_eq!(folded.sentences(), expected);
        let mut single = MergedWarnings::default();
        single.add("run", "3");
        assert_eq!(single.sentences(), ["3"]);
    }
}
