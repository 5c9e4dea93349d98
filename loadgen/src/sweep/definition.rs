//! A sweep as its options and scenario define it. Every mistake that needs no broker to find is refused here,
//! before anything is started or written.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::isolation::{self, ServerFile};
use super::options::SweepOptions;
use super::properties::{self, MIN_IN_SYNC, Properties, REPLICATION_FACTOR};
use super::scenario::{Point, Scenario};
use super::{Settings, precedence, process, relevance, tuning};
use crate::cli::{Cli, Command, RunOptions};

const MEASUREMENTS_MAX: usize = 100_000;

#[derive(Clone)]
pub struct Definition<'a> {
    pub options: &'a SweepOptions,
    pub points: Vec<Point>,
    pub warmup: String,
    pub duration: String,
    pub repeats: u32,
    /// The most repeats of a point whose answer is open.
    pub repeats_max: u32,
    /// Whether the threads of its own brokers and of the load generator compete for cores at any point.
    pub shares_cores: bool,
    pub out: PathBuf,
    /// The directory below which the sweep's own brokers keep their data.
    pub data: PathBuf,
    /// The properties file of the sweep's own brokers.
    pub properties: Properties,
    /// The settings of `--server-config`.
    pub server_file: ServerFile,
    /// What the user should know before the sweep starts.
    pub notes: Vec<String>,
    fixed_server: Settings,
    fixed_topic: Settings,
}

impl<'a> Definition<'a> {
    pub fn of(options: &'a SweepOptions) -> Result<Self, String> {
        options.check()?;
        let scenario = scenario(options)?;
        let or = |given: &Option<String>, scenario: &Option<String>, default: &str| {
            given.as_deref().or(scenario.as_deref()).unwrap_or(default).to_string()
        };
        let out = std::path::absolute(options.out()).map_err(|e| format!("--out: {e}"))?;
        let repeats = options.repeats.or(scenario.repeats).unwrap_or(3);
        let mut this = Self {
            points: scenario.points()?,
            warmup: or(&options.warmup, &scenario.warmup, "2s"),
            duration: or(&options.duration, &scenario.duration, "10s"),
            repeats,
            repeats_max: options.repeats_max.or(options.repeats).unwrap_or(repeats.saturating_mul(2)),
            shares_cores: false,
            data: options.data.clone().unwrap_or_else(|| out.join("data")),
            properties: Properties::default(),
            server_file: ServerFile::default(),
            notes: Vec::new(),
            fixed_server: options.fixed_settings()?,
            fixed_topic: options.fixed_topic_settings()?,
            out,
            options,
        };
        this.check_size()?;
        if options.server_bin.is_some() {
            this.check_data()?;
            this.derive_properties()?;
        }
        this.check_points()?;
        relevance::check(&this)?;
        this.shares_cores = options.server_bin.is_some() && this.lacks_cores()?;
        Ok(this)
    }

    fn lacks_cores(&self) -> Result<bool, String> {
        let or_all = |cpus: Vec<usize>| {
            BTreeSet::from_iter(if cpus.is_empty() { process::allowed_cpus() } else { cpus })
        };
        let of_brokers = or_all(self.options.server_cpus()?);
        let of_load = or_all(self.options.cpus.as_deref().map_or(Ok(Vec::new()), crate::units::cpus)?);
        let number =
            |settings: &Settings, key: &str| settings.get(key).and_then(|value| value.parse::<usize>().ok());
        let threads = |point: &Point| {
            let shards = number(&self.server_settings(point), "num.shards")?
                .saturating_mul(self.options.brokers as usize);
            Some(shards.saturating_add(number(&point.settings, "threads").unwrap_or(1)))
        };
        let cores = of_brokers.union(&of_load).count();
        Ok(!of_brokers.is_disjoint(&of_load)
            && self.points.iter().filter_map(threads).any(|threads| threads > cores))
    }

    fn check_size(&self) -> Result<(), String> {
        if self.repeats_max < self.repeats {
            return Err(format!("--repeats-max must be at least the {} repeats of each point", self.repeats));
        }
        match self.points.len() * self.repeats as usize {
            1..=MEASUREMENTS_MAX => Ok(()),
            count => Err(format!(
                "the sweep has {count} measurements, but must have 1 to {MEASUREMENTS_MAX}: change its repeats or lists"
            )),
        }
    }

    /// A broker splits `log.dirs` at commas and expands placeholders in it, and would then write elsewhere.
    fn check_data(&mut self) -> Result<(), String> {
        let shown = self.data.display();
        if self.data.to_str().is_none_or(|path| path.contains(',') || path.contains("${")) {
            return Err(format!(
                "log.dirs cannot hold the path {shown}: name a directory without `,` or `${{`, in UTF-8, with --data"
            ));
        }
        if self.data.join("meta.properties").exists() {
            self.notes.push(format!(
                "warning: {shown} is a broker's log directory. The sweep leaves its files alone, but that broker \
                 may refuse to start while the sweep's subdirectory exists"
            ));
        }
        Ok(())
    }

    fn derive_properties(&mut self) -> Result<(), String> {
        let o = self.options;
        let file = o.server_config.as_deref().map(ServerFile::read).transpose()?.unwrap_or_default();
        let replicas_min = self.points.iter().filter_map(|point| self.named_replicas(point)).min();
        self.properties = Properties::derive(&file.kept, o.brokers, replicas_min);
        let names = file.withheld_names();
        if !names.is_empty() {
            self.notes.push(format!(
                "the sweep's brokers get only known tuning settings, and not these of --server-config: {names}"
            ));
        }
        let unknown = file.unknown_names();
        if !unknown.is_empty() {
            self.notes.push(format!(
                "warning: the sweep's brokers do not get these keys of --server-config, which are not in the \
                 configuration reference: {unknown}. Check their spelling"
            ));
        }
        self.server_file = file;
        if !self.properties.lowered.is_empty() {
            let settings = self.properties.lowered.join(", ");
            self.notes
                .push(format!("to fit its replicas (--brokers {}), the sweep uses {settings}", o.brokers));
        }
        self.notes.extend(self.lowered_in_sync_default());
        Ok(())
    }

    /// A notice if the point with the fewest replicas lowers the default `min.insync.replicas` of the others.
    fn lowered_in_sync_default(&self) -> Option<String> {
        let kept = &self.server_file.kept;
        let is_named = |point: &Point| {
            [&self.server_settings(point), &self.topic_settings(point), kept]
                .iter()
                .any(|it| it.contains_key(MIN_IN_SYNC))
        };
        let replicas = self.points.iter().filter(|it| !is_named(it)).map(|it| self.replicas(it)).max()?;
        let alone = Properties::derive(kept, self.options.brokers, Some(replicas));
        let (usual, used) = (&alone.settings[MIN_IN_SYNC], &self.properties.settings[MIN_IN_SYNC]);
        (usual != used).then(|| {
            format!(
                "to fit its lowest replication factor, the sweep uses {MIN_IN_SYNC}={used} at every point. For the \
                 usual {usual} with {replicas} replicas, measure that replication factor in a sweep of its own"
            )
        })
    }

    /// The replication factor of a point's topic, if the point or the command line names one.
    fn named_replicas(&self, point: &Point) -> Option<u32> {
        let of_broker = || self.server_settings(point).get(REPLICATION_FACTOR)?.parse().ok();
        point.replication_factor().or_else(of_broker)
    }

    /// The replication factor of a point's topic on the sweep's own brokers.
    pub fn replicas(&self, point: &Point) -> u32 {
        let of_file = || self.properties.settings.get(REPLICATION_FACTOR)?.parse().ok();
        self.named_replicas(point).or_else(of_file).unwrap_or(1)
    }

    fn check_points(&mut self) -> Result<(), String> {
        let (mut workloads, mut notes) = (BTreeMap::new(), BTreeSet::new());
        let mut notes_of_settings = BTreeSet::new();
        for point in &self.points {
            self.check_topic_settings(point)?;
            self.check_server_settings(point)?;
            notes_of_settings.extend(self.check_sizes(point)?);
            notes_of_settings.extend(self.check_durability(point)?);
            let refused = |e: String| format!("point {}: {}", point.name(), e.trim().replace('\n', " "));
            let (run, warnings) = self.read_run(point).map_err(refused)?;
            notes_of_settings.extend(warnings);
            self.check_run(&run).map_err(refused)?;
            let workload = format!("{} {run:?} {:?}", point.table, point.server_settings());
            if let (Some(same), true) = (workloads.insert(workload, point), notes.is_empty()) {
                notes.insert(format!(
                    "warning: the points {} and {} measure the same",
                    same.name(),
                    point.name()
                ));
            }
        }
        let varied: BTreeSet<String> =
            self.points.iter().flat_map(|it| it.server_settings().into_keys()).collect();
        let replaced = varied.iter().filter(|key| self.fixed_server.contains_key(*key));
        notes.extend(
            replaced.map(|key| format!("warning: the points' values of {key} replace that of --server-set")),
        );
        self.notes.extend(notes.into_iter().chain(notes_of_settings));
        Ok(())
    }

    /// The options of a point's `run`, as that command parses them.
    pub fn parse_run(&self, point: &Point) -> Result<RunOptions, String> {
        self.read_run(point).map(|(run, _)| run)
    }

    fn read_run(&self, point: &Point) -> Result<(RunOptions, Vec<String>), String> {
        let start = ["thalweg-loadgen", "run", "--bootstrap-server", "x:1"].map(str::to_string);
        let line = start.into_iter().chain(self.run_options(point, ""));
        // The rest of clap's message is the usage of `run`.
        let first_paragraph = |e: clap::Error| e.to_string().split("\n\n").next().unwrap_or("").to_string();
        match Cli::read(line.map(Into::into).collect(), "").map_err(first_paragraph)? {
            (Cli { command: Command::Run(run) }, warnings) => Ok((*run, warnings)),
            _ => unreachable!("the command line names `run`"),
        }
    }

    fn check_run(&self, run: &RunOptions) -> Result<(), String> {
        run.traffic()?;
        let o = self.options;
        let rules = [
            (run.lag.is_some() && o.search_max, "--search-max cannot be used with a lag: remove one of them"),
            (run.lag == Some(0), "a sweep creates empty topics, so the lag must be above 0"),
            (
                run.producers == 0 && run.lag.is_none(),
                "a sweep creates empty topics, so consumers need producers; set --producers to 1 or more, or a lag",
            ),
            (
                o.end_to_end_p99_max.is_some() && (run.consumers == 0 || run.replay),
                "--end-to-end-p99-max needs --consumers above 0, without replay",
            ),
            (
                o.server_bin.is_some() && i64::from(run.replication_factor) > i64::from(o.brokers),
                "the replication factor exceeds the number of brokers: raise --brokers",
            ),
        ];
        rules.into_iter().find(|(is_broken, _)| *is_broken).map_or(Ok(()), |(_, message)| Err(message.into()))
    }

    /// Rejects a key that is both in `--topic-config` and in the point: the broker would use one value, and
    /// reports would show the other.
    fn check_topic_settings(&self, point: &Point) -> Result<(), String> {
        for key in point.varied_topic_keys() {
            refuse_overridden(key, precedence::overriding_in_topic(key, &self.topic_settings(point)))?;
        }
        match point.topic_settings().keys().find(|key| self.fixed_topic.contains_key(*key)) {
            Some(key) => Err(format!("{key} is both in --topic-config and in point {}", point.name())),
            None => Ok(()),
        }
    }

    fn check_server_settings(&self, point: &Point) -> Result<(), String> {
        let settings = self.server_settings(point);
        if self.options.server_bin.is_none() && !settings.is_empty() {
            return Err(format!(
                "point {} needs its own broker settings: use --server-bin instead of --bootstrap-server",
                point.name()
            ));
        }
        for (key, value) in &settings {
            isolation::check(key, value)?;
            crate::units::setting(key, value)?;
            if properties::counts_replicas(key) && value.parse().is_ok_and(|n: u32| n > self.options.brokers)
            {
                return Err(format!("{key}={value} exceeds the number of brokers: raise --brokers"));
            }
        }
        point.varied_server_keys().try_for_each(|key| refuse_overridden(key, self.overriding(point, key)))
    }

    /// Refuses a value that is too large for the sweep's own brokers. For a running cluster it returns a warning.
    fn check_sizes(&self, point: &Point) -> Result<Option<String>, String> {
        let mut named = self.topic_settings(point).into_iter().chain(self.server_settings(point));
        let checked = named.try_for_each(|(key, value)| tuning::check_fits(&key, &value));
        refuse_or_warn(checked, self.options.server_bin.is_some())
    }

    /// Refuses a durability that a flush setting overrides. If both are from `--server-config`, the sweep measures
    /// what that file does, so it returns a warning.
    fn check_durability(&self, point: &Point) -> Result<Option<String>, String> {
        let (topic, server) = (self.topic_settings(point), self.server_settings(point));
        let is_named = topic.keys().chain(server.keys()).any(|key| precedence::decides_durability(key));
        refuse_or_warn(precedence::check_durability(&topic, &self.broker_settings(point)), is_named)
    }

    /// What overrides the broker's `key` at this point.
    fn overriding(&self, point: &Point, key: &str) -> Option<String> {
        match key {
            "num.partitions" => Some("the parameter partitions".into()),
            REPLICATION_FACTOR => {
                point.replication_factor().map(|_| "the parameter replication-factor".into())
            }
            _ => precedence::overriding(key, &self.broker_settings(point), &self.topic_settings(point)),
        }
    }

    /// All settings of the sweep's own brokers at this point, including those of their properties file.
    pub fn broker_settings(&self, point: &Point) -> Settings {
        self.properties.settings.clone().into_iter().chain(self.server_settings(point)).collect()
    }

    /// The point's broker settings, including those of `--server-set`.
    pub fn server_settings(&self, point: &Point) -> Settings {
        self.fixed_server.clone().into_iter().chain(point.server_settings()).collect()
    }

    /// The point's topic settings, including those of `--topic-config`.
    pub fn topic_settings(&self, point: &Point) -> Settings {
        self.fixed_topic.clone().into_iter().chain(point.topic_settings()).collect()
    }

    /// The options of a point's `run`, except those that name the cluster and the topic. See
    /// [`Point::run_options`] for `group_suffix`.
    pub fn run_options(&self, point: &Point, group_suffix: &str) -> Vec<String> {
        let o = self.options;
        let mut out = point.run_options(group_suffix);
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

    pub fn label(&self) -> String {
        let o = self.options;
        let program =
            o.server_bin.as_deref().and_then(Path::file_stem).map(|s| s.to_string_lossy().into_owned());
        let named = o.label.clone().or_else(|| program.map(|p| p.trim_end_matches("-server").to_string()));
        named.or_else(|| o.bootstrap_server.clone()).unwrap_or_default()
    }
}

fn refuse_overridden(key: &str, overriding: Option<String>) -> Result<(), String> {
    let Some(other) = overriding else { return Ok(()) };
    Err(format!("varying {key} has no effect, because {other} overrides it: remove one of them"))
}

fn refuse_or_warn(checked: Result<(), String>, refuses: bool) -> Result<Option<String>, String> {
    match checked {
        Err(why) if refuses => Err(why),
        _ => Ok(checked.err().map(|why| format!("warning: {why}"))),
    }
}

/// The scenario, with the command line's lists applied.
fn scenario(options: &SweepOptions) -> Result<Scenario, String> {
    let mut scenario = options.scenario.as_deref().map(Scenario::load).transpose()?.unwrap_or_default();
    let lists = options.lists()?;
    if options.search_max && lists.contains_key("rate") {
        return Err("--search-max determines the rate: remove --rate".into());
    }
    scenario.override_lists(&lists)?;
    scenario.remove(&options.without)?;
    if options.search_max {
        scenario.remove(&["rate".to_string()])?;
    }
    Ok(scenario)
}
