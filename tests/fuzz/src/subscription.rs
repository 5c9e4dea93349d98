//! What members send to a consumer group: the subscriptions and assignments of classic ones, and regular expressions.

use thalweg_coordinator::group::{check_subscription_regex, testing};

pub fn run(data: &[u8]) {
    testing::check_embedded_protocol(data);
    drop(check_subscription_regex(&String::from_utf8_lossy(data)));
}
