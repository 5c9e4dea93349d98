//! `kafka-delegation-tokens.sh`: creates, renews, expires and describes delegation tokens.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::admin::tokens::{self, Principal, Token};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, long, text};
use crate::secret_file;
use crate::tool::Tool;
use crate::{java, session};

pub const TOOL: Tool = Tool {
    name: "delegation-tokens",
    summary: "This tool helps to create, renew, expire, or describe delegation tokens.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text(
            "bootstrap-server",
            "",
            "REQUIRED: the brokers to connect to, as a comma-separated list of HOST:PORT.",
        ),
        text(
            "command-config",
            "",
            "REQUIRED: a client properties file with a SASL login or a client certificate.",
        ),
        flag("create", "Create a token."),
        flag("renew", "Extend the validity of a token."),
        flag("expire", "Make a token expire."),
        flag("describe", "Show the tokens that you may see, with their secrets."),
        text(
            "owner-principal",
            "",
            "TYPE:NAME. With --describe, only the tokens that this principal owns or can renew; repeatable. With \
             --create, the owner, if that is another user.",
        ),
        text("renewer-principal", "", "TYPE:NAME of a principal that may renew the new token; repeatable."),
        long(
            "max-life-time-period",
            "",
            "Milliseconds for which the token can be renewed; -1 for the broker's limit.",
        ),
        long(
            "renew-time-period",
            "",
            "Milliseconds for which the token stays valid; -1 for the broker's default.",
        ),
        long("expiry-time-period", "", "Milliseconds until the token expires; -1 for at once."),
        text("hmac", "", "The token's HMAC, in Base64."),
        text("hmac-file", "file", "A file with the HMAC, which keeps it off the command line."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

/// Like Java's Base64 decoder, this one does not require padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

struct Action {
    name: &'static str,
    required: &'static [&'static str],
    excluded: &'static [&'static str],
    run: fn(&mut Client, &Parsed, &mut dyn Write) -> Result<(), Failure>,
}

const ACTIONS: [Action; 4] = [
    Action {
        name: "create",
        required: &["max-life-time-period"],
        excluded: &["hmac", "hmac-file", "renew-time-period", "expiry-time-period"],
        run: create,
    },
    Action {
        name: "renew",
        required: &["hmac", "renew-time-period"],
        excluded: &["renewer-principal", "max-life-time-period", "expiry-time-period", "owner-principal"],
        run: renew,
    },
    Action {
        name: "expire",
        required: &["hmac", "expiry-time-period"],
        excluded: &["max-life-time-period", "renew-time-period", "owner-principal"],
        run: expire,
    },
    Action {
        name: "describe",
        required: &[],
        excluded: &["renew-time-period", "max-life-time-period", "hmac", "hmac-file", "expiry-time-period"],
        run: describe,
    },
];

/// A token's secret.
struct Hmac {
    /// In Base64.
    text: String,
    /// Kafka's tool prints the HMAC. One from a file is kept out of the output too.
    shown: String,
}

impl Hmac {
    fn of(options: &Parsed) -> Result<Hmac, Failure> {
        Ok(match options.value("hmac")? {
            Some(text) => Hmac { text: text.to_owned(), shown: text.to_owned() },
            None => Hmac {
                text: secret_file::lines(options, "hmac-file")?.concat(),
                shown: "[hidden]".to_owned(),
            },
        })
    }
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let given: Vec<&Action> = ACTIONS.iter().filter(|action| options.has(action.name)).collect();
    let [action] = given[..] else {
        return Err(Failure::usage(
            "Command must include exactly one action: --create, --renew, --expire or --describe",
        ));
    };
    options.require(&["bootstrap-server", "command-config"])?;
    options.exclude("hmac-file", &["hmac"])?;
    let is_in_file = |name: &&str| *name == "hmac" && options.has("hmac-file");
    options.require(&Vec::from_iter(action.required.iter().copied().filter(|name| !is_in_file(name))))?;
    options.exclude(action.name, action.excluded)?;
    let mut client = session::connect(options)?;
    let outcome = (action.run)(&mut client, options, out);
    outcome.map_err(|failure| failure.printed("Error while executing delegation token command : ", out))
}

fn create(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let renewers = principals(options, "renewer-principal")?;
    let owner = options.value("owner-principal")?.map(principal).transpose()?;
    let lifetime_ms: i64 = options.number("max-life-time-period")?.unwrap_or(-1);
    let listed = list(&renewers);
    writeln!(
        out,
        "Calling create token operation with renewers :{listed} , max-life-time-period :{lifetime_ms}"
    )?;
    let token = tokens::create(client, owner.as_ref(), &renewers, lifetime_ms)?;
    writeln!(out, "Created delegation token with tokenId : {}", token.id)?;
    Ok(table(&[token], out)?)
}

fn renew(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let Hmac { text, shown } = Hmac::of(options)?;
    let period_ms: i64 = options.number("renew-time-period")?.unwrap_or(-1);
    writeln!(out, "Calling renew token operation with hmac :{shown} , renew-time-period :{period_ms}")?;
    let expiry_ms = tokens::renew(client, &decoded(&text)?, period_ms)?;
    Ok(writeln!(out, "Completed renew operation. New expiry date : {}", date(expiry_ms))?)
}

fn expire(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let Hmac { text, shown } = Hmac::of(options)?;
    let period_ms: i64 = options.number("expiry-time-period")?.unwrap_or(-1);
    writeln!(out, "Calling expire token operation with hmac :{shown} , expire-time-period : {period_ms}")?;
    let expiry_ms = tokens::expire(client, &decoded(&text)?, period_ms)?;
    Ok(writeln!(out, "Completed expire operation. New expiry date : {}", date(expiry_ms))?)
}

fn describe(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let owners = Some(principals(options, "owner-principal")?).filter(|owners| !owners.is_empty());
    match &owners {
        None => writeln!(out, "Calling describe token operation for current user.")?,
        Some(owners) => writeln!(out, "Calling describe token operation for owners :{}", list(owners))?,
    }
    let mut found = tokens::describe(client, owners.as_deref())?;
    found.sort_by_key(|token| token.issued_ms);
    writeln!(out, "Total number of tokens : {}", found.len())?;
    Ok(table(&found, out)?)
}

fn principals(options: &Parsed, name: &'static str) -> Result<Vec<Principal>, Failure> {
    options.values(name).iter().map(|text| principal(text)).collect()
}

/// Parses `TYPE:NAME`. The name may contain colons.
fn principal(text: &str) -> Result<Principal, Failure> {
    let text = text.trim();
    text.split_once(':').map(|(kind, name)| Principal::new(kind, name)).ok_or_else(|| {
        Failure::message(format!("expected a string in format principalType:principalName but got {text}"))
    })
}

fn decoded(hmac: &str) -> Result<Bytes, Failure> {
    let invalid = |error| Failure::message(format!("--hmac is not valid Base64: {error}"));
    BASE64.decode(hmac).map(Bytes::from).map_err(invalid)
}

fn list(principals: &[Principal]) -> String {
    format!("[{}]", java::join(principals, ", "))
}

/// Formats a timestamp in local time. A value outside the calendar's range is shown as a number.
fn date(ms: i64) -> String {
    match Timestamp::from_millisecond(ms) {
        Ok(time) => time.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%dT%H:%M").to_string(),
        Err(_) => ms.to_string(),
    }
}

fn table(tokens: &[Token], out: &mut dyn Write) -> io::Result<()> {
    row(["TOKENID", "HMAC", "OWNER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE"], out)?;
    for token in tokens {
        let (hmac, owner, renewers) =
            (BASE64.encode(&token.hmac), token.owner.to_string(), list(&token.renewers));
        let [issued, expiry, max] = [token.issued_ms, token.expiry_ms, token.max_ms].map(date);
        row([&token.id, &hmac, &owner, &renewers, &issued, &expiry, &max], out)?;
        writeln!(out)?;
    }
    Ok(())
}

fn row([id, hmac, owner, renewers, issued, expiry, max]: [&str; 7], out: &mut dyn Write) -> io::Result<()> {
    write!(out, "\n{id:<15} {hmac:<30} {owner:<15} {renewers:<25} {issued:<15} {expiry:<15} {max:<15}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_is_split_at_its_first_colon() {
        assert_eq!(principal(" User:CN=a:b ").unwrap(), Principal::new("User", "CN=a:b"));
        assert!(principal("alice").unwrap_err().text().ends_with("but got alice"));
    }

    #[test]
    fn an_hmac_needs_no_padding() {
        assert_eq!(decoded("YQ==").unwrap(), decoded("YQ").unwrap());
        assert!(decoded("a b").unwrap_err().text().starts_with("--hmac is not valid Base64"));
    }

    #[test]
    fn a_token_that_never_expires_can_be_shown() {
        assert_eq!(date(i64::MAX), i64::MAX.to_string());
    }

    #[test]
    fn an_hmac_from_a_file_is_not_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "YQ==\n").unwrap();
        let words = ["--hmac-file".to_owned(), file.path().display().to_string()];
        let Hmac { text, shown } = Hmac::of(&Parsed::parse(TOOL.spec, &words).unwrap()).unwrap();
        assert_eq!([text, shown], ["YQ==", "[hidden]"]);
    }
}
