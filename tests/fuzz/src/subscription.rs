//! Fuzzes what members send to a consumer group: classic subscriptions and assignments, and regular expressions.

use thalweg_coordinator::group::{check_subscription_regex, testing};

pub fn run(data: &[u8]) {
    testing::check_embedded_protocol(data);
    drop(check_subscription_regex(&String::from_utf8_lossy(data)));
}
