//! Makes the measurements of a sweep, one after another, and stores each as soon as it ends.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::bar::Bar;
use super::definition::Definition;
use super::failure::{self, Failure, Kind, Stop};
use super::measure::Measurement;
use super::review::Findings;
use super::scenario::Point;
use super::search::{self, Limits, Search};
use super::store::Store;
use super::target::Target;
use super::{Due, estimate, order, out_file};
use crate::interrupts::Interrupts;

/// What the measurements of a sweep need.
pub struct Runner<'a> {
    pub sweep: &'a Definition<'a>,
    pub store: &'a Store,
    pub target: &'a mut Target,
    pub interrupts: &'a Interrupts,
    pub topic_findings: Findings,
    /// A temporary directory.
    pub directory: &'a Path,
    pub log: &'a Path,
}

/// How the measurements went.
#[derive(Debug, Default)]
pub struct Tally {
    pub is_interrupted: bool,
    /// The number of measurements without a result.
    pub failed: usize,
    /// The latest failure of each point, by its index.
    pub failures: BTreeMap<usize, Failure>,
    /// The points without any result that have failed more than once, and always in the same way.
    pub recurring: BTreeSet<usize>,
}

impl Runner<'_> {
    pub fn measure_all(&mut self, due: &[Due]) -> Tally {
        let left = estimate::seconds_left(self.sweep, due);
        let (mut bar, mut tally, mut warned) =
            (Bar::new(left[0], due.len()), Tally::default(), BTreeSet::new());
        // The reasons of each point's failures, including those of the attempt that is being resumed.
        let mut reasons: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for (done, &(repeat, index)) in due.iter().enumerate() {
            let point = &self.sweep.points[index];
            if tally.failures.get(&index).is_some_and(|failure| failure.kind == Kind::Permanent) {
                tally.failed += 1;
                continue;
            }
            bar.begin(done, [left[done], left[done + 1]], &format!("{} (repeat {repeat})", point.name()));
            let prepared = self.target.prepare(self.sweep.server_settings(point), self.interrupts);
            let warnings = self.warnings(point);
            for warning in warnings.iter().filter(|warning| warned.insert(warning.to_string())) {
                bar.say(&format!("warning: {warning}"));
            }
            match prepared
                .and_then(|()| self.measure(point, repeat, &bar))
                .and_then(|it| self.keep(point, repeat, &it))
            {
                Ok(()) => {}
                Err(Stop::Interrupted) => {
                    tally.is_interrupted = true;
                    break;
                }
                Err(Stop::Failed(failure)) => {
                    tally.failed += 1;
                    let earlier = self.store.failure_reason(point, repeat);
                    reasons
                        .entry(index)
                        .or_default()
                        .extend(earlier.into_iter().chain([failure.reason.clone()]));
                    // Other applications may need what is left of a running cluster's disks.
                    let ends_sweep = failure.is_of_disk() && matches!(self.target, Target::Running { .. });
                    let failure =
                        if ends_sweep { Failure { kind: Kind::Permanent, ..failure } } else { failure };
                    tally.failures.insert(index, self.keep_failure(point, repeat, failure, &bar));
                    if ends_sweep {
                        break;
                    }
                }
            }
        }
        bar.finish();
        let is_recurring = |index: &usize| self.is_recurring(&self.sweep.points[*index], &reasons[index]);
        tally.recurring = tally.failures.keys().copied().filter(is_recurring).collect();
        tally
    }

    /// Adds a repeat at a time to the points that an undecided answer rests on.
    pub fn measure_open_points(&mut self) -> Tally {
        let (points, last) = (&self.sweep.points, self.sweep.repeats_max);
        for repeat in self.sweep.repeats + 1..=last {
            // A sweep that is resumed has left this repeat behind.
            if points.iter().any(|point| self.store.has(point, repeat + 1)) {
                continue;
            }
            let open = BTreeSet::from_iter(
                self.store.answers().unwrap_or_default().into_iter().flat_map(|answer| answer.open_points),
            );
            let is_due = |(number, index): &Due| {
                *number == repeat
                    && open.contains(&points[*index].id)
                    && !self.store.has(&points[*index], repeat)
            };
            let due = Vec::from_iter(order::order(points, repeat).into_iter().filter(is_due));
            if due.is_empty() {
                continue;
            }
            try_eprintln!(
                "the answer is open, so {} of {} points get repeat {repeat} of at most {last}",
                due.len(),
                points.len()
            );
            let tally = self.measure_all(&due);
            if tally.is_interrupted || tally.failed > 0 {
                return tally;
            }
        }
        Tally::default()
    }

    fn is_recurring(&self, point: &Point, reasons: &[String]) -> bool {
        reasons.len() > 1
            && reasons.iter().all(|reason| failure::is_same_reason(reason, &reasons[0]))
            && !(1..=self.sweep.repeats).any(|repeat| self.store.has(point, repeat))
    }

    fn measure(&mut self, point: &Point, repeat: u32, bar: &Bar) -> Result<Value, Stop> {
        match self.sweep.options.search_max && !point.settings.contains_key("rate") {
            true => self.search(point, repeat, bar),
            false => self.run(point, repeat, None, bar),
        }
    }

    fn search(&mut self, point: &Point, repeat: u32, bar: &Bar) -> Result<Value, Stop> {
        let (unbounded, _) = tolerate_overload(self.run(point, repeat, None, bar))?;
        let mut search = Search::new(
            &unbounded["result"],
            Limits::new(self.sweep.options.p99_max, self.sweep.options.end_to_end_p99_max),
        );
        while let Some(rate) = search.next() {
            match tolerate_overload(self.run(point, repeat, Some(rate), bar)) {
                Ok((document, overload)) => drop(search.record_probe(rate, document, overload)),
                Err(Stop::Failed(failure)) => {
                    let document = search.finish().map(Box::new).or(failure.document);
                    return Err(Failure { document, ..failure }.into());
                }
                Err(Stop::Interrupted) => return Err(Stop::Interrupted),
            }
        }
        let mut document = search.finish().ok_or_else(|| "no rate was tried".to_string())?;
        let doubts = search::warnings(&document);
        doubts.iter().for_each(|warning| bar.say(&format!("warning: {}: {warning}", point.name())));
        document["sweep"]["warnings"] = self.warnings(point).into_iter().chain(doubts).collect();
        Ok(document)
    }

    /// One `run` on a new topic. Its result includes the description of the point.
    fn run(&mut self, point: &Point, repeat: u32, rate: Option<f64>, bar: &Bar) -> Result<Value, Stop> {
        self.target.prepare(self.sweep.server_settings(point), self.interrupts)?;
        self.target.check_unchanged()?;
        // Background work from the previous run must not affect this one.
        Stop::pause(self.interrupts, self.sweep.options.pause)?;
        // The names of topics and groups are unique, so that no run meets those of another run or of a user.
        let suffix = format!("-{}-{repeat}-{}", point.id, super::unique());
        let measurement = Measurement {
            options: self.run_options(point, &suffix, rate),
            directory: self.directory,
            log: self.log,
            is_disposable: matches!(self.target, Target::Own(_)),
        };
        let about = self.about(point, repeat);
        let outcome = measurement.run(self.interrupts, || {
            bar.tick();
            self.target.emergency()
        });
        for leftover in self.clean_up(point, &suffix, outcome.is_err()) {
            bar.say(&format!("warning: {leftover}"));
        }
        self.conclude(outcome, about)
    }

    /// Adds what the sweep knows to the outcome of a run: `about` its point, and the state of its brokers.
    fn conclude(&mut self, outcome: Result<Value, Stop>, about: Value) -> Result<Value, Stop> {
        let mut failure = match outcome {
            Ok(mut document) => {
                document["sweep"] = about;
                return Ok(document);
            }
            Err(Stop::Failed(failure)) => failure,
            Err(Stop::Interrupted) => return Err(Stop::Interrupted),
        };
        if let Some(document) = &mut failure.document {
            document["sweep"] = about;
        }
        Err(self.target.explain(failure).into())
    }

    fn run_options(&self, point: &Point, suffix: &str, rate: Option<f64>) -> Vec<String> {
        let mut options =
            vec!["--bootstrap-server".into(), self.target.bootstrap(), "--topic".into(), topic(suffix)];
        options.extend([
            "--create-topics".into(),
            "--delete-topics".into(),
            "--unique-topics".into(),
            "--label".into(),
            self.sweep.label(),
        ]);
        options.extend(self.sweep.run_options(point, suffix));
        options.extend(
            self.target
                .client_file()
                .into_iter()
                .flat_map(|file| ["--command-config".to_string(), file.display().to_string()]),
        );
        options.extend(rate.into_iter().flat_map(|rate| ["--rate".to_string(), format!("{rate}/s")]));
        options
            .extend(self.target.pids().iter().flat_map(|pid| ["--server-pid".to_string(), pid.to_string()]));
        options
    }

    /// Deletes what a run has left on the cluster. Returns a message for each thing that may still be there.
    fn clean_up(&self, point: &Point, suffix: &str, has_failed: bool) -> Vec<String> {
        let mut run = match self.sweep.parse_run(point) {
            Ok(run) => run,
            Err(why) => return vec![why],
        };
        run.topic = topic(suffix);
        run.group.iter_mut().chain(&mut run.share_group).for_each(|name| name.push_str(suffix));
        let topics = has_failed.then(|| self.target.clean_up(&run.topic_names()).err()).flatten();
        topics.into_iter().chain(self.target.delete_groups(&run)).collect()
    }

    /// The settings of a point that the broker does not know, ignores or changes.
    fn warnings(&self, point: &Point) -> BTreeSet<String> {
        let of_server = self.target.review().into_iter().flat_map(|review| review.findings.values());
        let of_topic =
            self.sweep.topic_settings(point).into_keys().filter_map(|key| self.topic_findings.get(&key));
        of_server.chain(of_topic).map(|finding| finding.text().to_string()).collect()
    }

    /// The description of the point that is stored with its figures.
    fn about(&self, point: &Point, repeat: u32) -> Value {
        json!({
            "scenario": self.sweep.options.scenario, "point": point.id, "table": point.table, "varied": point.varied,
            "settings": point.settings, "repeat": repeat, "server": self.target.describe(self.sweep),
            "repeats": self.sweep.repeats, "warnings": self.warnings(point),
        })
    }

    fn keep(&self, point: &Point, repeat: u32, document: &Value) -> Result<(), Stop> {
        let Err(why) = self.store.put(point, repeat, document) else { return Ok(()) };
        let whereabouts = match rescue(document) {
            Ok(path) => format!("It is in {} instead", path.display()),
            Err(_) => {
                let result = &document["result"];
                let (rate, p99) = (&result["records_per_second"], &result["latencies"]["latency"]["p99"]);
                format!("It measured {rate} records/s with a p99 of {p99} us")
            }
        };
        Err(format!("the result could not be stored: {why}. {whereabouts}").into())
    }

    /// Reports and stores a failure, and returns it without its figures.
    fn keep_failure(&self, point: &Point, repeat: u32, failure: Failure, bar: &Bar) -> Failure {
        bar.say(&format!("{}, repeat {repeat}: {}", point.name(), failure.reason));
        let stored = self.store.put_failure(point, repeat, &failure.reason, failure.document.as_deref());
        stored.unwrap_or_else(|why| bar.say(&format!("warning: {why}")));
        Failure { document: None, ..failure }
    }
}

fn topic(suffix: &str) -> String {
    format!("sweep{suffix}")
}

/// Finding the rates that overload a broker is the purpose of a search. Returns the run's result, with the
/// reason if it failed in that way.
fn tolerate_overload(outcome: Result<Value, Stop>) -> Result<(Value, Option<String>), Stop> {
    match outcome {
        Err(Stop::Failed(Failure { kind: Kind::Overload, document: Some(document), reason })) => {
            Ok((*document, Some(reason)))
        }
        other => other.map(|document| (document, None)),
    }
}

/// Writes a result to the system's temporary directory, which may be on another disk than `--out`.
fn rescue(document: &Value) -> Result<PathBuf, String> {
    let name = format!("thalweg-sweep-{}.json", super::unique());
    out_file::private(&std::env::temp_dir(), &name, &format!("{document:#}\n"))
}
