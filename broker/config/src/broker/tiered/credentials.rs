//! Finds the one source of S3 credentials that the settings or the environment name. No message contains a credential.

use std::path::Path;

use thalweg_security::Secret;

use super::aws::{self, Aws, Profile, refuse};
use super::plugin::Plugin;
use super::s3::{S3Credentials, S3Keys};
use crate::bounds::CREDENTIALS_BYTES_MAX;
use crate::keys::value::trim;
use crate::{ConfigError, Properties};

pub(super) const KEY_ID: &str = "rsm.config.storage.aws.access.key.id";
pub(super) const SECRET_KEY: &str = "rsm.config.storage.aws.secret.access.key";
const TOKEN: &str = "rsm.config.storage.aws.session.token";
const FILE: &str = "rsm.config.storage.aws.credentials.file";
const PROVIDER: &str = "rsm.config.storage.aws.credentials.provider.class";

const PACKAGE: &str = "software.amazon.awssdk.auth.credentials.";

const KEY_VARIABLES: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const WEB_VARIABLES: [&str; 2] = ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"];
const TASK_VARIABLE: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const POD_VARIABLES: [&str; 2] =
    ["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"];

/// The keys by which a profile gets credentials in a way that is not built in. The SDKs prefer them to an access key.
const UNSUPPORTED: [&str; 7] = [
    "source_profile",
    "credential_source",
    "sso_session",
    "sso_start_url",
    "sso_account_id",
    "login_session",
    "credential_process",
];

/// Credentials, and what a message should tell the user to check.
pub(super) type Source = (S3Credentials, String);

/// None if nothing names this source, and an error if it is named but cannot be used.
type Lookup = Result<Option<Source>, ConfigError>;

pub(super) fn resolve(plugin: &Plugin<'_>, aws: &Aws<'_>) -> Result<Source, ConfigError> {
    let [id, secret, file, provider] = [KEY_ID, SECRET_KEY, FILE, PROVIDER].map(|key| plugin.name(key));
    let given = [plugin.text(KEY_ID)?, plugin.text(SECRET_KEY)?, plugin.text(TOKEN)?];
    let is_given = given.iter().any(Option::is_some);
    match (is_given, plugin.text(FILE)?, plugin.text(PROVIDER)?) {
        (true, None, None) => of_keys(given, [&id, &secret]),
        (false, Some(path), None) => match S3Keys::read(Path::new(&path)) {
            Ok(_) => Ok((S3Credentials::File(path.clone().into()), format!("{file}={path}"))),
            Err(why) => refuse(format!("{file}: {why}")),
        },
        (false, None, Some(class)) => of_provider(plugin, &class, aws),
        (false, None, None) => {
            of_environment(aws)?.map_or_else(|| refuse(format!("The {}", none_given(plugin))), Ok)
        }
        _ => refuse(format!(
            "The S3 store has several sources of credentials. Keep one of {id}, {file} and {provider}"
        )),
    }
}

/// The reason and the fix, if neither a setting nor the environment gives credentials that can be used.
pub(super) fn missing(plugin: &Plugin<'_>, aws: &Aws<'_>) -> Result<Option<String>, ConfigError> {
    for key in [KEY_ID, SECRET_KEY, TOKEN, FILE, PROVIDER] {
        if plugin.text(key)?.is_some() {
            return Ok(None);
        }
    }
    Ok(match of_environment(aws) {
        Ok(source) => source.is_none().then(|| format!("the {}", none_given(plugin))),
        Err(error) => Some(error.to_string()),
    })
}

fn none_given(plugin: &Plugin<'_>) -> String {
    let [id, secret, provider] = [KEY_ID, SECRET_KEY, PROVIDER].map(|key| plugin.name(key));
    format!(
        "S3 store has no credentials. Set {id} and {secret}, or the environment variables AWS_ACCESS_KEY_ID and \
         AWS_SECRET_ACCESS_KEY, or AWS_PROFILE. To use the role of this instance or pod, set \
         {provider}={PACKAGE}DefaultCredentialsProvider"
    )
}

/// The access key that the default chain would find. A role is assumed only with a provider class.
fn of_environment(aws: &Aws<'_>) -> Lookup {
    let is_set = |name: &str| aws.variable(name).is_some();
    if KEY_VARIABLES.into_iter().all(is_set) {
        return of_variables(aws);
    }
    if KEY_VARIABLES.into_iter().chain([WEB_VARIABLES[0]]).any(is_set) {
        return Ok(None);
    }
    Ok(of_profile(aws)?.filter(|(credentials, _)| matches!(credentials, S3Credentials::Static(_))))
}

fn of_provider(plugin: &Plugin<'_>, class: &str, aws: &Aws<'_>) -> Result<Source, ConfigError> {
    let named = plugin.name(PROVIDER);
    let required = |source: Option<Source>, what: String| {
        let fix = format!("It needs {what}. Provide that, or choose another class");
        source.ok_or_else(|| plugin.invalid(PROVIDER, class, fix))
    };
    let variables = |names: [&str; 2]| format!("the environment variables {}", names.join(" and "));
    let instance = || {
        let endpoint = aws.metadata_endpoint()?;
        let origin = format!("{named}, and the role that {endpoint} offers");
        Ok((S3Credentials::InstanceProfile { endpoint }, origin))
    };
    match class.strip_prefix(PACKAGE).unwrap_or_default() {
        "AnonymousCredentialsProvider" => Ok((S3Credentials::Anonymous, named)),
        "InstanceProfileCredentialsProvider" => instance(),
        "EnvironmentVariableCredentialsProvider" => required(of_variables(aws)?, variables(KEY_VARIABLES)),
        "WebIdentityTokenFileCredentialsProvider" => {
            required(of_web_identity(aws)?, variables(WEB_VARIABLES))
        }
        "ProfileCredentialsProvider" => required(of_profile(aws)?, "an AWS profile with credentials".into()),
        "ContainerCredentialsProvider" => {
            required(of_container(aws)?, format!("{TASK_VARIABLE}, or {}", variables(POD_VARIABLES)))
        }
        "DefaultCredentialsProvider" => {
            let chain: [fn(&Aws<'_>) -> Lookup; 4] =
                [of_variables, of_web_identity, of_profile, of_container];
            let found = chain.into_iter().find_map(|lookup| lookup(aws).transpose());
            found.unwrap_or_else(|| aws.check_named_file(aws::CREDENTIALS_FILE).and_then(|()| instance()))
        }
        _ => {
            let fix = format!(
                "Java classes cannot be loaded. Use {PACKAGE}DefaultCredentialsProvider or another class that \
                 docs/configuration.md lists, or an access key"
            );
            Err(plugin.invalid(PROVIDER, class, fix))
        }
    }
}

fn keys([id, secret, token]: [Option<String>; 3]) -> Option<S3Keys> {
    Some(S3Keys {
        access_key_id: Secret(id?),
        secret_access_key: Secret(secret?),
        session_token: token.map(Secret),
    })
}

/// The origin has no more of the key's id than AWS's own tools show, because a secret may have been put in its place.
pub(super) fn of_keys(values: [Option<String>; 3], [id, secret]: [&str; 2]) -> Result<Source, ConfigError> {
    let Some(keys) = keys(values) else { return incomplete([id, secret]) };
    let text = keys.access_key_id.0.trim();
    let end = text.len().checked_sub(4).filter(|start| *start >= 4).and_then(|start| text.get(start..));
    let end = end.map(|end| format!(" (it ends with {end})")).unwrap_or_default();
    Ok((S3Credentials::Static(keys), format!("{id}{end} and {secret}")))
}

fn incomplete<T>([one, other]: [&str; 2]) -> Result<T, ConfigError> {
    refuse(format!("{one} and {other} must be defined together. Set both"))
}

/// The values of two variables that are only valid together.
fn pair(aws: &Aws<'_>, names: [&str; 2]) -> Result<Option<[String; 2]>, ConfigError> {
    match names.map(|name| aws.variable(name)) {
        [Some(one), Some(other)] => Ok(Some([one, other])),
        [None, None] => Ok(None),
        _ => incomplete(names),
    }
}

fn of_variables(aws: &Aws<'_>) -> Lookup {
    let Some([id, secret]) = pair(aws, KEY_VARIABLES)? else { return Ok(None) };
    of_keys([Some(id), Some(secret), aws.variable("AWS_SESSION_TOKEN")], KEY_VARIABLES).map(Some)
}

fn of_web_identity(aws: &Aws<'_>) -> Lookup {
    // The SDKs ignore a role without a token.
    if aws.variable(WEB_VARIABLES[0]).is_none() {
        return Ok(None);
    }
    let Some([token_file, role_arn]) = pair(aws, WEB_VARIABLES)? else { return Ok(None) };
    let (session_name, endpoint) = (aws.variable("AWS_ROLE_SESSION_NAME"), aws.endpoint("sts")?);
    let credentials = S3Credentials::WebIdentity { token_file, role_arn, session_name, endpoint };
    Ok(Some((credentials, WEB_VARIABLES.join(" and "))))
}

fn of_container(aws: &Aws<'_>) -> Lookup {
    if let Some(relative_uri) = aws.variable(TASK_VARIABLE) {
        if !relative_uri.starts_with('/') {
            return Err(aws::invalid(TASK_VARIABLE, &relative_uri, "a path that starts with a slash"));
        }
        return Ok(Some((S3Credentials::ContainerTask { relative_uri }, TASK_VARIABLE.to_owned())));
    }
    Ok(pair(aws, POD_VARIABLES)?.map(|[full_uri, token_file]| {
        (S3Credentials::ContainerPod { full_uri, token_file }, POD_VARIABLES.join(" and "))
    }))
}

fn of_profile(aws: &Aws<'_>) -> Lookup {
    let profile = aws.profile()?;
    let value = |key: &str| profile.get(key).map(|given| given.value);
    if let Some(key) = UNSUPPORTED.into_iter().find_map(|key| profile.get(key)) {
        return refuse(format!(
            "{} is not supported. Use a profile with an access key, or have a program keep {FILE} up to date",
            key.origin
        ));
    }
    if let Some(role) = role_of_profile(aws, profile)? {
        return Ok(Some(role));
    }
    let values = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"].map(value);
    let secret = format!("aws_secret_access_key in {}", profile.describe());
    values.iter().any(Option::is_some).then(|| of_keys(values, ["aws_access_key_id", &secret])).transpose()
}

fn role_of_profile(aws: &Aws<'_>, profile: &Profile) -> Lookup {
    match (profile.get("web_identity_token_file"), profile.get("role_arn")) {
        (None, None) => Ok(None),
        (Some(token_file), Some(role)) => {
            let credentials = S3Credentials::WebIdentity {
                token_file: token_file.value,
                role_arn: role.value,
                session_name: profile.get("role_session_name").map(|name| name.value),
                endpoint: aws.endpoint("sts")?,
            };
            Ok(Some((credentials, role.origin)))
        }
        _ => incomplete(["web_identity_token_file", &format!("role_arn in {}", profile.describe())]),
    }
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
