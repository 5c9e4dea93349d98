//! `describe --status` and `describe --replication`.

use std::io::Write;

use kafka_protocol::messages::describe_quorum_response::ReplicaState;

use super::voter::endpoint;
use crate::admin::quorum::{self, Quorum};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::Parsed;
use crate::{base64_id, java};

/// The value of a timestamp that the leader has not recorded.
const NEVER: i64 = -1;

const HEADER: [&str; 7] =
    ["NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status"];

pub(super) fn run(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let is_relative = options.has("human-readable");
    let mistake = match (options.has("status"), options.has("replication")) {
        (true, true) => "Only one of --status or --replication should be specified with describe sub-command",
        (false, false) => "One of --status or --replication must be specified with describe sub-command",
        (true, false) if is_relative => {
            "The option --human-readable is only supported along with --replication"
        }
        (true, false) => {
            let quorum = quorum::describe(client)?;
            return status(&client.describe_cluster(false)?.cluster_id, &quorum, out);
        }
        (false, true) => {
            let quorum = quorum::describe(client)?;
            return replication(&quorum, is_relative.then(|| jiff::Timestamp::now().as_millisecond()), out);
        }
    };
    Err(Failure::message(mistake))
}

fn leader(quorum: &Quorum) -> Result<&ReplicaState, Failure> {
    let id = quorum.state.leader_id;
    let leader = quorum.state.current_voters.iter().find(|voter| voter.replica_id == id);
    leader.ok_or_else(|| {
        Failure::message(format!("The leader, node {}, is leaving the voters. Try again.", id.0))
    })
}

fn status(cluster_id: &str, quorum: &Quorum, out: &mut dyn Write) -> Result<(), Failure> {
    let (state, leader) = (&quorum.state, leader(quorum)?);
    let slowest = state.current_voters.iter().min_by_key(|voter| voter.log_end_offset).unwrap_or(leader);
    let lag_ms = match (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp) {
        _ if slowest.replica_id == leader.replica_id => 0,
        (NEVER, _) | (_, NEVER) => NEVER,
        (leader, slowest) => leader.saturating_sub(slowest),
    };
    for (name, value) in [
        ("ClusterId:", cluster_id.to_owned()),
        ("LeaderId:", state.leader_id.0.to_string()),
        ("LeaderEpoch:", state.leader_epoch.to_string()),
        ("HighWatermark:", state.high_watermark.to_string()),
        ("MaxFollowerLag:", leader.log_end_offset.saturating_sub(slowest.log_end_offset).to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", replicas(quorum, &state.current_voters)),
        ("CurrentObservers:", replicas(quorum, &state.observers)),
    ] {
        writeln!(out, "{name:<24}{value}")?;
    }
    Ok(())
}

/// Formats the replicas as a JSON array, with Kafka's spacing.
fn replicas(quorum: &Quorum, replicas: &[ReplicaState]) -> String {
    let replica = |replica: &ReplicaState| {
        let mut fields = vec![format!("\"id\": {}", replica.replica_id.0)];
        if !replica.replica_directory_id.is_nil() {
            fields.push(format!("\"directoryId\": \"{}\"", base64_id::text(replica.replica_directory_id)));
        }
        let node = quorum.nodes.iter().find(|node| node.node_id == replica.replica_id);
        if let Some(node) = node.filter(|node| !node.listeners.is_empty()) {
            let endpoints = node.listeners.iter().map(|one| endpoint(&one.name, &one.host, one.port));
            fields.push(format!(
                "\"endpoints\": [{}]",
                java::join(endpoints.map(serde_json::Value::from), ", ")
            ));
        }
        format!("{{{}}}", fields.join(", "))
    };
    format!("[{}]", java::join(replicas.iter().map(replica), ", "))
}

/// Prints the replication table. If `now_ms` is given, times are relative to it.
fn replication(quorum: &Quorum, now_ms: Option<i64>, out: &mut dyn Write) -> Result<(), Failure> {
    let leader = leader(quorum)?;
    let time = |time: i64| match now_ms {
        Some(now) if time != NEVER => format!("{} ms ago", now.saturating_sub(time)),
        _ => time.to_string(),
    };
    let row = |replica: &ReplicaState, status: &str| {
        [
            replica.replica_id.0.to_string(),
            base64_id::text(replica.replica_directory_id),
            replica.log_end_offset.to_string(),
            leader.log_end_offset.saturating_sub(replica.log_end_offset).to_string(),
            time(replica.last_fetch_timestamp),
            time(replica.last_caught_up_timestamp),
            status.to_owned(),
        ]
    };
    let followers = quorum.state.current_voters.iter().filter(|voter| voter.replica_id != leader.replica_id);
    let mut rows = vec![HEADER.map(str::to_owned), row(leader, "Leader")];
    rows.extend(followers.map(|voter| row(voter, "Follower")));
    rows.extend(quorum.state.observers.iter().map(|observer| row(observer, "Observer")));
    let widths: [usize; HEADER.len()] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    for row in &rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}\t"));
        writeln!(out, "{}", cells.collect::<String>())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quorum(follower_caught_up: i64) -> Quorum {
        let replica = |id: i32, end, time| {
            ReplicaState::default()
                .with_replica_id(id.into())
                .with_log_end_offset(end)
                .with_last_fetch_timestamp(time)
                .with_last_caught_up_timestamp(time)
        };
        let mut quorum = Quorum::default();
        quorum.state.leader_id = 2.into();
        quorum.state.current_voters = vec![replica(1, 7, follower_caught_up), replica(2, 10, 900)];
        quorum
    }

    #[test]
    fn the_lag_is_that_of_the_slowest_voter_and_unknown_if_it_never_caught_up() {
        for (caught_up, expected) in [(600, "300"), (NEVER, "-1")] {
            let mut out = Vec::new();
            status("c", &quorum(caught_up), &mut out).unwrap();
            let lines = format!(
                "MaxFollowerLag:         3\nMaxFollowerLagTimeMs:   {expected}\nCurrentVoters:          [{{\"id\": 1}}, {{\"id\": 2}}]\n"
            );
            assert!(String::from_utf8(out).unwrap().contains(&lines));
        }
    }

    #[test]
    fn the_leader_comes_first_and_an_unknown_time_is_not_relative() {
        let mut out = Vec::new();
        replication(&quorum(NEVER), Some(1000), &mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        let rows: Vec<Vec<&str>> =
            text.lines().map(|line| line.split('\t').map(str::trim).collect()).collect();
        assert_eq!(rows[1][2..7], ["10", "0", "100 ms ago", "100 ms ago", "Leader"]);
        assert_eq!(rows[2][2..7], ["7", "3", "-1", "-1", "Follower"]);
    }
}
