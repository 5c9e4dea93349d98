//! `share.auto.offset.reset`, and the ISO 8601 durations that it may have.

use std::sync::LazyLock;
use std::time::Duration;

use regex_lite::Regex;

const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// Matches days, hours, minutes, seconds and a fraction, like Java's `Duration.parse`. The whole duration and
/// each part may have a sign.
static DURATION: LazyLock<Regex> = LazyLock::new(|| {
    let number = "([-+]?[0-9]+)";
    let time = format!("T(?:{number}H)?(?:{number}M)?(?:{number}(?:[.,]([0-9]{{0,9}}))?S)?");
    Regex::new(&format!("(?i)^[-+]?P(?:{number}D)?(?:{time})?$"))
        .unwrap_or_else(|error| unreachable!("the pattern is valid: {error}"))
});

/// Where a share group starts in a partition for which it has no state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    Latest,
    Earliest,
    /// At the first record that is at most this old. Up to `i64::MAX` seconds.
    ByDuration(Duration),
}

impl OffsetReset {
    pub(crate) fn parse(text: &str) -> Option<OffsetReset> {
        match text {
            "latest" => Some(OffsetReset::Latest),
            "earliest" => Some(OffsetReset::Earliest),
            _ => duration(text.strip_prefix("by_duration:")?).map(OffsetReset::ByDuration),
        }
    }
}

/// Parses an ISO 8601 duration. None if it is malformed or negative.
fn duration(text: &str) -> Option<Duration> {
    let parts = DURATION.captures(text).filter(|_| !text.ends_with(['P', 'p', 'T', 't']))?;
    let part = |index| parts.get(index).map_or("0", |part| part.as_str());
    let mut nanos: i128 = format!("{:0<9}", part(5)).parse().ok()?;
    if part(4).starts_with('-') {
        nanos = -nanos;
    }
    for (index, unit_seconds) in (1..).zip([86_400, 3600, 60, 1]) {
        nanos += i128::from(part(index).parse::<i64>().ok()?.checked_mul(unit_seconds)?) * NANOS_PER_SECOND;
    }
    let nanos = Some(if text.starts_with('-') { -nanos } else { nanos }).filter(|nanos| *nanos >= 0)?;
    let seconds = i64::try_from(nanos / NANOS_PER_SECOND).ok()?;
    Some(Duration::new(seconds.unsigned_abs(), u32::try_from(nanos % NANOS_PER_SECOND).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_java_reads_them() {
        for (text, millis) in [
            ("PT1H", 3_600_000),
            ("p2dt3h4m5.25s", 183_845_250),
            ("PT0,5S", 500),
            ("PT1.S", 1000),
            ("P1D", 86_400_000),
            ("+PT0S", 0),
            ("PT1H-30M", 1_800_000),
            ("-PT-0.5S", 500),
        ] {
            assert_eq!(duration(text), Some(Duration::from_millis(millis)), "{text}");
        }
        let malformed =
            ["", "P", "PT", "P1DT", "1H", "P1H", "P1W", "PT1M1H", "PT1.5H", "PT0.0123456789S", "PT1H\n"];
        for text in malformed.into_iter().chain(["-PT1S", "PT-0.5S", "P106751991167301D"]) {
            assert_eq!(duration(text), None, "{text}");
        }
    }

    #[test]
    fn strategy_names_are_lower_case_and_exclude_none() {
        for text in ["none", "EARLIEST", "by_duration", "by_duration:", "PT1H"] {
            assert_eq!(OffsetReset::parse(text), None, "{text}");
        }
    }

    #[test]
    fn parsing_never_panics_and_accepted_values_round_trip() {
        let pieces =
            ["P", "T", "D", "H", "M", "S", "-", "+", ".", "0", "7", "9223372036854775807", "é", "1S", "3M"];
        let (mut state, mut accepted) = (0x9e37_79b9_7f4a_7c15_u64, 0);
        for _ in 0..2000 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let bytes = state.to_be_bytes();
            let chosen = bytes[1..2 + usize::from(bytes[0] % 4)].iter();
            let tail: String = chosen.map(|byte| pieces[usize::from(*byte) % pieces.len()]).collect();
            let Some(read) = duration(&format!("PT{tail}")) else { continue };
            assert_eq!(
                duration(&format!("PT{}.{:09}S", read.as_secs(), read.subsec_nanos())),
                Some(read),
                "{tail}"
            );
            accepted += 1;
        }
        assert!(accepted > 50, "{accepted}");
    }
}
