//! Reads stored results for `compare` and `report`: the output of `run --json`, and sweep directories. It
//! merges the repeats of each point, from one file or several.

mod condition;
mod figure;
mod sample;
pub mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use serde_json::Value;

use crate::sweep::store::PLAN_FILE;
use crate::text_file;
pub use figure::Figure;
pub use sample::Sample;

/// The size limit of a result file. This program writes none that is larger.
const FILE_BYTES_MAX: u64 = 512 << 20;

/// The number of groups in a run's config. Consume rates are the sum over all groups.
pub fn groups(config: &Value) -> u64 {
    config["groups"].as_u64().unwrap_or(1)
}

const PARTIAL_WARNING: &str = "partial result: it was saved while its run had not ended";

/// One point measured on one broker: all its repeats.
#[derive(Debug, Clone, Default)]
pub struct Point {
    /// The name of the measured broker.
    pub label: String,
    /// The directory of the point's sweep, or the file of its run.
    pub origin: PathBuf,
    /// Unix seconds from the start of its first measurement to the end of its last.
    pub measured: (f64, f64),
    pub table: String,
    /// The parameters that its sweep varies; empty for a single run.
    pub varied: BTreeMap<String, String>,
    pub config: Value,
    pub host: Value,
    pub commit: String,
    pub command: Vec<String>,
    /// The sweep's description of the broker that it started.
    pub server: Value,
    /// Settings of its sweep that the broker does not know or ignores.
    pub setting_warnings: Vec<String>,
    /// The result of `--search-max` for each repeat.
    pub searches: Vec<Value>,
    /// The answer of `fit`, in sentences.
    pub fit: Option<String>,
    /// The point's id within its sweep.
    pub sweep_point: Option<String>,
    /// The JSON of each repeat, as `run --json` writes it.
    pub repeats: Vec<Value>,
    /// Whether a result is an intermediate save of a run that had not ended.
    pub is_partial: bool,
    /// The effective settings of the results after the first, which `config` and `server` do not describe.
    pub later_settings: settings::Settings,
    /// The `--repeats` of its sweep, at its latest measurement. Older results lack it.
    pub planned_repeats: Option<usize>,
}

impl Point {
    /// Names the point within its sweep.
    pub fn name(&self) -> String {
        let varied: Vec<String> = self.varied.iter().map(|(k, v)| format!("{k}={v}")).collect();
        match (self.table.is_empty(), varied.is_empty()) {
            (_, true) => if self.table.is_empty() { "run" } else { &self.table }.to_string(),
            (true, false) => varied.join(" "),
            (false, false) => format!("{}: {}", self.table, varied.join(" ")),
        }
    }

    /// Whether `other` has all of this point's varied parameters, with the same values.
    pub fn is_part_of(&self, other: &Self) -> bool {
        self.varied.iter().all(|(name, value)| other.varied.get(name) == Some(value))
    }

    /// Whether the point's consumers started with a lag. Their rate is then its throughput.
    pub fn has_lag(&self) -> bool {
        self.config["lag_bytes"].is_u64()
    }

    /// The number at a JSON pointer in each repeat. Repeats that lack it are skipped.
    pub fn values(&self, pointer: &str) -> Vec<f64> {
        self.repeats.iter().filter_map(|r| r.pointer(pointer)?.as_f64()).collect()
    }

    /// The highest sustained rate of each repeat's search, in records per second.
    pub fn sustained_rates(&self) -> Vec<f64> {
        self.searches.iter().filter_map(|search| search["sustained_records_per_second"].as_f64()).collect()
    }

    /// The load generator's I/O drivers over all repeats. A result that names none was measured with `io_uring`.
    pub fn io_driver(&self) -> String {
        let names = self.repeats.iter().map(|repeat| repeat["io_driver"].as_str().unwrap_or("uring"));
        Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ")
    }

    /// The warnings of all of the point's repeats.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        let measured =
            self.repeats.iter().filter_map(|r| r["warnings"].as_array()).flatten().filter_map(Value::as_str);
        let partial = self.is_partial.then_some(PARTIAL_WARNING).into_iter();
        let settings = self.setting_warnings.iter().map(String::as_str);
        partial.chain(settings).chain(measured)
    }

    /// The histograms of all repeats added up; `None` if there are none.
    pub fn histogram(&self, kind: &str) -> Result<Option<Histogram<u64>>, String> {
        Ok(merge(&self.histograms(kind)?))
    }

    fn histograms(&self, kind: &str) -> Result<Vec<Histogram<u64>>, String> {
        let texts = self.repeats.iter().filter_map(|r| r["latencies"][kind].get("histogram_v2_base64"));
        let failed = |e: String| format!("{}: {kind}: {e}", self.origin.display());
        texts.map(|text| decode(text.as_str().unwrap_or("")).map_err(failed)).collect()
    }
}

/// The sum of `histograms`; `None` if they are empty.
fn merge(histograms: &[Histogram<u64>]) -> Option<Histogram<u64>> {
    let (first, others) = histograms.split_first()?;
    let mut sum = first.clone();
    sum.auto(true);
    others.iter().try_for_each(|one| sum.add(one)).ok()?;
    Some(sum).filter(|sum| !sum.is_empty())
}

fn decode(text: &str) -> Result<Histogram<u64>, String> {
    let bytes = base64::engine::general_purpose::STANDARD.decode(text).map_err(|e| e.to_string())?;
    Deserializer::new().deserialize(&mut bytes.as_slice()).map_err(|e| format!("{e:?}"))
}

/// Reads a run's JSON or a sweep's directory.
pub fn load(path: &Path) -> Result<Vec<Point>, String> {
    gather(&files(path)?)
}

/// Reads several results. If two have the same point of the same broker, as before and after a change, their
/// labels are extended to distinguish them.
pub fn load_all(paths: &[PathBuf]) -> Result<Vec<Point>, String> {
    let mut all: Vec<PathBuf> = Vec::new();
    for path in paths {
        for file in files(path)? {
            let file = fs::canonicalize(&file).unwrap_or(file);
            if !all.contains(&file) {
                all.push(file);
            }
        }
    }
    let mut points = gather(&all)?;
    disambiguate_labels(&mut points);
    Ok(points)
}

fn gather(files: &[PathBuf]) -> Result<Vec<Point>, String> {
    let mut points: Vec<Point> = Vec::new();
    for file in files {
        let one = read(file)?;
        match points.iter_mut().find(|p| p.is_same_point(&one)) {
            Some(there) => there.add(one),
            None => points.push(one),
        }
    }
    Ok(points)
}

impl Point {
    fn is_same_point(&self, other: &Point) -> bool {
        self.sweep_point.is_some()
            && (&self.sweep_point, &self.label, &self.origin)
                == (&other.sweep_point, &other.label, &other.origin)
    }

    fn add(&mut self, repeat: Point) {
        settings::add(&mut self.later_settings, repeat.settings());
        if repeat.measured.1 >= self.measured.1 {
            self.planned_repeats = repeat.planned_repeats;
        }
        self.repeats.extend(repeat.repeats);
        self.searches.extend(repeat.searches);
        self.setting_warnings.extend(repeat.setting_warnings);
        self.is_partial |= repeat.is_partial;
        self.measured = (self.measured.0.min(repeat.measured.0), self.measured.1.max(repeat.measured.1));
    }
}

fn disambiguate_labels(points: &mut [Point]) {
    let mut first: BTreeMap<(&str, String), &Path> = BTreeMap::new();
    let mut alike: BTreeSet<String> = BTreeSet::new();
    for p in points.iter() {
        if *first.entry((&p.label, p.name())).or_insert(&p.origin) != p.origin {
            alike.insert(p.label.clone());
        }
    }
    let of_alike = points.iter().filter(|p| alike.contains(&p.label)).map(|p| p.origin.clone());
    let origins: Vec<PathBuf> = of_alike.collect::<BTreeSet<_>>().into_iter().collect();
    let names: BTreeMap<&PathBuf, String> = origins.iter().zip(distinct(&origins)).collect();
    for p in points.iter_mut().filter(|p| alike.contains(&p.label)) {
        p.label = format!("{} ({})", p.label, names[&p.origin]);
    }
}

/// The shortest suffixes of `paths`, in whole components, that distinguish them.
pub fn distinct(paths: &[PathBuf]) -> Vec<String> {
    let name = |path: &PathBuf, parts: usize| {
        let all: Vec<_> = path.components().collect();
        let last: PathBuf = all[all.len().saturating_sub(parts)..].iter().collect();
        last.display().to_string().trim_end_matches(".json").to_string()
    };
    let names = |parts| paths.iter().map(|p| name(p, parts)).collect::<Vec<_>>();
    let longest = paths.iter().map(|p| p.components().count()).max().unwrap_or(0);
    let is_clear = |names: &Vec<String>| names.iter().collect::<BTreeSet<_>>().len() == names.len();
    (1..longest).map(names).find(is_clear).unwrap_or_else(|| names(longest))
}

/// The results of a run or a sweep; an error if there are none.
fn files(path: &Path) -> Result<Vec<PathBuf>, String> {
    let failed = |e: std::io::Error| format!("{}: {e}", path.display());
    if !fs::metadata(path).map_err(failed)?.is_dir() {
        return Ok(vec![path.to_path_buf()]);
    }
    let directory = if path.join(PLAN_FILE).exists() { path.join("results") } else { path.to_path_buf() };
    let mut out = Vec::new();
    for entry in fs::read_dir(&directory).map_err(failed)? {
        let file = entry.map_err(failed)?.path();
        if file.extension().is_some_and(|e| e == "json") {
            out.push(file);
        }
    }
    out.sort();
    if out.is_empty() { Err(format!("{}: contains no results yet", path.display())) } else { Ok(out) }
}

/// The directory of the sweep that a result belongs to, or the file of a run itself.
fn origin(file: &Path, is_of_sweep: bool) -> PathBuf {
    let file = fs::canonicalize(file).unwrap_or_else(|_| file.to_path_buf());
    match file.parent() {
        Some(results) if is_of_sweep && results.ends_with("results") => results.parent().unwrap_or(results),
        Some(directory) if is_of_sweep => directory,
        _ => &file,
    }
    .to_path_buf()
}

fn read(file: &Path) -> Result<Point, String> {
    let failed = |e: &dyn std::fmt::Display| format!("{}: {e}", file.display());
    let size = fs::metadata(file).map_err(|e| failed(&e))?.len();
    if size > FILE_BYTES_MAX {
        return Err(failed(&"too large for a result file"));
    }
    let written = text_file::read(file).map_err(|e| failed(&e))?;
    if written.trim().is_empty() {
        return Err(failed(&"the file is empty: measure again with `thalweg-loadgen run --json`"));
    }
    let document: Value = serde_json::from_str(&written).map_err(|e| failed(&e))?;
    if document["format"].as_u64().is_none_or(|f| !(1..=2).contains(&f)) || !document["repeats"].is_array() {
        return Err(failed(&"not a result of `thalweg-loadgen run --json`"));
    }
    if document["repeats"].as_array().is_some_and(Vec::is_empty) {
        return Err(failed(&"contains no measurement"));
    }
    let text = |v: &Value| v.as_str().unwrap_or("").to_string();
    let number = |v: &Value| v.as_f64().unwrap_or(0.0);
    let stem = file.file_stem().map_or(String::new(), |s| s.to_string_lossy().into_owned());
    let label = [&document["config"]["label"], &document["config"]["bootstrap_server"]];
    let named = document["config"]["label"].is_string();
    let sweep_point = document["sweep"]["point"].as_str().map(str::to_string);
    let varied = document["sweep"]["varied"].as_object().into_iter().flatten();
    Ok(Point {
        label: if named {
            text(label[0])
        } else if sweep_point.is_some() {
            text(label[1])
        } else {
            stem
        },
        origin: origin(file, sweep_point.is_some()),
        measured: (number(&document["started_unix_seconds"]), number(&document["finished_unix_seconds"])),
        table: text(&document["sweep"]["table"]),
        varied: varied.map(|(k, v)| (k.clone(), text(v))).collect(),
        config: document["config"].clone(),
        host: document["host"].clone(),
        commit: text(&document["commit"]),
        command: document["command"].as_array().into_iter().flatten().map(text).collect(),
        server: document["sweep"]["server"].clone(),
        setting_warnings: document["sweep"]["warnings"].as_array().into_iter().flatten().map(text).collect(),
        searches: document["search"].is_object().then(|| document["search"].clone()).into_iter().collect(),
        sweep_point,
        fit: document["fit"]["text"].as_str().map(str::to_string),
        repeats: document["repeats"].as_array().cloned().unwrap_or_default(),
        is_partial: document["partial"] == true,
        later_settings: settings::Settings::new(),
        planned_repeats: document["sweep"]["repeats"].as_u64().map(|count| count as usize),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn runs_with_the_same_label_are_distinguished_by_their_paths() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, label: &str, sweep: Value| {
            let file = directory.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            let document =
                json!({ "format": 2, "config": { "label": label }, "sweep": sweep, "repeats": [{}] });
            fs::write(&file, document.to_string()).unwrap();
        };
        for repeat in 1..3 {
            for sweep in ["before", "after"] {
                let point = json!({ "point": "001", "varied": { "partitions": "1" } });
                write(&format!("{sweep}/results/001-{repeat}.json"), "thalweg", point);
            }
        }
        fs::write(directory.path().join("before").join(PLAN_FILE), "{}").unwrap();
        write("kafka.json", "kafka", Value::Null);
        let at = |names: &[&str]| names.iter().map(|n| directory.path().join(n)).collect::<Vec<_>>();
        let of = |names: &[&str]| {
            let points = load_all(&at(names)).unwrap();
            points.into_iter().map(|p| (p.label, p.repeats.len())).collect::<Vec<_>>()
        };
        let expected_labels =
            [("thalweg (before)", 2), ("thalweg (after)", 2), ("kafka", 1)].map(|(l, n)| (l.into(), n));
        assert_eq!(of(&["before", "after/results", "kafka.json"]), expected_labels);
        // Result files of a sweep that are listed individually still belong to one point, and are counted once.
        let files = ["before/results/001-1.json", "before/results/001-2.json", "before"];
        assert_eq!(of(&files), [("thalweg".to_string(), 2)]);
        assert_eq!(distinct(&at(&["x/run.json", "y/run.json"])), ["x/run", "y/run"]);
    }

    #[test]
    fn a_point_has_the_effective_settings_and_warnings_of_all_its_repeats() {
        let directory = tempfile::tempdir().unwrap();
        for value in ["disk", "os"] {
            let config = json!({ "topic_settings": { "durability": value } });
            let sweep = json!({ "point": "001", "repeats": 3, "warnings": [value] });
            let document = json!({ "format": 2, "config": config, "sweep": sweep, "repeats": [{}] });
            fs::write(directory.path().join(format!("{value}.json")), document.to_string()).unwrap();
        }
        let point = load(directory.path()).unwrap().remove(0);
        assert_eq!(Vec::from_iter(&point.settings()["topic.durability"]), ["disk", "os"]);
        assert_eq!(point.planned_repeats, Some(3));
        assert_eq!(Vec::from_iter(point.warnings()), ["disk", "os"]);
    }

    #[test]
    fn a_result_is_read_with_a_byte_order_mark_and_refused_without_a_measurement() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = |text: &str| {
            fs::write(file.path(), text).unwrap();
            load(file.path()).map(|points| points[0].repeats.len())
        };
        assert_eq!(load("\u{feff}{\"format\": 2, \"repeats\": [{}]}\r\n"), Ok(1));
        for (text, why) in [("", "is empty"), (" \n", "is empty"), ("{}", "not a result")] {
            assert!(load(text).is_err_and(|e| e.contains(why)), "{text}");
        }
        assert!(load("{\"format\": 2, \"repeats\": []}").is_err_and(|e| e.contains("no measurement")));
    }
}
