//! `partition.assignment.strategy` on librdkafka, which lacks the eager sticky assignor, and cannot offer eager and
//! cooperative assignors at once.

use super::property::{Translated, refusal};
use crate::failure::Failure;

const KEY: &str = "partition.assignment.strategy";
const COOPERATIVE: &str = "cooperative-sticky";
const STICKY: &str = "sticky";

/// Offers the listed assignors that are of the same kind as the first, or else `range`.
///
/// # Errors
/// For a class that is not Kafka's.
pub(super) fn apply(config: &mut Translated) -> Result<(), Failure> {
    let value = config.given.get(KEY).unwrap_or_default();
    let classes = value.split(',').map(str::trim).filter(|class| !class.is_empty());
    let listed: Result<Vec<&str>, String> = classes.map(name).collect();
    let listed = listed.map_err(|why| config.failure(&refusal(KEY, value, &why)))?;
    let mut offered: Vec<&str> = listed.iter().copied().filter(|name| *name != STICKY).collect();
    let first = offered.first().copied().unwrap_or("range");
    offered.retain(|name| *name != first && first != COOPERATIVE && *name != COOPERATIVE);
    offered.insert(0, first);
    // No warning for Java's default list, which also results in `range`.
    if listed.iter().any(|name| !offered.contains(name)) && listed != ["range", COOPERATIVE] {
        config.warnings.push(format!(
            "Of the configuration '{KEY}', this tool offers only {}. The other members of the group must support that.",
            offered.join(", ")
        ));
    }
    config.client.set(KEY, offered.join(","));
    Ok(())
}

fn name(class: &str) -> Result<&'static str, String> {
    match class.rsplit('.').next().unwrap_or(class) {
        "RangeAssignor" => Ok("range"),
        "RoundRobinAssignor" => Ok("roundrobin"),
        "StickyAssignor" => Ok(STICKY),
        "CooperativeStickyAssignor" => Ok(COOPERATIVE),
        other => Err(format!(
            "unknown assignor {other}; the built-in assignors are RangeAssignor, RoundRobinAssignor and \
             CooperativeStickyAssignor"
        )),
    }
}

#[cfg(test)]
mod tests {
    use crate::record_client::{Properties, consumer};

    #[test]
    fn the_first_assignor_decides_between_eager_and_cooperative() {
        for (classes, offered, warnings) in [
            ("", "range", 0),
            ("RangeAssignor,CooperativeStickyAssignor", "range", 0),
            ("RoundRobinAssignor, RangeAssignor", "roundrobin,range", 0),
            ("CooperativeStickyAssignor", "cooperative-sticky", 0),
            ("CooperativeStickyAssignor,RangeAssignor", "cooperative-sticky", 1),
            ("StickyAssignor,RoundRobinAssignor", "roundrobin", 1),
            ("StickyAssignor", "range", 1),
        ] {
            let config =
                consumer::translate(Properties::of_arguments(&[format!("{}={classes}", super::KEY)]))
                    .unwrap();
            assert_eq!(
                (config.client.get(super::KEY), config.warnings.len()),
                (Some(offered), warnings),
                "{classes}"
            );
        }
    }
}
