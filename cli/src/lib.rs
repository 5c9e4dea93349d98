//! Kafka's command-line tools: the options, the exit codes and the output of
//! Apache Kafka 3.2.0, and of 4.4.0 for what is newer, without a JVM.
//!
//! There is one module per tool; [`tool`] lists them and runs one by name. [`options`] parses command lines
//! as Kafka's tools do, [`client`] talks to brokers, and [`failure`] defines how a tool fails. A tool writes
//! to the `Write` that it is given and returns. It never exits the process, so that tests can run it.

/// Prints a line on stderr. Unlike `eprintln!`, it does not panic if the write fails, for example on a full disk.
macro_rules! tell {
    ($($words:tt)*) => {{
        let words = format!("{}\n", format_args!($($words)*));
        let _lost = std::io::Write::write_all(&mut std::io::stderr().lock(), words.as_bytes());
    }};
}

pub mod acls;
pub mod admin;
pub mod api_versions;
pub mod backup;
pub mod balance;
pub mod base64_id;
pub mod bounds;
mod broker_config;
pub mod calendar;
pub mod client;
pub mod cluster;
pub mod completion;
pub mod configs;
#[cfg(feature = "librdkafka")]
pub mod console_consumer;
#[cfg(feature = "librdkafka")]
pub mod console_producer;
#[cfg(feature = "librdkafka")]
pub mod console_share_consumer;
#[cfg(feature = "librdkafka")]
pub mod consumer_perf;
pub mod controller_config;
pub mod coordinator_record;
pub mod delegation_tokens;
pub mod delete_records;
pub mod doctor;
pub mod dump_log;
pub mod failure;
pub mod features;
pub mod finding;
pub mod get_offsets;
pub mod group_list;
pub mod groups;
pub mod java;
pub mod json_file;
pub mod leader_election;
mod log_dir_override;
pub mod log_dirs;
mod member_disks;
pub mod metadata_quorum;
pub mod metadata_version;
pub mod migration;
pub mod options;
#[cfg(feature = "librdkafka")]
pub mod producer_perf;
pub mod reassign_partitions;
#[cfg(feature = "librdkafka")]
pub mod record_client;
mod secret_file;
pub mod session;
#[cfg(feature = "librdkafka")]
pub mod share_consumer;
pub mod share_groups;
pub mod storage;
pub mod text_file;
pub mod tool;
pub mod top;
pub mod topics;
pub mod transactions;
#[cfg(feature = "librdkafka")]
pub mod verifiable_consumer;
#[cfg(feature = "librdkafka")]
pub mod verifiable_producer;
pub mod verify;

pub use tool::run;
