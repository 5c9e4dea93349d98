//! Checks that a sweep measured what it planned: every measurement, and all with the same settings.

use serde_json::Value;

use super::{grouped, parameter, words};
use crate::stored::Point;
use crate::stored::settings::{self, Settings};
use crate::sweep::store::Plan;

/// Says how far a sweep got, if it has measurements left that have not failed.
pub fn unfinished(points: &[&Point], plan: &Plan) -> Option<String> {
    // Older results do not state the number of repeats, and a resumed sweep may have changed it.
    let latest = points.iter().max_by(|a, b| a.measured.1.total_cmp(&b.measured.1))?;
    let repeats = latest.planned_repeats.or(points.iter().map(|point| point.repeats.len()).max())?;
    let done = |id: &String| {
        let point = points.iter().find(|point| point.sweep_point.as_ref() == Some(id));
        point.map_or(0, |point| point.repeats.len().min(repeats))
    };
    let ids = || plan.points.iter().map(|one| &one.id);
    ids().any(|id| !plan.failed.contains_key(id) && done(id) < repeats).then(|| {
        let total =
            latest.planned_repeats.map_or(String::new(), |_| format!(" of {}", ids().len() * repeats));
        let count = ids().map(done).sum::<usize>();
        let measurements = words::counted(&format!("{count}{total}"), "measurement");
        format!("The sweep is unfinished after {measurements}. Run its command again to resume it.")
    })
}

/// Says so if other programs have used so much of the machine of a sweep's own brokers that they may decide the answer.
pub fn disturbance(points: &[&Point]) -> Option<String> {
    /// The kernel's work for the brokers counts too, and takes up to a quarter of two cores.
    const CORES_SHARE_MAX: f64 = 1.0 / 3.0;
    let share = |repeat: &Value| {
        let of_brokers = repeat["server_cpu_seconds"].as_f64()? / repeat["window_seconds"].as_f64()?;
        Some(
            (repeat["core_busy_less_own"].as_f64()? - of_brokers)
                / repeat["core_busy"].as_array()?.len() as f64,
        )
    };
    let own = points.iter().filter(|point| point.server["shares_cores"].is_boolean());
    let shares = Vec::from_iter(own.flat_map(|point| &point.repeats).filter_map(share));
    let disturbed = Vec::from_iter(shares.iter().copied().filter(|share| *share > CORES_SHARE_MAX));
    (disturbed.len() * 4 > shares.len()).then(|| {
        format!(
            "Other programs used {:.0} % of the cores in {} of {} measurements, so nothing is advised. Stop them, and measure again with --fresh.",
            100.0 * crate::stats::median(&disturbed),
            disturbed.len(),
            shares.len()
        )
    })
}

/// Names the effective settings that differ between measurements, although no swept parameter explains it.
pub fn changed_settings(points: &[&Point]) -> Option<String> {
    let each = Vec::from_iter(points.iter().map(|point| (*point, point.settings())));
    let mut all = Settings::new();
    each.iter().for_each(|(_, own)| settings::add(&mut all, own.clone()));
    let is_unexplained = |name: &str| {
        let causes = |(point, _): &&(&Point, Settings)| {
            Vec::from_iter(point.varied.clone().into_iter().filter(|(varied, _)| can_set(varied, name)))
        };
        grouped(each.iter(), causes).iter().any(|alike| {
            let mut values = alike.iter().filter_map(|(_, own)| own.get(name)).flatten();
            values.next().is_some_and(|first| values.any(|value| value != first))
        })
    };
    let mut changed = Vec::from_iter(all.iter().filter(|(name, all)| all.len() > 1 && is_unexplained(name)));
    changed.sort_by_key(|(name, _)| !parameter::is_guarantee(name));
    let described = changed.iter().map(|(name, values)| {
        format!("{} was {}", settings::key(name), words::either(values.iter().cloned()))
    });
    (!changed.is_empty()).then(|| {
        let list = words::some_of(described);
        format!("Settings changed between measurements, so the figures mix them: {list}. Measure again with --fresh.")
    })
}

/// A topic's defaults come from the broker's settings, and its `min.insync.replicas` may follow its replicas.
fn can_set(parameter: &str, setting: &str) -> bool {
    let name = settings::full_name(parameter);
    name == setting
        || name.starts_with("server.")
        || name == "replication-factor" && setting == "topic.min.insync.replicas"
}
