//! The brokers under test: a running cluster that the user named, or the sweep's own, which restart whenever
//! a point needs other settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::definition::Definition;
use super::failure::{Failure, Kind, Stop};
use super::fingerprint::Fingerprint;
use super::review::{self, ServerReview};
use super::scenario::Point;
use super::space::{self, Space};
use super::testbed::{self, ControlPlane, Recipe, Testbed};
use super::{Settings, etcd, out_file, process, scratch, security};
use crate::access::Access;
use crate::cli::RunOptions;
use crate::cluster::Cluster;
use crate::consumer::group;
use crate::host::Disk;
use crate::interrupts::Interrupts;

/// The response timeout for deleting topics after a failure, which may be that the cluster is unreachable.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The response timeout for reading a running cluster's fingerprint. Ctrl-C waits for the response.
const FINGERPRINT_TIMEOUT: Duration = Duration::from_secs(10);

pub enum Target {
    Running { bootstrap: String, pids: Vec<i32>, access: Arc<Access>, first_seen: Option<Fingerprint> },
    Own(Box<Own>),
}

/// The sweep's own brokers.
pub struct Own {
    recipe: Recipe,
    /// With `--security-protocol`, the `--command-config` of the runs.
    client_file: Option<PathBuf>,
    version: String,
    space: Option<Space>,
    started: Option<Started>,
    /// The settings with which the brokers did not start. Each further attempt could take as long again.
    unstartable: BTreeMap<Settings, Failure>,
    /// The messages of shutdowns that were not clean.
    unclean_stops: Vec<String>,
}

struct Started {
    testbed: Testbed,
    settings: Settings,
    review: ServerReview,
}

impl Target {
    /// Starts nothing yet. `version` is what `--server-bin` says about itself.
    pub fn of(sweep: &Definition<'_>, control_plane: ControlPlane, version: String) -> Result<Self, String> {
        let o = sweep.options;
        let Some(program) = o.server_bin.clone() else {
            let access = Arc::new(Access::of(o.command_config.as_deref())?);
            let bootstrap = o.bootstrap_server.clone().unwrap_or_default();
            return Ok(Self::Running { bootstrap, pids: o.server_pid.clone(), access, first_seen: None });
        };
        scratch::reclaim(&sweep.data);
        let space = Space::of(&sweep.data);
        space.iter().try_for_each(|space| check_space(sweep, space))?;
        let named = o.server_cpus()?;
        let cpus = if named.is_empty() && o.brokers > 1 { process::allowed_cpus() } else { named };
        let secured = o
            .security_protocol
            .as_deref()
            .map(|protocol| security::create(protocol, &sweep.out))
            .transpose()?;
        let (security_lines, client_file) = secured.unzip();
        let text = sweep.properties.text() + &security_lines.unwrap_or_default();
        let recipe = Recipe {
            protocol: o.security_protocol.clone().unwrap_or_else(|| "PLAINTEXT".into()),
            access: Arc::new(Access::of(client_file.as_deref())?),
            program,
            config: out_file::private(&sweep.out, "sweep-broker.properties", &text)?,
            cpus: testbed::divide_cpus(&cpus, o.brokers as usize),
            control_plane,
            data: sweep.data.clone(),
            out: sweep.out.clone(),
        };
        let (unstartable, unclean_stops) = Default::default();
        Ok(Self::Own(Box::new(Own {
            recipe,
            client_file,
            version,
            space,
            started: None,
            unstartable,
            unclean_stops,
        })))
    }

    /// Reads the fingerprint of a running cluster, which must match from now on; `None` for the sweep's own.
    pub fn identify(&mut self) -> Result<Option<Fingerprint>, String> {
        let mut cluster = self.connect().with_timeout(FINGERPRINT_TIMEOUT);
        let Self::Running { first_seen, .. } = self else { return Ok(None) };
        let fingerprint = Fingerprint::read(&mut cluster).map_err(|e| e.to_string())?;
        *first_seen = Some(fingerprint.or_topic_defaults(&mut cluster));
        Ok(first_seen.clone())
    }

    /// Fails if a running cluster cannot be reached, or has changed since the sweep began.
    pub fn check_unchanged(&self) -> Result<(), String> {
        let Self::Running { first_seen: Some(first), .. } = self else { return Ok(()) };
        let now = Fingerprint::read(&mut self.connect().with_timeout(FINGERPRINT_TIMEOUT));
        match now.map_err(|e| e.to_string())?.changes_since(first) {
            Some(changes) => Err(format!("the cluster has changed during the sweep: {changes}")),
            None => Ok(()),
        }
    }

    /// Makes sure that the brokers run with these settings.
    pub fn prepare(&mut self, settings: Settings, interrupts: &Interrupts) -> Result<(), Stop> {
        match self {
            Self::Running { .. } => Ok(()),
            Self::Own(own) => own.prepare(settings, interrupts),
        }
    }

    fn started(&self) -> Option<&Started> {
        let Self::Own(own) = self else { return None };
        own.started.as_ref()
    }

    pub fn bootstrap(&self) -> String {
        match self {
            Self::Running { bootstrap, .. } => bootstrap.clone(),
            Self::Own(_) => self.started().map(|started| started.testbed.bootstrap()).unwrap_or_default(),
        }
    }

    pub fn pids(&self) -> Vec<i32> {
        match self {
            Self::Running { pids, .. } => pids.clone(),
            Self::Own(_) => {
                self.started().iter().flat_map(|it| it.testbed.brokers()).map(|it| it.pid()).collect()
            }
        }
    }

    pub fn connect(&self) -> Cluster<'static> {
        let access = match self {
            Self::Running { access, .. } => access,
            Self::Own(own) => &own.recipe.access,
        };
        Cluster::new(&self.bootstrap(), None, access.clone())
    }

    pub fn client_file(&self) -> Option<&Path> {
        if let Self::Own(own) = self { own.client_file.as_deref() } else { None }
    }

    /// What the sweep's own brokers said about their settings when they started.
    pub fn review(&self) -> Option<&ServerReview> {
        self.started().map(|started| &started.review)
    }

    /// The reason to stop the load at once, if there is one.
    pub fn emergency(&mut self) -> Option<Failure> {
        let Self::Own(own) = self else { return None };
        // A run survives the death of one of several brokers, but would then measure a failover.
        if own.recipe.cpus.len() > 1 && own.started.as_mut()?.testbed.check_running().is_err() {
            return Some(Failure::new("it was stopped".into()));
        }
        own.space.as_ref()?.exhausted().map(Failure::permanent)
    }

    /// Adds to a run's failure what only the sweep can see: a full disk, or a broker that has died.
    pub fn explain(&mut self, failure: Failure) -> Failure {
        let Self::Own(own) = self else { return failure };
        let Some(Started { testbed, .. }) = &mut own.started else { return failure };
        if testbed.brokers().any(|broker| broker.logged().contains("No space left on device")) {
            let cause = format!("the disk of {} is full", own.recipe.data.display());
            // A broker does not recover from a failed log directory.
            own.started = None;
            return failure.caused_by(&cause, Kind::Permanent);
        }
        let Err(cause) = testbed.check_running() else { return failure };
        own.started = None;
        failure.caused_by(&cause, Kind::Other)
    }

    /// Deletes the topics of a run that may have died before it could. The sweep's own brokers lose all
    /// topics when they stop.
    pub fn clean_up(&self, topics: &[String]) -> Result<(), String> {
        let Self::Running { .. } = self else { return Ok(()) };
        let deleted = self.connect().with_timeout(CLEANUP_TIMEOUT).delete_topics(topics);
        deleted.map_err(|e| format!("the topic {} may be left on the cluster: {e}", topics[0]))
    }

    /// Deletes the groups that a run was told to name, and therefore keeps. Returns what could not be deleted.
    pub fn delete_groups(&self, run: &RunOptions) -> Vec<String> {
        let Self::Running { .. } = self else { return Vec::new() };
        let consumer_groups = run.group.iter().flat_map(|name| group::numbered(name, run.groups));
        let delete = |name: String| {
            let e = group::delete(&mut self.connect().with_timeout(CLEANUP_TIMEOUT), &name).err()?;
            Some(format!("the group {name} may be left on the cluster: {e}"))
        };
        consumer_groups.chain(run.share_group.clone()).filter_map(delete).collect()
    }

    /// The description of the sweep's own brokers that is stored with each result.
    pub fn describe(&self, sweep: &Definition<'_>) -> Value {
        let (Self::Own(own), Some(Started { testbed, settings, review })) = (self, self.started()) else {
            return Value::Null;
        };
        json!({
            "command": testbed.first().0.command, "commands": testbed.commands(), "brokers": own.recipe.cpus.len(),
            "settings": settings, "effective_settings": review.effective, "cpus": sweep.options.server_cpus,
            "version": own.version, "disk": Disk::of(&own.recipe.data),
            "shares_cores": sweep.shares_cores,
            "file_settings": sweep.properties.settings, "withheld_keys": sweep.server_file.withheld,
        })
    }

    /// Stops the sweep's own brokers. Returns the messages of all shutdowns that were not clean.
    pub fn stop(self) -> Vec<String> {
        let Self::Own(mut own) = self else { return Vec::new() };
        own.stop();
        own.unclean_stops
    }
}

impl Own {
    fn prepare(&mut self, settings: Settings, interrupts: &Interrupts) -> Result<(), Stop> {
        if let Some(started) = &mut self.started
            && started.settings == settings
            && started.testbed.check_running().is_ok()
            && !self.space.as_ref().is_some_and(Space::is_shrinking)
        {
            return Ok(());
        }
        self.stop();
        if let Some(failure) = self.unstartable.get(&settings) {
            return Err(failure.clone().into());
        }
        let testbed = Testbed::start(&self.recipe, &settings, interrupts).inspect_err(|stop| {
            if let Stop::Failed(failure) = stop {
                self.unstartable.insert(settings.clone(), failure.clone());
            }
        })?;
        let review = review::of_server(&testbed, &self.recipe.config, &settings);
        self.started = Some(Started { testbed, settings, review });
        Ok(())
    }

    fn stop(&mut self) {
        if let Some(Started { mut testbed, .. }) = self.started.take() {
            self.unclean_stops.extend(testbed.check_running().and_then(|()| testbed.stop()).err());
        }
    }
}

/// Finds what the brokers need to form a cluster. It may install etcd.
pub fn control_plane(sweep: &Definition<'_>) -> Result<ControlPlane, String> {
    let o = sweep.options;
    Ok(match (&o.server_zookeeper, o.brokers) {
        (Some(address), _) => ControlPlane::ZooKeeper(address.clone()),
        (None, 1) => ControlPlane::Standalone,
        (None, _) => ControlPlane::Etcd(o.etcd_bin.clone().map_or_else(etcd::find, Ok)?),
    })
}

/// Refuses a point whose records cannot fit on the disk. It only warns if compression, retention or
/// compaction may make them fit.
fn check_space(sweep: &Definition<'_>, space: &Space) -> Result<(), String> {
    let mut warning = None;
    for point in &sweep.points {
        let bytes = space::written_bytes(&sweep.parse_run(point)?) * f64::from(sweep.replicas(point));
        let Err(why) = space.check_fits(bytes) else { continue };
        let why = format!("point {}: {why}", point.name());
        if !may_shrink(sweep, point) {
            return Err(why);
        }
        warning = Some(why);
    }
    warning.iter().for_each(|warning| try_eprintln!("warning: {warning}"));
    Ok(())
}

fn may_shrink(sweep: &Definition<'_>, point: &Point) -> bool {
    let keys = sweep.topic_settings(point).into_keys().chain(sweep.server_settings(point).into_keys());
    let mut keys = keys.chain(sweep.properties.settings.keys().cloned());
    let ends = ["retention.bytes", "retention.ms", "cleanup.policy", "compression.type"];
    point.settings.get("compression").is_some_and(|codec| codec != "none")
        || keys.any(|key| ends.iter().any(|end| key.ends_with(end)))
}
