//! `kafka-groups.sh`: lists groups of all types.

use std::io::Write;

use crate::admin::groups::{self, Listed};
use crate::failure::Failure;
use crate::groups::table::Table;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, text};
use crate::tool::Tool;
use crate::{java, session};

pub const TOOL: Tool = Tool {
    name: "groups",
    summary: "This tool helps to list groups of all types.",
    on_nothing: Some(MISSING_SERVER),
    spec: &SPEC,
    run,
};

const MISSING_SERVER: &str = "Missing required option(s) [bootstrap-server]";

const SPEC: Spec = Spec {
    options: &[
        text(
            "bootstrap-server",
            "server to connect to",
            "REQUIRED: the brokers to connect to, as a comma-separated list of HOST:PORT.",
        ),
        text("command-config", "command config property file", "A client properties file."),
        flag("list", "List the groups."),
        text("group-type", "type", "Only groups of this type: classic, consumer, share or streams."),
        text("protocol", "protocol", "Only groups with this protocol type, such as consumer or connect."),
        flag("consumer", "Only consumer groups, including classic ones and those that only commit offsets."),
        flag("share", "Only share groups."),
        flag("streams", "Only streams groups."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let filter = Filter::of(options)?;
    let listed = session::connect(options).and_then(|mut client| Ok(groups::list_all(&mut client, &[])?));
    let mut listed = listed.map_err(|failure| {
        Failure::message(failure.text()).printed("Error while executing groups command : ", out)
    })?;
    java::hash_map_order(&mut listed, |group| &group.id);
    listed.retain(|group| filter.matches(group));
    print(&listed, out)
}

/// The groups that the command line selects.
struct Filter<'a> {
    kind: Option<&'static str>,
    protocol: Option<&'a str>,
    consumers_only: bool,
}

impl<'a> Filter<'a> {
    fn of(options: &'a Parsed) -> Result<Filter<'a>, Failure> {
        if !options.has("bootstrap-server") {
            return Err(Failure::usage(MISSING_SERVER));
        }
        if !options.has("list") {
            return Err(Failure::usage("Command must include exactly one action: --list."));
        }
        let invalid = || Failure::message("--group-type must be a valid group type.");
        let named = options.value("group-type")?.map(|name| groups::kind(name).ok_or_else(invalid));
        let named = named.transpose()?;
        options.exclude("consumer", &["group-type", "protocol", "share", "streams"])?;
        options.exclude("share", &["group-type", "protocol", "streams"])?;
        options.exclude("streams", &["group-type", "protocol"])?;
        let flagged = ["share", "streams"].into_iter().find(|name| options.has(name)).and_then(groups::kind);
        Ok(Filter {
            kind: named.or(flagged),
            protocol: options.value("protocol")?,
            consumers_only: options.has("consumer"),
        })
    }

    fn matches(&self, group: &Listed) -> bool {
        self.kind.is_none_or(|kind| kind == group.kind)
            && self.protocol.is_none_or(|protocol| protocol == group.protocol)
            && (!self.consumers_only || group.is_consumer_group())
    }
}

/// All three columns have one width, and each row ends with a space.
fn print(listed: &[Listed], out: &mut dyn Write) -> Result<(), Failure> {
    let texts = listed.iter().flat_map(|group| [&group.id, &group.protocol]);
    let width = texts.map(|text| text.chars().count()).fold(20, usize::max);
    let mut table = Table::new(listed);
    table.fixed("GROUP", width, &|group| group.id.clone());
    table.fixed("TYPE", width, &|group| group.kind.to_owned());
    table.fixed("PROTOCOL", width, &|group| format!("{:<width$} ", group.protocol));
    Ok(table.print_lines(out)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(filter: &str) -> Result<Vec<&'static str>, String> {
        let line = format!("--bootstrap-server a:1 --list {filter}");
        let options =
            Parsed::parse(&SPEC, &line.split_whitespace().map(str::to_owned).collect::<Vec<_>>()).unwrap();
        let filter = Filter::of(&options).map_err(|failure| failure.text())?;
        let all = [
            ("simple", "Classic", ""),
            ("classic", "Classic", "consumer"),
            ("connect", "Classic", "connect"),
            ("new", "Consumer", "consumer"),
            ("queue", "Share", "share"),
        ];
        let matching = all.into_iter().filter(|&(id, kind, protocol)| {
            filter.matches(&Listed { id: id.into(), state: String::new(), kind, protocol: protocol.into() })
        });
        Ok(matching.map(|(id, ..)| id).collect())
    }

    #[test]
    fn filters_select_by_type_and_protocol() {
        assert_eq!(selected("").unwrap().len(), 5);
        assert_eq!(selected("--consumer").unwrap(), ["simple", "classic", "new"]);
        assert_eq!(selected("--share").unwrap(), ["queue"]);
        assert_eq!(selected("--protocol consumer").unwrap(), ["classic", "new"]);
        assert_eq!(selected("--group-type CLASSIC --protocol connect").unwrap(), ["connect"]);
        assert!(selected("--group-type unknown").unwrap_err().contains("valid group type"));
        assert!(selected("--share --protocol share").unwrap_err().contains("can't be used with"));
    }
}
