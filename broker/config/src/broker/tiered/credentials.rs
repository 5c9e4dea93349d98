//! Finds the one source of S3 credentials that the settings name. No message contains a credential.

use std::path::Path;

use thalweg_security::Secret;

use super::plugin::Plugin;
use super::s3::{S3Credentials, S3Keys, Variables};
use crate::bounds::CREDENTIALS_BYTES_MAX;
use crate::keys::value::trim;
use crate::{ConfigError, Properties};

const KEY_ID: &str = "rsm.config.storage.aws.access.key.id";
const SECRET_KEY: &str = "rsm.config.storage.aws.secret.access.key";
const TOKEN: &str = "rsm.config.storage.aws.session.token";
const FILE: &str = "rsm.config.storage.aws.credentials.file";
const PROVIDER: &str = "rsm.config.storage.aws.credentials.provider.class";

const PACKAGE: &str = "software.amazon.awssdk.auth.credentials.";

pub(super) fn resolve(plugin: &Plugin<'_>, variable: Variables<'_>) -> Result<S3Credentials, ConfigError> {
    let [id, secret, file, provider] = [KEY_ID, SECRET_KEY, FILE, PROVIDER].map(|key| plugin.name(key));
    let refuse = |message: String| Err(ConfigError::Conflict(message));
    let given = [plugin.text(KEY_ID)?, plugin.text(SECRET_KEY)?, plugin.text(TOKEN)?];
    let is_given = given.iter().any(Option::is_some);
    match (is_given, plugin.text(FILE)?, plugin.text(PROVIDER)?) {
        (true, None, None) => match keys(given) {
            Some(keys) => Ok(S3Credentials::Static(keys)),
            None => refuse(format!("{id} and {secret} must be defined together. Set both")),
        },
        (false, Some(path), None) => match S3Keys::read(Path::new(&path)) {
            Ok(_) => Ok(S3Credentials::File(path.into())),
            Err(why) => refuse(format!("{file}: {why}")),
        },
        (false, None, Some(class)) => {
            of_provider(&class, variable).map_err(|fix| plugin.invalid(PROVIDER, &class, fix))
        }
        (false, None, None) => {
            of_variables(variable).map_or_else(|| refuse(format!("The {}", none_given(plugin))), Ok)
        }
        _ => refuse(format!(
            "The S3 store has several sources of credentials. Keep one of {id}, {file} and {provider}"
        )),
    }
}

/// The reason and the fix, if neither a setting nor the environment gives credentials.
pub(super) fn missing(plugin: &Plugin<'_>, variable: Variables<'_>) -> Result<Option<String>, ConfigError> {
    for key in [KEY_ID, SECRET_KEY, TOKEN, FILE, PROVIDER] {
        if plugin.text(key)?.is_some() {
            return Ok(None);
        }
    }
    Ok(of_variables(variable).is_none().then(|| format!("the {}", none_given(plugin))))
}

fn none_given(plugin: &Plugin<'_>) -> String {
    let [id, secret, provider] = [KEY_ID, SECRET_KEY, PROVIDER].map(|key| plugin.name(key));
    format!(
        "S3 store has no credentials. Set {id} and {secret}, or the environment variables AWS_ACCESS_KEY_ID and \
         AWS_SECRET_ACCESS_KEY. To use the role of this instance or pod, set {provider}={PACKAGE}DefaultCredentialsProvider"
    )
}

fn of_provider(class: &str, variable: Variables<'_>) -> Result<S3Credentials, String> {
    let needs = |variables: &str| {
        format!("It needs the environment variables {variables}. Set them, or choose another class")
    };
    match class.strip_prefix(PACKAGE).unwrap_or_default() {
        "AnonymousCredentialsProvider" => Ok(S3Credentials::Anonymous),
        "InstanceProfileCredentialsProvider" => Ok(S3Credentials::InstanceProfile),
        "EnvironmentVariableCredentialsProvider" => {
            of_variables(variable).ok_or_else(|| needs("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"))
        }
        "WebIdentityTokenFileCredentialsProvider" => {
            of_web_identity(variable).ok_or_else(|| needs("AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN"))
        }
        "ContainerCredentialsProvider" => of_container(variable).ok_or_else(|| {
            needs(
                "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI, or AWS_CONTAINER_CREDENTIALS_FULL_URI and \
                 AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            )
        }),
        "DefaultCredentialsProvider" => Ok(of_variables(variable)
            .or_else(|| of_web_identity(variable))
            .or_else(|| of_container(variable))
            .unwrap_or(S3Credentials::InstanceProfile)),
        _ => Err(format!(
            "Java classes cannot be loaded. Use {PACKAGE}DefaultCredentialsProvider or another class that \
             docs/configuration.md lists, or an access key"
        )),
    }
}

fn keys([id, secret, token]: [Option<String>; 3]) -> Option<S3Keys> {
    Some(S3Keys {
        access_key_id: Secret(id?),
        secret_access_key: Secret(secret?),
        session_token: token.map(Secret),
    })
}

fn of_variables(variable: Variables<'_>) -> Option<S3Credentials> {
    keys(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].map(variable))
        .map(S3Credentials::Static)
}

fn of_web_identity(variable: Variables<'_>) -> Option<S3Credentials> {
    Some(S3Credentials::WebIdentity {
        token_file: variable("AWS_WEB_IDENTITY_TOKEN_FILE")?,
        role_arn: variable("AWS_ROLE_ARN")?,
        session_name: variable("AWS_ROLE_SESSION_NAME"),
    })
}

fn of_container(variable: Variables<'_>) -> Option<S3Credentials> {
    if let Some(relative_uri) = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return Some(S3Credentials::ContainerTask { relative_uri });
    }
    Some(S3Credentials::ContainerPod {
        full_uri: variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")?,
        token_file: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?,
    })
}

impl S3Keys {
    /// Reads the plugin's `aws.credentials.file`: a properties file whose keys may have the prefix `rsm.config.storage.`. Blocks.
    ///
    /// # Errors
    /// If the file cannot be read or has no complete access key. The message names the file, and none of its values.
    pub fn read(path: &Path) -> Result<S3Keys, String> {
        if path.metadata().is_ok_and(|file| file.len() > CREDENTIALS_BYTES_MAX as u64) {
            return Err(format!("{} is larger than {CREDENTIALS_BYTES_MAX} bytes", path.display()));
        }
        let file = Properties::load(path).map_err(|error| error.to_string())?;
        let value = |key: &str| {
            let text = file.get(key).or_else(|| file.get(key.trim_start_matches("rsm.config.storage.")))?;
            Some(trim(text).to_owned()).filter(|text| !text.is_empty())
        };
        keys([KEY_ID, SECRET_KEY, TOKEN].map(value))
            .ok_or_else(|| format!("{} must set aws.access.key.id and aws.secret.access.key", path.display()))
    }
}
