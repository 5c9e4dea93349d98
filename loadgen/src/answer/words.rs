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

/// A size, in binary units if it is round only in those.
pub fn size(bytes: f64) -> String {
    let size = bytesize::ByteSize(bytes.round() as u64);
    let is_binary = size.0.is_multiple_of(1024) && !size.0.is_multiple_of(1000);
    if is_binary { size.display().iec() } else { size.display().si() }.to_string()
}
