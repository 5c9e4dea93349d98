//! A consumer's subscription: one topic, or all topics that match a pattern, refreshed periodically.
//!
//! Patterns are matched here because librdkafka uses POSIX regular expressions that match anywhere in a name,
//! whereas Java's match the whole name. Look-around and backreferences are unsupported, because the `regex`
//! crate lacks them.

use std::time::{Duration, Instant};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaError;
use regex::Regex;

use crate::failure::Failure;
use crate::record_client::property::Translated;

/// The topics that only brokers write.
const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// The timeout for listing the topics. No records are consumed during that time.
const LIST_WAIT: Duration = Duration::from_millis(1000);

/// A subscription of one consumer.
pub struct Subscription {
    name: String,
    pattern: Option<Pattern>,
}

struct Pattern {
    regex: Regex,
    exclude_internal: bool,
    every: Duration,
    due: Instant,
    subscribed: Vec<String>,
}

impl Subscription {
    /// A subscription to one topic, to which the consumer has already subscribed.
    pub fn fixed(topic: &str) -> Subscription {
        Subscription { name: topic.to_owned(), pattern: None }
    }

    /// Every topic whose whole name matches, found by the first [`Subscription::refresh`].
    ///
    /// # Errors
    /// If the pattern is not a valid regular expression.
    pub fn matching(pattern: &str, config: &Translated) -> Result<Subscription, Failure> {
        let regex = Regex::new(&format!("^(?:{pattern})$"))
            .map_err(|error| Failure::message(format!("java.util.regex.PatternSyntaxException: {error}")))?;
        let every = Duration::from_millis(u64::try_from(config.number("metadata.max.age.ms")).unwrap_or(0));
        Ok(Subscription {
            name: pattern.to_owned(),
            pattern: Some(Pattern {
                regex,
                exclude_internal: config.is("exclude.internal.topics"),
                every,
                due: Instant::now(),
                subscribed: Vec::new(),
            }),
        })
    }

    /// The topic name or pattern, for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Requests the metadata of a missing topic, as the Java consumer does, so that the broker auto-creates
    /// it if broker and consumer allow that. librdkafka does this only for topics that it has seen before.
    pub fn create<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>) {
        if self.pattern.is_none() {
            // Ignore the result, which shows up in the subscription.
            drop(consumer.fetch_metadata(Some(&self.name), LIST_WAIT));
        }
    }

    /// The partitions that the topics have now. The next [`Subscription::refresh`] is due at once.
    ///
    /// # Errors
    /// If no broker responds within `wait`.
    pub fn partitions<C: ConsumerContext>(
        &mut self,
        consumer: &BaseConsumer<C>,
        wait: Duration,
    ) -> Result<TopicPartitionList, KafkaError> {
        let metadata = consumer.fetch_metadata(self.pattern.is_none().then_some(self.name.as_str()), wait)?;
        let mut found = TopicPartitionList::new();
        for topic in metadata.topics() {
            if self.pattern.as_ref().is_none_or(|pattern| pattern.takes(topic.name())) {
                for partition in topic.partitions() {
                    found.add_partition(topic.name(), partition.id());
                }
            }
        }
        if let Some(pattern) = &mut self.pattern {
            pattern.due = Instant::now();
        }
        Ok(found)
    }

    /// Lists the topics if a refresh is due, and subscribes again if the matching ones have changed.
    ///
    /// # Errors
    /// If librdkafka rejects the subscription. A failed listing is retried later.
    pub fn refresh<C: ConsumerContext>(&mut self, consumer: &BaseConsumer<C>) -> Result<(), KafkaError> {
        let Some(pattern) = &mut self.pattern else { return Ok(()) };
        if Instant::now() < pattern.due {
            return Ok(());
        }
        let Ok(metadata) = consumer.fetch_metadata(None, LIST_WAIT) else {
            pattern.due = Instant::now() + Duration::from_millis(100);
            return Ok(());
        };
        pattern.due = Instant::now() + pattern.every;
        let mut topics: Vec<String> = metadata
            .topics()
            .iter()
            .map(|topic| topic.name())
            .filter(|name| pattern.takes(name))
            .map(str::to_owned)
            .collect();
        topics.sort();
        if topics != pattern.subscribed {
            let names: Vec<&str> = topics.iter().map(String::as_str).collect();
            consumer.subscribe(&names)?;
            pattern.subscribed = topics;
        }
        Ok(())
    }
}

impl Pattern {
    fn takes(&self, topic: &str) -> bool {
        self.regex.is_match(topic) && !(self.exclude_internal && INTERNAL.contains(&topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_client::{Properties, consumer};

    #[test]
    fn the_whole_name_must_match_and_internal_topics_are_left_out() {
        let config = consumer::configure(Properties::new()).unwrap();
        let takes = |pattern: &str, topic: &str| {
            Subscription::matching(pattern, &config).unwrap().pattern.unwrap().takes(topic)
        };
        assert!(takes("a|b.*", "bc") && takes("a|b.*", "a"));
        assert!(!takes("a|b.*", "ab") && !takes("b", "abc"));
        assert!(takes(".*", "__other") && !takes(".*", "__consumer_offsets"));
        assert!(Subscription::matching("(", &config).is_err());
    }
}
