//! The source of an S3 client's credentials.
//!
//! `object_store` asks the cloud's metadata address whenever it is given none. So the client always gets a provider from
//! here, and only `S3Credentials::InstanceProfile` yields that one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider, StaticCredentialProvider};
use thalweg_config::tiered::{S3Config, S3Credentials, S3Keys};
use thalweg_security::Secret;
use tokio::sync::Mutex;

use super::bounds;
use super::http::{Connector, Options};

/// The `store` of an error that comes from the source of the credentials.
pub(super) const ERROR_MARK: &str = "credentials";

/// Makes no request.
pub(super) fn provider(config: &S3Config) -> Result<AwsCredentialProvider, String> {
    let fixed = |credential| Arc::new(StaticCredentialProvider::new(credential));
    let builder = AmazonS3Builder::new().with_bucket_name(&config.bucket).with_region(&config.region);
    let builder = match &config.credentials {
        S3Credentials::Static(keys) => return Ok(fixed(credential(keys.clone()))),
        S3Credentials::Anonymous => {
            return Ok(fixed(AwsCredential {
                key_id: String::new(),
                secret_key: String::new(),
                token: None,
            }));
        }
        S3Credentials::File(path) => {
            return Ok(Arc::new(Renewed::File(KeyFile { path: path.clone(), last: Mutex::default() })));
        }
        S3Credentials::InstanceProfile => builder,
        S3Credentials::ContainerTask { relative_uri } => {
            builder.with_config(Key::ContainerCredentialsRelativeUri, relative_uri)
        }
        S3Credentials::ContainerPod { full_uri, token_file } => builder
            .with_config(Key::ContainerCredentialsFullUri, full_uri)
            .with_config(Key::ContainerAuthorizationTokenFile, token_file),
        S3Credentials::WebIdentity { token_file, role_arn, session_name } => builder
            .with_config(Key::WebIdentityTokenFile, token_file)
            .with_config(Key::RoleArn, role_arn)
            .with_config(Key::StsEndpoint, super::s3::aws_url("sts", &config.region))
            .with_config(Key::RoleSessionName, session_name.as_deref().unwrap_or("thalweg")),
    };
    // STS is on the internet. The other sources are on this machine's link, where a proxy cannot reach them.
    let is_sts = matches!(config.credentials, S3Credentials::WebIdentity { .. });
    let connector = Connector::new(&Options {
        is_https: is_sts,
        checks_certificate: true,
        may_use_proxy: is_sts,
        attempt_timeout: config.attempt_timeout,
    })?;
    match builder.with_retry(super::s3::retries(config)).with_http_connector(connector).build() {
        Ok(client) => Ok(Arc::new(Renewed::Service(Arc::clone(client.credentials())))),
        Err(error) => Err(format!("{}: {error}", settings(&config.credentials))),
    }
}

/// What to check if the credentials are refused. It has no more of the key's id than AWS's own tools show, because a
/// secret may have been put in its place.
pub(super) fn settings(credentials: &S3Credentials) -> String {
    match credentials {
        S3Credentials::Static(keys) => {
            let id = keys.access_key_id.0.trim();
            let end = id.len().checked_sub(4).filter(|start| *start >= 4).and_then(|start| id.get(start..));
            let end = end.map(|end| format!(" (it ends with {end})")).unwrap_or_default();
            format!("rsm.config.storage.aws.access.key.id{end} and rsm.config.storage.aws.secret.access.key")
        }
        S3Credentials::File(path) => format!("rsm.config.storage.aws.credentials.file={}", path.display()),
        _ => "rsm.config.storage.aws.credentials.provider.class".to_owned(),
    }
}

/// A variable that was filled from a file often ends with a line break, which AWS's SDK ignores too.
fn credential(keys: S3Keys) -> AwsCredential {
    let text = |secret: Secret| secret.0.trim().to_owned();
    let token = keys.session_token.map(text);
    AwsCredential { key_id: text(keys.access_key_id), secret_key: text(keys.secret_access_key), token }
}

/// A file of keys that may be replaced while the broker runs.
#[derive(Debug)]
struct KeyFile {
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

/// Credentials that may fail to load. Their errors are marked, so that they are not taken for those of S3.
#[derive(Debug)]
enum Renewed {
    File(KeyFile),
    Service(AwsCredentialProvider),
}

impl CredentialProvider for Renewed {
    type Credential = AwsCredential;

    // The signature that `async_trait` generates.
    fn get_credential<'own, 'call>(&'own self) -> BoxFuture<'call, object_store::Result<Arc<AwsCredential>>>
    where
        'own: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let result = match self {
                Renewed::File(file) => {
                    file.keys().await.map(|keys| Arc::new(credential(keys))).map_err(Into::into)
                }
                Renewed::Service(service) => service.get_credential().await.map_err(Into::into),
            };
            result.map_err(|source| object_store::Error::Generic { store: ERROR_MARK, source })
        })
    }
}
