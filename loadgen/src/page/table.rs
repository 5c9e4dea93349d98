//! Results as CSV: a row for each point, with its parameters and its figures.

use std::collections::BTreeSet;

use clap::ValueEnum;

use crate::answer::workload;
use crate::stored::{Figure, Point};

pub fn csv(points: &[Point]) -> Result<Vec<u8>, csv::Error> {
    let parameters = BTreeSet::from_iter(points.iter().flat_map(|point| point.varied.keys()));
    let figures = Figure::value_variants();
    let mut out = csv::Writer::from_writer(Vec::new());
    let names = ["broker", "point", "repeats"]
        .into_iter()
        .chain(parameters.iter().map(|name| name.as_str()))
        .chain(["MB/s"]);
    out.write_record(
        names
            .chain(figures.iter().map(|figure| figure.name()))
            .chain(["rate held", "workload", "warnings", "fit"])
            .map(text),
    )?;
    for point in points {
        let number = |value: Option<f64>| {
            value.map_or(String::new(), |value| ((value * 1e3).round() / 1e3).to_string())
        };
        let mut row = vec![text(&point.label), text(&point.name()), point.repeats.len().to_string()];
        row.extend(
            parameters.iter().map(|name| point.varied.get(*name).map_or(String::new(), |value| text(value))),
        );
        row.push(number(point.mean("/bytes_per_second").map(|bytes| bytes / 1e6)));
        row.extend(figures.iter().map(|figure| number(figure.of(point).map(|sample| sample.figure()))));
        let is_held = point.is_open_loop().then(|| !point.has_missed_rate() && point.failed_searches() == 0);
        row.push(is_held.map_or(String::new(), |is_held| is_held.to_string()));
        let warnings = Vec::from_iter(BTreeSet::from_iter(point.warnings())).join("; ");
        row.extend(
            [workload::sentence(&[point]), warnings, point.fit.clone().unwrap_or_default()]
                .map(|words| text(&words)),
        );
        out.write_record(row)?;
    }
    out.into_inner().map_err(|error| error.into_error().into())
}

/// A cell that a spreadsheet does not take for a formula.
fn text(words: &str) -> String {
    let is_formula = words.trim_start().starts_with(['=', '+', '-', '@']) && words.parse::<i64>().is_err();
    if is_formula { format!("'{words}") } else { words.to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn users_text_stays_text_and_figures_are_plain_numbers() {
        let point = Point {
            label: "=HYPERLINK(\"x\"),\nb".into(),
            varied: [("acks".into(), "-1".into()), ("payload-file".into(), " @a".into())].into(),
            repeats: vec![
                json!({ "records_per_second": 1234567.0, "bytes_per_second": 2.5e6, "window_seconds": 1.0 }),
            ],
            ..Point::default()
        };
        let written = csv(&[point]).unwrap();
        let row = csv::Reader::from_reader(&written[..]).records().next().unwrap().unwrap();
        let expected =
            ["'=HYPERLINK(\"x\"),\nb", "acks=-1 payload-file= @a", "1", "-1", "' @a", "2.5", "1234567", ""];
        assert_eq!(Vec::from_iter(row.iter().take(expected.len())), expected);
    }
}
