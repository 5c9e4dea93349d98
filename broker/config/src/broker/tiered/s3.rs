//! The settings of an S3 store, and where its credentials come from.

use std::path::PathBuf;
use std::time::Duration;

use thalweg_security::Secret;

use super::aws::{self, Aws, Given};
use super::credentials::{self, Source};
use super::plugin::Plugin;
use crate::{ConfigError, Properties};

pub(super) const BUCKET: &str = "rsm.config.storage.s3.bucket.name";
pub(super) const REGION: &str = "rsm.config.storage.s3.region";
const ENDPOINT: &str = "rsm.config.storage.s3.endpoint.url";
const PATH_STYLE: &str = "rsm.config.storage.s3.path.style.access.enabled";
const CALL_TIMEOUT: &str = "rsm.config.storage.s3.api.call.timeout";

/// `rsm.config.storage.s3.*` and `rsm.config.storage.aws.*`. The `AWS_*` variables and files supply what those leave open.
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
    /// `s3.api.call.timeout`: how long a request may be without progress, over all its attempts.
    pub call_timeout: Duration,
    /// `s3.api.call.attempt.timeout`: how long one attempt may be without progress; at most `call_timeout`.
    pub attempt_timeout: Duration,
    /// `aws.certificate.check.enabled`.
    pub checks_certificate: bool,
    /// `aws.checksum.check.enabled`: whether uploads carry a SHA-256 checksum, which the server verifies.
    pub sends_checksums: bool,
    /// `s3.storage.class`, as S3 spells it. None for STANDARD, which needs no header.
    pub storage_class: Option<String>,
    /// The PEM file with the trusted CAs. None for the trust store in `KAFKA_OPTS`, or else the system's.
    pub ca_bundle: Option<PathBuf>,
    pub credentials: S3Credentials,
    pub origins: S3Origins,
}

/// The setting, variable or key of a profile that each value comes from, for messages. None contains a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct S3Origins {
    pub endpoint: String,
    pub region: String,
    pub ca_bundle: String,
    pub credentials: String,
}

/// The one source of credentials, chosen at startup. If it fails, no other is tried. The cloud's metadata address is
/// asked only if `aws.credentials.provider.class` says so.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum S3Credentials {
    /// From the settings, from `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, or from a profile.
    Static(S3Keys),
    /// `aws.credentials.file`, which may be replaced while the broker runs. [`S3Keys::read`] reads it.
    File(PathBuf),
    /// `AnonymousCredentialsProvider`: requests are not signed.
    Anonymous,
    /// `InstanceProfileCredentialsProvider`: the metadata service of an EC2 instance, at this URL.
    InstanceProfile { endpoint: String },
    /// `ContainerCredentialsProvider` on ECS: `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI`.
    ContainerTask { relative_uri: String },
    /// `ContainerCredentialsProvider` with EKS Pod Identity: `AWS_CONTAINER_CREDENTIALS_FULL_URI` and
    /// `AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE`.
    ContainerPod { full_uri: String, token_file: String },
    /// `WebIdentityTokenFileCredentialsProvider`: `AWS_WEB_IDENTITY_TOKEN_FILE`, `AWS_ROLE_ARN` and `AWS_ROLE_SESSION_NAME`.
    /// `endpoint` is the URL of STS; None for that of AWS.
    WebIdentity {
        token_file: String,
        role_arn: String,
        session_name: Option<String>,
        endpoint: Option<String>,
    },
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
        let given = |key: &str, value: &str| Given { value: value.to_owned(), origin: key.to_owned() };
        let place = Place {
            bucket: bucket.to_owned(),
            region: given(REGION, "us-east-1"),
            endpoint: Some(given(ENDPOINT, endpoint)),
            ca_bundle: None,
        };
        let keys = [Some(access_key_id.to_owned()), Some(secret_access_key.to_owned()), None];
        credentials::of_keys(keys, [credentials::KEY_ID, credentials::SECRET_KEY])
            .and_then(|source| with_options(&Plugin::new(&Properties::default()), place, source))
            .unwrap_or_else(|error| unreachable!("the defaults are valid: {error}"))
    }
}

/// Where the bucket is, and who vouches for its server.
struct Place {
    bucket: String,
    region: Given,
    endpoint: Option<Given>,
    ca_bundle: Option<Given>,
}

pub(super) fn resolve(plugin: &Plugin<'_>, aws: &Aws<'_>) -> Result<S3Config, ConfigError> {
    const WHAT_BUCKET: &str = "the name of the bucket, without s3:// or a path";
    check_server_side_encryption(plugin)?;
    let bucket = plugin.required(BUCKET, WHAT_BUCKET)?;
    check_name(&plugin.name(BUCKET), &bucket, WHAT_BUCKET)?;
    let (region, endpoint) = (region(plugin, aws)?, endpoint(plugin, aws)?);
    let source = credentials::resolve(plugin, aws)?;
    let is_plain = endpoint.as_ref().is_some_and(|url| url.value.starts_with("http://"));
    let may_use_tls = !is_plain || matches!(source.0, S3Credentials::WebIdentity { .. });
    let ca_bundle = if may_use_tls { aws.ca_bundle()? } else { None };
    with_options(plugin, Place { bucket, region, endpoint, ca_bundle }, source)
}

fn with_options(plugin: &Plugin<'_>, place: Place, source: Source) -> Result<S3Config, ConfigError> {
    let (Place { bucket, region, endpoint, ca_bundle }, (credentials, credentials_origin)) = (place, source);
    let (endpoint, endpoint_origin) = endpoint.map(|url| (url.value, url.origin)).unzip();
    let (ca_bundle, ca_bundle_origin) = ca_bundle.map(|file| (file.value.into(), file.origin)).unzip();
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
        region: region.value,
        endpoint,
        part_bytes: plugin.number("rsm.config.storage.s3.multipart.upload.part.size")?.unwrap_or_default(),
        call_timeout,
        attempt_timeout: attempt.min(call_timeout),
        checks_certificate: plugin.flag("rsm.config.storage.aws.certificate.check.enabled")?,
        sends_checksums: plugin.flag("rsm.config.storage.aws.checksum.check.enabled")?,
        storage_class: plugin
            .text("rsm.config.storage.s3.storage.class")?
            .filter(|class| class != "STANDARD"),
        ca_bundle,
        credentials,
        origins: S3Origins {
            endpoint: endpoint_origin.unwrap_or_else(|| plugin.name(ENDPOINT)),
            region: region.origin,
            ca_bundle: ca_bundle_origin.unwrap_or_default(),
            credentials: credentials_origin,
        },
    })
}

fn setting(plugin: &Plugin<'_>, key: &str) -> Result<Option<Given>, ConfigError> {
    Ok(plugin.text(key)?.map(|value| Given { value, origin: plugin.name(key) }))
}

fn region(plugin: &Plugin<'_>, aws: &Aws<'_>) -> Result<Given, ConfigError> {
    const WHAT: &str = "the region of the bucket, such as us-east-1";
    let region = match setting(plugin, REGION)? {
        None => aws.setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region")?,
        set => set,
    };
    let Some(region) = region else {
        let name = plugin.name(REGION);
        return aws::refuse(format!("Missing required configuration {name}. Set it or AWS_REGION to {WHAT}"));
    };
    check_name(&region.origin, &region.value, WHAT).map(|()| region)
}

fn endpoint(plugin: &Plugin<'_>, aws: &Aws<'_>) -> Result<Option<Given>, ConfigError> {
    let given = match setting(plugin, ENDPOINT)? {
        None => aws.given_endpoint("s3")?,
        set => set,
    };
    given.map(|given| Ok(Given { value: aws::url(&given)?, ..given })).transpose()
}

/// Checks a value that becomes part of a URL.
fn check_name(origin: &str, name: &str, what: &str) -> Result<(), ConfigError> {
    match name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter)) {
        true => Ok(()),
        false => Err(aws::invalid(origin, name, what)),
    }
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
