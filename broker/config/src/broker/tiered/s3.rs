//! The settings of an S3 store, and where its credentials come from.

use std::path::PathBuf;
use std::time::Duration;

use thalweg_security::Secret;

use super::credentials;
use super::plugin::Plugin;
use crate::{ConfigError, Properties};

pub(super) const BUCKET: &str = "rsm.config.storage.s3.bucket.name";
pub(super) const REGION: &str = "rsm.config.storage.s3.region";
const ENDPOINT: &str = "rsm.config.storage.s3.endpoint.url";
const PATH_STYLE: &str = "rsm.config.storage.s3.path.style.access.enabled";
const CALL_TIMEOUT: &str = "rsm.config.storage.s3.api.call.timeout";

/// Returns the value of an environment variable, unless it is unset or empty.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// `rsm.config.storage.s3.*` and `rsm.config.storage.aws.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Config {
    /// `s3.bucket.name`.
    pub bucket: String,
    /// `s3.region`.
    pub region: String,
    /// `s3.endpoint.url`: `http://` or `https://`, without the bucket, credentials or a trailing slash. None for AWS.
    pub endpoint: Option<String>,
    /// `s3.path.style.access.enabled`. If it is not set: true with an `endpoint` or a dot in the bucket's name.
    pub path_style: bool,
    /// `s3.multipart.upload.part.size`; at least 5 MiB.
    pub part_bytes: usize,
    /// `s3.api.call.timeout`: the deadline of a request with all its retries.
    pub call_timeout: Duration,
    /// `s3.api.call.attempt.timeout`: the deadline of one attempt; at most `call_timeout`.
    pub attempt_timeout: Duration,
    /// `aws.certificate.check.enabled`.
    pub checks_certificate: bool,
    /// `aws.checksum.check.enabled`: whether uploads carry a SHA-256 checksum, which the server verifies.
    pub sends_checksums: bool,
    /// `s3.storage.class`, as S3 spells it. None for STANDARD, which needs no header.
    pub storage_class: Option<String>,
    pub credentials: S3Credentials,
}

/// The one source of credentials. There is no chain that falls back to another source, so the cloud's metadata address is
/// asked only if `aws.credentials.provider.class` says so.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum S3Credentials {
    /// From the settings, or from `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    Static(S3Keys),
    /// `aws.credentials.file`, which may be replaced while the broker runs. [`S3Keys::read`] reads it.
    File(PathBuf),
    /// `AnonymousCredentialsProvider`: requests are not signed.
    Anonymous,
    /// `InstanceProfileCredentialsProvider`: the metadata address of an EC2 instance.
    InstanceProfile,
    /// `ContainerCredentialsProvider` on ECS: `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI`.
    ContainerTask { relative_uri: String },
    /// `ContainerCredentialsProvider` with EKS Pod Identity: `AWS_CONTAINER_CREDENTIALS_FULL_URI` and
    /// `AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE`.
    ContainerPod { full_uri: String, token_file: String },
    /// `WebIdentityTokenFileCredentialsProvider`: `AWS_WEB_IDENTITY_TOKEN_FILE`, `AWS_ROLE_ARN` and `AWS_ROLE_SESSION_NAME`.
    WebIdentity { token_file: String, role_arn: String, session_name: Option<String> },
}

/// An access key of S3.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Keys {
    pub access_key_id: Secret,
    pub secret_access_key: Secret,
    pub session_token: Option<Secret>,
}

impl S3Config {
    /// The default settings for a bucket of an S3-compatible server.
    pub fn for_endpoint(
        endpoint: &str,
        bucket: &str,
        access_key_id: &str,
        secret_access_key: &str,
    ) -> S3Config {
        let keys = S3Keys {
            access_key_id: Secret(access_key_id.to_owned()),
            secret_access_key: Secret(secret_access_key.to_owned()),
            session_token: None,
        };
        let place =
            Place { bucket: bucket.into(), region: "us-east-1".into(), endpoint: Some(endpoint.into()) };
        with_options(&Plugin::new(&Properties::default()), place, S3Credentials::Static(keys))
            .unwrap_or_else(|error| unreachable!("the defaults are valid: {error}"))
    }
}

/// Where the bucket is.
struct Place {
    bucket: String,
    region: String,
    endpoint: Option<String>,
}

pub(super) fn resolve(plugin: &Plugin<'_>, variable: Variables<'_>) -> Result<S3Config, ConfigError> {
    check_server_side_encryption(plugin)?;
    let place = Place {
        bucket: name(plugin, BUCKET, "the name of the bucket, without s3:// or a path")?,
        region: name(plugin, REGION, "the region of the bucket, such as us-east-1")?,
        endpoint: endpoint(plugin)?,
    };
    with_options(plugin, place, credentials::resolve(plugin, variable)?)
}

fn with_options(
    plugin: &Plugin<'_>,
    place: Place,
    credentials: S3Credentials,
) -> Result<S3Config, ConfigError> {
    let Place { bucket, region, endpoint } = place;
    let millis = |key| plugin.number(key).map(|ms| Duration::from_millis(ms.unwrap_or_default()));
    let (call, attempt) = (millis(CALL_TIMEOUT)?, millis("rsm.config.storage.s3.api.call.attempt.timeout")?);
    let call_timeout = if plugin.is_set(CALL_TIMEOUT) { call } else { call.max(attempt) };
    Ok(S3Config {
        // Other servers seldom have a host name per bucket, and AWS's certificate covers only one more label.
        path_style: match plugin.is_set(PATH_STYLE) {
            true => plugin.flag(PATH_STYLE)?,
            false => endpoint.is_some() || bucket.contains('.'),
        },
        bucket,
        region,
        endpoint,
        part_bytes: plugin.number("rsm.config.storage.s3.multipart.upload.part.size")?.unwrap_or_default(),
        call_timeout,
        attempt_timeout: attempt.min(call_timeout),
        checks_certificate: plugin.flag("rsm.config.storage.aws.certificate.check.enabled")?,
        sends_checksums: plugin.flag("rsm.config.storage.aws.checksum.check.enabled")?,
        storage_class: plugin
            .text("rsm.config.storage.s3.storage.class")?
            .filter(|class| class != "STANDARD"),
        credentials,
    })
}

/// A required value that becomes part of a URL.
fn name(plugin: &Plugin<'_>, key: &str, what: &str) -> Result<String, ConfigError> {
    let name = plugin.required(key, what)?;
    match name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter)) {
        true => Ok(name),
        false => Err(plugin.invalid(key, shown(&name), format!("Set it to {what}"))),
    }
}

fn endpoint(plugin: &Plugin<'_>) -> Result<Option<String>, ConfigError> {
    let Some(url) = plugin.text(ENDPOINT)? else { return Ok(None) };
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")).unwrap_or_default();
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-:/[]".contains(letter);
    let authority = rest.split('/').next().unwrap_or_default();
    // The colons of an IPv6 address are in brackets.
    let port = authority.rsplit(']').next().and_then(|end| end.split_once(':')).map(|(_, port)| port);
    let has_host = !authority.is_empty() && !authority.starts_with(':');
    if !has_host || !rest.chars().all(is_plain) || port.is_some_and(|port| port.parse::<u16>().is_err()) {
        let fix = "Set it to https://HOST or http://HOST, optionally with a port, and without credentials";
        return Err(plugin.invalid(ENDPOINT, shown(&url), fix));
    }
    Ok(Some(url.trim_end_matches('/').to_owned()))
}

/// A URL with a user or a query may hold a secret.
fn shown(value: &str) -> &str {
    if value.contains(['@', '?']) { "[hidden]" } else { value }
}

/// The plugin has no such setting. Ignoring one with a warning would store in the clear what the user wants encrypted.
fn check_server_side_encryption(plugin: &Plugin<'_>) -> Result<(), ConfigError> {
    let prefix = plugin.name("rsm.config.storage.");
    let encrypts = |name: &&str| {
        let mut words = name.strip_prefix(&prefix).unwrap_or_default().split(['.', '-', '_']);
        words.any(|word| ["sse", "kms", "encryption"].contains(&word))
    };
    plugin.names().find(encrypts).map_or(Ok(()), |name| {
        Err(ConfigError::Conflict(format!(
            "{} is not supported. Remove it, and set the default encryption of the bucket, or {}=true",
            name.escape_debug(),
            plugin.name("rsm.config.encryption.enabled")
        )))
    })
}
