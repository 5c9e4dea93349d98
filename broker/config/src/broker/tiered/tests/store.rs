//! The back ends and their credentials. Nothing here opens a store.

use super::*;

pub(super) const PROVIDER: &str = "rsm.config.storage.aws.credentials.provider.class";
pub(super) const ENDPOINT: &str = "rsm.config.storage.s3.endpoint.url";
pub(super) const KEY_VARIABLES: Pairs<'_> =
    &[("AWS_ACCESS_KEY_ID", "hunter-id"), ("AWS_SECRET_ACCESS_KEY", "hunter-secret")];
pub(super) const WEB_VARIABLES: Pairs<'_> =
    &[("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), ("AWS_ROLE_ARN", "role")];
pub(super) const TASK_VARIABLES: Pairs<'_> = &[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/task")];

/// Resolves `settings` with only these environment variables.
pub(super) fn resolved(settings: &[Pairs<'_>], variables: Pairs<'_>) -> Result<S3Config, String> {
    let properties = settings.concat().into_iter().collect();
    let variable =
        |name: &str| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned());
    match resolve::resolve(&BrokerConfig { properties, ..file(&[]) }, &variable)
        .map_err(|error| error.to_string())?
    {
        TieredStorage::On(config) => match &config.backend {
            Backend::S3(s3) => Ok(s3.clone()),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

/// The values of [`BUCKET`] and `settings`, without their origins.
fn s3(settings: &[Pairs<'_>], variables: Pairs<'_>) -> Result<S3Config, String> {
    Ok(S3Config { origins: S3Origins::default(), ..resolved(&[BUCKET, &settings.concat()], variables)? })
}

fn provided(class: &str, variables: Pairs<'_>) -> Result<S3Credentials, String> {
    let class = format!("software.amazon.awssdk.auth.credentials.{class}CredentialsProvider");
    s3(&[&[(PROVIDER, &class)]], variables).map(|s3| s3.credentials)
}

fn sample() -> S3Config {
    S3Config {
        region: "eu-west-1".into(),
        origins: S3Origins::default(),
        ..S3Config::for_endpoint("http://127.0.0.1:1", "history", "hunter-id", "hunter-secret")
    }
}

#[test]
fn three_lines_and_the_usual_variables_are_enough_for_aws() {
    assert_eq!(s3(&[], KEY_VARIABLES), Ok(S3Config { endpoint: None, path_style: false, ..sample() }));
}

#[test]
fn another_server_is_addressed_by_path_and_keys_in_the_file_win_over_variables() {
    let variables = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b"), ("AWS_SESSION_TOKEN", "c")];
    let config = s3(&[KEYS, &[(ENDPOINT, "http://127.0.0.1:1/")]], &variables).unwrap();
    assert!(config == sample() && config.path_style, "{config:?}");
}

#[test]
fn the_options_of_s3_are_read() {
    let options = [
        (ENDPOINT, "https://[::1]:9000"),
        ("rsm.config.storage.aws.certificate.check.enabled", "false"),
        ("rsm.config.storage.aws.checksum.check.enabled", "true"),
        ("rsm.config.storage.s3.api.call.timeout", "2000"),
        ("rsm.config.storage.s3.multipart.upload.part.size", "6000000"),
        ("rsm.config.storage.s3.path.style.access.enabled", "false"),
        ("rsm.config.storage.s3.storage.class", "STANDARD_IA"),
    ];
    let expected = S3Config {
        endpoint: Some(options[0].1.into()),
        checks_certificate: false,
        sends_checksums: true,
        call_timeout: Duration::from_secs(2),
        attempt_timeout: Duration::from_secs(2),
        part_bytes: 6_000_000,
        path_style: false,
        storage_class: Some("STANDARD_IA".into()),
        ..sample()
    };
    assert_eq!(s3(&[KEYS, &options], &[]), Ok(expected));
    let patient = s3(&[KEYS, &[("rsm.config.storage.s3.api.call.attempt.timeout", "900000")]], &[]).unwrap();
    assert_eq!((patient.attempt_timeout.as_secs(), patient.call_timeout.as_secs()), (900, 900));
}

#[test]
fn a_setting_of_s3_that_cannot_be_obeyed_is_refused_without_showing_a_secret() {
    for setting in [
        (ENDPOINT, "127.0.0.1:9000"),
        (ENDPOINT, "http://"),
        (ENDPOINT, "http://127.0.0.1:port"),
        (ENDPOINT, "https://user:hunter@127.0.0.1"),
        ("rsm.config.storage.s3.bucket.name", "s3://history"),
        ("rsm.config.storage.s3.region", ""),
        ("rsm.config.storage.s3.storage.class", "GLACIER"),
        ("rsm.config.storage.s3.sse.customer.key", "hunter"),
        ("rsm.config.storage.s3.server.side.encryption", "AES256"),
        ("rsm.config.storage.root", "/store"),
        ("rsm.config.storage.aws.secret.access.key", ""),
        ("rsm.config.storage.aws.credentials.file", "/keys"),
    ] {
        let message = s3(&[KEYS, &[setting]], &[]).unwrap_err();
        assert!(message.contains(setting.0) && !message.contains("hunter"), "{message}");
    }
}

#[test]
fn missing_credentials_prevent_startup_instead_of_falling_back_to_a_metadata_address() {
    for variables in [&[], &KEY_VARIABLES[..1], WEB_VARIABLES, TASK_VARIABLES] {
        let message = s3(&[], variables).unwrap_err();
        assert!(
            [KEYS[0].0, "AWS_SECRET_ACCESS_KEY", PROVIDER].iter().all(|fix| message.contains(fix)),
            "{message}"
        );
    }
    for class in ["EnvironmentVariable", "WebIdentityTokenFile", "Container", "Profile"] {
        assert!(provided(class, &[]).unwrap_err().contains(PROVIDER), "{class}");
    }
}

#[test]
fn a_file_for_kafka_that_relies_on_the_instance_role_starts_without_tiered_storage() {
    let class = ("rsm.config.storage.backend.class", "io.aiven.kafka.tieredstorage.storage.s3.S3Storage");
    let properties = [BUCKET, &[class]].concat().into_iter().collect();
    let tiered = resolve::resolve(&BrokerConfig { properties, ..file(&[]) }, &|_| None).unwrap();
    assert!(tiered.why_not().unwrap().contains(PROVIDER), "{tiered:?}");
    assert!(s3(&[&[class]], KEY_VARIABLES).is_ok());
    let properties = [BUCKET, &[class]].concat().into_iter().collect();
    let variable = |name: &str| (name == "AWS_PROFILE").then(|| "misspelled".to_owned());
    let tiered = resolve::resolve(&BrokerConfig { properties, ..file(&[]) }, &variable).unwrap();
    assert!(tiered.why_not().unwrap().contains("AWS_PROFILE"), "{tiered:?}");
}

#[test]
fn a_provider_class_chooses_the_source_of_credentials() {
    let web = S3Credentials::WebIdentity {
        token_file: "/token".into(),
        role_arn: "role".into(),
        session_name: None,
        endpoint: None,
    };
    let pod =
        S3Credentials::ContainerPod { full_uri: "http://127.0.0.1:1".into(), token_file: "/token".into() };
    let pod_variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "/token"),
    ];
    for (class, variables, expected) in [
        ("EnvironmentVariable", KEY_VARIABLES, sample().credentials),
        ("WebIdentityTokenFile", WEB_VARIABLES, web),
        ("Container", TASK_VARIABLES, S3Credentials::ContainerTask { relative_uri: "/task".into() }),
        ("Container", &pod_variables, pod),
        (
            "InstanceProfile",
            &[],
            S3Credentials::InstanceProfile { endpoint: "http://169.254.169.254".into() },
        ),
    ] {
        assert_eq!(
            [provided(class, variables), provided("Default", variables)],
            [Ok(expected.clone()), Ok(expected)]
        );
    }
    assert_eq!(provided("Anonymous", KEY_VARIABLES), Ok(S3Credentials::Anonymous));
}

#[test]
fn a_file_of_credentials_must_have_a_whole_key_at_startup() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("keys");
    let resolved =
        || s3(&[&[("rsm.config.storage.aws.credentials.file", path.to_str().unwrap())]], KEY_VARIABLES);
    assert!(resolved().is_err());
    let whole = "aws.access.key.id=hunter-id\nrsm.config.storage.aws.secret.access.key=hunter-secret\n";
    let oversized = format!("{whole}#{}", "-".repeat(crate::bounds::CREDENTIALS_BYTES_MAX));
    for text in ["aws.access.key.id=hunter-id", "aws.secret.access.key=hunter\\u", &oversized] {
        std::fs::write(&path, text).unwrap();
        assert!(!resolved().unwrap_err().contains("hunter"));
    }
    std::fs::write(&path, whole).unwrap();
    assert_eq!(resolved().unwrap().credentials, S3Credentials::File(path.clone()));
    assert_eq!(S3Keys::read(&path).map(S3Credentials::Static), Ok(sample().credentials));
}

#[test]
fn a_key_prefix_in_a_bucket_may_have_any_slashes() {
    let is_accepted = |prefix| s3(&[KEYS, &[("rsm.config.key.prefix", prefix)]], &[]).is_ok();
    assert_eq!(["/kafka/", "/", "a//b", "a/../", "./"].map(is_accepted), [true, true, true, false, false]);
}

#[test]
fn a_directory_store_inside_a_log_directory_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let at = |path: &str| format!("{}/{path}", folder.path().display());
    std::fs::create_dir(at("logs")).unwrap();
    std::os::unix::fs::symlink(at("logs"), at("link")).unwrap();
    let dirs = format!("{},{}", at("logs"), at("later"));
    let is_accepted =
        |root| try_file(&[&[ENABLE, ("log.dirs", &dirs), ("rsm.config.storage.root", &at(root))]]).is_ok();
    assert_eq!(
        ["logs", "logs/store", "later/store", "link/store", "other/../logs/store"].map(is_accepted),
        [false; 5]
    );
    assert_eq!(["logs-store", "logs/../store"].map(is_accepted), [true; 2]);
}
