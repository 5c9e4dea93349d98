//! The end of a sweep: the answer, the report, and what to do about failures.

use std::path::Path;

use super::definition::Definition;
use super::failure::Kind;
use super::out_file;
use super::runner::Tally;
use super::store::Store;
use crate::page::{self, data::Page};
use crate::run::RunError;
use crate::{report, stored};

const TITLE: &str = "Thalweg load generator report";
const CORRECTION: &str = "Correct the cause; changed options need --fresh or another --out";

/// Prints the answer from the results that exist, and writes their report. Neither depends on the other.
pub fn publish(store: &Store, out: &Path) -> Result<(), RunError> {
    let results = store.results();
    if results.is_empty() {
        return Ok(());
    }
    let points = stored::load_all(&results).map_err(RunError::Options)?;
    let page = Page::of(TITLE, &points).map_err(RunError::Options)?;
    let printed = report::print(&format!("{}\n", page::terminal::summary(&page)));
    let path = page::html(&page).and_then(|html| out_file::write_report(out, &html));
    let path = path.map_err(|why| RunError::Options(format!("the report could not be written: {why}")))?;
    Ok(printed.and_then(|()| report::print(&format!("report: {}\n", path.display())))?)
}

/// The last lines of a sweep that is incomplete; empty for a complete one.
pub fn shortfall(sweep: &Definition<'_>, tally: &Tally, log: &Path) -> String {
    let mut text = String::new();
    let permanent = tally.failures.iter().find(|(_, failure)| failure.kind == Kind::Permanent);
    let recurring = tally.recurring.first().and_then(|index| tally.failures.get_key_value(index));
    if let Some((index, failure)) = permanent.or(recurring).or(tally.failures.first_key_value()) {
        let count = super::counted(tally.failed, "measurement");
        let advice = match (permanent, recurring) {
            (Some(_), _) => format!("The same command would fail again. {CORRECTION}"),
            (_, Some(_)) => format!("Every attempt at this point failed in that way. {CORRECTION}"),
            _ => "Run the same command to retry what failed".to_string(),
        };
        let name = sweep.points[*index].name();
        text += &format!("{count} failed. At {name}: {}\n{advice}. Log: {}\n", failure.reason, log.display());
    }
    if tally.is_interrupted {
        text += &format!("interrupted; run the same command to resume ({})\n", sweep.out.display());
    }
    text
}
