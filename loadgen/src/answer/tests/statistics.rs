//! Holds the answer's promises against many seeded sweeps: its false positives, its power, and its intervals.

use super::*;
use crate::payload::SplitMix;

const SWEEPS: usize = 400;
/// One in twenty sweeps, plus three standard deviations of that count.
const FALSE_POSITIVES_MAX: usize = 20 + 13;

/// The standard deviations of a machine's noise.
#[derive(Clone, Copy)]
struct Machine {
    of_each_run: f64,
    /// The noise that the runs between two starts of the broker have in common.
    of_each_start: f64,
}

const STEADY: Machine = Machine { of_each_run: 0.1, of_each_start: 0.0 };
const DRIFTING: Machine = Machine { of_each_run: 0.05, of_each_start: 0.1 };

/// The answer for 3 partition counts, 2 segment sizes and 2 thread counts, with 3 repeats. Every point has 100 MB/s,
/// except that 16 partitions multiply it by `gain`. Points with 256 partitions are twice as noisy.
fn sweep(random: &mut SplitMix, machine: Machine, gain: f64) -> Answer {
    let mut noise = |deviation: f64| {
        let mut unit = || (random.next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        let (u, v) = (unit().max(1e-300), unit());
        (deviation * (-2.0 * u.ln()).sqrt() * (std::f64::consts::TAU * v).cos()).exp()
    };
    let mut all = Vec::new();
    for shards in [1, 2] {
        let starts = [(); 3].map(|()| noise(machine.of_each_start));
        for (partitions, mb, scale) in [(1, 100.0, 1.0), (16, 100.0 * gain, 1.0), (256, 100.0, 2.0)] {
            for size in ["1MiB", "16MiB"] {
                let deviation = scale * machine.of_each_run;
                let repeats =
                    starts.map(|start| repeat(mb * start * noise(deviation), noise(2.0 * deviation) / start));
                let varied = format!("partitions={partitions} segment-bytes={size} shards={shards}");
                all.push(with_repeats(&varied, repeats.into()));
            }
        }
    }
    answer(&all)
}

fn claims_a_difference(effect: &Effect) -> bool {
    !matches!(effect.sentence.kind, Kind::NoEffect | Kind::Inconclusive)
        || effect.sentence.reason.contains("p99")
}

#[test]
fn at_most_one_of_twenty_sweeps_of_equivalent_settings_claims_a_difference() {
    for machine in [STEADY, DRIFTING] {
        let mut random = SplitMix(7);
        let is_wrong = |_: &usize| sweep(&mut random, machine, 1.0).effects.iter().any(claims_a_difference);
        let wrong = (0..SWEEPS).filter(is_wrong).count();
        assert!(wrong <= FALSE_POSITIVES_MAX, "{wrong} of {SWEEPS}");
    }
}

/// Complements the test above, which an answer that never finds a difference would pass.
#[test]
fn a_better_value_is_found_and_the_intervals_have_their_nominal_coverage() {
    let mut random = SplitMix(8);
    let all = Vec::from_iter((0..SWEEPS).map(|_| sweep(&mut random, STEADY, 1.6)));
    let found =
        all.iter().filter(|answer| answer.effects[0].sentence.headline == "Use 16 partitions").count();
    assert!(found >= SWEEPS * 95 / 100, "{found} of {SWEEPS}");
    // The p99 of merged repeats has no simple true value, so its mean over all sweeps stands for it.
    for read in [|level: &Level| level.throughput, |level: &Level| level.p99_us] {
        for (effect, level) in [(0, 0), (0, 2), (1, 0), (2, 0)] {
            let figures =
                Vec::from_iter(all.iter().filter_map(|answer| read(&answer.effects[effect].levels[level])));
            let truth = (figures.iter().map(|figure| figure.value.ln()).sum::<f64>() / SWEEPS as f64).exp();
            let covers =
                |figure: &&Figure| figure.interval.is_some_and(|(low, high)| (low..high).contains(&truth));
            let coverage = figures.iter().filter(covers).count() as f64 / SWEEPS as f64;
            // 95 %, less three standard deviations of the estimate.
            assert!(coverage >= 0.917, "{coverage} for level {level} of effect {effect}");
        }
    }
    let first =
        Vec::from_iter(all.iter().filter_map(|answer| answer.effects[0].levels[0].throughput?.interval));
    let covering = first.iter().filter(|(low, high)| (*low..*high).contains(&100.0)).count();
    let width = first.iter().map(|(low, high)| high - low).sum::<f64>() / SWEEPS as f64;
    // With the true variance, the width would be 11 MB/s.
    assert!(covering >= SWEEPS * 92 / 100 && width < 20.0, "{covering} intervals of {width} MB/s");
}
