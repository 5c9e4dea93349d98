//! Pass, fail or undecided: the exit status of a command, and the limits that `run` is held to.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use crate::measured::{Code, Measured, SATURATED};
use crate::screen::time;
use crate::stats::Latency;
use crate::units::{self, Rate, figure};

/// The worst comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Pass,
    Undecided,
    Fail,
}

impl From<bool> for Verdict {
    fn from(has_passed: bool) -> Self {
        if has_passed { Self::Pass } else { Self::Fail }
    }
}

impl From<Verdict> for ExitCode {
    /// 2 is the status of a command that could not be performed.
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Pass => Self::SUCCESS,
            Verdict::Fail => 1.into(),
            Verdict::Undecided => 3.into(),
        }
    }
}

/// The verdict on each thing that was checked, with its reason.
#[derive(Debug)]
pub struct Judgement {
    /// The verdict if the checks find nothing worse.
    pub otherwise: Verdict,
    pub checks: Vec<(Verdict, String)>,
}

impl Judgement {
    pub fn verdict(&self) -> Verdict {
        self.checks.iter().map(|(verdict, _)| *verdict).fold(self.otherwise, Verdict::max)
    }

    pub fn print(&self) -> io::Result<Verdict> {
        let line = |(verdict, reason): &(Verdict, String)| {
            format!("{}: {reason}\n", format!("{verdict:?}").to_lowercase())
        };
        crate::report::print(&String::from_iter(self.checks.iter().map(line))).map(|()| self.verdict())
    }
}

#[derive(Debug, Clone, Default, Args)]
pub struct Limits {
    /// Fail if the p99 latency of acknowledgements is higher. With any limit, the run must also hold its --rate, and exits with 3
    /// if it cannot tell
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    pub p99_max: Option<Duration>,
    /// Fail if the p99 time until a consumer has a record is higher
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    pub end_to_end_p99_max: Option<Duration>,
    /// Fail if the throughput is lower: 100000/s or 50MB/s. Without producers or with --lag, it is that of the consumers
    #[arg(long, value_name = "RATE", value_parser = units::rate)]
    pub rate_min: Option<Rate>,
}

/// A record passes the load generator's threads a few times, and each time may wait as long as a send has.
const OWN_DELAYS_MAX: f64 = 4.0;

/// Whether a measurement has met a limit, unless it lacks the figure; the figure beside the limit; and for a latency its excess in µs.
type Check<'a> = Box<dyn Fn(&Measured) -> (Option<bool>, String, Option<f64>) + 'a>;

impl Limits {
    /// `is_sound` is false if the run has failed for another reason.
    pub fn judge(&self, repeats: &[Measured], is_sound: bool) -> Judgement {
        let pooled = Measured::pooled(repeats);
        let mut checks = self.checks();
        if !checks.is_empty() && repeats.iter().any(|one| one.is_rate_held().is_some()) {
            checks.push(Box::new(|m| {
                (
                    m.is_rate_held(),
                    format!("{} records/s of --rate were acknowledged", figure(m.records_per_second())),
                    None,
                )
            }));
        }
        let mut checks =
            Vec::from_iter(checks.iter().filter_map(|check| Some(decide(check, pooled.as_ref()?, repeats))));
        if !is_sound && !checks.is_empty() {
            checks.push((Verdict::Fail, "the run has failed; its warnings say why".into()));
        }
        Judgement { otherwise: is_sound.into(), checks }
    }

    fn checks(&self) -> Vec<Check<'_>> {
        let latency = |name: &'static str, of: fn(&Measured) -> &Latency, limit: Duration| -> Check<'_> {
            Box::new(move |m| {
                let (p99_us, limit_us) = (of(m).percentile(99.0) as f64, limit.as_secs_f64() * 1e6);
                let is_met = (!of(m).histogram().is_empty()).then_some(p99_us <= limit_us);
                (
                    is_met,
                    format!("{name} is {}, and may be {}", time(p99_us), time(limit_us)),
                    Some(p99_us - limit_us),
                )
            })
        };
        let rate = |limit: Rate| -> Check<'_> {
            Box::new(move |m| {
                let records = m.headline_records_per_second();
                let (found, wanted, unit) = match limit {
                    Rate::Bytes(wanted) => (records * m.value_bytes() / 1e6, wanted / 1e6, "MB/s"),
                    _ => (records, limit.records_per_second(1).unwrap_or(f64::MAX), "records/s"),
                };
                (
                    Some(found >= wanted),
                    format!("the throughput is {} {unit}, and must be {}", figure(found), figure(wanted)),
                    None,
                )
            })
        };
        let checks = [
            self.p99_max.map(|limit| latency("p99", |m| &m.stats.latency, limit)),
            self.end_to_end_p99_max
                .map(|limit| latency("the end-to-end p99", |m| &m.stats.end_to_end, limit)),
            self.rate_min.map(rate),
        ];
        checks.into_iter().flatten().collect()
    }
}

fn decide(check: &Check<'_>, pooled: &Measured, repeats: &[Measured]) -> (Verdict, String) {
    let (is_met, text, excess_us) = check(pooled);
    let met = repeats.iter().filter(|one| check(one).0 == Some(true)).count();
    let is_own_limit =
        |one: &Measured| one.doubts().iter().any(|doubt| doubt.code == Some(Code::LoadGeneratorLimit));
    let slip = pooled.stats.slip.histogram();
    let has_time_left = pooled
        .worker_busy
        .iter()
        .zip(&pooled.worker_starved)
        .all(|(busy, starved)| busy + starved < SATURATED);
    let is_beyond_own_delays = has_time_left
        && !slip.is_empty()
        && excess_us.is_some_and(|us| us > slip.max() as f64 * OWN_DELAYS_MAX);
    let doubt = match is_met {
        None => "no record was measured".to_string(),
        _ if pooled.interrupted => "the run was interrupted".into(),
        _ if (1..repeats.len()).contains(&met) => {
            format!("only {met} of {} repeats met the limit", repeats.len())
        }
        Some(false) if repeats.iter().all(is_own_limit) && !is_beyond_own_delays => {
            "the load generator may have been the limit".into()
        }
        Some(is_met) => return (is_met.into(), text),
    };
    (Verdict::Undecided, format!("{text}, but {doubt}"))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::driver::Driver;

    fn repeat(p99_ms: u64) -> Measured {
        let mut measured = Measured::new(Default::default(), Driver::Epoll, SystemTime::UNIX_EPOCH);
        measured.stats.latency.record(p99_ms * 1_000_000, 100);
        (measured.stats.sent_records, measured.stats.acked_records, measured.stats.window_acked_records) =
            (100, 100, 100);
        Measured { window_seconds: 1.0, ..measured }
    }

    #[test]
    fn a_limit_is_undecided_if_the_repeats_disagree_or_the_load_generator_may_be_to_blame() {
        let limits = Limits { p99_max: Some(Duration::from_millis(10)), ..Limits::default() };
        let verdict = |repeats: &[Measured]| limits.judge(repeats, true).verdict();
        assert_eq!(verdict(&[repeat(5), repeat(9)]), Verdict::Pass);
        assert_eq!(verdict(&[repeat(11), repeat(20)]), Verdict::Fail);
        assert_eq!(verdict(&[repeat(5), repeat(20)]), Verdict::Undecided);
        assert_eq!(verdict(&[Measured { worker_busy: vec![0.99], ..repeat(20) }]), Verdict::Undecided);
        assert_eq!(verdict(&[Measured { worker_busy: vec![0.99], ..repeat(5) }]), Verdict::Pass);
        assert_eq!(verdict(&[Measured { interrupted: true, ..repeat(5) }]), Verdict::Undecided);
        assert_eq!(limits.judge(&[repeat(5)], false).verdict(), Verdict::Fail);
    }

    #[test]
    fn a_miss_fails_if_the_load_generators_own_delays_are_too_short_to_explain_it() {
        let limits = Limits { p99_max: Some(Duration::from_millis(50)), ..Limits::default() };
        let verdicts = [60, 1400].map(|p99_ms| {
            let mut starved =
                Measured { worker_busy: vec![0.1], worker_starved: vec![0.3], ..repeat(p99_ms) };
            starved.stats.slip.record(30_000_000, 1);
            limits.judge(&[starved], true).verdict()
        });
        assert_eq!(verdicts, [Verdict::Undecided, Verdict::Fail]);
    }

    #[test]
    fn a_missed_rate_fails_only_a_run_with_limits() {
        let slow = [Measured { offered_records_per_second: Some(1000.0), ..repeat(5) }];
        let with = |rate_min| Limits { rate_min, ..Limits::default() }.judge(&slow, true).verdict();
        assert_eq!([with(None), with(Some(Rate::Records(50.0)))], [Verdict::Pass, Verdict::Fail]);
    }
}
