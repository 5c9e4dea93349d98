//! The sources of credentials. Each test names a mock as its source, so none asks an address of a cloud.

use thalweg_config::tiered::{S3Config, S3Credentials};

use super::mock::{Mock, respond};
use super::s3::{config, store};
use super::*;

#[test]
fn credentials_come_from_the_configured_source_or_no_request_is_sent() {
    let (mock, directory) = (Mock::fixed("200 OK", ""), tempfile::tempdir().unwrap());
    let path = directory.path().join("keys");
    let from_file = store(S3Config { credentials: S3Credentials::File(path.clone()), ..config(&mock.url) });
    assert!(failure(block_on(from_file.get("a", 9))).contains(path.to_str().unwrap()));
    std::fs::write(
        &path,
        "rsm.config.storage.aws.access.key.id=FILED\nrsm.config.storage.aws.secret.access.key=s\n",
    )
    .unwrap();
    block_on(from_file.get("a", 9)).unwrap();

    let from = |agent: &Mock| {
        let credentials = S3Credentials::ContainerPod {
            full_uri: agent.url.clone(),
            token_file: mock_token(directory.path()),
        };
        block_on(store(S3Config { credentials, ..config(&mock.url) }).get("a", 9))
    };
    assert!(failure(from(&Mock::fixed("404 Not Found", ""))).contains("404"));
    let keys =
        r#"{"AccessKeyId":"SERVED","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#;
    from(&Mock::fixed("200 OK", keys)).unwrap();

    let [filed, served] = &mock.requests()[..] else { panic!("{:?}", mock.requests()) };
    assert!(filed.contains("Credential=FILED/") && served.contains("Credential=SERVED/"));
}

fn mock_token(directory: &std::path::Path) -> String {
    let path = directory.join("token");
    std::fs::write(&path, "token").unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn a_role_is_fetched_from_the_metadata_service_or_sts_that_is_named() {
    let (mock, directory) = (Mock::fixed("200 OK", ""), tempfile::tempdir().unwrap());
    let metadata = Mock::start(|head, stream| {
        let keys = r#"{"AccessKeyId":"INSTANCE","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#;
        respond(stream, "200 OK", if head.contains("security-credentials/word") { keys } else { "word" });
    });
    let sts = Mock::fixed(
        "200 OK",
        "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>WEB</AccessKeyId><SessionToken>t</SessionToken>\
         <SecretAccessKey>s</SecretAccessKey><Expiration>2999-01-01T00:00:00Z</Expiration></Credentials>\
         </AssumeRoleWithWebIdentityResult></Response>",
    );
    let web = S3Credentials::WebIdentity {
        token_file: mock_token(directory.path()),
        role_arn: "role".to_owned(),
        session_name: None,
        endpoint: Some(sts.url.clone()),
    };
    for credentials in [S3Credentials::InstanceProfile { endpoint: metadata.url.clone() }, web] {
        block_on(store(S3Config { credentials, ..config(&mock.url) }).get("a", 9)).unwrap();
    }
    let [instance, web] = &mock.requests()[..] else { panic!("{:?}", mock.requests()) };
    assert!(instance.contains("Credential=INSTANCE/") && web.contains("Credential=WEB/"));
}
