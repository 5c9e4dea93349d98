//! Results as CSV: a row for each point, with its parameters and its figures.

use std::collections::BTreeSet;

use clap::ValueEnum;

use crate::answer::workload;
use crate::stored::{Figure, Point};
use crate::sweep::store::Plan;

pub fn csv(points: &[Point]) -> Result<Vec<u8>, csv::Error> {
    let parameters = BTreeSet::from_iter(points.iter().flat_map(|point| point.varied.keys()));
    let figures = Figure::value_variants();
    let mut out = csv::Writer::from_writer(Vec::new());
    let names = ["broker", "point", "repeats"]
        .into_iter()
        .chain(parameters.iter().map(|name| name.as_str()))
        .chain(["MB/s"]);
    let names = names.chain(figures.iter().map(|figure| figure.name())).chain([
        "rate held",
        "workload",
        "warnings",
        "fit",
    ]);
    let names = Vec::from_iter(names.map(text));
    out.write_record(&names)?;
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
    for (label, name, why) in omissions(points) {
        let mut row = vec![String::new(); names.len()];
        (row[0], row[1], row[names.len() - 2]) = (text(label), text(&name), text(&why));
        out.write_record(row)?;
    }
    out.into_inner().map_err(|error| error.into_error().into())
}

/// The label and the name of each planned point that has failed or has no result, with the reason.
fn omissions(points: &[Point]) -> Vec<(&str, String, String)> {
    let swept =
        || points.iter().filter_map(|point| Some((&point.origin, point.sweep_point.as_ref()?, &point.label)));
    let measured = BTreeSet::from_iter(swept().map(|(origin, id, _)| (origin, id)));
    let mut all = Vec::new();
    for (origin, label) in BTreeSet::from_iter(swept().map(|(origin, _, label)| (origin, label))) {
        let plan = Plan::read(origin);
        for point in &plan.points {
            let failure = plan.failed.get(&point.id).map(|why| format!("a measurement failed: {why}"));
            let why = failure
                .or_else(|| (!measured.contains(&(origin, &point.id))).then(|| "there is no result".into()));
            all.extend(why.map(|why| (label.as_str(), point.name(), why)));
        }
    }
    all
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
    use crate::sweep::scenario::Scenario;
    use crate::sweep::store::Store;

    #[test]
    fn a_point_that_has_failed_or_has_no_result_gets_a_row() {
        let directory = tempfile::tempdir().unwrap();
        let planned = &Scenario::load("segments").unwrap().points().unwrap()[..3];
        let store = Store::open(directory.path(), planned, &json!({}), false).unwrap();
        store.begin(None).unwrap();
        store.put_failure(&planned[1], 1, "refused", None).unwrap();
        let point = Point {
            origin: directory.path().into(),
            sweep_point: Some(planned[0].id.clone()),
            ..Point::default()
        };
        let written = csv(&[point]).unwrap();
        let rows = csv::Reader::from_reader(&written[..]).into_records().map(Result::unwrap);
        let warnings = Vec::from_iter(rows.map(|row| row[row.len() - 2].to_string()));
        assert_eq!(warnings, ["", "a measurement failed: refused", "there is no result"]);
    }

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
