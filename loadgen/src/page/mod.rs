//! `report`: writes a self-contained HTML file, and prints the same summary on the terminal.
//!
//! Apache ECharts draws the charts, and is embedded in the program and in every page. The page's own scripts
//! only do the layout: `assets/answer.js` that of the first screen, and `assets/report.js` that of the folded details.

mod commands;
pub mod data;
mod opening;
mod script;
mod table;
pub mod terminal;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;

use crate::output::{Kind, Output};
use crate::report::print;
use crate::run::RunError;
use crate::stored::{self, Point};
use data::Page;

const TEMPLATE: &str = include_str!("../../assets/report.html");
const STYLE: &str = include_str!("../../assets/report.css");
const SCRIPT: &str = concat!(include_str!("../../assets/answer.js"), include_str!("../../assets/report.js"));
const ECHARTS: &str = include_str!("../../assets/echarts/echarts.min.js");

#[derive(Debug, Args)]
pub struct ReportOptions {
    /// Results of `run --json`, and directories of sweeps
    #[arg(value_name = "RUN", required = true)]
    pub runs: Vec<PathBuf>,
    /// The page to write, or with the extension .csv a table of all points; without it, only the summary is printed
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Also print the figures of every point, and all warnings
    #[arg(long)]
    pub details: bool,
    /// The page's title
    #[arg(long, default_value = "Thalweg load generator report")]
    pub title: String,
}

pub fn report(options: &ReportOptions) -> Result<bool, RunError> {
    let extension = options.out.as_ref().and_then(|path| Some(path.extension()?.to_str()?.to_lowercase()));
    if matches!(extension.as_deref(), Some("xlsx" | "xls" | "ods")) {
        return Err(RunError::Options("--out: for a spreadsheet, name a file that ends in .csv".into()));
    }
    let mut points = stored::load_all(&options.runs).map_err(RunError::Options)?;
    label_sweeps(&mut points);
    let page = Page::of(&options.title, &points).map_err(RunError::Options)?;
    let write = |path: &PathBuf| match extension.as_deref() {
        Some("csv") => {
            Output::new(Kind::Table, path, &[])?.write(&table::csv(&points).map_err(|e| e.to_string())?)
        }
        _ => Output::new(Kind::Report, path, &[])?.write(html(&page)?.as_bytes()),
    };
    let written = options.out.as_ref().map(write).transpose();
    print(&if options.details { terminal::details(&page) } else { terminal::summary(&page) })?;
    written.map_err(RunError::Options)?;
    if let Some(path) = &options.out {
        print(&format!("report: {}\n", std::path::absolute(path)?.display()))?;
    }
    Ok(true)
}

/// Adds the directory to the labels of sweeps that share one. Headings and warnings name a sweep by its label.
fn label_sweeps(points: &mut [Point]) {
    let mut origins: BTreeMap<String, BTreeSet<PathBuf>> = BTreeMap::new();
    for point in points.iter().filter(|point| point.sweep_point.is_some()) {
        origins.entry(point.label.clone()).or_default().insert(point.origin.clone());
    }
    for (label, origins) in origins.into_iter().filter(|(_, origins)| origins.len() > 1) {
        let origins = Vec::from_iter(origins);
        for (origin, name) in origins.iter().zip(stored::distinct(&origins)) {
            for point in points.iter_mut().filter(|point| point.label == label && point.origin == *origin) {
                point.label = format!("{label} ({name})");
            }
        }
    }
}

/// Renders the complete HTML page.
pub fn html(page: &Page) -> Result<String, String> {
    // Only `</` could end a script element early, so replace `<` with its JSON escape.
    let json = serde_json::to_string(page).map_err(|e| e.to_string())?.replace('<', "\\u003c");
    let parts = [("/*STYLE*/", STYLE), ("/*ECHARTS*/", ECHARTS), ("/*SCRIPT*/", SCRIPT), ("/*DATA*/", &json)];
    let mut out = String::with_capacity(ECHARTS.len() + json.len() + 100_000);
    let mut rest = TEMPLATE;
    for (mark, text) in parts {
        let (before, after) = rest.split_once(mark).ok_or_else(|| format!("the template lacks {mark}"))?;
        out.push_str(before);
        out.push_str(text);
        rest = after;
    }
    out.push_str(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_self_contained_and_loads_nothing_from_the_network() {
        let page = Page::of("</script><b>", &[]).unwrap();
        let html = html(&page).unwrap();
        assert!(html.contains("\\u003c/script>\\u003cb>"));
        assert_eq!(html.matches("</script>").count(), 3);
        let own = html.replace(ECHARTS, "");
        for outside in ["http://", "https://", "src=", "@import", "url("] {
            assert!(!own.contains(outside), "the page refers to {outside}");
        }
    }
}
