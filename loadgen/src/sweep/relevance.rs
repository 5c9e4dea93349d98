//! Options of `run` that apply only together with others. A sweep of one that applies at no point would report
//! that it does not matter. Combinations that `run` itself refuses need no rule here.

use std::collections::BTreeMap;

use super::definition::Definition;
use super::scenario::Point;
use crate::cli::RunOptions;
use crate::compress::Codec;
use crate::units::Rate;

/// Fails if a varied parameter has no effect at any of its points.
pub fn check(sweep: &Definition<'_>) -> Result<(), String> {
    let mut lacks: BTreeMap<&str, Option<&str>> = BTreeMap::new();
    for point in &sweep.points {
        let run = sweep.parse_run(point)?;
        for name in point.varied.keys() {
            let lack = lack(name, &run, sweep, point);
            lacks.entry(name).and_modify(|first| *first = lack.and(*first)).or_insert(lack);
        }
    }
    match lacks.into_iter().find_map(|(name, lack)| Some((name, lack?))) {
        Some((name, lack)) => Err(format!(
            "varying {name} has no effect {lack}, or leave {name} out (--without, for a scenario)"
        )),
        None => Ok(()),
    }
}

/// Why the option `name` has no effect at this point, and the fix; `None` if it has one.
fn lack(name: &str, run: &RunOptions, sweep: &Definition<'_>, point: &Point) -> Option<&'static str> {
    let broker_compresses = || {
        let (topic, broker) = (sweep.topic_settings(point), sweep.broker_settings(point));
        let codec = topic.get("compression.type").or(broker.get("compression.type"));
        codec.is_some_and(|codec| !["producer", "uncompressed"].contains(&codec.as_str()))
    };
    Some(match name {
        // The other options of producers shape the backlog of a lag.
        "rate" | "linger" | "in-flight" | "acks" if run.producers == 0 => {
            "without producers: set --producers to 1 or more"
        }
        "linger" if run.rate == Rate::Max && !sweep.options.search_max => {
            "without a rate, because no batch then waits for records: add --rate or --search-max"
        }
        "compressible" if run.compression == Codec::None && !broker_compresses() => {
            "without compression: add --compression or --topic-config compression.type=CODEC"
        }
        "fetch-max-bytes" | "partition-fetch-bytes" | "from" if run.consumers == 0 => {
            "without consumers: set --consumers to 1 or more"
        }
        "from" if run.lag.is_none() && run.share_group.is_none() && !run.replay => {
            "on the empty topics that a sweep creates: add --set lag=SIZE"
        }
        "threads" if run.producers + run.consumers * run.groups as usize <= 1 => {
            "with a single client: raise --producers or --consumers"
        }
        "idempotent" if run.transaction > 0 => "with transactions, which imply it: remove transaction",
        "commit" if run.group.is_some() => "with a group, which implies it: remove group",
        _ => return None,
    })
}
