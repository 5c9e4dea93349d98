//! The plan that the `AWS_*` variables and files lead to. Nothing here opens a store or sends a request.

use super::store::{ENDPOINT, KEY_VARIABLES, PROVIDER, TASK_VARIABLES, WEB_VARIABLES, resolved};
use super::*;

const DEFAULT_CHAIN: Pairs<'_> =
    &[(PROVIDER, "software.amazon.awssdk.auth.credentials.DefaultCredentialsProvider")];

const CONFIG: &str = "\
[default]
region = default-region
endpoint_url = https://default.example
[profile work]
region = work-region
endpoint_url = https://general.example
services = own
ca_bundle = ~/ca.pem
aws_access_key_id = overridden
[services own]
s3 =
  endpoint_url = https://s3.example
";
const CREDENTIALS: &str = "\
[default]
aws_access_key_id = default-id
aws_secret_access_key = hunter
[work]
aws_access_key_id = work-id
aws_secret_access_key = hunter
";

/// The plan for a bucket without a region, in a home directory with this `config` and these `credentials`.
fn plan(files: [&str; 2], settings: Pairs<'_>, variables: Pairs<'_>) -> Result<S3Config, String> {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    for (name, text) in ["config", "credentials"].into_iter().zip(files) {
        std::fs::write(home.path().join(".aws").join(name), text).unwrap();
    }
    resolved(&[&BUCKET[..2], settings], &[variables, &[("HOME", home.path().to_str().unwrap())]].concat())
}

fn key_id(config: &S3Config) -> &str {
    let S3Credentials::Static(keys) = &config.credentials else { panic!("{config:?}") };
    &keys.access_key_id.0
}

#[test]
fn a_setting_wins_over_a_variable_and_that_over_the_profile() {
    let variables = [
        ("AWS_ENDPOINT_URL_S3", "https://specific.example/"),
        ("AWS_REGION", "first"),
        ("AWS_ENDPOINT_URL", "https://any.example"),
        ("AWS_DEFAULT_REGION", "second"),
        KEY_VARIABLES[0],
        KEY_VARIABLES[1],
        ("AWS_PROFILE", "work"),
    ];
    let settings = [(ENDPOINT, "https://set.example"), BUCKET[2], (KEYS[0].0, "set-id"), KEYS[1]];
    for (settings, variables, expected) in [
        (&settings[..], &variables[..], ["https://set.example", "eu-west-1", "set-id"]),
        (&[], &variables[..], ["https://specific.example", "first", "hunter-id"]),
        (&[], &variables[2..], ["https://any.example", "second", "hunter-id"]),
        (&[], &variables[6..], ["https://s3.example", "work-region", "work-id"]),
        (&[], &[], ["https://default.example", "default-region", "default-id"]),
    ] {
        let config = plan([CONFIG, CREDENTIALS], settings, variables).unwrap();
        assert_eq!([config.endpoint.as_deref().unwrap(), &config.region, key_id(&config)], expected);
        assert!(config.path_style && !format!("{config:?}").contains("hunter"), "{config:?}");
    }
    let ignoring = [("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true"), variables[0]];
    assert_eq!(plan([CONFIG, CREDENTIALS], &[], &ignoring).unwrap().endpoint, None);
}

#[test]
fn variables_name_other_files() {
    let swapped =
        [("AWS_CONFIG_FILE", "~/.aws/credentials"), ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/config")];
    let config =
        plan([CREDENTIALS, CONFIG], &[], &[swapped[0], swapped[1], ("AWS_PROFILE", "work")]).unwrap();
    assert_eq!((config.endpoint.as_deref(), key_id(&config)), (Some("https://s3.example"), "work-id"));
}

#[test]
fn the_most_specific_source_of_ca_certificates_wins() {
    let variables = [
        ("KAFKA_OPTS", "-Djavax.net.ssl.trustStore=/ca.p12"),
        ("AWS_CA_BUNDLE", "/aws.pem"),
        ("AWS_PROFILE", "work"),
        ("SSL_CERT_FILE", "/ssl.pem"),
    ];
    let file_name = |first: usize| {
        let bundle = plan([CONFIG, CREDENTIALS], &[], &variables[first..]).unwrap().ca_bundle;
        bundle.map_or(String::new(), |path| path.file_name().unwrap().display().to_string())
    };
    assert_eq!([0, 1, 2, 3, 4].map(file_name), ["", "aws.pem", "ca.pem", "ssl.pem", ""]);
}

#[test]
fn the_default_chain_asks_only_the_servers_that_are_named() {
    let source = |config: &str, variables: &[Pairs<'_>]| {
        let variables = [&variables.concat()[..], &[("AWS_REGION", "r")]].concat();
        plan([config, ""], DEFAULT_CHAIN, &variables).unwrap().credentials
    };
    let instance = |endpoint: &str| S3Credentials::InstanceProfile { endpoint: endpoint.into() };
    let web = |endpoint: &str| S3Credentials::WebIdentity {
        token_file: "/token".into(),
        role_arn: "role".into(),
        session_name: None,
        endpoint: Some(endpoint.into()),
    };
    let own = "[default]\nec2_metadata_service_endpoint = http://profile.example";
    assert_eq!(source(own, &[]), instance("http://profile.example"));
    assert_eq!(
        source(own, &[&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://own.example/")]]),
        instance("http://own.example")
    );
    let urls = [("AWS_ENDPOINT_URL_STS", "https://sts.example"), ("AWS_ENDPOINT_URL", "https://any.example")];
    assert_eq!(source(CREDENTIALS, &[WEB_VARIABLES, &urls]), web("https://sts.example"));
    let role = "[default]\nrole_arn = role\nweb_identity_token_file = /token";
    assert_eq!(source(role, &[&urls[1..]]), web("https://any.example"));
    assert!(matches!(source(CREDENTIALS, &[TASK_VARIABLES, &WEB_VARIABLES[1..]]), S3Credentials::Static(_)));
}

#[test]
fn what_cannot_be_honoured_is_an_error_instead_of_a_default_of_the_cloud() {
    let refusal = |config: &str, variables: Pairs<'_>| {
        let message = plan([config, ""], &[DEFAULT_CHAIN[0], BUCKET[2]], variables).unwrap_err();
        assert!(!message.contains("hunter"), "{message}");
        message
    };
    for variable in [
        ("AWS_EC2_METADATA_DISABLED", "TRUE"),
        ("AWS_EC2_METADATA_DISABLED", "1"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "own.example"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv5"),
        ("AWS_ENDPOINT_URL", "own.example:9000"),
        ("AWS_ENDPOINT_URL_S3", "https://user:hunter@own.example"),
        ("AWS_USE_FIPS_ENDPOINT", "true"),
        ("AWS_PROFILE", "misspelled"),
        ("AWS_CONFIG_FILE", "~/misspelled"),
        ("AWS_SHARED_CREDENTIALS_FILE", "~/misspelled"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://own.example"),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", ".example/"),
        KEY_VARIABLES[1],
        WEB_VARIABLES[0],
    ] {
        assert!(refusal("", &[variable]).contains(variable.0), "{variable:?}");
    }
    for key in [
        "sso_session",
        "credential_process",
        "source_profile",
        "role_arn",
        "aws_secret_access_key",
        "services",
    ] {
        assert!(refusal(&format!("[default]\n{key} = hunter"), &[]).contains(key), "{key}");
    }
    assert!(refusal("[default]\nhunter", &[]).contains("line 2"));
}

#[test]
fn complete_settings_do_not_depend_on_the_shared_files() {
    let settings = [(ENDPOINT, "http://set.example"), BUCKET[2], KEYS[0], KEYS[1]];
    plan(["damaged", "damaged"], &settings, &[("AWS_PROFILE", "misspelled")]).unwrap();
}
