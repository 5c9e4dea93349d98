//! The words of an answer: users' names for parameters, and the phrases for lists and ratios.

use super::parameter;

pub fn is_shards(parameter: &str) -> bool {
    matches!(parameter, "shards" | "server.num.shards")
}

/// A parameter's name on a chart.
pub fn title(parameter: &str) -> &str {
    match parameter {
        _ if is_shards(parameter) => "threads (shards)",
        "segment-bytes" => "segment.bytes",
        "threads" => "load generator threads",
        _ if parameter::is_segment_size(parameter) => {
            parameter.split_once('.').map_or(parameter, |key| key.1)
        }
        _ => parameter,
    }
}

/// A parameter's name in a sentence.
pub fn subject(parameter: &str) -> String {
    match parameter {
        _ if is_shards(parameter) => "the thread count (shards)",
        "partitions" => "the partition count",
        "threads" => "the load generator's thread count",
        _ => title(parameter),
    }
    .to_string()
}

/// A parameter with one value, or with a list of them.
pub fn values(parameter: &str, values: &str) -> String {
    match parameter {
        _ if is_shards(parameter) => counted(values, "thread"),
        "partitions" => counted(values, "partition"),
        "threads" => counted(values, "load generator thread"),
        _ => format!("{}={values}", title(parameter)),
    }
}

pub fn counted(count: &str, noun: &str) -> String {
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Begins a sentence with a subject. The name of a setting keeps its case.
pub fn capitalized(subject: &str) -> String {
    subject.strip_prefix("the ").map_or_else(|| subject.to_string(), |rest| format!("The {rest}"))
}

/// `a, b or c`.
pub fn either(items: impl Iterator<Item = String>) -> String {
    let mut items = Vec::from_iter(items);
    let last = items.pop().unwrap_or_default();
    if items.is_empty() { last } else { format!("{} or {last}", items.join(", ")) }
}

/// The first few of many points' names.
pub fn some_of(names: impl Iterator<Item = String>) -> String {
    const NAMES_MAX: usize = 3;
    let mut names = Vec::from_iter(names);
    if names.len() > NAMES_MAX {
        let more = names.split_off(NAMES_MAX).len();
        names.push(format!("and {more} more"));
    }
    names.join("; ")
}

/// The ratio with the positive logarithm `log`, as it stands before "higher": `35 %` or `2.4x`.
pub fn rise(log: f64) -> String {
    match log.exp() {
        ratio if ratio < 1.995 => format!("{:.0} %", 100.0 * (ratio - 1.0)),
        ratio if ratio < 99.95 => format!("{ratio:.1}x"),
        ratio => format!("{ratio:.0}x"),
    }
}

/// The same ratio as it stands before "lower": `26 %` or `2.4x`.
pub fn fall(log: f64) -> String {
    match log.exp() {
        ratio if ratio < 1.995 => format!("{:.0} %", 100.0 * (1.0 - 1.0 / ratio)),
        _ => rise(log),
    }
}

/// A size in the binary units in which segment sizes are given, rounded up.
pub fn binary_size(bytes: f64) -> String {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)].map(|(name, n)| (name, f64::from(n)));
    let (name, unit) = units.into_iter().find(|(_, unit)| bytes >= *unit).unwrap_or(("B", 1.0));
    format!("{} {name}", (10.0 * bytes / unit).ceil() / 10.0)
}

/// A size with three significant digits, or exactly if it is a multiple of 1,024.
pub fn size(bytes: f64) -> String {
    let binary = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)].map(|(name, n)| (name, f64::from(n)));
    if let Some((name, unit)) = binary.into_iter().find(|(_, unit)| bytes >= *unit && bytes % unit == 0.0) {
        return format!("{} {name}", bytes / unit);
    }
    match [("GB", 1e9), ("MB", 1e6), ("KB", 1e3)].into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) if bytes < 100.0 * unit => {
            format!("{} {name}", (10.0 * bytes / unit).round() / 10.0)
        }
        Some((name, unit)) => format!("{:.0} {name}", bytes / unit),
        None => format!("{bytes:.0} B"),
    }
}
