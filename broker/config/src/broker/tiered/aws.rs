//! What the `AWS_*` variables and the shared files of AWS's tools say, with the precedence of AWS's SDKs.
//!
//! Invariants: a variable wins over the profile. The files are read only when a value is still unknown, so a broker whose settings
//! are complete does not depend on them. What names a server or a source that cannot be used is an error, never a reason for a default.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use thalweg_security::java_options::JavaOptions;

use super::profile_file::{self, Section};
use crate::ConfigError;
use crate::bounds::PROFILE_FILE_BYTES_MAX;

pub(super) const CONFIG_FILE: &str = "AWS_CONFIG_FILE";
pub(super) const CREDENTIALS_FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";

/// Returns the value of an environment variable, unless it is unset or empty.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A value, and the setting, variable or key of a profile that has it.
pub(super) struct Given {
    pub(super) value: String,
    pub(super) origin: String,
}

pub(super) struct Aws<'a> {
    variables: Variables<'a>,
    profile: OnceCell<Result<Profile, ConfigError>>,
}

/// The selected profile. It is empty if none is named and there is no default one.
pub(super) struct Profile {
    name: String,
    settings: Section,
    /// The section that its key `services` names.
    services: Section,
}

impl Profile {
    pub(super) fn get(&self, key: &str) -> Option<Given> {
        self.find(&self.settings, key)
    }

    pub(super) fn describe(&self) -> String {
        format!("the AWS profile {}", self.name.escape_debug())
    }

    fn find(&self, section: &Section, key: &str) -> Option<Given> {
        let value = section.get(key).filter(|value| !value.is_empty())?.clone();
        Some(Given { value, origin: format!("{key} in {}", self.describe()) })
    }
}

impl<'a> Aws<'a> {
    pub(super) fn new(variables: Variables<'a>) -> Aws<'a> {
        Aws { variables, profile: OnceCell::new() }
    }

    pub(super) fn variable(&self, name: &str) -> Option<String> {
        (self.variables)(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Reads the files at the first call, which blocks.
    pub(super) fn profile(&self) -> Result<&Profile, ConfigError> {
        self.profile.get_or_init(|| self.load()).as_ref().map_err(Clone::clone)
    }

    /// The first of `variables` that is set, or else `key` of the profile.
    pub(super) fn setting(&self, variables: &[&str], key: &str) -> Result<Option<Given>, ConfigError> {
        match self.first(variables) {
            Some(given) => Ok(Some(given)),
            None => Ok(self.profile()?.get(key)),
        }
    }

    /// The URL of the service `s3` or `sts`. None stands for the regional endpoint of AWS.
    pub(super) fn endpoint(&self, service: &str) -> Result<Option<String>, ConfigError> {
        self.given_endpoint(service)?.as_ref().map(url).transpose()
    }

    pub(super) fn given_endpoint(&self, service: &str) -> Result<Option<Given>, ConfigError> {
        let own = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
        if self.enabled("ignore_configured_endpoint_urls")?.is_none() {
            let (profile, nested) = (self.profile()?, format!("{service}.endpoint_url"));
            let given = (self.first(&[&own, "AWS_ENDPOINT_URL"]))
                .or_else(|| profile.find(&profile.services, &nested))
                .or_else(|| profile.get(&nested))
                .or_else(|| profile.get("endpoint_url"));
            if given.is_some() {
                return Ok(given);
            }
            self.check_named_file(CONFIG_FILE)?;
        }
        for key in ["use_fips_endpoint", "use_dualstack_endpoint"] {
            if let Some(origin) = self.enabled(key)? {
                return refuse(format!("{origin} is not supported. Name that endpoint with {own}"));
            }
        }
        Ok(None)
    }

    /// The URL of an instance's metadata service.
    pub(super) fn metadata_endpoint(&self) -> Result<String, ConfigError> {
        const DISABLED: &str = "AWS_EC2_METADATA_DISABLED";
        if self.first(&[DISABLED]).as_ref().map(is_true).transpose()? == Some(true) {
            return refuse(format!(
                "The S3 store has no credentials, because {DISABLED} forbids asking for the instance's role. Set AWS_ACCESS_KEY_ID \
                 and AWS_SECRET_ACCESS_KEY, or remove {DISABLED}"
            ));
        }
        let setting = |key: &str| self.setting(&[&variable_of(key)], key);
        if let Some(given) = setting("ec2_metadata_service_endpoint")? {
            return url(&given);
        }
        self.check_named_file(CONFIG_FILE)?;
        match setting("ec2_metadata_service_endpoint_mode")? {
            Some(mode) if mode.value.eq_ignore_ascii_case("IPv6") => Ok("http://[fd00:ec2::254]".to_owned()),
            Some(mode) if !mode.value.eq_ignore_ascii_case("IPv4") => {
                refuse(format!("{} is invalid. Set it to IPv4 or IPv6", mode.origin))
            }
            _ => Ok("http://169.254.169.254".to_owned()),
        }
    }

    /// The PEM file that replaces the system's CA certificates. As for Kafka, a trust store in `KAFKA_OPTS` wins.
    pub(super) fn ca_bundle(&self) -> Result<Option<Given>, ConfigError> {
        let java = JavaOptions(self.variable("KAFKA_OPTS").unwrap_or_default());
        if java.property("javax.net.ssl.trustStore").is_some() {
            return Ok(None);
        }
        let given = self.setting(&["AWS_CA_BUNDLE"], "ca_bundle")?.or_else(|| self.first(&["SSL_CERT_FILE"]));
        Ok(given.map(|given| Given { value: self.expanded(&given.value).display().to_string(), ..given }))
    }

    /// A missing file counts as empty, as for the SDKs. But one that `variable` names may have been meant to replace a default of AWS.
    pub(super) fn check_named_file(&self, variable: &str) -> Result<(), ConfigError> {
        let Some(path) = self.variable(variable).map(|path| self.expanded(&path)) else { return Ok(()) };
        path.metadata().map(drop).or_else(|error| {
            refuse(format!("{variable}: {}: {error}. Correct or remove the variable", path.display()))
        })
    }

    fn first(&self, variables: &[&str]) -> Option<Given> {
        let given = |name: &&str| Some(Given { value: self.variable(name)?, origin: (*name).to_owned() });
        variables.iter().find_map(given)
    }

    /// What has turned the flag `key` on.
    fn enabled(&self, key: &str) -> Result<Option<String>, ConfigError> {
        let Some(given) = self.setting(&[&variable_of(key)], key)? else { return Ok(None) };
        Ok(is_true(&given)?.then_some(given.origin))
    }

    fn expanded(&self, path: &str) -> PathBuf {
        match (path.strip_prefix("~/"), self.variable("HOME")) {
            (Some(rest), Some(home)) => Path::new(&home).join(rest),
            _ => path.into(),
        }
    }

    fn load(&self) -> Result<Profile, ConfigError> {
        let path = |variable, name| {
            let default = || Some(Path::new(&self.variable("HOME")?).join(".aws").join(name));
            self.variable(variable).map(|path| self.expanded(&path)).or_else(default)
        };
        let paths = [path(CONFIG_FILE, "config"), path(CREDENTIALS_FILE, "credentials")];
        let (config, credentials) = (read(paths[0].as_deref())?, read(paths[1].as_deref())?);
        let named = self.first(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]);
        let name = named.as_ref().map_or("default", |named| &named.value).to_owned();
        let bare = config.get("default").filter(|_| name == "default");
        let parts = [config.get(&format!("profile {name}")).or(bare), credentials.get(&name)];
        if let Some(named) = named.filter(|_| name != "default" && parts.iter().all(Option::is_none)) {
            let files: Vec<_> = paths.iter().flatten().map(|path| path.display().to_string()).collect();
            return refuse(format!(
                "{}={name:?} names a profile that is not in the shared files [{}]. Correct or remove the variable",
                named.origin,
                files.join(", ")
            ));
        }
        let settings = parts.into_iter().flatten().flat_map(Clone::clone).collect();
        let mut profile = Profile { name, settings, services: Section::new() };
        if let Some(Given { value, origin }) = profile.get("services") {
            let Some(services) = config.get(&format!("services {value}")) else {
                return refuse(format!("{origin} names a section that does not exist. Add or correct it"));
            };
            profile.services = services.clone();
        }
        Ok(profile)
    }
}

fn read(path: Option<&Path>) -> Result<BTreeMap<String, Section>, ConfigError> {
    // A service often may not enter the home directory that it has inherited.
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(BTreeMap::new()) };
    let mut bytes = Vec::new();
    let size =
        File::open(path).and_then(|file| file.take(PROFILE_FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let why = match size {
        Err(error) => error.to_string(),
        Ok(size) if size as u64 > PROFILE_FILE_BYTES_MAX => {
            format!("it is larger than {PROFILE_FILE_BYTES_MAX} bytes")
        }
        Ok(_) => match profile_file::parse(&bytes) {
            Ok(sections) => return Ok(sections),
            Err(line) => format!("line {line} is neither [SECTION] nor KEY = VALUE below one, in UTF-8"),
        },
    };
    refuse(format!(
        "Cannot read {}: {why}. Correct it, or name another file with {CONFIG_FILE} or {CREDENTIALS_FILE}",
        path.display()
    ))
}

/// The variable that overrides `key` of a profile.
fn variable_of(key: &str) -> String {
    format!("AWS_{}", key.to_ascii_uppercase())
}

fn is_true(given: &Given) -> Result<bool, ConfigError> {
    let flag = given.value.to_ascii_lowercase().parse();
    flag.or_else(|_neither| refuse(format!("{} is invalid. Set it to true or false", given.origin)))
}

/// The URL of a server, without a trailing slash.
pub(super) fn url(Given { value, origin }: &Given) -> Result<String, ConfigError> {
    let rest = value.strip_prefix("https://").or_else(|| value.strip_prefix("http://")).unwrap_or_default();
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-:/[]".contains(letter);
    let authority = rest.split('/').next().unwrap_or_default();
    // The colons of an IPv6 address are in brackets.
    let port = authority.rsplit(']').next().and_then(|end| end.split_once(':')).map(|(_, port)| port);
    let has_host = !authority.is_empty() && !authority.starts_with(':');
    if !has_host || !rest.chars().all(is_plain) || port.is_some_and(|port| port.parse::<u16>().is_err()) {
        let fix = "https://HOST or http://HOST, optionally with a port, and without credentials";
        return Err(invalid(origin, value, fix));
    }
    Ok(value.trim_end_matches('/').to_owned())
}

/// `fix` completes the sentence "Set it to".
pub(super) fn invalid(origin: &str, value: &str, fix: &str) -> ConfigError {
    // A URL with a user or a query may hold a secret.
    let value = if value.contains(['@', '?']) { "[hidden]".into() } else { value.escape_debug().to_string() };
    crate::InvalidValue { key: origin.to_owned(), value, allowed: format!("Set it to {fix}") }.into()
}

pub(super) fn refuse<T>(message: String) -> Result<T, ConfigError> {
    Err(ConfigError::Conflict(message))
}
