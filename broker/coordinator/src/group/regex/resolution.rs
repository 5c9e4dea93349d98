//! Finds the topics that regular expressions match. It yields often, because a cluster may have very many topics.

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::MetadataImage;

use super::compile;
use crate::bounds::{LOGGED_BYTES_MAX, REGEX_MATCHES_PER_YIELD, REGEX_TIME_SLICE};
use crate::group::machine::own;

/// Whether the client whose heartbeat causes a resolution may describe a topic. None allows all topics.
pub type TopicFilter = Option<Box<dyn Fn(&str) -> bool + Send>>;

/// Each pattern with the names that it matches and `filter` allows, ascending.
pub(crate) async fn resolve(
    io: &Io,
    image: &MetadataImage,
    patterns: Vec<StrBytes>,
    filter: &TopicFilter,
) -> Vec<(StrBytes, Vec<StrBytes>)> {
    let mut resolved = Vec::with_capacity(patterns.len());
    for pattern in patterns {
        io.yield_now().await;
        let topics = matching(io, image, &pattern, filter).await;
        resolved.push((pattern, topics));
    }
    resolved
}

async fn matching(io: &Io, image: &MetadataImage, pattern: &str, filter: &TopicFilter) -> Vec<StrBytes> {
    let mut names = Vec::new();
    let regex = match compile(pattern) {
        Ok(regex) => regex,
        // An invalid pattern can only come from a group that another broker has stored.
        Err(cause) => {
            let pattern: String = pattern.chars().take(LOGGED_BYTES_MAX).collect();
            tracing::error!(
                event = "subscription_regex_invalid",
                pattern,
                "Failed to compile a subscribed regular expression, which matches no topic: {cause}"
            );
            return names;
        }
    };
    let mut slice_began = io.now();
    for (number, topic) in (1..).zip(image.topics()) {
        if regex.is_match(&topic.name) && filter.as_ref().is_none_or(|allows| allows(&topic.name)) {
            names.push(own(&topic.name));
        }
        if number % REGEX_MATCHES_PER_YIELD == 0 || io.now().since(slice_began) >= REGEX_TIME_SLICE {
            io.yield_now().await;
            slice_began = io.now();
        }
    }
    names
}
