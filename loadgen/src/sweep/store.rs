//! A sweep's directory: `sweep.json` holds the plan, and `results/POINT-REPEAT.json` each measurement.
//! Results are written atomically, so an interrupted sweep resumes where it stopped.
//! `results/POINT-REPEAT.failed` marks a failure until a retry succeeds, and `POINT-REPEAT.failed-result`
//! holds the figures of that run, which no report reads.
//!
//! The directory may hold the user's files too. A file in `results` is the sweep's only if the plan has its
//! point, and a result must also name that point.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::fingerprint::Fingerprint;
use super::identity;
use super::out_file::{self, at};
use super::scenario::Point;
use crate::answer::{self, Answer};
use crate::stored;

pub const PLAN_FILE: &str = "sweep.json";
/// The subdirectory with the measurements of the advised and the current settings.
pub const CONFIRMATION: &str = "confirmation";
const RESULTS: &str = "results";
/// The key of a running cluster's fingerprint in the plan.
const CLUSTER: &str = "cluster";
const FORMAT: u32 = 1;
const RESULT: &str = "json";
const FAILED: &str = "failed";
const FAILED_RESULT: &str = "failed-result";

/// The directory of a running sweep, which is locked against other sweeps.
#[derive(Debug)]
pub struct Store {
    directory: PathBuf,
    lock: File,
    plan: Value,
    /// Whether the stored results are those of `plan`, and are kept.
    is_resumed: bool,
    /// The running cluster on which the stored figures were measured.
    cluster: Option<Fingerprint>,
}

impl Store {
    /// Opens a new or an existing sweep, and changes no file. One with figures from different points or options
    /// is refused.
    pub fn open(directory: &Path, points: &[Point], identity: &Value, fresh: bool) -> Result<Self, String> {
        let mut store = Self::lock(directory)?;
        store.plan = json!({ "format": FORMAT, "identity": identity, "points": points });
        let there = store.read_plan()?;
        store.check_owner(there.as_ref())?;
        let Some(there) = there.filter(|_| !fresh) else { return Ok(store) };
        let mut names = differing(&there, &store.plan);
        let new = ids(points);
        if planned(&there).is_some_and(|old| old.iter().all(|old| new.get(&key(old)) == Some(&&old.id))) {
            names.retain(|name| *name != "points");
        }
        store.is_resumed = names.is_empty();
        if store.has_figures() {
            if !store.is_resumed {
                let parameters = changed_parameters(&planned(&there).unwrap_or_default(), points);
                return Err(store.refusal(&identity::describe_changes(&names, &parameters)));
            }
            store.cluster = serde_json::from_value(there[CLUSTER].clone()).ok();
        }
        Ok(store)
    }

    /// Fails if the stored figures are from another running cluster, or from other settings of it.
    pub fn check_cluster(&self, cluster: Option<&Fingerprint>) -> Result<(), String> {
        let changes = cluster.zip(self.cluster.as_ref()).and_then(|(now, then)| now.changes_since(then));
        changes.map_or(Ok(()), |changes| Err(self.refusal(&format!("the cluster has changed: {changes}"))))
    }

    /// Whether [`Store::begin`] would remove figures.
    pub fn would_discard(&self) -> bool {
        !self.is_resumed && self.has_figures()
    }

    /// Removes the results of the sweep that this one replaces, and writes the plan.
    pub fn begin(&self, cluster: Option<&Fingerprint>) -> Result<(), String> {
        let (results, plan_file) = (self.directory.join(RESULTS), self.directory.join(PLAN_FILE));
        if !self.is_resumed && plan_file.exists() {
            self.remove_results()?;
        }
        fs::create_dir_all(&results).map_err(at(&results))?;
        self.rename_points()?;
        let mut plan = self.plan.clone();
        plan[CLUSTER] = json!(self.cluster.as_ref().or(cluster));
        write(&plan_file, &plan)
    }

    /// A parameter whose list has grown from one value becomes part of the points' names.
    fn rename_points(&self) -> Result<(), String> {
        let (old, new) = (
            self.read_plan()?.as_ref().and_then(planned).unwrap_or_default(),
            planned(&self.plan).unwrap_or_default(),
        );
        let old = BTreeMap::from_iter(old.iter().map(|point| (&point.id, point)));
        let renamed = BTreeMap::from_iter(
            new.iter()
                .filter(|point| old.get(&point.id) != Some(point))
                .map(|point| (point.id.as_str(), &point.varied)),
        );
        for path in self.results() {
            if let Some(varied) = point_id(&path).and_then(|id| renamed.get(id))
                && let Some(mut document) = read(&path)
            {
                document["sweep"]["varied"] = json!(varied);
                write(&path, &document)?;
            }
        }
        Ok(())
    }

    pub fn answers(&self) -> Result<Vec<Answer>, String> {
        Ok(answer::answers(&stored::load_all(&self.results())?, |point| Plan::read(&point.origin)).answers)
    }

    fn lock(directory: &Path) -> Result<Self, String> {
        let lock =
            fs::create_dir_all(directory).and_then(|()| File::open(directory)).map_err(at(directory))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                directory: directory.to_path_buf(),
                lock,
                plan: Value::Null,
                is_resumed: false,
                cluster: None,
            }),
            Err(TryLockError::WouldBlock) => Err(format!(
                "another sweep is running in {}: wait for it to end, or use another --out",
                directory.display()
            )),
            Err(TryLockError::Error(e)) => Err(format!("cannot lock {}: {e}", directory.display())),
        }
    }

    fn read_plan(&self) -> Result<Option<Value>, String> {
        let path = self.directory.join(PLAN_FILE);
        let is_plan = |plan: &Value| {
            plan["format"].is_u64() && plan["identity"].is_object() && plan["points"].is_array()
        };
        match fs::symlink_metadata(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(at(&path)(e)),
            Ok(_) => read(&path).filter(is_plan).map(Some).ok_or_else(|| clash(&path)),
        }
    }

    /// Fails if a file in `results` has a name that a sweep uses, but does not belong to `plan`. A new sweep
    /// also refuses any other JSON file there, because `report` would read it as a result.
    fn check_owner(&self, plan: Option<&Value>) -> Result<(), String> {
        let points = plan.and_then(|plan| plan["points"].as_array()).into_iter().flatten();
        let ids: BTreeSet<&str> = points.filter_map(|point| point["id"].as_str()).collect();
        for extension in [RESULT, FAILED, FAILED_RESULT] {
            let is_foreign = |path: &PathBuf| match point_id(path) {
                None => plan.is_none() && extension == RESULT,
                Some(id) if !ids.contains(id) => true,
                Some(id) => extension == RESULT && read(path).is_none_or(|it| it["sweep"]["point"] != id),
            };
            if let Some(path) = files(&self.directory, extension).find(is_foreign) {
                return Err(clash(&path));
            }
        }
        Ok(())
    }

    fn refusal(&self, reason: &str) -> String {
        let directory = self.directory.display();
        format!("{directory} contains another sweep ({reason}); use another --out, or --fresh to start over")
    }

    fn own_files(&self, extension: &'static str) -> impl Iterator<Item = PathBuf> + use<> {
        files(&self.directory, extension).filter(|path| point_id(path).is_some())
    }

    fn remove_results(&self) -> Result<(), String> {
        let mut own = [RESULT, FAILED, FAILED_RESULT].into_iter().flat_map(|kind| self.own_files(kind));
        own.try_for_each(|path| remove(&path))?;
        out_file::remove_report(&self.directory)
    }

    fn has_figures(&self) -> bool {
        self.own_files(RESULT).chain(self.own_files(FAILED_RESULT)).next().is_some()
    }

    fn path(&self, point: &Point, repeat: u32, extension: &str) -> PathBuf {
        self.directory.join(RESULTS).join(format!("{}-{repeat}.{extension}", point.id))
    }

    pub fn has(&self, point: &Point, repeat: u32) -> bool {
        self.path(point, repeat, RESULT).exists()
    }

    /// The reason of an earlier attempt's failure.
    pub fn failure_reason(&self, point: &Point, repeat: u32) -> Option<String> {
        fs::read_to_string(self.path(point, repeat, FAILED)).ok()
    }

    pub fn put(&self, point: &Point, repeat: u32, document: &Value) -> Result<(), String> {
        write(&self.path(point, repeat, RESULT), document)?;
        [FAILED, FAILED_RESULT].iter().try_for_each(|extension| remove(&self.path(point, repeat, extension)))
    }

    /// Marks a failure. `document` holds the figures of the run, if it has any.
    pub fn put_failure(
        &self,
        point: &Point,
        repeat: u32,
        reason: &str,
        document: Option<&Value>,
    ) -> Result<(), String> {
        out_file::write_atomically(&self.path(point, repeat, FAILED), &format!("{reason}\n"))?;
        document.map_or(Ok(()), |document| write(&self.path(point, repeat, FAILED_RESULT), document))
    }

    /// The files of all successful measurements, sorted.
    pub fn results(&self) -> Vec<PathBuf> {
        Vec::from_iter(self.own_files(RESULT).collect::<BTreeSet<_>>())
    }
}

impl Drop for Store {
    /// Closing the file is not enough while a child process, between fork and exec, has a copy of it.
    fn drop(&mut self) {
        let _released_at_exit = self.lock.unlock();
    }
}

fn planned(plan: &Value) -> Option<Vec<Point>> {
    serde_json::from_value(plan["points"].clone()).ok()
}

/// What makes two points the same, whatever their ids and names are.
type Key<'p> = (&'p String, &'p BTreeMap<String, String>);

fn key(point: &Point) -> Key<'_> {
    (&point.table, &point.settings)
}

fn ids(points: &[Point]) -> BTreeMap<Key<'_>, &String> {
    points.iter().map(|point| (key(point), &point.id)).collect()
}

/// If `points` include all of the sweep in `directory`, those keep their ids, and so their results.
pub fn keep_ids(directory: &Path, points: &mut [Point]) {
    let old = read(&directory.join(PLAN_FILE)).as_ref().and_then(planned).unwrap_or_default();
    let ids = ids(&old);
    let known = Vec::from_iter(points.iter().map(|point| ids.get(&key(point)).map(|id| id.to_string())));
    if known.iter().flatten().count() == old.len() {
        let mut count = old.len();
        for (point, id) in points.iter_mut().zip(known) {
            count += usize::from(id.is_none());
            point.id = id.unwrap_or_else(|| format!("{count:03}"));
        }
    }
}

fn clash(path: &Path) -> String {
    format!("{} was not written by this sweep, or is damaged: move it, or use another --out", path.display())
}

/// The point of a file that is named `POINT-REPEAT.EXTENSION`.
fn point_id(path: &Path) -> Option<&str> {
    let (id, repeat) = path.file_stem()?.to_str()?.split_once('-')?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    (id.len() >= 3 && is_number(id) && is_number(repeat) && !repeat.starts_with('0')).then_some(id)
}

/// The facts about a sweep that its result files do not contain.
#[derive(Debug, Default)]
pub struct Plan {
    pub points: Vec<Point>,
    /// The ids of the points that have a failed measurement, each with the reason of one.
    pub failed: BTreeMap<String, String>,
    pub confirmations: Vec<stored::Point>,
}

impl Plan {
    /// Reads the plan. It has no points if the results were copied without `sweep.json`.
    pub fn read(directory: &Path) -> Self {
        let failure = |marker: PathBuf| {
            Some((
                point_id(&marker)?.to_string(),
                fs::read_to_string(&marker).unwrap_or_default().trim().into(),
            ))
        };
        Self {
            points: read(&directory.join(PLAN_FILE)).as_ref().and_then(planned).unwrap_or_default(),
            failed: files(directory, FAILED).filter_map(failure).collect(),
            confirmations: stored::load(&directory.join(CONFIRMATION)).unwrap_or_default(),
        }
    }
}

fn files(directory: &Path, extension: &'static str) -> impl Iterator<Item = PathBuf> + use<> {
    let paths =
        fs::read_dir(directory.join(RESULTS)).into_iter().flatten().flatten().map(|entry| entry.path());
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

/// The parameters of which an `old` point has a value, or none, that no `new` point has.
fn changed_parameters(old: &[Point], new: &[Point]) -> Vec<String> {
    let names = BTreeSet::from_iter(old.iter().chain(new).flat_map(|point| point.settings.keys()));
    let has_changed = |name: &&String| {
        let [old, new] = [old, new]
            .map(|points| BTreeSet::from_iter(points.iter().map(|point| point.settings.get(*name))));
        !old.is_subset(&new)
    };
    names.into_iter().filter(has_changed).cloned().collect()
}

fn read(path: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

fn write(path: &Path, value: &Value) -> Result<(), String> {
    out_file::write_atomically(path, &format!("{value:#}\n"))
}

fn remove(path: &Path) -> Result<(), String> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(at(path)(e)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sweep::scenario::Scenario;

    fn points() -> Vec<Point> {
        Scenario::load("segments").unwrap().points().unwrap()
    }

    fn begun(directory: &Path, points: &[Point], identity: &Value, fresh: bool) -> Result<Store, String> {
        let store = Store::open(directory, points, identity, fresh)?;
        store.begin(None).map(|()| store)
    }

    fn result(point: &Point) -> Value {
        json!({ "sweep": { "point": point.id } })
    }

    #[test]
    fn a_failure_is_remembered_until_its_retry_succeeds() {
        let directory = tempfile::tempdir().unwrap();
        let points = points();
        let store = begun(directory.path(), &points, &json!({}), false).unwrap();
        store.put_failure(&points[1], 2, "refused", None).unwrap();
        store.put(&points[1], 1, &json!({})).unwrap();
        assert_eq!(Plan::read(directory.path()).failed, [(points[1].id.clone(), "refused".into())].into());
        store.put(&points[1], 2, &json!({})).unwrap();
        assert!(Plan::read(directory.path()).failed.is_empty());
    }

    #[test]
    fn a_directory_with_only_failures_can_be_reused_by_a_corrected_command() {
        let directory = tempfile::tempdir().unwrap();
        let points = points();
        let store = begun(directory.path(), &points, &json!({}), false).unwrap();
        store.put_failure(&points[0], 1, "refused", None).unwrap();
        drop(store);
        begun(directory.path(), &points[1..], &json!({}), false).unwrap();
    }

    #[test]
    fn a_sweep_of_another_build_or_host_is_not_resumed() {
        let directory = tempfile::tempdir().unwrap();
        let points = points();
        let open = |identity: Value| begun(directory.path(), &points, &identity, false);
        let store = open(json!({ "host": "a", "server_build": "1" })).unwrap();
        store.put(&points[0], 1, &result(&points[0])).unwrap();
        drop(store);
        open(json!({ "host": "a", "server_build": "1" })).unwrap();
        let refused = open(json!({ "host": "b", "server_build": "2" })).unwrap_err();
        assert!(refused.contains("(changed: the host, the build of --server-bin)"), "{refused}");
    }

    #[test]
    fn a_refused_resume_names_the_parameter_that_has_changed() {
        let (directory, mut points) = (tempfile::tempdir().unwrap(), points());
        let store = begun(directory.path(), &points, &json!({}), false).unwrap();
        store.put(&points[0], 1, &result(&points[0])).unwrap();
        drop(store);
        points.iter_mut().for_each(|point| drop(point.settings.insert("linger".into(), "7ms".into())));
        let refused = begun(directory.path(), &points, &json!({}), false).unwrap_err();
        assert!(refused.contains("(changed: the values of linger)"), "{refused}");
    }

    #[test]
    fn fresh_removes_only_the_results_of_the_sweep() {
        let (directory, points) = (tempfile::tempdir().unwrap(), points());
        let results = directory.path().join(RESULTS);
        let store = begun(directory.path(), &points, &json!({}), false).unwrap();
        store.put(&points[0], 1, &result(&points[0])).unwrap();
        store.put_failure(&points[1], 1, "refused", Some(&result(&points[1]))).unwrap();
        assert_eq!(store.results(), [results.join("001-1.json")], "a failed run is not a result");
        drop(store);
        let mine = ["001-1.txt", "notes.json"];
        mine.iter().for_each(|name| fs::write(results.join(name), "mine").unwrap());
        begun(directory.path(), &points[1..], &json!({}), true).unwrap();
        let left: BTreeSet<_> = fs::read_dir(&results).unwrap().map(|file| file.unwrap().path()).collect();
        assert_eq!(left, mine.map(|name| results.join(name)).into());
    }

    #[test]
    fn a_file_of_the_user_with_a_name_that_the_sweep_needs_is_refused_even_with_fresh() {
        for name in ["sweep.json", "results/001-1.json", "results/002-3.failed", "results/mine.json"] {
            let directory = tempfile::tempdir().unwrap();
            fs::create_dir(directory.path().join(RESULTS)).unwrap();
            fs::write(directory.path().join(name), "{}").unwrap();
            let refused = begun(directory.path(), &points(), &json!({}), true).unwrap_err();
            assert!(refused.contains(name) && refused.contains("another --out"), "{refused}");
            assert_eq!(fs::read_to_string(directory.path().join(name)).unwrap(), "{}");
        }
    }

    #[test]
    fn a_directory_holds_one_sweep_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let open = || begun(directory.path(), &[], &json!({}), true);
        let first = open().unwrap();
        assert!(open().unwrap_err().contains("another sweep is running"));
        drop(first);
        open().unwrap();
    }
}
