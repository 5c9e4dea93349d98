//! `sweep`: a matrix of measurements, each a `run` of its own, repeated and interleaved.
//!
//! [`scenario`] says which points there are, [`order`] when each is measured, [`server`] starts the
//! broker that they need, `preflight` checks their settings, [`measure`] makes one measurement, [`search`] looks for the highest rate,
//! [`store`] keeps the results.

mod bar;
pub mod measure;
pub mod options;
pub mod order;
mod preflight;
mod review;
pub mod scenario;
pub mod search;
pub mod server;
pub mod store;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use crate::host::{self, Disk, Host};
use crate::observer::Interrupts;
use crate::page::{self, data::Page};
use crate::run::RunError;
use crate::{report, stored};
use bar::{Bar, minutes};
use measure::{Measurement, Outcome};
use options::SweepOptions;
use preflight::Reviewed;
use scenario::{Point, SHIPPED, Scenario};
use search::Search;
use server::{Launch, RESERVED_SETTINGS, Server};
use store::Store;

/// The estimated seconds that a measurement needs to connect, create topics and drain.
const OVERHEAD_S: f64 = 1.5;
const RESTART_S: f64 = 1.5;
const SEARCH_RUNS: f64 = 7.0;

/// Runs the sweep. Returns true if every point was measured.
pub fn sweep(options: &SweepOptions) -> Result<bool, RunError> {
    if options.list_scenarios {
        report::print(&list())?;
        return Ok(true);
    }
    let sweep = Sweep::prepare(options).map_err(RunError::Options)?;
    let interrupts = Interrupts::catch()?;
    sweep.run(&interrupts)
}

fn list() -> String {
    let described = SHIPPED.iter().map(|(name, _)| {
        let description = Scenario::load(name).map(|s| s.description).unwrap_or_default();
        format!("{name:<18} {description}\n")
    });
    described.collect()
}

struct Sweep<'a> {
    options: &'a SweepOptions,
    points: Vec<Point>,
    warmup: String,
    duration: String,
    repeats: u32,
    out: PathBuf,
}

/// A pending measurement: the repeat, and the index of the point.
type Due = (u32, usize);

/// The broker under test: started by the sweep, or already running.
struct Broker {
    own: Option<(BTreeMap<String, String>, Server)>,
}

fn check_server_settings(point: &Point) -> Result<(), String> {
    for (key, value) in point.server_settings() {
        if RESERVED_SETTINGS.contains(&key.as_str()) {
            return Err(format!(
                "server.{key} has no effect, because a sweep sets it at each start: remove it (--data sets the directory)"
            ));
        }
        crate::units::setting(&key, &value)?;
    }
    Ok(())
}

impl<'a> Sweep<'a> {
    fn prepare(options: &'a SweepOptions) -> Result<Self, String> {
        options.check()?;
        let mut scenario = match &options.scenario {
            Some(name) => Scenario::load(name)?,
            None => Scenario::default(),
        };
        let lists = options.lists()?;
        if options.search_max && lists.contains_key("rate") {
            return Err("--search-max determines the rate: remove --rate".into());
        }
        scenario.override_lists(&lists)?;
        scenario.remove(&options.without)?;
        if options.search_max {
            scenario.remove(&["rate".to_string()])?;
        }
        let points = scenario.points()?;
        if options.bootstrap_server.is_some()
            && let Some(point) = points.iter().find(|p| !p.server_settings().is_empty())
        {
            return Err(format!(
                "point {} needs its own broker settings: use --server-bin instead of --bootstrap-server",
                point.name()
            ));
        }
        let or = |given: &Option<String>, scenario: Option<String>, default: &str| {
            given.clone().or(scenario).unwrap_or_else(|| default.to_string())
        };
        let sweep = Self {
            warmup: or(&options.warmup, scenario.warmup, "2s"),
            duration: or(&options.duration, scenario.duration, "10s"),
            repeats: options.repeats.or(scenario.repeats).unwrap_or(3),
            out: std::path::absolute(options.out()).map_err(|e| format!("--out: {e}"))?,
            points,
            options,
        };
        sweep.check_points()?;
        Ok(sweep)
    }

    /// Validates the `run` options of every point, before anything starts.
    fn check_points(&self) -> Result<(), String> {
        use clap::Parser;
        for point in &self.points {
            self.check_topic_config(point)?;
            check_server_settings(point)?;
            let mut line =
                vec!["thalweg-loadgen".to_string(), "run".into(), "--bootstrap-server".into(), "x:1".into()];
            line.extend(self.run_options(point));
            let parsed = crate::cli::Cli::try_parse_from(&line);
            let refused = |e: String| format!("point {}: {}", point.name(), e.trim().replace('\n', " "));
            let crate::cli::Command::Run(run) = parsed.map_err(|e| refused(e.to_string()))?.command else {
                continue;
            };
            run.traffic().map_err(refused)?;
            if run.lag.is_some() && self.options.search_max {
                return Err(refused("--search-max cannot be used with a lag: remove one of them".into()));
            }
            if run.lag == Some(0) {
                return Err(refused("a sweep creates empty topics, so the lag must be above 0".into()));
            }
            if run.producers == 0 && run.lag.is_none() {
                let empty = "a sweep creates empty topics, so consumers need producers; set --producers to 1 or more, or a lag";
                return Err(refused(empty.to_string()));
            }
        }
        Ok(())
    }

    /// Rejects a key that is both in `--topic-config` and in the point: the broker would use one value, and
    /// reports would show the other.
    fn check_topic_config(&self, point: &Point) -> Result<(), String> {
        let of_point = point.topic_settings();
        let given = self.options.topic_config.iter().filter_map(|pair| Some(pair.split_once('=')?.0));
        match given.into_iter().find(|key| of_point.contains_key(*key)) {
            Some(key) => Err(format!("{key} is both in --topic-config and in point {}", point.name())),
            None => Ok(()),
        }
    }

    fn run_options(&self, point: &Point) -> Vec<String> {
        let o = self.options;
        let mut out = point.run_options();
        for pair in &o.topic_config {
            out.extend(["--topic-config".into(), pair.clone()]);
        }
        out.extend(["--warmup".into(), self.warmup.clone(), "--duration".into(), self.duration.clone()]);
        if let Some(cpus) = &o.cpus {
            out.extend(["--cpus".into(), cpus.clone()]);
        }
        if let Some(file) = &o.command_config {
            out.extend(["--command-config".into(), file.display().to_string()]);
        }
        out
    }

    fn seconds_each(&self) -> f64 {
        let seconds = |text: &str| crate::units::duration(text).unwrap_or(Duration::ZERO).as_secs_f64();
        let one =
            seconds(&self.warmup) + seconds(&self.duration) + OVERHEAD_S + self.options.pause.as_secs_f64();
        if self.options.search_max { one * SEARCH_RUNS } else { one }
    }

    /// The estimated duration of the pending measurements, in seconds.
    fn seconds_of(&self, due: &[Due]) -> f64 {
        let restarts = match self.options.server_bin {
            _ if due.is_empty() => 0,
            None => 0,
            Some(_) => {
                let settings: Vec<_> = due.iter().map(|d| self.points[d.1].server_settings()).collect();
                1 + settings.windows(2).filter(|w| w[0] != w[1]).count()
            }
        };
        due.len() as f64 * self.seconds_each() + restarts as f64 * RESTART_S
    }

    /// The options that all results of a sweep share. A sweep resumes only if they are unchanged, because its
    /// results would not show the difference.
    fn identity(&self) -> Value {
        let o = self.options;
        let mut identity = json!({
            "host": Host::read().name, "bootstrap_server": o.bootstrap_server,
            "server_build": o.server_bin.as_deref().map(host::build_of),
            "data": o.server_bin.as_ref().map(|_| self.data().display().to_string()),
            "warmup": self.warmup, "duration": self.duration, "label": self.label(), "cpus": o.cpus,
            "server_bin": o.server_bin.as_ref().map(|p| p.display().to_string()), "server_cpus": o.server_cpus,
            "server_set": o.server_set, "topic_config": o.topic_config,
            "server_config": o.server_config.as_ref().map(|p| p.display().to_string()),
            "search_max": o.search_max, "p99_max_us": o.p99_max.map(|d| d.as_micros() as u64),
        });
        // The key is omitted without the option, so that sweeps stored without this key can resume.
        if let Some(file) = &o.command_config {
            identity["command_config"] = file.display().to_string().into();
        }
        identity
    }

    fn label(&self) -> String {
        let o = self.options;
        let program =
            o.server_bin.as_deref().and_then(Path::file_stem).map(|s| s.to_string_lossy().into_owned());
        let named = o.label.clone().or_else(|| program.map(|p| p.trim_end_matches("-server").to_string()));
        named.or_else(|| o.bootstrap_server.clone()).unwrap_or_default()
    }

    fn run(&self, interrupts: &Interrupts) -> Result<bool, RunError> {
        let all = order::order(&self.points, self.repeats);
        if self.options.plan_only {
            report::print(&self.plan(&all, &all))?;
            return Ok(true);
        }
        let store = Store::open(&self.out, &self.points, &self.identity(), self.options.fresh)
            .map_err(RunError::Options)?;
        let due: Vec<Due> = all.iter().copied().filter(|d| !store.has(&self.points[d.1], d.0)).collect();
        report::print(&self.plan(&all, &due))?;
        let (mut failures, mut broker) = (Vec::new(), Broker { own: None });
        let reviewed = match self.review_settings(&mut broker, &due) {
            Ok(reviewed) => reviewed,
            Err(refusal) => {
                store.discard_if_empty();
                return Err(RunError::Options(refusal));
            }
        };
        reviewed.warnings().iter().for_each(|warning| try_eprintln!("warning: {warning}"));
        let mut bar = Bar::new(self.seconds_of(&due), due.len());
        let mut interrupted = false;
        for (done, one) in due.iter().enumerate() {
            let point = &self.points[one.1];
            let left = [self.seconds_of(&due[done..]), self.seconds_of(&due[done + 1..])];
            bar.begin(done, left, &format!("{} (repeat {})", point.name(), one.0));
            match self.one(&store, &reviewed, &mut broker, *one, interrupts, &bar)? {
                None => {}
                Some(Outcome::Failed(why)) => {
                    bar.say(&format!("{}, repeat {}: {why}", point.name(), one.0));
                    if let Err(error) = store.put_failure(point, one.0, &why) {
                        bar.say(&error);
                    }
                    failures.push(point.name());
                }
                Some(_) => {
                    interrupted = true;
                    break;
                }
            }
        }
        bar.finish();
        if let Some((_, server)) = broker.own.take() {
            server.stop().map_err(RunError::Options)?;
        }
        if !interrupted && store.has_results() {
            let points = stored::load(&self.out).map_err(RunError::Options)?;
            let page = Page::of("", &points).map_err(RunError::Options)?;
            report::print(&format!("{}\n", page::terminal::summary(&page)))?;
        }
        report::print(&self.end(interrupted, &failures))?;
        Ok(!interrupted && failures.is_empty())
    }

    fn end(&self, interrupted: bool, failures: &[String]) -> String {
        let out = self.out.display();
        if interrupted {
            format!("interrupted; run the same command to resume ({out})\n")
        } else if failures.is_empty() {
            format!("done: {out}; create a report with: thalweg-loadgen report {out} --out report.html\n")
        } else {
            let failed = failures.len();
            format!(
                "{failed} measurements failed; run the same command to retry them. Log: {out}/sweep.log\n"
            )
        }
    }

    fn plan(&self, all: &[Due], due: &[Due]) -> String {
        let (points, repeats) = (self.points.len(), self.repeats);
        let (warmup, duration, time) = (&self.warmup, &self.duration, minutes(self.seconds_of(all)));
        let size = format!(
            "{points} points x {repeats} repeats, {warmup} warm-up and {duration} each: about {time}"
        );
        let mut lines = vec![size];
        lines.extend(self.points.iter().map(|point| format!("  {} {}", point.id, point.name())));
        if due.len() < all.len() {
            let (done, left) = (all.len() - due.len(), minutes(self.seconds_of(due)));
            lines.push(format!("{done} of {} are already done, about {left} remaining", all.len()));
        }
        lines.join("\n") + "\n"
    }

    /// Measures one point once and stores the result. Returns `None` on success.
    fn one(
        &self,
        store: &Store,
        reviewed: &Reviewed,
        broker: &mut Broker,
        (repeat, index): Due,
        interrupts: &Interrupts,
        bar: &Bar,
    ) -> Result<Option<Outcome>, RunError> {
        let point = &self.points[index];
        if let Err(e) = self.prepare_broker(broker, point) {
            return Ok(Some(Outcome::Failed(e)));
        }
        if interrupts.wait(self.options.pause)? {
            return Ok(Some(Outcome::Interrupted));
        }
        let outcome = match self.options.search_max {
            false => self.run_once(broker, point, repeat, None, interrupts, bar)?,
            true => self.run_search(broker, point, repeat, interrupts, bar)?,
        };
        let Outcome::Measured(mut document) = outcome else { return Ok(Some(outcome)) };
        document["sweep"] = self.about(point, repeat, broker);
        document["sweep"]["warnings"] = json!(self.warnings_of(point, reviewed));
        store.put(point, repeat, &document).map_err(RunError::Options)?;
        Ok(None)
    }

    fn run_search(
        &self,
        broker: &Broker,
        point: &Point,
        repeat: u32,
        interrupts: &Interrupts,
        bar: &Bar,
    ) -> Result<Outcome, RunError> {
        let first = self.run_once(broker, point, repeat, None, interrupts, bar)?;
        let Outcome::Measured(unbounded) = first else { return Ok(first) };
        let p99 = self.options.p99_max.map(|d| d.as_micros() as f64);
        let mut search = Search::new(&unbounded["result"], p99);
        while let Some(rate) = search.next() {
            // Pause, so that background work from the previous measurement does not affect this one.
            if interrupts.wait(self.options.pause)? {
                return Ok(Outcome::Interrupted);
            }
            match self.run_once(broker, point, repeat, Some(rate), interrupts, bar)? {
                Outcome::Measured(document) => search.record_probe(rate, *document),
                other => return Ok(other),
            }
        }
        let nothing = || Outcome::Failed("no rate was tried".into());
        Ok(search.finish().map_or_else(nothing, |found| Outcome::Measured(Box::new(found))))
    }

    fn run_once(
        &self,
        broker: &Broker,
        point: &Point,
        repeat: u32,
        rate: Option<f64>,
        interrupts: &Interrupts,
        bar: &Bar,
    ) -> Result<Outcome, RunError> {
        let bootstrap = self.bootstrap(broker);
        let pid = broker.own.as_ref().map(|(_, server)| server.pid()).or(self.options.server_pid);
        // The name is unique, so that a topic left by an interrupted run is never reused.
        let topic = format!("sweep-{}-{repeat}-{:x}", point.id, crate::clock::Clock::start().unix_us(0));
        let mut options = vec!["--bootstrap-server".to_string(), bootstrap, "--topic".into(), topic];
        options.extend(["--create-topics".into(), "--delete-topics".into(), "--label".into(), self.label()]);
        options.extend(self.run_options(point));
        if let Some(rate) = rate {
            options.extend(["--rate".into(), format!("{rate}/s")]);
        }
        options.extend(pid.into_iter().flat_map(|pid| ["--server-pid".to_string(), pid.to_string()]));
        let log = self.out.join("sweep.log");
        let one = Measurement { options, json: self.out.join("running.json"), log: &log };
        Ok(one.run(interrupts, || bar.tick())?)
    }

    fn bootstrap(&self, broker: &Broker) -> String {
        let own = broker.own.as_ref().map(|(_, server)| server.bootstrap.clone());
        own.or_else(|| self.options.bootstrap_server.clone()).unwrap_or_default()
    }

    fn prepare_broker(&self, broker: &mut Broker, point: &Point) -> Result<(), String> {
        let Some(program) = &self.options.server_bin else { return Ok(()) };
        let mut settings = self.options.fixed_settings()?;
        settings.extend(point.server_settings());
        if let Some((running, mut server)) = broker.own.take() {
            match server.is_running() {
                true if running == settings => {
                    broker.own = Some((running, server));
                    return Ok(());
                }
                true => server.stop()?,
                // The broker has died. The measurement in which that happened has already reported the failure.
                false => drop(server),
            }
        }
        let server = Server::start(Launch {
            program: program.clone(),
            config: self.server_config()?,
            cpus: self.options.server_cpus()?,
            settings: settings.clone(),
            data: self.data(),
            log: self.out.join("server.log"),
        })?;
        broker.own = Some((settings, server));
        Ok(())
    }

    fn data(&self) -> PathBuf {
        self.options.data.clone().unwrap_or_else(|| self.out.join("data"))
    }

    fn server_config(&self) -> Result<PathBuf, String> {
        if let Some(given) = &self.options.server_config {
            return Ok(given.clone());
        }
        let made = self.out.join("server.properties");
        std::fs::write(&made, "# Made for a sweep: every setting is on the command line.\nbroker.id=0\n")
            .map_err(|e| format!("{}: {e}", made.display()))?;
        Ok(made)
    }

    /// The description of the point that is stored with its figures.
    fn about(&self, point: &Point, repeat: u32, broker: &Broker) -> Value {
        json!({
            "scenario": self.options.scenario, "point": point.id, "table": point.table, "varied": point.varied,
            "settings": point.settings, "repeat": repeat,
            "server": broker.own.as_ref().map(|(settings, server)| json!({
                "command": server.command, "settings": settings, "cpus": self.options.server_cpus,
                "version": host::version_of(&server.command[0]), "disk": Disk::of(&self.data()),
            })),
        })
    }
}
