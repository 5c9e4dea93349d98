//! Shell commands that repeat the measurement of a point.

use serde_json::Value;

use crate::stored::Point;

/// Options that are valid for one run only: the id of a process that has exited, and a temporary file.
const PER_RUN_OPTIONS: [&str; 2] = ["--server-pid", "--json"];

/// The load generator's command. `--server-pid` and `--json` are left out.
pub fn load(point: &Point) -> String {
    load_without(point, &[])
}

/// Like [`load`], and without `switches`.
pub fn load_without(point: &Point, switches: &[&str]) -> String {
    let mut words = point.command.iter().map(String::as_str).filter(|word| !switches.contains(word));
    let mut out = Vec::new();
    while let Some(word) = words.next() {
        if PER_RUN_OPTIONS.contains(&word) {
            words.next();
        } else if !PER_RUN_OPTIONS
            .iter()
            .any(|option| word.strip_prefix(option).is_some_and(|r| r.starts_with('=')))
        {
            out.push(word);
        }
    }
    shell(out.into_iter())
}

/// The commands of the processes that a sweep started, one on each line; empty if it started none. Of several, each
/// runs in the background.
pub fn server(point: &Point) -> String {
    let lines = processes(point).into_iter().map(|command| process(point, command));
    match &Vec::from_iter(lines)[..] {
        [only] => only.clone(),
        lines => Vec::from_iter(lines.iter().map(|line| format!("{line} &"))).join("\n"),
    }
}

/// The words of each process that a sweep started, in start order.
pub fn processes(point: &Point) -> Vec<&Value> {
    match point.server["commands"].as_array().filter(|commands| commands.len() > 1) {
        Some(commands) => commands.iter().collect(),
        None => Vec::from_iter(Some(&point.server["command"]).filter(|broker| broker[0].is_string())),
    }
}

/// The command line of one of the point's [`processes`]. A broker gets the CPUs that it had.
pub fn process(point: &Point, command: &Value) -> String {
    let words = command.as_array().into_iter().flatten().filter_map(Value::as_str);
    let cpus = point.server["cpus"].as_str().filter(|_| command[0] == point.server["command"][0]);
    shell(cpus.into_iter().flat_map(|cpus| ["taskset", "-c", cpus]).chain(words))
}

/// Joins `words` into a command line, quoted for a shell.
pub fn shell<'a>(words: impl Iterator<Item = &'a str>) -> String {
    shlex::Quoter::new().allow_nul(true).join(words).expect("only NUL can be refused")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn commands_are_quoted_for_a_shell() {
        assert_eq!(
            shell(["run", "--topic-config", "a=b c", "it's"].into_iter()),
            r#"run --topic-config 'a=b c' "it's""#
        );
    }

    #[test]
    fn a_cluster_has_a_command_for_each_process() {
        let commands = json!([["etcd"], ["broker", "1"], ["broker", "2"]]);
        let server_json = json!({ "command": commands[1], "commands": commands, "cpus": "0" });
        let point = Point { server: server_json, ..Point::default() };
        assert_eq!(server(&point), "etcd &\ntaskset -c 0 broker 1 &\ntaskset -c 0 broker 2 &");
    }

    #[test]
    fn repeat_commands_omit_per_run_options_and_keep_the_brokers_cpus() {
        let text = "loadgen run --server-pid 17 --acks 1 --json=/tmp/x --json y --topic t";
        let point = Point {
            command: text.split(' ').map(str::to_string).collect(),
            server: json!({ "command": ["thalweg-server", "FILE"], "cpus": "0-1" }),
            ..Point::default()
        };
        assert_eq!(load(&point), "loadgen run --acks 1 --topic t");
        assert_eq!(server(&point), "taskset -c 0-1 thalweg-server FILE");
        assert_eq!(server(&Point::default()), "");
    }
}
