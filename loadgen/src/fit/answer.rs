//! What `fit` prints and stores.

use serde_json::{Value, json};

use super::limit::Limit;
use super::space::Space;
use super::{Probe, load};
use crate::gate::{Judgement, Verdict};
use crate::measured::Code;
use crate::page::terminal::paragraph;
use crate::report;
use crate::screen::time;
use crate::sweep::search::{self, Search};
use crate::units::figure;

pub(super) struct Answer<'p> {
    /// The first is at the application's rate.
    pub probes: &'p [Probe],
    /// The highest rate that has met the limits, or 0, and the lowest probe above that.
    pub sustained: f64,
    pub failed: Option<&'p Probe>,
    pub limit: Option<Limit>,
    /// Why the search has ended early.
    pub stopped: Option<String>,
    pub space: Space,
}

impl Answer<'_> {
    fn rate(&self, records: f64) -> String {
        format!(
            "{} records/s ({} MB/s)",
            figure(records),
            figure(records * self.probes[0].measured.value_bytes() / 1e6)
        )
    }

    fn is_limited_by_load_generator(&self) -> bool {
        matches!(self.limit, Some(Limit::LoadGenerator { .. }))
    }

    pub(super) fn text(&self) -> String {
        let first = &self.probes[0];
        let mut out = paragraph(&format!("Topics: {}.", report::layout(&first.measured.target)), "");
        out += &format!("\n  {:>10}  {:>10}  {:>14}\n", "records/s", "p99", "end-to-end p99");
        let mut sorted = Vec::from_iter(self.probes);
        sorted.sort_by(|a, b| a.rate.total_cmp(&b.rate));
        for Probe { rate, measured, violation, .. } in sorted {
            let [p99, end_to_end] = [&measured.stats.latency, &measured.stats.end_to_end].map(|latency| {
                if latency.histogram().is_empty() {
                    "-".into()
                } else {
                    time(latency.percentile(99.0) as f64)
                }
            });
            out += &format!(
                "  {:>10}  {p99:>10}  {end_to_end:>14}  {}\n",
                figure(*rate),
                violation.as_deref().unwrap_or("sustained")
            );
        }
        for probe in [first].into_iter().chain(self.failed.filter(|failed| failed.rate != first.rate)) {
            out +=
                &format!("\nAt {}:\n{}", self.rate(probe.rate), load::table(&probe.brokers, &probe.measured));
        }
        let doubts =
            first.measured.doubts().into_iter().filter(|doubt| doubt.code != Some(Code::RateNotHeld));
        let lines = self.conclusions();
        out + "\n"
            + &String::from_iter(
                lines
                    .chain(doubts.map(|doubt| format!("warning: {}", doubt.text)))
                    .map(|line| paragraph(&line, "")),
            )
    }

    fn conclusions(&self) -> impl Iterator<Item = String> {
        let limit = self.limit.as_ref().map(|limit| format!("What limits: {limit}."));
        [self.headroom()].into_iter().chain(limit).chain([self.space.to_string()])
    }

    fn headroom(&self) -> String {
        let (factor, sustained) = (self.sustained / self.probes[0].rate, self.rate(self.sustained));
        let at_least =
            if self.failed.is_none() || self.stopped.is_some() || self.is_limited_by_load_generator() {
                "at least "
            } else {
                ""
            };
        let stopped =
            self.stopped.as_ref().map_or(String::new(), |why| format!(" The search has ended early: {why}."));
        match factor {
            ..1.0 if self.is_limited_by_load_generator() => {
                format!("Headroom: unknown. The load generator has shown only {sustained}.{stopped}")
            }
            0.0 => format!("Headroom: none, and no lower rate has met the limits either.{stopped}"),
            ..1.0 => format!(
                "Headroom: none. The cluster sustains {at_least}{sustained}, which is {:.0} % of the rate.{stopped}",
                (factor * 100.0).floor()
            ),
            _ => format!(
                "Headroom: the cluster sustains {at_least}{:.1} times the rate, {sustained}.{stopped}",
                (factor * 10.0).floor() / 10.0
            ),
        }
    }

    pub(super) fn judgement(&self, search: &Search) -> Judgement {
        let wanted = self.probes[0].rate;
        let rate = format!("{}{}", self.rate(wanted), search::limits_text(&search.json()));
        let of_rate = match &self.probes[0].violation {
            None => (Verdict::Pass, format!("the cluster sustains {rate}")),
            Some(why) if self.sustained >= wanted => (
                Verdict::Undecided,
                format!("only one of two probes has sustained {rate} ({why}); raise --duration"),
            ),
            Some(why) if self.is_limited_by_load_generator() || self.probes.len() == 1 => (
                Verdict::Undecided,
                format!("{rate} was not reached ({why}), but the cluster may not be the cause"),
            ),
            Some(why) => (Verdict::Fail, format!("the cluster does not sustain {rate}: {why}")),
        };
        Judgement { otherwise: Verdict::Pass, checks: vec![of_rate, self.space.check()] }
    }

    pub(super) fn json(&self, verdict: Verdict, search: &Search) -> Value {
        let checks = self
            .judgement(search)
            .checks
            .into_iter()
            .map(|(verdict, reason)| format!("{verdict:?}: {reason}."));
        json!({
            "text": Vec::from_iter(checks.chain(self.conclusions())).join(" "),
            "verdict": verdict, "headroom": self.sustained / self.probes[0].rate, "search": search.json(), "stopped": self.stopped,
            "limit": self.limit, "space": self.space, "brokers": self.probes[0].brokers,
            "brokers_at_limit": self.failed.map(|failed| &failed.brokers),
        })
    }
}
