//! Writes the Prometheus text format 0.0.4.
//!
//! Invariant: label values are escaped, so no value can inject a sample.

use std::fmt::{Display, Write};
use std::time::Duration;

use thalweg_engine_core::meter::{BUCKET_BOUNDS, HistogramSnapshot};

pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Names and values of labels.
pub(crate) type Labels<'a> = &'a [(&'a str, &'a str)];

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// The response text written so far.
#[derive(Default)]
pub(crate) struct Exposition(String);

/// A metric whose samples follow.
pub(crate) struct Family<'a> {
    text: &'a mut String,
    name: &'static str,
}

impl Exposition {
    pub(crate) fn family(&mut self, kind: Kind, name: &'static str, help: &'static str) -> Family<'_> {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        put(&mut self.0, format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        Family { text: &mut self.0, name }
    }

    /// Writes a counter with one sample.
    pub(crate) fn counter(&mut self, name: &'static str, help: &'static str, value: impl Display) {
        self.family(Kind::Counter, name, help).sample(&[], value);
    }

    /// Writes a gauge with one sample.
    pub(crate) fn gauge(&mut self, name: &'static str, help: &'static str, value: impl Display) {
        self.family(Kind::Gauge, name, help).sample(&[], value);
    }

    pub(crate) fn finish(self) -> String {
        self.0
    }
}

impl Family<'_> {
    pub(crate) fn sample(&mut self, labels: Labels<'_>, value: impl Display) {
        self.line("", labels, None, value);
    }

    pub(crate) fn histogram(&mut self, labels: Labels<'_>, durations: &HistogramSnapshot) {
        let mut below = 0;
        for (bound, count) in BUCKET_BOUNDS.iter().zip(durations.buckets) {
            below += count;
            self.line("_bucket", labels, Some(*bound), below);
        }
        self.line("_bucket", labels, Some(Duration::MAX), durations.count());
        self.line("_sum", labels, None, durations.sum.as_secs_f64());
        self.line("_count", labels, None, durations.count());
    }

    /// Writes one sample. `bound` is a histogram bucket's upper bound, with [`Duration::MAX`] for `+Inf`.
    fn line(&mut self, suffix: &str, labels: Labels<'_>, bound: Option<Duration>, value: impl Display) {
        put(self.text, format_args!("{}{suffix}", self.name));
        let mut before = '{';
        for (name, value) in labels {
            put(self.text, format_args!("{before}{name}=\""));
            escape(self.text, value);
            self.text.push('"');
            before = ',';
        }
        match bound {
            Some(Duration::MAX) => put(self.text, format_args!("{before}le=\"+Inf\"")),
            Some(bound) => put(self.text, format_args!("{before}le=\"{}\"", bound.as_secs_f64())),
            None => (),
        }
        if !labels.is_empty() || bound.is_some() {
            self.text.push('}');
        }
        put(self.text, format_args!(" {value}\n"));
    }
}

fn put(text: &mut String, what: std::fmt::Arguments<'_>) {
    // Writing to a string cannot fail.
    let _ = text.write_fmt(what);
}

fn escape(text: &mut String, value: &str) {
    for letter in value.chars() {
        match letter {
            '\\' => text.push_str("\\\\"),
            '"' => text.push_str("\\\""),
            '\n' => text.push_str("\\n"),
            other => text.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_buckets_add_up() {
        let mut out = Exposition::default();
        out.family(Kind::Gauge, "lag", "Text.").sample(&[("group", "a\\b\"c\nd}"), ("topic", "\u{e9}")], 3);
        let durations =
            HistogramSnapshot { buckets: [1; BUCKET_BOUNDS.len() + 1], sum: Duration::from_millis(1500) };
        out.family(Kind::Histogram, "took_seconds", "Text.").histogram(&[], &durations);
        let text = out.finish();
        assert!(text.contains("\nlag{group=\"a\\\\b\\\"c\\nd}\",topic=\"\u{e9}\"} 3\n"), "{text}");
        for line in
            ["_bucket{le=\"0.00005\"} 1", "_bucket{le=\"10\"} 17", "_bucket{le=\"+Inf\"} 18", "_sum 1.5"]
        {
            assert!(text.contains(&format!("\ntook_seconds{line}\n")), "{line}: {text}");
        }
    }
}
