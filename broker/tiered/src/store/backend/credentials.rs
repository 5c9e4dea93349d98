//! The source of an S3 client's credentials.
//!
//! `object_store` asks the cloud's metadata address whenever it is given no other source. So it is used only for a source that is a
//! service, and is then always told which.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};
use thalweg_config::tiered::{S3Config, S3Credentials, S3Keys};
use thalweg_security::Secret;
use tokio::sync::Mutex;

use super::bounds;
use super::http::{self, AnyError, Connector, Server};

/// Where ECS serves a task's credentials.
const TASK_SERVICE: &str = "http://169.254.170.2";

pub(super) enum Credentials {
    Anonymous,
    Fixed(Arc<AwsCredential>),
    File(KeyFile),
    Service(AwsCredentialProvider),
}

impl Credentials {
    /// Makes no request.
    pub(super) fn new(config: &S3Config) -> Result<Credentials, String> {
        let builder = AmazonS3Builder::new().with_bucket_name(&config.bucket).with_region(&config.region);
        let (builder, url, server) = match &config.credentials {
            S3Credentials::Anonymous => return Ok(Credentials::Anonymous),
            S3Credentials::Static(keys) => return Ok(Credentials::Fixed(Arc::new(credential(keys.clone())))),
            S3Credentials::File(path) => {
                return Ok(Credentials::File(KeyFile { path: path.clone(), last: Mutex::default() }));
            }
            S3Credentials::InstanceProfile { endpoint } => {
                (builder.with_metadata_endpoint(endpoint), endpoint.clone(), Server::LinkLocal)
            }
            S3Credentials::ContainerTask { relative_uri } => {
                let builder = builder.with_config(Key::ContainerCredentialsRelativeUri, relative_uri);
                (builder, TASK_SERVICE.to_owned(), Server::LinkLocal)
            }
            S3Credentials::ContainerPod { full_uri, token_file } => {
                let builder = builder
                    .with_config(Key::ContainerCredentialsFullUri, full_uri)
                    .with_config(Key::ContainerAuthorizationTokenFile, token_file);
                (builder, full_uri.clone(), Server::LinkLocal)
            }
            S3Credentials::WebIdentity { token_file, role_arn, session_name, endpoint } => {
                let url = endpoint.clone().unwrap_or_else(|| super::s3::aws_url("sts", &config.region));
                let builder = builder
                    .with_config(Key::WebIdentityTokenFile, token_file)
                    .with_config(Key::RoleArn, role_arn)
                    .with_config(Key::StsEndpoint, &url)
                    .with_config(Key::RoleSessionName, session_name.as_deref().unwrap_or("thalweg"));
                (builder, url, Server::Sts)
            }
        };
        let origin = &config.origins.credentials;
        let url = url.parse().map_err(|error| format!("{origin}: the URL is invalid: {error}"))?;
        let retries = RetryConfig {
            max_retries: bounds::RETRIES_MAX as usize,
            retry_timeout: config.call_timeout,
            ..RetryConfig::default()
        };
        let connector = Connector(http::client(&url, config, server)?);
        match builder.with_retry(retries).with_http_connector(connector).build() {
            Ok(client) => Ok(Credentials::Service(Arc::clone(client.credentials()))),
            Err(error) => Err(format!("{origin}: {error}")),
        }
    }

    /// None if requests are not signed.
    pub(super) async fn get(&self) -> Result<Option<Arc<AwsCredential>>, AnyError> {
        Ok(match self {
            Credentials::Anonymous => None,
            Credentials::Fixed(credential) => Some(Arc::clone(credential)),
            Credentials::File(file) => Some(Arc::new(credential(file.keys().await?))),
            Credentials::Service(service) => Some(service.get_credential().await?),
        })
    }
}

/// A variable that was filled from a file often ends with a line break, which AWS's SDK ignores too.
fn credential(keys: S3Keys) -> AwsCredential {
    let text = |secret: Secret| secret.0.trim().to_owned();
    let token = keys.session_token.map(text);
    AwsCredential { key_id: text(keys.access_key_id), secret_key: text(keys.secret_access_key), token }
}

/// A file of keys that may be replaced while the broker runs.
pub(super) struct KeyFile {
    path: PathBuf,
    last: Mutex<Option<(Instant, S3Keys)>>,
}

impl KeyFile {
    async fn keys(&self) -> Result<S3Keys, String> {
        let mut last = self.last.lock().await;
        if let Some((_, keys)) = last.as_ref().filter(|(at, _)| at.elapsed() < bounds::KEY_FILE_INTERVAL) {
            return Ok(keys.clone());
        }
        let path = self.path.clone();
        let read = tokio::task::spawn_blocking(move || S3Keys::read(&path))
            .await
            .map_err(|error| error.to_string())?;
        // A file that is being rewritten may be incomplete. If the old keys have expired, S3 says so.
        let keys = read.or_else(|why| last.take().map(|(_, keys)| keys).ok_or(why))?;
        *last = Some((Instant::now(), keys.clone()));
        Ok(keys)
    }
}
