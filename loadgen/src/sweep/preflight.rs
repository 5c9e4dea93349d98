//! Acts on the [`review`] of a sweep's settings. An unknown key stops the sweep. A key without effect is only
//! a warning, because the same scenario may be meant for another broker too.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::review::{self, Finding, Findings, Settings};
use super::scenario::Point;
use super::{Broker, Due, Sweep};
use crate::access::Access;
use crate::cluster::{Cluster, ClusterError};

/// The findings for the settings of all points, by key.
#[derive(Debug, Default)]
pub struct Reviewed {
    server: Findings,
    topic: Findings,
}

fn text(finding: &Finding) -> &str {
    let (Finding::Unknown(text) | Finding::Warning(text)) = finding;
    text
}

impl Reviewed {
    pub fn warnings(&self) -> BTreeSet<&str> {
        self.server.values().chain(self.topic.values()).map(text).collect()
    }
}

impl Sweep<'_> {
    /// Reviews each key at the first point that has it. An error is the message with which the sweep stops.
    pub(super) fn review_settings(&self, broker: &mut Broker, due: &[Due]) -> Result<Reviewed, String> {
        let access = Arc::new(Access::of(self.options.command_config.as_deref())?);
        let mut reviewed = Reviewed::default();
        let (mut server_keys, mut topic_keys) = (BTreeSet::new(), BTreeSet::new());
        for point in due.iter().map(|(_, index)| &self.points[*index]) {
            let (server, topic) = self.settings_of(point)?;
            let is_new = (has_new_keys(&mut server_keys, &server), has_new_keys(&mut topic_keys, &topic));
            // If the broker does not start, the measurement fails later and reports the reason.
            if is_new == (false, false) || self.prepare_broker(broker, point).is_err() {
                continue;
            }
            let mut cluster = Cluster::new(&self.bootstrap(broker), None, access.clone());
            if let (true, Some((_, own))) = (is_new.0, &broker.own) {
                reviewed.server.extend(or_note("broker", review::of_server(&mut cluster, own, &server)));
            }
            if is_new.1 {
                reviewed.topic.extend(or_note("topic", review::of_topic(&mut cluster, &topic)));
            }
            self.refuse_unknown(&reviewed, point)?;
        }
        Ok(reviewed)
    }

    /// Fails if the point has an unknown key. A key of `--server-set` belongs to no point, and a plug-in may
    /// read it, so it is only a warning.
    fn refuse_unknown(&self, reviewed: &Reviewed, point: &Point) -> Result<(), String> {
        const FIX: &str = "correct the name, or leave the parameter out (--without, for a scenario)";
        let is_unknown = |finding: &&Finding| matches!(finding, Finding::Unknown(_));
        if let Some(finding) = reviewed.topic.values().find(is_unknown) {
            return Err(format!("{}: {FIX}", text(finding)));
        }
        let swept = point.server_settings();
        match swept.keys().filter_map(|key| reviewed.server.get(key)).find(is_unknown) {
            Some(finding) if !self.options.allow_unknown_settings => {
                Err(format!("{}: {FIX}. If a plug-in reads it, add --allow-unknown-settings", text(finding)))
            }
            _ => Ok(()),
        }
    }

    /// The warnings that are stored with a point's result.
    pub(super) fn warnings_of<'r>(&self, point: &Point, reviewed: &'r Reviewed) -> BTreeSet<&'r str> {
        let (server, topic) = self.settings_of(point).unwrap_or_default();
        let of_server = server.keys().filter_map(|key| reviewed.server.get(key));
        of_server.chain(topic.keys().filter_map(|key| reviewed.topic.get(key))).map(text).collect()
    }

    /// The point's broker settings and topic settings, including those that all points share.
    fn settings_of(&self, point: &Point) -> Result<(Settings, Settings), String> {
        let (mut server, mut topic) = (self.options.fixed_settings()?, self.options.fixed_topic_settings()?);
        server.extend(point.server_settings());
        topic.extend(point.topic_settings());
        Ok((server, topic))
    }
}

fn has_new_keys(known: &mut BTreeSet<String>, settings: &Settings) -> bool {
    let before = known.len();
    known.extend(settings.keys().cloned());
    known.len() > before
}

/// A broker on which DescribeConfigs fails or is not authorized is still measured.
fn or_note(kind: &str, findings: Result<Findings, ClusterError>) -> Findings {
    findings.unwrap_or_else(|e| {
        try_eprintln!("warning: the {kind} settings could not be checked: {e}");
        Findings::new()
    })
}
