//! The command line that `rebalance`, `decommission` and `replicate` share.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use thalweg_balance::bounds::{ORDERED_COPIES_MAX, THROTTLE_MIN};

use crate::failure::Failure;
use crate::options::{HELP, Opt, Parsed, Spec, VERSION, flag, integer, text};

/// `replicate` has all but the last option, and `decommission` all but the first.
const ALL: &[Opt] = &[
    integer("replication-factor", "replicas", "The least number of replicas of each partition.").or("3"),
    text("bootstrap-server", "host:port,...", "REQUIRED: The brokers to connect to."),
    text("command-config", "file", "A properties file with the client's TLS and SASL settings."),
    flag("execute", "Carry out the plan, or resume an interrupted run. Without it, the plan is only shown."),
    flag("cancel", "End an interrupted run: cancel its moves in progress and remove its throttle."),
    text(
        "throttle",
        "rate",
        "The most that each broker sends, and receives, for the moves, such as 200MB/s.",
    )
    .or("50MiB/s"),
    integer("max-concurrent-moves", "partitions", "How many partitions are copied at a time.").or("10"),
    integer("tolerance", "percent", "By how much of the mean two brokers' bytes may differ.").or("10"),
    integer("disk-limit", "percent", "How full the moves may make a disk.").or("90"),
    flag("disable-rack-aware", "Ignore broker.rack."),
    flag("verbose", "List every move, however many there are."),
    HELP,
    VERSION,
    flag("shrink", "Lower the replication factors that exceed the number of brokers that remain."),
];

pub const REPLICATE_SPEC: Spec = Spec { options: ALL.split_at(ALL.len() - 1).0, abbreviations: false };
pub const DECOMMISSION_SPEC: Spec = Spec { options: ALL.split_at(1).1, abbreviations: false };
/// The options that all three have.
pub const SPEC: Spec = Spec { options: REPLICATE_SPEC.options.split_at(1).1, abbreviations: false };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Show,
    Execute,
    Cancel,
}

#[derive(Debug)]
pub struct Options {
    pub action: Action,
    /// The brokers to decommission; none for a rebalance.
    pub leaving: BTreeSet<i32>,
    /// The replication factor to raise all partitions to; only for `replicate`.
    pub factor: Option<usize>,
    /// Whether a decommission may lower replication factors.
    pub shrinks: bool,
    /// The replication throttle, in bytes per second.
    pub throttle: u64,
    pub concurrent_moves: usize,
    pub tolerance_percent: u32,
    pub disk_limit_percent: u32,
    /// How full a copy may make a disk. It is lower than the limit if the balancer would relieve that disk again.
    pub fill_percent: u32,
    pub rack_aware: bool,
    pub verbose: bool,
}

impl Options {
    pub fn of_rebalance(parsed: &Parsed) -> Result<Options, Failure> {
        match parsed.rest.first() {
            Some(word) => {
                Err(Failure::usage(format!("Unexpected argument '{word}': rebalance takes only options.")))
            }
            None => Options::of(parsed, BTreeSet::new()),
        }
    }

    pub fn of_replicate(parsed: &Parsed) -> Result<Options, Failure> {
        if let Some(word) = parsed.rest.first() {
            return Err(Failure::usage(format!(
                "Unexpected argument '{word}': replicate takes only options, such as --replication-factor 3."
            )));
        }
        let factor = within(parsed, "replication-factor", 1..=i16::MAX as u32)? as usize;
        Ok(Options { factor: Some(factor), ..Options::of(parsed, BTreeSet::new())? })
    }

    pub fn of_decommission(parsed: &Parsed) -> Result<Options, Failure> {
        let id = |word: &str| {
            let id = word.parse::<i32>().ok().filter(|id| *id >= 0);
            id.ok_or_else(|| {
                Failure::usage(format!("'{word}' is not a broker id. Specify the broker's broker.id."))
            })
        };
        let words = parsed.rest.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty());
        let leaving = words.map(id).collect::<Result<BTreeSet<i32>, Failure>>()?;
        if leaving.is_empty() {
            return Err(Failure::usage(
                "Specify the broker: thalweg decommission BROKER_ID --bootstrap-server HOST:PORT",
            ));
        }
        Options::of(parsed, leaving)
    }

    fn of(parsed: &Parsed, leaving: BTreeSet<i32>) -> Result<Options, Failure> {
        parsed.require(&["bootstrap-server"])?;
        parsed.exclude("cancel", &["execute"])?;
        let action = match (parsed.has("execute"), parsed.has("cancel")) {
            (true, _) => Action::Execute,
            (_, true) => Action::Cancel,
            _ => Action::Show,
        };
        Ok(Options {
            action,
            leaving,
            factor: None,
            shrinks: parsed.has_if_known("shrink"),
            throttle: rate(parsed.value("throttle")?.unwrap_or_default())?,
            concurrent_moves: within(parsed, "max-concurrent-moves", 1..=ORDERED_COPIES_MAX as u32)? as usize,
            tolerance_percent: within(parsed, "tolerance", 0..=1000)?,
            disk_limit_percent: within(parsed, "disk-limit", 1..=100)?,
            fill_percent: within(parsed, "disk-limit", 1..=100)?,
            rack_aware: !parsed.has("disable-rack-aware"),
            verbose: parsed.has("verbose"),
        })
    }
}

fn within(parsed: &Parsed, name: &'static str, range: RangeInclusive<u32>) -> Result<u32, Failure> {
    let number = parsed.number::<u32>(name)?.filter(|number| range.contains(number));
    number
        .ok_or_else(|| Failure::usage(format!("--{name} must be from {} to {}.", range.start(), range.end())))
}

fn rate(text: &str) -> Result<u64, Failure> {
    match bytes_per_second(text) {
        Some(rate) if rate >= THROTTLE_MIN => Ok(rate),
        Some(_) => {
            Err(Failure::usage(format!("--throttle {text} is below 1KiB/s. Add a unit, such as 50MB/s.")))
        }
        None => Err(Failure::usage(format!(
            "--throttle {text} is not a rate. Specify bytes per second, such as 50MB/s, 1.5GiB/s or 50000000."
        ))),
    }
}

fn bytes_per_second(text: &str) -> Option<u64> {
    let text = text.trim();
    let text = text.strip_suffix("/s").unwrap_or(text);
    // The library ignores case, but these units mean bits.
    let is_bits = ["Kb", "Mb", "Gb", "Tb"].iter().any(|unit| text.trim_end().ends_with(unit));
    Some(text.parse::<bytesize::ByteSize>().ok()?.0).filter(|rate| !is_bits && i64::try_from(*rate).is_ok())
}

#[cfg(test)]
pub mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parsed(line: &str) -> Parsed {
        let line = format!("--bootstrap-server localhost:9092 {line}");
        Parsed::parse(&SPEC, &line.split_whitespace().map(str::to_owned).collect::<Vec<_>>()).unwrap()
    }

    /// The options of a decommission if the line starts with a broker id, and otherwise of a rebalance.
    pub fn options(line: &str) -> Options {
        let read =
            if line.starts_with(char::is_numeric) { Options::of_decommission } else { Options::of_rebalance };
        read(&parsed(line)).unwrap()
    }

    #[test]
    fn a_throttle_takes_decimal_and_binary_units_but_not_bits() {
        let rates =
            ["50000000", "50MB/s", "50 mb", "50M", "1.5GiB/s", "1KiB"].map(|text| rate(text).unwrap());
        assert_eq!(rates, [50_000_000, 50_000_000, 50_000_000, 50_000_000, 3 << 29, 1024]);
        for text in ["", "fast", "-5MB", "50Mb/s", "50Mbit/s", "1,5GB", "1e9", "1.2.3MB", "99999999999GB"] {
            assert!(rate(text).unwrap_err().text().contains("is not a rate"), "{text}");
        }
        assert!(rate("50").unwrap_err().text().contains("Add a unit"));
    }

    #[test]
    fn errors_for_invalid_command_lines_name_the_fix() {
        for (line, expected) in [
            ("", "Specify the broker"),
            ("kafka-3", "'kafka-3' is not a broker id"),
            ("3 --execute --cancel", "can't be used with"),
            ("3 --max-concurrent-moves 0", "from 1 to 500"),
            ("3 --disk-limit 101", "from 1 to 100"),
            ("3 --throttle 50 MB/s", "'MB/s' is not a broker id"),
        ] {
            let text = Options::of_decommission(&parsed(line)).unwrap_err().text();
            assert!(text.contains(expected), "{line}: {text}");
        }
        assert!(Options::of_rebalance(&parsed("4")).unwrap_err().text().contains("Unexpected argument '4'"));
        assert_eq!(options("3,4 7").leaving, BTreeSet::from([3, 4, 7]));
    }

    proptest! {
        #[test]
        fn any_throttle_text_is_rejected_or_gives_a_rate_that_a_broker_accepts(text in "[0-9.]{0,22}\\PC{0,2}(MB|GiB)?(/s)?") {
            if let Ok(rate) = rate(&text) {
                prop_assert!((THROTTLE_MIN..=i64::MAX as u64).contains(&rate));
            }
        }
    }
}
