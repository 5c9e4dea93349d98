//! Paces a follower that is catching up: as long as its lag still shrinks, it pauses between fetches to
//! reduce the load on the leader and the disks.

use std::time::Duration;

use thalweg_engine_core::io::Monotonic;

/// The longest pause, as a multiple of the fetch's duration. This ratio halves the latency of the leader's producers; a higher one
/// gains little, and delays the follower.
const PAUSE_RATIO_MAX: u32 = 2;
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The state after the last fetch. Record counts stand in for bytes: copied and produced records have similar sizes.
#[derive(Default)]
pub(super) struct Pace {
    lag: i64,
    last: Monotonic,
}

impl Pace {
    /// The pause after a fetch that lasted `took`, copied `copied` records and left a lag of `lag`. Until the next fetch completes,
    /// producers should write at most half of what one fetch copies.
    pub(super) fn pause(&mut self, copied: i64, lag: i64, took: Duration, now: Monotonic) -> Duration {
        let written = copied + lag - self.lag;
        let passed = now.since(self.last);
        (self.lag, self.last) = (lag, now);
        let longest = (took * PAUSE_RATIO_MAX).min(PAUSE_MAX);
        if written <= 0 {
            return longest;
        }
        let round = passed.mul_f64(copied.max(0) as f64 / (2 * written) as f64);
        round.saturating_sub(took).min(longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOOK: Duration = Duration::from_millis(10);
    const PIECE: i64 = 1000;

    /// How long a follower takes to copy a million records while producers write at `rate` times its maximum copy rate.
    fn time_to_catch_up(rate: f64) -> Duration {
        let (mut pace, mut now, mut lag) = (Pace::default(), Monotonic(1), 1_000_000.0);
        let mut pause = Duration::ZERO;
        while lag >= 1.0 {
            now = now.after(pause + TOOK);
            lag += rate * PIECE as f64 * (pause + TOOK).div_duration_f64(TOOK);
            let copied = lag.min(PIECE as f64);
            lag -= copied;
            pause = pace.pause(copied as i64, lag as i64, TOOK, now);
            assert!(now.since(Monotonic(0)) < Duration::from_secs(1000), "with {rate}: the lag is {lag}");
        }
        now.since(Monotonic(0))
    }

    #[test]
    fn a_follower_pauses_as_long_as_its_lag_still_shrinks() {
        // Without producers, the follower needs a thousand fetches, which take 10 s without the pauses.
        let quiet = time_to_catch_up(0.0);
        assert!((29..=31).contains(&quiet.as_secs()), "{quiet:?}");
        // The follower copies twice as fast as producers write, so catching up takes as long as producing a
        // million records.
        let busy = time_to_catch_up(0.25);
        assert!((39..=41).contains(&busy.as_secs()), "{busy:?}");
        // No pause is possible at this rate.
        let full = time_to_catch_up(0.8);
        assert!((49..=52).contains(&full.as_secs()), "{full:?}");
    }

    #[test]
    fn a_stall_does_not_cause_a_long_pause() {
        let mut pace = Pace::default();
        let _first = pace.pause(PIECE, PIECE, TOOK, Monotonic(1));
        assert_eq!(pace.pause(PIECE, 0, Duration::from_secs(60), Monotonic(2)), PAUSE_MAX);
    }
}
