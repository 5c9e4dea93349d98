//! Command lines with a subcommand, `TOOL [OPTION...] COMMAND [OPTION...]`, as argparse4j parses them. Each
//! command has its own options, the tool's options precede the command, and a name may be abbreviated to a
//! unique prefix.

use super::argparse::{Given, Outcome, Program, is_help, nothing_left, usage_error};
use super::{Argument, Opt, Parsed, Spec};
use crate::failure::Failure;

/// The exit code of Kafka's tool after it prints its help.
const HELP_EXIT_CODE: u8 = 1;

/// A tool with commands.
pub struct Commands {
    /// The options before the command.
    pub program: &'static Program,
    pub spec: &'static Spec,
    pub commands: &'static [Command],
}

/// One subcommand of a tool.
pub struct Command {
    pub name: &'static str,
    /// One line for the tool's help.
    pub summary: &'static str,
    /// The command's parser settings. Their name is the start of the command line, as the usage shows it.
    pub program: Program,
    pub spec: Spec,
}

impl Commands {
    /// Reads a command line; the command's name is then the first of [`Parsed::rest`]. `all` has the options
    /// of the tool and of its commands.
    ///
    /// # Errors
    /// If the command line is invalid, with argparse4j's message and exit code 1.
    pub fn parse(
        &'static self,
        all: &'static Spec,
        summary: &str,
        words: &[String],
    ) -> Result<Outcome, Failure> {
        let wants_help = words.iter().any(|word| is_help(word));
        let own = |why: String| match wants_help {
            true => Ok(Outcome::Help(self.help(summary), HELP_EXIT_CODE)),
            false => Err(usage_error(&self.usage(), self.program.name, &why)),
        };
        let mut given = Given::new();
        let mut rest = words.iter().map(String::as_str).peekable();
        let read = self.program.read(self.spec, &mut rest, &mut given);
        if given.contains_key("version") && !wants_help {
            return Ok(Outcome::Version);
        }
        if let Err(why) = read {
            return own(why);
        }
        let command = match rest.next().ok_or_else(|| "too few arguments".to_owned()) {
            Ok(name) => self.find(name),
            Err(why) => Err(why),
        };
        let command = match command {
            Ok(command) => command,
            Err(why) => return own(why),
        };
        if wants_help {
            return Ok(Outcome::Help(command.help(), HELP_EXIT_CODE));
        }
        let of_command = |why: String| usage_error(&command.usage(), self.program.name, &why);
        command.program.read(&command.spec, &mut rest, &mut given).map_err(of_command)?;
        nothing_left(rest).map_err(of_command)?;
        if let Err(why) = self.program.check_required(&given) {
            return own(why);
        }
        command.program.check_required(&given).map_err(of_command)?;
        let mut parsed = Parsed::of(all, given, words.to_vec());
        parsed.rest.push(command.name.to_owned());
        Ok(Outcome::Parsed(parsed))
    }

    /// As [`parse`](Self::parse), for a tool whose options have short names too and whose help exits with 0.
    ///
    /// # Errors
    /// As [`parse`](Self::parse).
    pub fn parse_with_short_names(
        &'static self,
        all: &'static Spec,
        summary: &str,
        short_names: &[(&str, Opt)],
        words: &[String],
    ) -> Result<Outcome, Failure> {
        let words: Vec<String> = words.iter().map(|word| spelled_out(word, short_names)).collect();
        Ok(match self.parse(all, summary, &words)? {
            Outcome::Help(help, _) => Outcome::Help(help, 0),
            other => other,
        })
    }

    /// Looks up a command by its name or a unique prefix.
    fn find(&'static self, name: &str) -> Result<&'static Command, String> {
        if let Some(command) = self.commands.iter().find(|command| command.name == name) {
            return Ok(command);
        }
        let candidates: Vec<&'static Command> =
            self.commands.iter().filter(|command| command.name.starts_with(name)).collect();
        match candidates.as_slice() {
            [command] => Ok(command),
            [] => {
                let names: Vec<String> =
                    self.commands.iter().map(|command| format!("'{}'", command.name)).collect();
                Err(format!(
                    "invalid choice: '{}' (choose from {})",
                    super::argparse::redacted(name),
                    names.join(", ")
                ))
            }
            several => {
                let names: Vec<&str> = several.iter().map(|command| command.name).collect();
                Err(format!("ambiguous command: {name} could match {}", names.join(", ")))
            }
        }
    }

    fn usage(&self) -> String {
        format!("{} COMMAND ...", self.program.usage(self.spec))
    }

    fn help(&self, summary: &str) -> String {
        let explained = self.program.explained(self.spec, summary);
        let mut help = format!("{}\n\n{explained}\ncommands (each has its own --help):\n", self.usage());
        for command in self.commands {
            help.push_str(&format!("  {:<20} {}\n", command.name, command.summary));
        }
        help
    }
}

impl Command {
    fn usage(&self) -> String {
        self.program.usage(&self.spec)
    }

    fn help(&self) -> String {
        format!("{}\n\n{}", self.usage(), self.program.explained(&self.spec, self.summary))
    }
}

/// Rewrites `-c`, `-cVALUE` or `-c=VALUE` with the option's long name.
fn spelled_out(word: &str, short_names: &[(&str, Opt)]) -> String {
    let long = short_names.iter().find_map(|(short, option)| match word.strip_prefix(short)? {
        "" => Some(format!("--{}", option.name)),
        _ if option.argument == Argument::None => None,
        value => Some(format!("--{}={}", option.name, value.strip_prefix('=').unwrap_or(value))),
    });
    long.unwrap_or_else(|| word.to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::{Opt, VERSION, integer, text};
    use super::*;

    const SERVER: Opt = text("server", "HOST", "");
    const TOPIC: Opt = text("topic", "TOPIC", "");
    const PARTITION: Opt = integer("partition", "N", "");
    const ALL: Spec = Spec { options: &[SERVER, VERSION, TOPIC, PARTITION], abbreviations: true };
    const COMMANDS: Commands = Commands {
        program: &Program { name: "tool", required: &["server"], ..Program::PLAIN },
        spec: &Spec { options: &[SERVER, VERSION], abbreviations: true },
        commands: &[
            Command {
                name: "show",
                summary: "Shows one.",
                program: Program { name: "tool show", required: &["topic"], ..Program::PLAIN },
                spec: Spec { options: &[TOPIC, PARTITION], abbreviations: true },
            },
            Command {
                name: "show-all",
                summary: "Shows all.",
                program: Program { name: "tool show-all", ..Program::PLAIN },
                spec: Spec { options: &[], abbreviations: true },
            },
        ],
    };

    fn parse(line: &str) -> Result<Outcome, Failure> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        COMMANDS.parse(&ALL, "About the tool.", &words)
    }

    #[test]
    fn each_command_has_options_of_its_own() {
        let Ok(Outcome::Parsed(parsed)) = parse("--server a show --topic t --part 1 --topic u") else {
            panic!("it was not read");
        };
        assert_eq!(parsed.rest, ["show"]);
        assert_eq!(parsed.value("server"), Ok(Some("a")));
        assert_eq!(parsed.value("topic"), Ok(Some("u")), "the last one wins");
        assert_eq!(parsed.number("partition"), Ok(Some(1)));
        let Ok(Outcome::Parsed(parsed)) = parse("--server a show-") else { panic!("it was not read") };
        assert_eq!(parsed.rest, ["show-all"]);
    }

    #[test]
    fn errors_follow_argparse4j_order_and_show_the_relevant_usage() {
        const TOOL: &str = "usage: tool [-h] --server HOST [--version] COMMAND ...\ntool: error: ";
        const SHOW: &str = "usage: tool show [-h] --topic TOPIC [--partition N]\ntool: error: ";
        const SHOW_ALL: &str = "usage: tool show-all [-h]\ntool: error: ";
        for (line, usage, usage_error) in [
            ("", TOOL, "too few arguments"),
            ("--server a", TOOL, "too few arguments"),
            ("--topic t show", TOOL, "unrecognized arguments: '--topic'"),
            ("nope", TOOL, "invalid choice: 'nope' (choose from 'show', 'show-all')"),
            ("sho", TOOL, "ambiguous command: sho could match show, show-all"),
            (
                "show --partition x",
                SHOW,
                "argument --partition: could not convert 'x' to Integer (For input string: \"x\")",
            ),
            ("show", TOOL, "argument --server is required"),
            ("--server a show", SHOW, "argument --topic is required"),
            ("show-all --server a", SHOW_ALL, "unrecognized arguments: '--server'"),
            ("--server a show-all b c", SHOW_ALL, "unrecognized arguments: 'b c'"),
        ] {
            let Err(Failure::Message(message)) = parse(line) else { panic!("{line} was read") };
            assert_eq!(message, format!("{usage}{usage_error}"), "{line}");
        }
    }

    #[test]
    fn help_and_version_need_no_other_options() {
        let help = |line| match parse(line) {
            Ok(Outcome::Help(help, 1)) => help,
            _ => panic!("{line} gave no help"),
        };
        for line in ["--help", "-h show", "--nonsense -h", "nope -h"] {
            let help = help(line);
            assert!(help.contains("About the tool.") && help.contains("show-all"), "{line}: {help}");
        }
        assert!(help("show --help").contains("Shows one."));
        assert!(matches!(parse("-v"), Ok(Outcome::Version)));
    }
}
