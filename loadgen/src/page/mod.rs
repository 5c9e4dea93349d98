//! `report`: writes a self-contained HTML file, and prints the same summary on the terminal.
//!
//! Apache ECharts draws the charts, and is embedded in the program and in every page. The page's own script
//! (`assets/report.js`) only does the layout.

mod commands;
pub mod data;
pub mod terminal;

use std::path::PathBuf;

use clap::Args;

use crate::report::print;
use crate::run::RunError;
use crate::stored;
use data::Page;

const TEMPLATE: &str = include_str!("../../assets/report.html");
const STYLE: &str = include_str!("../../assets/report.css");
const SCRIPT: &str = include_str!("../../assets/report.js");
const ECHARTS: &str = include_str!("../../assets/echarts/echarts.min.js");

#[derive(Debug, Args)]
pub struct ReportOptions {
    /// Results of `run --json`, and directories of sweeps
    #[arg(value_name = "RUN", required = true)]
    pub runs: Vec<PathBuf>,
    /// The page to write; without it, only the summary is printed
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    #[arg(long, default_value = "Thalweg load generator report")]
    pub title: String,
}

pub fn report(options: &ReportOptions) -> Result<bool, RunError> {
    let points = stored::load_all(&options.runs).map_err(RunError::Options)?;
    let page = Page::of(&options.title, &points).map_err(RunError::Options)?;
    let mut summary = terminal::summary(&page);
    if let Some(path) = &options.out {
        let text = html(&page).map_err(RunError::Options)?;
        std::fs::write(path, text).map_err(|e| RunError::Options(format!("{}: {e}", path.display())))?;
        summary += &format!("report: {}\n", std::path::absolute(path)?.display());
    }
    print(&summary)?;
    Ok(true)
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
        let page = Page {
            title: "</script><b>".into(),
            answers: vec![],
            brokers: vec![],
            warnings: vec![],
            hosts: vec![],
            heat_rows_us: vec![],
            points: vec![],
            cards: vec![],
        };
        let html = html(&page).unwrap();
        assert!(html.contains("\\u003c/script>\\u003cb>"));
        assert_eq!(html.matches("</script>").count(), 3);
        let own = html.replace(ECHARTS, "");
        for outside in ["http://", "https://", "src=", "@import", "url("] {
            assert!(!own.contains(outside), "the page refers to {outside}");
        }
    }
}
