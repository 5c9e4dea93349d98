//! The names of error codes in metric labels and log lines.

use kafka_protocol::error::ResponseError;

/// Kafka's name of an error, such as `NOT_LEADER_OR_FOLLOWER`.
pub fn kafka_name(error: ResponseError) -> String {
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}
