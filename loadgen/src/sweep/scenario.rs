//! Scenario files, which define a sweep's values in TOML. The built-in scenarios are embedded in the program.
//!
//! A file has a description, options that apply to every point (`fixed`), and one or more `[[sweep]]` tables.
//! Each table takes the Cartesian product of its `matrix` lists, while its `together` lists advance in step.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::parameter::{self, Parameter};
pub use super::point::Point;
use crate::text_file;

/// More points than this are a mistake: at the default duration, they would take four days.
const POINTS_MAX: usize = 10_000;

macro_rules! shipped {
    ($($name:literal),* $(,)?) => {
        /// `(name, file)` of the scenarios that come with the program.
        pub const SHIPPED: &[(&str, &str)] =
            &[$(($name, include_str!(concat!("../../scenarios/", $name, ".toml")))),*];
    };
}
shipped!(
    "partitions",
    "keyed",
    "segments",
    "shards",
    "small-records",
    "large-records",
    "durability",
    "tail-and-replay",
    "catch-up",
    "transactions",
    "end-to-end",
    "many-connections",
);

/// Values in the order of the file.
pub type Settings = BTreeMap<String, Value>;
type Lists = BTreeMap<String, Vec<Value>>;

#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Scenario {
    #[serde(default)]
    pub description: String,
    #[serde(default)]
    pub warmup: Option<String>,
    #[serde(default)]
    pub duration: Option<String>,
    #[serde(default)]
    pub repeats: Option<u32>,
    #[serde(default)]
    pub fixed: Settings,
    #[serde(default, rename = "sweep")]
    pub sweeps: Vec<Axes>,
}

#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Axes {
    /// Distinguishes the tables of one file.
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub fixed: Settings,
    #[serde(default)]
    pub matrix: Lists,
    #[serde(default)]
    pub together: Lists,
}

/// The value of the parameter `name`, as a point stores it.
fn normalized(name: &str, value: &Value) -> Result<String, String> {
    parameter::normalize(name, text(value)?)
}

fn text(value: &Value) -> Result<String, String> {
    match value {
        Value::String(s) => Ok(s.clone()),
        Value::Number(n) => Ok(n.to_string()),
        Value::Bool(b) => Ok(b.to_string()),
        other => Err(format!("`{other}` is not a valid value; use a number, a string or true/false")),
    }
}

impl Scenario {
    /// Loads a built-in scenario by its name, or a scenario file.
    pub fn load(name: &str) -> Result<Self, String> {
        if let Some((_, file)) = SHIPPED.iter().find(|(shipped, _)| *shipped == name) {
            return Self::parse(file).map_err(|e| format!("scenario {name}: {e}"));
        }
        let file = text_file::read(Path::new(name)).map_err(|e| {
            let shipped: Vec<&str> = SHIPPED.iter().map(|(name, _)| *name).collect();
            format!("scenario {name}: {e}; the built-in scenarios are {}", shipped.join(", "))
        })?;
        let scenario = Self::parse(&file).map_err(|e| format!("{name}: {e}"))?;
        if scenario.is_blank() {
            return Err(format!(
                "{name} defines nothing to measure: add a [[sweep]] with lists like `matrix.partitions = \
                 [1, 16]`, or omit --scenario"
            ));
        }
        Ok(scenario)
    }

    /// Whether the scenario sets nothing, so that it would be equivalent to no scenario.
    fn is_blank(&self) -> bool {
        let is_empty =
            |axes: &Axes| axes.fixed.is_empty() && axes.matrix.is_empty() && axes.together.is_empty();
        let Self { description: _, warmup, duration, repeats, fixed, sweeps } = self;
        warmup.is_none()
            && duration.is_none()
            && repeats.is_none()
            && fixed.is_empty()
            && sweeps.iter().all(is_empty)
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let scenario: Self = toml::from_str(text).map_err(|e| e.to_string())?;
        for axes in &scenario.sweeps {
            let mut names = scenario.fixed.keys().chain(axes.fixed.keys());
            names.try_for_each(|name| Parameter::named(name).map(drop))?;
            parameter::check_distinct(axes.matrix.keys().chain(axes.together.keys()))?;
            let mut lengths = axes.together.values().map(Vec::len);
            let first = lengths.next();
            if lengths.any(|l| Some(l) != first) {
                return Err("the lists of `together` must have the same length".to_string());
            }
        }
        Ok(scenario)
    }

    /// Applies lists from the command line: they replace the file's lists, or select rows of `together`.
    pub fn override_lists(&mut self, lists: &BTreeMap<String, Vec<String>>) -> Result<(), String> {
        if self.sweeps.is_empty() {
            self.sweeps.push(Axes::default());
        }
        for (name, values) in lists {
            let values = values.iter().map(|value| parameter::normalize(name, value.clone()));
            let values = &values.collect::<Result<Vec<_>, _>>()?;
            let mut taken = Vec::new();
            for axes in &mut self.sweeps {
                taken.extend(axes.replace(name, values)?);
            }
            if let Some(value) = values.iter().find(|value| !taken.contains(value)) {
                return Err(no_row(name, std::slice::from_ref(value), &taken));
            }
        }
        Ok(())
    }

    /// Removes parameters. Points that differed only in them are merged.
    pub fn remove(&mut self, names: &[String]) -> Result<(), String> {
        for name in names {
            Parameter::named(name)?;
            self.fixed.remove(name);
            for axes in &mut self.sweeps {
                axes.fixed.remove(name);
                axes.matrix.remove(name);
                axes.together.remove(name);
            }
        }
        Ok(())
    }

    pub fn points(&self) -> Result<Vec<Point>, String> {
        let count = self.sweeps.iter().map(Axes::count).fold(0, usize::saturating_add);
        if count > POINTS_MAX {
            return Err(format!(
                "the sweep has {count} points, but at most {POINTS_MAX} are supported: shorten its lists"
            ));
        }
        let (mut out, mut seen) = (Vec::new(), BTreeSet::new());
        for axes in &self.sweeps {
            for varied in axes.combinations()? {
                let mut settings = BTreeMap::new();
                for (key, value) in self.fixed.iter().chain(&axes.fixed) {
                    settings.insert(key.clone(), normalized(key, value)?);
                }
                settings.extend(varied.clone());
                parameter::check_distinct(settings.keys())?;
                if !seen.insert((&axes.name, settings.clone())) {
                    continue;
                }
                let id = format!("{:03}", out.len() + 1);
                out.push(Point { id, table: axes.name.clone(), varied, settings });
            }
        }
        name_by_what_varies(&mut out);
        let mut names = BTreeSet::new();
        if let Some(twice) = out.iter().map(Point::name).find(|name| !names.insert(name.clone())) {
            return Err(format!("two different points are named `{twice}`: give each [[sweep]] a name"));
        }
        if out.is_empty() { Err("the sweep has no points".into()) } else { Ok(out) }
    }
}

/// The error for `wanted` values that are not in the `column` of a `together` list.
fn no_row(name: &str, wanted: &[String], column: &[String]) -> String {
    let mut seen = BTreeSet::new();
    let valid: Vec<&str> = column.iter().map(String::as_str).filter(|value| seen.insert(*value)).collect();
    format!(
        "the scenario has no row with `{name}` = {}: it pairs each value with other parameters, so choose from {}, \
         or omit --scenario",
        wanted.join(" or "),
        valid.join(", ")
    )
}

/// Removes parameters with a single value from the points' names.
fn name_by_what_varies(points: &mut [Point]) {
    let mut values: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (key, value) in points.iter().flat_map(|p| &p.varied) {
        values.entry(key.clone()).or_default().insert(value.clone());
    }
    for point in points {
        point.varied.retain(|key, _| values.get(key).is_some_and(|v| v.len() > 1));
    }
}

impl Axes {
    /// Replaces or filters the list `name`. Returns those of `values` that now have points.
    fn replace(&mut self, name: &str, values: &[String]) -> Result<Vec<String>, String> {
        let wanted: Vec<Value> = values.iter().cloned().map(Value::String).collect();
        let Some(column) = self.together.get(name) else {
            self.fixed.remove(name);
            self.matrix.insert(name.to_string(), wanted);
            return Ok(values.to_vec());
        };
        let column = column.iter().map(|value| normalized(name, value)).collect::<Result<Vec<_>, _>>()?;
        let keep: Vec<bool> = column.iter().map(|value| values.contains(value)).collect();
        if !keep.contains(&true) {
            return Err(no_row(name, values, &column));
        }
        for list in self.together.values_mut() {
            let mut row = keep.iter();
            list.retain(|_| row.next().copied().unwrap_or(false));
        }
        Ok(column)
    }

    fn rows(&self) -> usize {
        self.together.values().map(Vec::len).next().unwrap_or(1)
    }

    /// An upper bound of the combinations at any step of building them.
    fn count(&self) -> usize {
        self.matrix.values().map(|list| list.len().max(1)).fold(self.rows(), usize::saturating_mul)
    }

    fn combinations(&self) -> Result<Vec<BTreeMap<String, String>>, String> {
        let mut out = Vec::new();
        for row in 0..self.rows() {
            let mut base = BTreeMap::new();
            for (name, list) in &self.together {
                base.insert(name.clone(), normalized(name, &list[row])?);
            }
            out.push(base);
        }
        for (name, values) in &self.matrix {
            if values.is_empty() {
                return Err(format!("the list of `{name}` is empty"));
            }
            let mut crossed = Vec::new();
            for base in &out {
                for value in values {
                    let mut one = base.clone();
                    one.insert(name.clone(), normalized(name, value)?);
                    crossed.push(one);
                }
            }
            out = crossed;
        }
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::Parser;

    #[test]
    fn every_shipped_scenario_makes_points_that_run_accepts() {
        for (name, _) in SHIPPED {
            let scenario = Scenario::load(name).unwrap();
            assert!(!scenario.description.is_empty(), "{name}");
            for point in scenario.points().unwrap() {
                let mut line = vec!["thalweg-loadgen".to_string(), "run".into()];
                line.extend(["--bootstrap-server".to_string(), "h:1".into()]);
                line.extend(point.run_options(""));
                let parsed = Cli::try_parse_from(&line).unwrap_or_else(|e| panic!("{name}: {e}"));
                let Command::Run(options) = parsed.command else { panic!("not a run") };
                options.traffic().unwrap_or_else(|e| panic!("{name}, {}: {e}", point.name()));
            }
        }
    }

    #[test]
    fn matrix_lists_form_a_product_and_together_lists_advance_in_step() {
        let text = "[fixed]\nproducers = 2\n[[sweep]]\ntogether.partitions = [1, 4]\n\
                    together.batch-bytes = ['64KiB', '16KiB']\nmatrix.acks = [1, 'all']\n";
        let mut scenario = Scenario::parse(text).unwrap();
        let points = scenario.points().unwrap();
        assert_eq!(points.len(), 4);
        assert_eq!(points[3].name(), "acks=all batch-bytes=16KiB partitions=4");
        assert_eq!(points[3].settings["producers"], "2");
        let only = [("partitions".to_string(), vec!["4".to_string()])].into_iter().collect();
        scenario.override_lists(&only).unwrap();
        assert_eq!(scenario.points().unwrap().len(), 2);
        let other =
            [("partitions".to_string(), vec!["4".to_string(), "5".to_string()])].into_iter().collect();
        assert!(scenario.override_lists(&other).is_err_and(|e| e.contains("`partitions` = 5")));
    }

    fn points_of(lists: &[(&str, &str)]) -> Result<Vec<Point>, String> {
        let list =
            |(name, list): &(&str, &str)| (name.to_string(), list.split(',').map(Into::into).collect());
        let mut scenario = Scenario::default();
        scenario.override_lists(&lists.iter().map(list).collect())?;
        scenario.points()
    }

    #[test]
    fn spellings_of_one_value_are_one_point_and_groups_get_a_unique_name() {
        let points = points_of(&[("keyed", "yes,True"), ("acks", "-1,-1"), ("share-group", "mine")]).unwrap();
        assert_eq!(points.len(), 1);
        assert_eq!(points[0].run_options("-7"), ["--acks=-1", "--keyed", "--share-group", "mine-7"]);
    }

    #[test]
    fn too_many_points_are_refused_before_they_are_built() {
        let list = (1..=1000).map(|n| n.to_string()).collect::<Vec<_>>().join(",");
        let lists = ["partitions", "producers", "consumers", "keys"].map(|name| (name, list.as_str()));
        assert!(points_of(&lists).unwrap_err().contains("1000000000000 points"));
    }

    #[test]
    fn different_points_have_different_names() {
        let table = |name: &str, acks| {
            format!("[[sweep]]\n{name}\nfixed.acks = '{acks}'\nmatrix.partitions = [1, 4]\n")
        };
        let points =
            |one, other| Scenario::parse(&(table(one, "1") + &table(other, "all"))).unwrap().points();
        assert!(points("", "").is_err_and(|e| e.contains("give each [[sweep]] a name")));
        assert_eq!(points("name = 'one'", "name = 'all'").unwrap().len(), 4);
    }

    #[test]
    fn removing_a_parameter_merges_the_points_that_differ_only_in_it() {
        let mut scenario = Scenario::load("durability").unwrap();
        scenario.remove(&["durability".to_string(), "shards".to_string()]).unwrap();
        let names: Vec<String> = scenario.points().unwrap().iter().map(Point::name).collect();
        let sizes = ["1KiB", "16KiB", "64KiB"].map(|size| format!("throughput: batch-bytes={size}"));
        assert_eq!(names, [&sizes[..], &["one in flight: the only point".to_string()]].concat());
        assert!(scenario.remove(&["durabilty".to_string()]).is_err_and(|e| e.contains("cannot be swept")));
    }

    #[test]
    fn errors_name_the_mistake_in_the_scenario() {
        assert!(
            Scenario::parse("[[sweep]]\nmatrix.partition = [1]").is_err_and(|e| e.contains("partitions"))
        );
        let uneven = "[[sweep]]\ntogether.partitions = [1]\ntogether.acks = [0, 1]";
        assert!(Scenario::parse(uneven).is_err_and(|e| e.contains("same length")));
        assert!(Scenario::parse("duratoin = '3s'").is_err_and(|e| e.contains("duration")));
        assert!(Scenario::load("no-such").is_err_and(|e| e.contains("many-connections")));
    }

    /// An empty file must not be treated as a scenario with one point that uses all defaults.
    #[test]
    fn an_empty_scenario_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("mine.toml");
        let load = |text: &str| {
            std::fs::write(&file, text).unwrap();
            Scenario::load(file.to_str().unwrap())
        };
        let commented = "description = 'later'\n[fixed]\n[[sweep]]\n# matrix.partitions = [1, 16]\n";
        for text in ["", "\u{feff}\r\n", "# duration = '3s'\n", commented] {
            assert!(
                load(text).is_err_and(|e| e.contains("mine.toml defines nothing") && e.contains("[[sweep]]"))
            );
        }
        assert_eq!(load("\u{feff}duration = '3s'\r\n").unwrap().duration.as_deref(), Some("3s"));
        assert!(load("[swep]\nmatrix.partitions = [1]\n").is_err_and(|e| e.contains("swep")));
    }

    #[test]
    fn broker_settings_are_separated_from_topic_settings() {
        let text = "[[sweep]]\nmatrix.shards = [2]\nmatrix.segment-bytes = ['16MiB']\nmatrix.'server.cache.bytes' = [5]";
        let point = &Scenario::parse(text).unwrap().points().unwrap()[0];
        assert_eq!(point.server_settings()["num.shards"], "2");
        assert_eq!(point.server_settings()["cache.bytes"], "5");
        assert_eq!(point.run_options(""), ["--topic-config", "segment.bytes=16777216"]);
    }
}
