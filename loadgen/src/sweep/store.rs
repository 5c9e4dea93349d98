//! A sweep's directory: `sweep.json` holds the plan, and `results/POINT-REPEAT.json` each measurement.
//! Results are written atomically, so an interrupted sweep resumes where it stopped.
//! `results/POINT-REPEAT.failed` marks a failure until a retry succeeds.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::scenario::Point;

pub const PLAN_FILE: &str = "sweep.json";
const FORMAT: u32 = 1;
const FAILED: &str = "failed";

#[derive(Debug)]
pub struct Store {
    directory: PathBuf,
}

fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |e| format!("{}: {e}", path.display())
}

impl Store {
    /// Opens a new or an existing sweep. An existing one with different points or options is refused.
    pub fn open(directory: &Path, points: &[Point], identity: &Value, fresh: bool) -> Result<Self, String> {
        let plan = directory.join(PLAN_FILE);
        let results = directory.join("results");
        if fresh && plan.exists() {
            fs::remove_dir_all(&results).map_err(at(&results))?;
            fs::remove_file(&plan).map_err(at(&plan))?;
        }
        let wanted = json!({ "format": FORMAT, "identity": identity, "points": points });
        fs::create_dir_all(&results).map_err(at(&results))?;
        match fs::read(&plan) {
            Ok(bytes) => {
                let there: Value =
                    serde_json::from_slice(&bytes).map_err(|e| format!("{}: {e}", plan.display()))?;
                if there != wanted {
                    return Err(format!(
                        "{} contains another sweep ({} differ); use another --out, or --fresh to start over",
                        directory.display(),
                        differing(&there, &wanted).join(", ")
                    ));
                }
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => write(&plan, &wanted)?,
            Err(e) => return Err(at(&plan)(e)),
        }
        Ok(Self { directory: directory.to_path_buf() })
    }

    /// Frees the directory for a corrected command, unless it holds a result.
    pub fn discard_if_empty(self) {
        if self.has_results() {
            return;
        }
        let markers = files(&self.directory, FAILED).try_for_each(fs::remove_file);
        if markers.is_ok() && fs::remove_dir(self.directory.join("results")).is_ok() {
            // If the removal fails, the next sweep requires --fresh.
            let _kept = fs::remove_file(self.directory.join(PLAN_FILE));
        }
    }

    fn path(&self, point: &Point, repeat: u32) -> PathBuf {
        self.directory.join("results").join(format!("{}-{repeat}.json", point.id))
    }

    pub fn has(&self, point: &Point, repeat: u32) -> bool {
        self.path(point, repeat).exists()
    }

    pub fn put(&self, point: &Point, repeat: u32, document: &Value) -> Result<(), String> {
        let marker = self.path(point, repeat).with_extension(FAILED);
        if marker.exists() {
            fs::remove_file(&marker).map_err(at(&marker))?;
        }
        write(&self.path(point, repeat), document)
    }

    pub fn put_failure(&self, point: &Point, repeat: u32, reason: &str) -> Result<(), String> {
        let marker = self.path(point, repeat).with_extension(FAILED);
        fs::write(&marker, format!("{reason}\n")).map_err(at(&marker))
    }

    pub fn has_results(&self) -> bool {
        files(&self.directory, "json").next().is_some()
    }
}

/// The facts about a sweep that its result files do not contain.
#[derive(Debug, Default)]
pub struct Plan {
    pub points: Vec<Point>,
    /// The ids of the points that have a failed measurement.
    pub failed: BTreeSet<String>,
}

impl Plan {
    /// Reads the plan. It has no points if the results were copied without `sweep.json`.
    pub fn read(directory: &Path) -> Self {
        let points = || {
            let mut plan: Value = serde_json::from_slice(&fs::read(directory.join(PLAN_FILE)).ok()?).ok()?;
            serde_json::from_value(plan.get_mut("points")?.take()).ok()
        };
        let id = |marker: PathBuf| Some(marker.file_stem()?.to_str()?.rsplit_once('-')?.0.to_string());
        Self {
            points: points().unwrap_or_default(),
            failed: files(directory, FAILED).filter_map(id).collect(),
        }
    }
}

fn files(directory: &Path, extension: &'static str) -> impl Iterator<Item = PathBuf> + use<> {
    let paths =
        fs::read_dir(directory.join("results")).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(move |path| path.extension().is_some_and(|found| found == extension))
}

/// The names of the fields in which two plans differ: keys of the identity, `format` or `points`.
fn differing<'v>(there: &'v Value, wanted: &'v Value) -> Vec<&'v str> {
    let parts = [there, wanted].into_iter().filter_map(|plan| plan["identity"].as_object()).flatten();
    let mut names: Vec<&str> = parts
        .map(|(name, _)| name.as_str())
        .filter(|name| there["identity"][name] != wanted["identity"][name])
        .collect();
    names.extend(["format", "points"].into_iter().filter(|key| there[*key] != wanted[*key]));
    names.sort_unstable();
    names.dedup();
    names
}

/// Writes atomically, through a temporary file and a rename.
fn write(path: &Path, value: &Value) -> Result<(), String> {
    let part = path.with_extension("part");
    fs::write(&part, format!("{value:#}\n")).and_then(|()| fs::rename(&part, path)).map_err(at(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_remembered_until_its_retry_succeeds() {
        let directory = tempfile::tempdir().unwrap();
        let points = super::super::scenario::Scenario::load("segments").unwrap().points().unwrap();
        let store = Store::open(directory.path(), &points, &json!({}), false).unwrap();
        store.put_failure(&points[1], 2, "refused").unwrap();
        store.put(&points[1], 1, &json!({})).unwrap();
        assert_eq!(Plan::read(directory.path()).failed, [points[1].id.clone()].into());
        store.put(&points[1], 2, &json!({})).unwrap();
        assert!(Plan::read(directory.path()).failed.is_empty());
    }

    #[test]
    fn a_directory_with_only_failures_can_be_reused_by_a_corrected_command() {
        let directory = tempfile::tempdir().unwrap();
        let points = super::super::scenario::Scenario::load("segments").unwrap().points().unwrap();
        let store = Store::open(directory.path(), &points, &json!({}), false).unwrap();
        store.put_failure(&points[0], 1, "refused").unwrap();
        store.discard_if_empty();
        Store::open(directory.path(), &points[1..], &json!({}), false).unwrap();
    }

    #[test]
    fn a_sweep_of_another_build_or_host_is_not_resumed() {
        let directory = tempfile::tempdir().unwrap();
        let open = |identity: Value| Store::open(directory.path(), &[], &identity, false).map(drop);
        open(json!({ "host": "a", "server_build": "1" })).unwrap();
        open(json!({ "host": "a", "server_build": "1" })).unwrap();
        let refused = open(json!({ "host": "b", "server_build": "2" })).unwrap_err();
        assert!(refused.contains("(host, server_build differ)"), "{refused}");
    }
}
