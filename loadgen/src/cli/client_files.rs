//! Translates the tuning keys of `--producer-config` and `--consumer-config` into options of `run`. An option on the command line wins.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::Acks;

/// A key, its option, and the unit that the option needs.
type Numeric = (&'static str, &'static str, &'static str);

const PRODUCER: [Numeric; 3] = [
    ("batch.size", "batch-bytes", ""),
    ("linger.ms", "linger", "ms"),
    ("max.in.flight.requests.per.connection", "in-flight", ""),
];
const KEYED_PRODUCER: [Numeric; 2] =
    [("max.request.size", "max-request-bytes", ""), ("buffer.memory", "buffer-bytes", "")];
const CONSUMER: [Numeric; 1] = [("fetch.max.bytes", "fetch-max-bytes", "")];
/// A member of a share group has none of these.
const PARTITION_CONSUMER: [Numeric; 3] = [
    ("max.partition.fetch.bytes", "partition-fetch-bytes", ""),
    ("fetch.min.bytes", "fetch-min-bytes", ""),
    ("fetch.max.wait.ms", "fetch-max-wait", "ms"),
];
/// Java's default of `auto.commit.interval.ms`.
const COMMIT_INTERVAL_MS: &str = "5000";
const IDEMPOTENT_IN_FLIGHT_MAX: u64 = 5;

#[derive(Default)]
pub(super) struct Translation {
    pub words: Vec<String>,
    pub warnings: Vec<String>,
}

pub(super) fn translate(given: &ArgMatches) -> Result<Translation, String> {
    let mut all = Translation::default();
    for (option, read) in
        [("producer-config", File::producer as fn(&mut _) -> _), ("consumer-config", File::consumer)]
    {
        let Ok(Some(path)) = given.try_get_one::<PathBuf>(&option.replace('-', "_")) else { continue };
        let about = |text: String| format!("--{option} {}: {text}", path.display());
        let bytes = std::fs::read(path).map_err(|error| about(error.to_string()))?;
        let settings = thalweg_properties::decode(&bytes).map_err(|error| about(error.to_string()))?;
        let unread = settings.into_iter().map(|it| (it.key, it.value.trim().to_string())).collect();
        let mut file = File { given, unread, words: Vec::new() };
        read(&mut file).map_err(about)?;
        let used = if file.words.is_empty() { "no option".into() } else { file.words.join(" ") };
        all.warnings.push(about(format!("stands for {used}")));
        let unread =
            Vec::from_iter(file.unread.iter().map(|(key, value)| thalweg_properties::shown_key(key, value)));
        let has_login = file.unread.keys().any(|key| thalweg_security::client::is_key(key));
        let hint = if has_login && !file.is_given("command-config") {
            "; name the file with --command-config too, for its security settings"
        } else {
            ""
        };
        if !unread.is_empty() {
            all.warnings.push(format!(
                "warning: {}",
                about(format!("these keys have no effect: {}{hint}", unread.join(", ")))
            ));
        }
        all.words.extend(file.words);
    }
    Ok(all)
}

struct File<'a> {
    given: &'a ArgMatches,
    unread: BTreeMap<String, String>,
    words: Vec<String>,
}

impl File<'_> {
    fn is_given(&self, option: &str) -> bool {
        self.given.value_source(&option.replace('-', "_")) == Some(ValueSource::CommandLine)
    }

    fn set(&mut self, option: &str, value: &str) {
        if !self.is_given(option) {
            self.words.push(format!("--{option}={value}"));
        }
    }

    fn switch_on(&mut self, option: &str) {
        if !self.is_given(option) {
            self.words.push(format!("--{option}"));
        }
    }

    fn number(&self, key: &str) -> Result<Option<u64>, String> {
        let parse = |text: &String| text.parse().map_err(|_invalid| format!("{key} must be a whole number"));
        self.unread.get(key).map(parse).transpose()
    }

    fn take_numbers(&mut self, keys: &[Numeric]) -> Result<(), String> {
        for (key, option, unit) in keys {
            if let Some(number) = self.number(key)? {
                self.unread.remove(*key);
                self.set(option, &format!("{number}{unit}"));
            }
        }
        Ok(())
    }

    fn take_choice(&mut self, key: &str, choices: &[&str]) -> Result<Option<String>, String> {
        match self.unread.remove(key).map(|value| value.to_lowercase()) {
            Some(value) if !choices.contains(&value.as_str()) => {
                Err(format!("{key} must be one of {}", choices.join(", ")))
            }
            value => Ok(value),
        }
    }

    fn producer(&mut self) -> Result<(), String> {
        let in_flight = match self.given.get_one::<u32>("in_flight").filter(|_| self.is_given("in-flight")) {
            Some(given) => Some(u64::from(*given)),
            None => self.number("max.in.flight.requests.per.connection")?,
        };
        if self.unread.remove("transactional.id").is_some() && !self.is_given("transaction") {
            return Err(
                "it has a transactional.id; add --transaction with the records of one transaction".into()
            );
        }
        self.take_numbers(&PRODUCER)?;
        if !self.is_given("keys") && !self.is_given("transaction") {
            if !self.is_given("keyed") {
                self.switch_on("sticky");
            }
            self.take_numbers(&KEYED_PRODUCER)?;
        }
        if let Some(codec) =
            self.take_choice("compression.type", &["none", "gzip", "snappy", "lz4", "zstd"])?
        {
            self.set("compression", &codec);
        }
        let acks = self.take_choice("acks", &["all", "-1", "0", "1"])?;
        acks.iter().for_each(|acks| self.set("acks", acks));
        let waits_for_all = match self.is_given("acks") {
            true => self.given.get_one::<Acks>("acks") == Some(&Acks::All),
            false => !matches!(acks.as_deref(), Some("0" | "1")),
        };
        // Java's producer is idempotent unless its other settings rule that out.
        let by_default = waits_for_all
            && self.number("retries")? != Some(0)
            && in_flight <= Some(IDEMPOTENT_IN_FLIGHT_MAX);
        if self
            .take_choice("enable.idempotence", &["true", "false"])?
            .map_or(by_default, |value| value == "true")
        {
            self.switch_on("idempotent");
        }
        Ok(())
    }

    fn consumer(&mut self) -> Result<(), String> {
        self.take_numbers(&CONSUMER)?;
        if self.is_given("share-group") {
            return Ok(());
        }
        self.take_numbers(&PARTITION_CONSUMER)?;
        // The sticky and uniform assignors balance all topics together, as round-robin does.
        let strategy = match self.take_choice("group.protocol", &["classic", "consumer"])?.as_deref() {
            Some("consumer") => self.unread.remove("group.remote.assignor").unwrap_or_default(),
            _ => self.unread.remove("partition.assignment.strategy").unwrap_or("range".into()),
        };
        let first = strategy.split(',').next().unwrap_or_default().trim();
        let is_range = first == "range" || first.ends_with(".RangeAssignor");
        self.set("assignor", if is_range { "range" } else { "round-robin" });
        if !self.is_given("lag") && !self.is_given("replay") && self.unread.remove("group.id").is_some() {
            self.switch_on("commit");
            if self
                .take_choice("enable.auto.commit", &["true", "false"])?
                .is_some_and(|value| value == "false")
            {
                // Such an application usually commits after each poll.
                self.set("commit-interval", "0ms");
                return Ok(());
            }
            self.unread.entry("auto.commit.interval.ms".into()).or_insert(COMMIT_INTERVAL_MS.into());
            self.take_numbers(&[("auto.commit.interval.ms", "commit-interval", "ms")])?;
        }
        Ok(())
    }
}
