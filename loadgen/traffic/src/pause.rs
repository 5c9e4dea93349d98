//! Times in which producers or consumers waited for a leader.
//!
//! Each lane records its own [`Stop`]s. One failover stops many lanes, so those that overlap are reported as one [`Pause`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Stops that are closer than this are one pause.
const GAP_NS: u64 = 100_000_000;
/// The most partitions that a pause's description lists by name.
const NAMES_MAX: usize = 4;

/// A wait of one producer or consumer: from its first failed request to the response after which it had
/// nothing left to retry.
#[derive(Debug, Clone, Default)]
pub struct Stop {
    pub start_ns: u64,
    /// When the wait ended; `None` if the run ended first.
    pub end_ns: Option<u64>,
    pub client: &'static str,
    pub causes: BTreeSet<&'static str>,
    /// Indices of the partitions that failed, and of those that got another leader.
    pub partitions: BTreeSet<u32>,
    pub moved: BTreeSet<u32>,
    pub last_error: String,
}

impl Stop {
    pub fn new(client: &'static str, start_ns: u64) -> Self {
        Self { start_ns, client, ..Self::default() }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Pause {
    /// Seconds since the start of the measurement; negative during the warm-up.
    pub at_seconds: f64,
    pub seconds: f64,
    pub clients: BTreeSet<String>,
    pub causes: BTreeSet<String>,
    pub partitions: BTreeSet<String>,
    /// Those of `partitions` that got another leader.
    pub moved_partitions: BTreeSet<String>,
    /// The last error of a client that did not resume before the run ended.
    pub unresolved: Option<String>,
}

impl Pause {
    fn add(&mut self, stop: &Stop, name: impl Fn(&u32) -> String) {
        self.clients.insert(stop.client.to_string());
        self.causes.extend(stop.causes.iter().map(ToString::to_string));
        self.partitions.extend(stop.partitions.union(&stop.moved).map(&name));
        self.moved_partitions.extend(stop.moved.iter().map(&name));
        if stop.end_ns.is_none() {
            self.unresolved = Some(stop.last_error.clone());
        }
    }

    /// One line for the table.
    pub fn describe(&self) -> String {
        let mut names: Vec<String> = self.partitions.iter().take(NAMES_MAX).cloned().collect();
        if self.partitions.len() > NAMES_MAX {
            names.push(format!("{} more", self.partitions.len() - NAMES_MAX));
        }
        let subject = if names.is_empty() { "transaction coordinator".to_string() } else { names.join(", ") };
        let causes = Vec::from_iter(self.causes.iter().cloned()).join(", ");
        format!("{:.2} s from {:.2} s: {subject} ({causes})", self.seconds, self.at_seconds)
    }
}

/// The pauses of a measurement, in order of time.
#[derive(Debug, Clone, Default)]
pub struct Pauses(pub Vec<Pause>);

impl Pauses {
    /// Merges `stops` into pauses. `run_ns` spans from the start of the measurement to the end of the drain.
    /// `name` returns a partition's name.
    pub fn of(stops: &[Stop], run_ns: std::ops::Range<u64>, name: impl Fn(&u32) -> String) -> Self {
        let mut stops: Vec<&Stop> = stops.iter().collect();
        stops.sort_by_key(|stop| stop.start_ns);
        let seconds = |ns: u64| (ns as f64 - run_ns.start as f64) / 1e9;
        let (mut pauses, mut end_ns) = (Vec::<Pause>::new(), 0);
        for stop in stops {
            if pauses.is_empty() || stop.start_ns > end_ns + GAP_NS {
                pauses.push(Pause { at_seconds: seconds(stop.start_ns), ..Pause::default() });
            }
            end_ns = end_ns.max(stop.end_ns.unwrap_or(run_ns.end));
            if let Some(pause) = pauses.last_mut() {
                pause.seconds = seconds(end_ns) - pause.at_seconds;
                pause.add(stop, &name);
            }
        }
        Self(pauses)
    }

    /// Joins the pauses of instances that ran side by side, on one time axis.
    pub fn joined(mut all: Vec<Pause>) -> Self {
        all.sort_by(|a, b| a.at_seconds.total_cmp(&b.at_seconds));
        all.dedup_by(|next, pause| {
            let overlaps = next.at_seconds <= pause.at_seconds + pause.seconds + GAP_NS as f64 / 1e9;
            if overlaps {
                pause.seconds = pause.seconds.max(next.at_seconds + next.seconds - pause.at_seconds);
                pause.clients.append(&mut next.clients);
                pause.causes.append(&mut next.causes);
                pause.partitions.append(&mut next.partitions);
                pause.moved_partitions.append(&mut next.moved_partitions);
                pause.unresolved = pause.unresolved.take().or(next.unresolved.take());
            }
            overlaps
        });
        Self(all)
    }

    pub fn longest_seconds(&self) -> f64 {
        self.0.iter().map(|pause| pause.seconds).fold(0.0, f64::max)
    }

    pub fn total_seconds(&self) -> f64 {
        self.0.iter().fold(0.0, |sum, pause| sum + pause.seconds)
    }

    pub fn unresolved(&self) -> Option<&str> {
        self.0.iter().find_map(|pause| pause.unresolved.as_deref())
    }

    fn distinct(&self, partitions: impl Fn(&Pause) -> &BTreeSet<String>) -> usize {
        self.0.iter().flat_map(partitions).collect::<BTreeSet<_>>().len()
    }

    pub fn json(&self) -> Value {
        json!({
            "count": self.0.len(), "longest_seconds": self.longest_seconds(), "total_seconds": self.total_seconds(),
            "partitions": self.distinct(|p| &p.partitions), "moved_partitions": self.distinct(|p| &p.moved_partitions),
            "list": self.0,
        })
    }

    pub fn warning(&self) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let reason = match self.distinct(|p| &p.moved_partitions) {
            0 => "to retry, without a leader change".to_string(),
            moved => format!("for a leader change of {}", counted(moved, "partition")),
        };
        let (before, measured): (Vec<_>, Vec<_>) =
            self.0.iter().cloned().partition(|pause| pause.at_seconds + pause.seconds <= 0.0);
        let effect = match (before.len(), Self(measured).longest_seconds()) {
            (0, longest) => {
                format!("the longest pause took {longest:.2} s, and rates and latencies include it")
            }
            (_, 0.0) => "that was during the warm-up, so rates and latencies do not show it".into(),
            (_, longest) => format!(
                "the longest pause after the warm-up took {longest:.2} s, and rates and latencies include it"
            ),
        };
        Some(format!("the load paused {} {reason}; {effect}", counted(self.0.len(), "time"),))
    }
}

pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn stop(client: &'static str, start: u64, end: Option<u64>, moved: u32) -> Stop {
        let end_ns = end.map(|end| end * SECOND);
        Stop {
            end_ns,
            moved: [moved].into(),
            last_error: "no leader".into(),
            ..Stop::new(client, start * SECOND)
        }
    }

    #[test]
    fn overlapping_stops_merge_into_one_pause_and_an_unresolved_one_lasts_until_the_run_ends() {
        let stops =
            [stop("consumer", 3, Some(6), 1), stop("producer", 9, None, 0), stop("producer", 1, Some(4), 0)];
        let pauses = Pauses::of(&stops, 2 * SECOND..12 * SECOND, |index| format!("t-{index}"));
        let found: Vec<_> = pauses.0.iter().map(|p| (p.at_seconds, p.seconds, p.clients.len())).collect();
        assert_eq!(found, [(-1.0, 5.0, 2), (7.0, 3.0, 1)]);
        let warning = pauses.warning().unwrap();
        assert!(
            warning.contains("2 times for a leader change of 2 partitions; the longest pause took 5.00 s")
        );
        let early = Pauses::of(&stops[..1], 7 * SECOND..12 * SECOND, u32::to_string).warning().unwrap();
        assert!(early.ends_with("so rates and latencies do not show it"), "{early}");
        assert_eq!(pauses.unresolved(), Some("no leader"));
        assert_eq!(Pauses::default().warning(), None);
    }
}
