//! A seeded test that holds the printed figures against what the fake broker did. Each seed draws a load, a pause, a
//! quota and a foreign writer.
//!
//! One request of one record is in flight. Each acknowledgement therefore arrives after the broker has sent it, and
//! before the next request does. These bounds hold however busy the machine is.

use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use thalweg_loadgen::fake_broker::Script;
use thalweg_loadgen::measured::Measured;
use thalweg_loadgen::payload::SplitMix;
use thalweg_loadgen::report;

use super::{broker, measure, ms};

const SEEDS: u64 = 12;
const WARMUP: Duration = ms(500);
const WINDOW: Duration = ms(1000);
/// For the conversion between the wall clock and the monotonic one.
const CLOCK_ERROR: Duration = ms(2);

fn draw(random: &mut SplitMix) -> (Script, Option<u64>) {
    let mut sometimes = |range: Range<u64>| {
        (random.below(3) > 0).then(|| range.start + random.below(range.end - range.start))
    };
    let script = Script {
        partitions: 1,
        timed: true,
        // The pause may cover the start of the window, its end, or neither.
        stall: sometimes(100..1400).zip(sometimes(100..700)).map(|(after, length)| (ms(after), ms(length))),
        delays: Vec::from_iter(sometimes(1..8).map(ms)),
        throttle: sometimes(2..40).zip(sometimes(1..900)).map(|(every, ms)| (every, ms as i32)),
        foreign_records: sometimes(1..5).unwrap_or(0),
        ..Script::default()
    };
    (script, sometimes(100..400))
}

/// The number that follows `label` in the first row of the table that contains `row`.
fn printed(table: &str, row: &str, label: &str) -> Option<f64> {
    let line = table.lines().find(|line| line.contains(row))?;
    line.split_once(label)?.1.split_whitespace().next()?.trim_end_matches(',').parse().ok()
}

/// The earliest and the latest time at which the load generator can have read each acknowledgement.
fn arrivals(held: &[Range<Instant>]) -> Vec<Range<Instant>> {
    let latest = held.iter().skip(1).map(|next| next.start).chain([Instant::now()]);
    held.iter().zip(latest).map(|(this, latest)| this.end - CLOCK_ERROR..latest + CLOCK_ERROR).collect()
}

fn window_of(m: &Measured) -> Range<Instant> {
    let start = std::iter::repeat_with(|| (Instant::now(), SystemTime::now(), Instant::now()))
        .find(|(before, _, after)| *after - *before < CLOCK_ERROR / 10)
        .map(|(now, wall, _)| now - wall.duration_since(m.started).unwrap())
        .unwrap();
    start..start + WINDOW
}

fn check_rate(
    table: &str,
    arrivals: &[Range<Instant>],
    window: &Range<Instant>,
    offered: Option<u64>,
) -> Result<(), String> {
    let surely = arrivals.iter().filter(|at| window.start <= at.start && at.end < window.end).count() as f64;
    let possibly =
        arrivals.iter().filter(|at| window.start <= at.end && at.start < window.end).count() as f64;
    let limit = offered.map_or(f64::MAX, |rate| rate as f64);
    let rate = printed(table, "produced", "produced").ok_or("no rate")?;
    if !(surely.min(limit)..=possibly.min(limit)).contains(&rate) {
        return Err(format!("the broker acknowledged {surely} to {possibly} records in the window"));
    }
    let is_warned = table.contains("the rate was not reached");
    match offered {
        Some(_) if surely >= limit * 0.98 && is_warned => Err("the rate was held".into()),
        Some(_) if possibly < limit * 0.9 && !is_warned => Err("the rate was missed".into()),
        _ => Ok(()),
    }
}

/// At a fixed rate, the latency of a record counts from the time at which it was due.
fn check_p99(
    table: &str,
    arrivals: &[Range<Instant>],
    window: &Range<Instant>,
    rate: u64,
) -> Result<(), String> {
    let due =
        |record: usize| window.start - WARMUP + Duration::from_nanos(record as u64 * 1_000_000_000 / rate);
    let inside = || arrivals.iter().enumerate().filter(|(record, _)| window.contains(&due(*record)));
    let rank = |bound: fn(&Range<Instant>) -> Instant, offset: isize| {
        let mut all =
            Vec::from_iter(inside().map(|(record, at)| (bound(at) - due(record)).as_micros() as f64));
        all.sort_by(f64::total_cmp);
        all[((all.len() * 99).div_ceil(100) - 1).saturating_add_signed(offset).min(all.len() - 1)]
    };
    // A record that is due exactly at an edge of the window may count or not.
    let (least, most) = (rank(|at| at.start, -1), rank(|at| at.end, 1));
    let p99 = printed(table, "latency (from", "p99 ").ok_or("no p99")?;
    if (least..=most * 1.001).contains(&p99) { Ok(()) } else { Err(format!("p99 was {least} to {most} us")) }
}

fn check(seed: u64, alter: fn(&mut Measured)) -> Result<(), String> {
    let (script, rate) = draw(&mut SplitMix(seed));
    let broker = broker(script.clone());
    let offered = rate.map_or("max".to_string(), |rate| format!("{rate}/s"));
    let load = "--record-size 100 --batch-bytes 100 --in-flight 1 --linger 0 --drain 60s";
    let mut m =
        measure(&broker, &format!("{load} --rate {offered} --warmup {WARMUP:?} --duration {WINDOW:?}"));
    alter(&mut m);
    let (table, arrivals, window) = (report::table(&m, &[]), arrivals(&broker.held()[0]), window_of(&m));
    let requests = broker.produced();
    let throttled = script.throttle.map(|(every, ms)| (requests.div_ceil(every) as f64, f64::from(ms)));
    let foreign = Some((requests * script.foreign_records) as f64).filter(|records| *records > 0.0);
    let said_throttled = printed(&table, "throttled", "throttled").zip(printed(&table, "throttled", "up to"));
    let said_foreign = printed(&table, "other producers", "wrote");
    let checks = [
        check_rate(&table, &arrivals, &window, rate),
        rate.map_or(Ok(()), |rate| check_p99(&table, &arrivals, &window, rate)),
        if said_throttled == throttled { Ok(()) } else { Err(format!("the broker throttled {throttled:?}")) },
        if said_foreign == foreign { Ok(()) } else { Err(format!("others wrote {foreign:?} records")) },
    ];
    checks.into_iter().collect::<Result<(), _>>().map_err(|truth| {
        format!("seed {seed}: {truth}, but the table says:\n{table}Replay: THALWEG_FIRST_SEED={seed} cargo test -p thalweg-loadgen truth")
    })
}

#[test]
fn printed_figures_are_true_under_pauses_quotas_and_foreign_writers() {
    let first: u64 = std::env::var("THALWEG_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let runs =
        Vec::from_iter((first..first + SEEDS).map(|seed| std::thread::spawn(move || check(seed, |_| {}))));
    runs.into_iter().for_each(|run| run.join().unwrap().unwrap_or_else(|failure| panic!("{failure}")));
}

/// The canary: throughput from the end offsets includes the records of others.
#[test]
fn a_rate_that_counts_foreign_records_is_noticed() {
    let is_telling = |(script, rate): (Script, Option<u64>)| {
        script.foreign_records > 0 && script.stall.is_none() && rate.is_none()
    };
    let seed = (0..).find(|seed| is_telling(draw(&mut SplitMix(*seed)))).unwrap();
    let failure =
        check(seed, |m| m.stats.window_acked_records += m.log_growth.unwrap().foreign_records).unwrap_err();
    assert!(failure.contains("the broker acknowledged"), "{failure}");
}
