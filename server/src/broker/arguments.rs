//! The command line, which is Kafka's: `thalweg-server server.properties [--override property=value]*`. With
//! `--from-env`, the file is optional.

use std::path::PathBuf;

use thalweg_startup::Sources;

/// The usage text, shown for `--help` and for an invalid command line.
pub(super) const USAGE: &str = "\
USAGE: thalweg-server server.properties [--override property=value]*
       thalweg-server --from-env [server.properties] [--override property=value]*
Option               Description
------               -----------
--from-env           Also read settings from KAFKA_* and KAFKA_CFG_* environment
                       variables, which override the file, and CLUSTER_ID
--override <String>  Optional property that should override values set in
                       server.properties file
--version            Print version information and exit.
--help               Print this and exit.
";

/// The action that the command line requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Command {
    Serve(Sources),
    Version,
    Help,
}

impl Command {
    /// Reads the arguments, without the program's name.
    ///
    /// # Errors
    /// A message about the invalid argument, which the caller shows with [`USAGE`].
    pub(super) fn parse(arguments: impl IntoIterator<Item = String>) -> Result<Command, String> {
        let mut arguments = arguments.into_iter();
        let (mut file, mut from_env) = (None, false);
        let mut overrides = Vec::new();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--version" => return Ok(Command::Version),
                "--help" | "-h" => return Ok(Command::Help),
                "--from-env" => from_env = true,
                "--override" => match arguments.next() {
                    Some(setting) => overrides.push(setting),
                    None => return Err("Option override requires an argument".to_owned()),
                },
                other => match other.strip_prefix("--override=") {
                    Some(setting) => overrides.push(setting.to_owned()),
                    None if other.starts_with('-') => {
                        return Err(format!("{} is not a recognized option", other.trim_start_matches('-')));
                    }
                    None if file.is_none() => file = Some(PathBuf::from(argument)),
                    None => return Err(format!("Found non argument parameters: {argument}")),
                },
            }
        }
        if file.is_none() && !from_env {
            return Err("The server.properties file is missing".to_owned());
        }
        Ok(Command::Serve(Sources { file, from_env, overrides }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &[&str]) -> Result<Command, String> {
        Command::parse(arguments.iter().map(|argument| (*argument).to_owned()))
    }

    #[test]
    fn a_file_and_any_number_of_overrides_are_accepted() {
        let serve = parse(&["f.properties", "--override", "a=1", "--override=b=2=3"]).unwrap();
        let overrides = vec!["a=1".to_owned(), "b=2=3".to_owned()];
        assert_eq!(
            serve,
            Command::Serve(Sources { file: Some("f.properties".into()), from_env: false, overrides })
        );
    }

    #[test]
    fn from_env_makes_the_file_optional() {
        let serve = |file| Ok(Command::Serve(Sources { file, from_env: true, overrides: Vec::new() }));
        assert_eq!(parse(&["--from-env"]), serve(None));
        assert_eq!(parse(&["--from-env", "f"]), serve(Some("f".into())));
    }

    #[test]
    fn an_invalid_command_line_gets_an_error_message() {
        assert!(parse(&[]).unwrap_err().contains("missing"));
        assert!(parse(&["f", "--override"]).unwrap_err().contains("requires an argument"));
        assert_eq!(parse(&["f", "g"]).unwrap_err(), "Found non argument parameters: g");
        assert_eq!(parse(&["f", "--port"]).unwrap_err(), "port is not a recognized option");
        assert_eq!(parse(&["--version"]), Ok(Command::Version));
    }
}
