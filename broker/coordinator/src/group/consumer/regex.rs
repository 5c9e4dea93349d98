//! Subscriptions by regular expression. The group decides when they are resolved, and the coordinator matches them against the
//! topics that the requesting client may describe.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;

use super::Context;
use super::admission::too_large;
use super::record::{Record, names_bytes, record_bytes};
use super::state::ConsumerGroup;
use super::subscription::{list_bytes, sorted};
use super::target::reason;
use crate::bounds::REGEX_REFRESH_INTERVAL_MIN;
use crate::group::error::Refusal;
use crate::group::machine::Output;

/// The state of a group's regex resolution. All expressions of a group are resolved together.
#[derive(Debug, Default)]
pub(super) struct Refresh {
    /// A resolution is needed, and the coordinator has not started it yet.
    is_requested: bool,
    /// The metadata version at the start of the resolution in flight.
    in_flight: Option<u64>,
    /// When the last result came, and the version of the metadata that it is valid for.
    last: Option<(Monotonic, u64)>,
    /// Why the last result of each of these expressions was not stored.
    refused: BTreeMap<StrBytes, Refusal>,
}

impl ConsumerGroup {
    pub(super) fn may_refresh_regexes(&self, cx: &Context) -> bool {
        let has_waited = |(at, _)| cx.clock.now.since(at) > REGEX_REFRESH_INTERVAL_MIN;
        self.refresh.in_flight.is_none() && self.refresh.last.is_none_or(has_waited)
    }

    /// Requests a resolution if an expression is new, or if the topics or the clients' permissions may have changed.
    pub(super) fn request_regexes(&mut self, cx: &Context) {
        let in_use = self.subscriptions.regexes.len();
        let is_outdated = |(at, version)| {
            version != cx.topics.version() || cx.clock.now.since(at) > cx.settings.regex_refresh_interval
        };
        if in_use > 0
            && (in_use != self.subscriptions.resolved().len() || self.refresh.last.is_none_or(is_outdated))
        {
            self.refresh.is_requested = true;
            self.refresh.in_flight = Some(cx.topics.version());
        }
    }

    /// The expressions to resolve, if a resolution was requested. The caller must then call
    /// [`resolve_regexes`](Self::resolve_regexes).
    pub(crate) fn take_regex_request(&mut self) -> Option<Vec<StrBytes>> {
        let is_requested = std::mem::take(&mut self.refresh.is_requested);
        is_requested.then(|| self.subscriptions.regexes.keys().cloned().collect())
    }

    /// Stores the topic names that each expression matches. An empty list of results means that resolving has failed, and writes nothing.
    pub(crate) fn resolve_regexes(
        &mut self,
        results: Vec<(StrBytes, Vec<StrBytes>)>,
        cx: &Context,
        out: &mut Output,
    ) {
        // If no resolution is in flight, the results are for a deleted group of the same name.
        let Some(version) = self.refresh.in_flight.take().filter(|_| !results.is_empty()) else { return };
        let (mut changed, mut stored, mut room) = (false, false, cx.room);
        self.refresh.refused.clear();
        for (regex, names) in results {
            if self.subscriptions.regexes.count(&regex) == 0 {
                continue;
            }
            self.refresh.last = Some((cx.clock.now, version));
            let (names, old) = (sorted(names), self.subscriptions.resolved().get(&regex));
            if old == Some(&names) {
                continue;
            }
            let differs = old.is_some() || !names.is_empty();
            match self.check_resolved(&regex, &names, &Context { room, ..*cx }) {
                Ok(growth) => {
                    self.write(Record::resolved(regex, names, cx.clock.wall_ms), cx, out);
                    (changed, stored, room) = (changed || differs, true, room - growth);
                }
                Err(refusal) => {
                    out.notice(format!("Failed to resolve a regular expression. {}", reason(&refusal)));
                    self.refresh.refused.insert(regex, refusal);
                }
            }
        }
        // A member whose new expression matches nothing still has the target of its old one.
        let is_outdated = self.subscriptions.hash(cx.topics) != self.metadata_hash;
        if changed || is_outdated || stored && self.has_incomplete_target(cx.topics) {
            self.raise_epoch(1, cx, out);
        }
    }

    /// Checks a resolution against the limits. Returns the bytes by which the group grows.
    fn check_resolved(&self, regex: &StrBytes, names: &[StrBytes], cx: &Context) -> Result<usize, Refusal> {
        if record_bytes(cx.name, regex, names_bytes(names)) > cx.settings.record_set_bytes_max {
            return Err(too_large("The list of matching topics"));
        }
        let freed = self.subscriptions.resolved().get(regex).map_or(0, |old| list_bytes(old));
        let growth = list_bytes(names).saturating_sub(freed);
        self.check_growth(growth, cx).map(|()| growth)
    }

    /// Checks the last resolution of a member's regular expression.
    ///
    /// # Errors
    /// If the matching topics exceed a limit, and the member has nothing else to consume.
    pub(super) fn check_regex_result(&self, id: &StrBytes) -> Result<(), Refusal> {
        let Some(member) = self.members.get(id) else { return Ok(()) };
        let is_idle = || {
            self.subscriptions.names_of(&member.profile).next().is_none()
                && member.current.owned().next().is_none()
        };
        match self.refresh.refused.get(&member.profile.regex) {
            Some(refusal) if is_idle() => Err(refusal.clone()),
            _ => Ok(()),
        }
    }

    /// Deletes the resolutions that no member subscribes to any more.
    pub(super) fn delete_unused_regexes(&mut self, cx: &Context, out: &mut Output) {
        self.refresh.refused.retain(|regex, _| self.subscriptions.regexes.count(regex) > 0);
        let resolved = self.subscriptions.resolved().keys();
        let unused: Vec<_> =
            resolved.filter(|regex| self.subscriptions.regexes.count(*regex) == 0).cloned().collect();
        for regex in unused {
            self.write(Record::Regex(regex, None), cx, out);
            if self.subscriptions.resolved().is_empty() {
                self.refresh.last = None;
            }
        }
    }
}
