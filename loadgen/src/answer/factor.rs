//! A factor is a swept parameter, or several that advance together. Its levels are the values that it takes.

use std::collections::BTreeSet;

use super::{grouped, parameter, words};
use crate::stored::Point;
use crate::units::{self, Rate};

#[derive(Debug)]
pub struct Factor<'p> {
    pub names: Vec<&'p str>,
    /// The value of each name at each level; in ascending order if they are quantities.
    pub levels: Vec<Vec<&'p str>>,
    /// Whether it is the thread count of brokers that compete with the load generator for cores.
    pub shares_cores: bool,
}

/// The factors of `points`, in alphabetical order. A parameter whose value follows from another's joins its factor.
pub fn factors<'p>(points: &[&'p Point]) -> Vec<Factor<'p>> {
    let count = |names: &[&'p str]| Factor::of(points, names.to_vec()).levels.len();
    let names = BTreeSet::from_iter(points.iter().flat_map(|point| point.varied.keys()).map(String::as_str));
    let mut names = Vec::from_iter(names.into_iter().filter(|name| count(&[name]) > 1));
    names.sort_by_key(|name| std::cmp::Reverse(count(&[name])));
    let mut groups: Vec<Vec<&str>> = Vec::new();
    for name in names {
        match groups.iter_mut().find(|group| count(&[group[0], name]) == count(&[group[0]])) {
            Some(group) => group.push(name),
            None => groups.push(vec![name]),
        }
    }
    groups.sort();
    groups.into_iter().map(|names| Factor::of(points, names)).collect()
}

impl<'p> Factor<'p> {
    fn of(points: &[&'p Point], names: Vec<&'p str>) -> Self {
        let all = points.iter().map(|point| values(point, &names));
        let mut levels =
            Vec::from_iter(grouped(all, Clone::clone).into_iter().map(|mut same| same.remove(0)));
        if levels.iter().all(|level| quantity(level[0]).is_some()) {
            let size = |level: &[&str]| quantity(level[0]).unwrap_or(0.0);
            levels.sort_by(|a, b| size(a).total_cmp(&size(b)));
        }
        let shares_cores = matches!(names[..], [name] if words::is_shards(name))
            && points.iter().any(|point| point.server["shares_cores"] == true && !point.has_lag());
        Self { names, levels, shares_cores }
    }

    /// The index of the point's level.
    pub fn level_of(&self, point: &Point) -> usize {
        let values = values(point, &self.names);
        self.levels.iter().position(|level| *level == values).unwrap_or(0)
    }

    /// Whether a sweep may recommend a level.
    pub fn is_setting(&self) -> bool {
        !self.shares_cores && self.names.iter().all(|name| parameter::is_setting(name))
    }

    /// Why the point's level cannot be used, if a sweep could otherwise recommend it.
    pub fn obstacle(&self, point: &Point) -> Option<String> {
        let of = |name: &&str| parameter::obstacle(name, point.varied.get(*name)?, &point.config);
        self.names.iter().find_map(of).filter(|_| self.is_setting())
    }

    /// Whether a sweep restarts its broker to change the level.
    pub fn needs_restart(&self) -> bool {
        self.names.iter().any(|name| *name == "shards" || name.starts_with("server."))
    }

    /// The segment size at a level, if the factor sets one.
    pub fn segment_bytes(&self, level: usize) -> Option<u64> {
        let at = self.names.iter().position(|name| parameter::is_segment_size(name))?;
        units::bytes(self.levels[level][at]).ok()
    }

    /// The parameters and their values at a level.
    pub fn assignments(&self, level: usize) -> impl Iterator<Item = (String, String)> {
        self.names.iter().zip(&self.levels[level]).map(|(name, value)| (name.to_string(), value.to_string()))
    }

    /// The factor's name on a chart: `partitions`.
    pub fn title(&self) -> String {
        Vec::from_iter(self.names.iter().map(|name| words::title(name))).join(" + ")
    }

    /// The factor's name in a sentence: `the partition count`.
    pub fn subject(&self) -> String {
        if let [name] = self.names[..] { words::subject(name) } else { self.title() }
    }

    /// A level on a chart: `16`.
    pub fn label(&self, level: usize) -> String {
        self.levels[level].join(" + ")
    }

    /// The recommendation of some levels. It distinguishes the broker's threads from the load generator's.
    pub fn advice(&self, levels: &[usize]) -> String {
        let is_shards = matches!(self.names[..], [name] if words::is_shards(name));
        format!("Use {}{}", self.phrase(levels), if is_shards { " (shards)" } else { "" })
    }

    /// Alternative levels in a sentence: `16 or 256 partitions`.
    pub fn phrase(&self, levels: &[usize]) -> String {
        if let [name] = self.names[..] {
            return words::values(name, &words::either(levels.iter().map(|level| self.label(*level))));
        }
        let whole = |level: &usize| {
            let parts = self.assignments(*level).map(|(name, value)| words::values(&name, &value));
            Vec::from_iter(parts).join(" + ")
        };
        words::either(levels.iter().map(whole))
    }
}

fn values<'p>(point: &'p Point, names: &[&str]) -> Vec<&'p str> {
    names.iter().map(|name| point.varied.get(*name).map_or("unset", String::as_str)).collect()
}

/// The size of a number, a size, a duration or a rate.
fn quantity(value: &str) -> Option<f64> {
    let rate = || match units::rate(value).ok()? {
        Rate::Max => None,
        Rate::Records(rate) | Rate::Bytes(rate) => Some(rate),
    };
    let duration = || units::duration(value).ok().map(|time| time.as_secs_f64());
    units::bytes(value).ok().map(|bytes| bytes as f64).or_else(duration).or_else(rate)
}
