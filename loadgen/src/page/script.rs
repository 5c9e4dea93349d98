//! The block of commands that a user pastes into a shell to measure a point again.

use serde_json::Value;

use super::commands;
use crate::stored::Point;

/// The shell functions that the block calls, and the trap that stops its processes: the brokers, and then etcd.
const PRELUDE: &str = include_str!("../../assets/reproduce.sh");
/// The block deletes nothing, so its topics stay in the brokers' directories.
const CLEANUP_SWITCHES: [&str; 2] = ["--delete-topics", "--unique-topics"];

/// If a sweep started the point's brokers, the block runs in a Bash of its own, so that its trap and its `exit` do
/// not affect the user's shell. Otherwise it is the load generator's command.
pub fn block(point: &Point) -> String {
    let processes = commands::processes(point);
    if processes.is_empty() {
        return commands::load(point);
    }
    let bootstrap = point.config["bootstrap_server"].as_str().unwrap_or_default();
    let brokers = Vec::from_iter(bootstrap.split(',').filter(|address| !address.is_empty()));
    let addresses = processes.iter().filter_map(|command| etcd_address(command)).chain(brokers.clone());
    let mut lines = vec![commands::shell(["unused"].into_iter().chain(addresses))];
    for (index, command) in processes.iter().enumerate() {
        let line = commands::process(point, command);
        match etcd_address(command) {
            Some(address) => {
                lines.push(format!("{line} >\"$logs/etcd.log\" 2>&1 & etcd=$!"));
                lines.push(commands::shell(["await", "listens", address].into_iter()));
            }
            None => lines.push(format!("{line} >\"$logs/{index}.log\" 2>&1 & brokers=\"$brokers $!\"")),
        }
    }
    lines.extend(brokers.iter().map(|address| commands::shell(["await", "answers", address].into_iter())));
    lines.extend((brokers.len() > 1).then(|| "sleep 1 # for the brokers to learn of each other".to_string()));
    lines.push(commands::load_without(point, &CLEANUP_SWITCHES));
    format!("bash <<'END_OF_POINT'\n{PRELUDE}{}\nEND_OF_POINT\n", lines.join("\n"))
}

/// The address for clients, if `command` starts etcd.
fn etcd_address(command: &Value) -> Option<&str> {
    command.as_array()?.iter().find_map(|word| word.as_str()?.strip_prefix("--listen-client-urls=http://"))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::process::Command;

    use serde_json::json;

    use super::*;

    fn point(server: Value, bootstrap: &str) -> Point {
        let command = ["echo", "measured", "--delete-topics"].map(str::to_string).into();
        Point { server, command, config: json!({ "bootstrap_server": bootstrap }), ..Point::default() }
    }

    #[test]
    fn the_block_waits_for_etcd_and_every_broker_and_deletes_nothing() {
        let commands = json!([["etcd", "--listen-client-urls=http://h:1"], ["broker", "a"], ["broker", "b"]]);
        let text = block(&point(json!({ "command": commands[1], "commands": commands }), "h:2,h:3"));
        let steps = ["unused h:1 h:2 h:3", "etcd=$!", "await listens h:1", "broker b", "await answers h:3"];
        assert!(steps.map(|step| text.find(step).unwrap()).is_sorted(), "{text}");
        assert!(text.ends_with("\necho measured\nEND_OF_POINT\n"), "{text}");
    }

    #[test]
    fn the_block_sends_no_load_to_a_port_that_another_process_has() {
        let (other, logs) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
        let text = block(&point(json!({ "command": ["true"] }), &other.local_addr().unwrap().to_string()));
        let done = Command::new("bash").env("TMPDIR", logs.path()).args(["-c", &text]).output().unwrap();
        assert!(String::from_utf8_lossy(&done.stderr).contains("is in use"), "{done:?}");
        assert!(!done.status.success() && !String::from_utf8_lossy(&done.stdout).contains("measured"));
    }
}
