//! `thalweg top`: the busiest clients, partitions and groups of a cluster, and its disks. One broker collects them, within the user's ACLs.

use std::io::{self, Write};

use thalweg_balance::Disk;
use thalweg_balance::bounds::TOP_ROWS_MAX;
use thalweg_balance::message::{BrokerRow, ClientRow, GroupRow, PartitionRow, Request, Top};

use crate::admin::inquiry;
use crate::balance::report::{duration, list, table};
use crate::client::{Client, Target};
use crate::doctor::size;
use crate::failure::Failure;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, integer};
use crate::session::{self, BOOTSTRAP_SERVER, COMMAND_CONFIG};
use crate::tool::Tool;

const SPEC: Spec = Spec {
    options: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        integer("rows", "count", "How many clients, partitions and groups to show.").or("10"),
        flag("follow", "Measure again and again, until interrupted."),
        flag("json", "Print each measurement as one line of JSON."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

pub const TOOL: Tool = Tool {
    name: "top",
    summary: "Measures for 5 seconds, and shows the busiest clients, partitions and groups, and the free disk space.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

fn run(parsed: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    if let Some(word) = parsed.rest.first() {
        return Err(Failure::usage(format!("Unexpected argument '{word}': top takes only options.")));
    }
    parsed.require(&["bootstrap-server"])?;
    let rows = parsed.number::<usize>("rows")?.filter(|rows| (1..=TOP_ROWS_MAX).contains(rows));
    let rows = rows.ok_or_else(|| Failure::usage(format!("--rows must be from 1 to {TOP_ROWS_MAX}.")))?;
    let mut client = session::connect(parsed)?;
    loop {
        let mut top = measure(&mut client)?;
        top.rank(rows);
        match parsed.has("json") {
            true => writeln!(out, "{}", serde_json::json!(top))?,
            false => print(out, &top)?,
        }
        if !parsed.has("follow") {
            return Ok(());
        }
        if !parsed.has("json") {
            writeln!(out)?;
        }
        out.flush()?;
    }
}

/// Asks the first broker that knows the request.
fn measure(client: &mut Client) -> Result<Top, Failure> {
    let others = Vec::from_iter(client.nodes()?.iter().map(|node| Target::Broker(node.id)));
    for target in [Target::Any].iter().chain(&others) {
        if let Some(top) = inquiry::ask(client, target, &Request::Top)? {
            return Ok(top);
        }
    }
    Err(Failure::message("No broker of this cluster measures its load. That takes Thalweg 0.5.0 or newer."))
}

fn print(out: &mut dyn Write, top: &Top) -> io::Result<()> {
    table(
        out,
        ["BROKER", "PRODUCED", "CONSUMED", "LOG DIRECTORY", "FREE"],
        top.brokers.iter().flat_map(broker_rows),
    )?;
    if !top.missing_brokers.is_empty() {
        writeln!(
            out,
            "Not counted, because they do not respond or run another version: broker {}.",
            list(&top.missing_brokers)
        )?;
    }
    writeln!(out)?;
    match top.clients.is_empty() {
        true => writeln!(
            out,
            "No clients are shown. With ACLs, that takes the DescribeConfigs permission on the cluster."
        )?,
        false => table(
            out,
            ["CLIENT ID", "PRINCIPAL", "REQUESTS", "SENT", "RECEIVED"],
            top.clients.iter().map(client_row),
        )?,
    }
    if !top.partitions.is_empty() {
        writeln!(out)?;
        table(
            out,
            ["PARTITION", "BROKER", "PRODUCED", "CONSUMED"],
            top.partitions.iter().map(partition_row),
        )?;
    }
    if !top.groups.is_empty() {
        writeln!(out)?;
        table(
            out,
            ["GROUP", "TOPIC", "MEMBERS", "COMMITTED", "LAG", "LAG IN TIME"],
            top.groups.iter().map(group_row),
        )?;
    }
    Ok(())
}

/// Users choose these names, and a terminal must not take them for commands.
fn text(name: &str) -> String {
    if name.is_empty() { "-".to_owned() } else { name.escape_debug().to_string() }
}

fn rate(bytes: u64) -> String {
    format!("{}/s", size(bytes))
}

fn broker_rows(broker: &BrokerRow) -> impl Iterator<Item = [String; 5]> {
    let free = |disk: &Disk| match disk.space.zip(disk.used_percent()) {
        _ if disk.is_offline => "offline".to_owned(),
        Some(((free, _), percent)) => {
            format!("{} ({percent} % full{})", size(free), if disk.is_cordoned { ", cordoned" } else { "" })
        }
        None => "unknown".to_owned(),
    };
    broker.disks.0.iter().enumerate().map(move |(index, disk)| {
        let once = |cell: String| if index == 0 { cell } else { String::new() };
        [
            once(broker.id.to_string()),
            once(rate(broker.produced_bytes)),
            once(rate(broker.consumed_bytes)),
            text(&disk.path),
            free(disk),
        ]
    })
}

fn client_row(row: &ClientRow) -> [String; 5] {
    let id = row.client_id.as_deref().map_or_else(|| "(all others)".to_owned(), text);
    [
        id,
        text(&row.principal),
        format!("{}/s", row.requests),
        rate(row.request_bytes),
        rate(row.response_bytes),
    ]
}

fn partition_row(row: &PartitionRow) -> [String; 4] {
    [text(&row.name.to_string()), row.broker.to_string(), rate(row.produced_bytes), rate(row.consumed_bytes)]
}

fn group_row(row: &GroupRow) -> [String; 6] {
    let known = |cell: Option<String>| cell.unwrap_or_else(|| "unknown".to_owned());
    [
        text(&row.group),
        text(&row.topic),
        row.members.to_string(),
        format!("{}/s", row.committed_records),
        known(row.lag.map(|lag| lag.records.to_string())),
        known(row.lag.and_then(|lag| lag.seconds).map(duration)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_id_stays_text_on_one_line() {
        let clients =
            vec![ClientRow { client_id: Some("a\n\u{1b}[2J\u{202e}b".to_owned()), ..ClientRow::default() }];
        let mut out = Vec::new();
        print(&mut out, &Top { clients, ..Top::default() }).unwrap();
        assert!(String::from_utf8(out).unwrap().contains(r"a\n\u{1b}[2J\u{202e}b"));
    }
}
