//! Turns a failed attempt into a message with its cause and the setting to check, and decides whether to repeat it.

use std::error::Error;

use object_store::aws::AwsCredential;
use reqwest::StatusCode;
use thalweg_config::tiered::{S3Config, S3Origins};

use super::document::{Document, Refusal};
use crate::store::backend::thread::Failure;
use crate::store::backend::{bounds, http};

/// Why an attempt has failed.
pub(super) enum Fault {
    /// Another attempt may succeed.
    Transient(String),
    Final(Failure),
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Fault {
        Fault::Final(failure)
    }
}

/// The errors that ask for another attempt, whatever their status.
const TRANSIENT_CODES: [&str; 8] = [
    "IncompleteBody",
    "InternalError",
    "KMS.ThrottlingException",
    "OperationAborted",
    "RequestTimeout",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

/// A request that got no complete response.
pub(super) fn of_transport(error: &reqwest::Error, config: &S3Config) -> Fault {
    let S3Origins { endpoint, region, ca_bundle, .. } = &config.origins;
    if let Some(why) = http::causes(error).find_map(http::untrusted) {
        let fix = match &config.ca_bundle {
            Some(file) => format!("Only the CAs in {} are trusted ({ca_bundle})", file.display()),
            None => "Name a private CA with AWS_CA_BUNDLE, or add it to the PKCS#12 file that -Djavax.net.ssl.trustStore names \
                     in KAFKA_OPTS"
                .to_owned(),
        };
        let text = format!("the server's certificate is not trusted: {why}. Check {endpoint}. {fix}");
        return Failure::Other(text).into();
    }
    let cause = http::root_cause(error);
    Fault::Transient(match error.is_connect() {
        true => format!("the connection failed: {cause}. Check {endpoint} and {region}"),
        false => format!("the request failed: {cause}"),
    })
}

/// An error response. Of its body, only the code and the message are quoted, without the `credential`.
pub(super) fn of_response(
    status: StatusCode,
    body: &[u8],
    credential: Option<&AwsCredential>,
    config: &S3Config,
) -> Fault {
    let refusal = match Document::parse(body) {
        Some(Document::Error(refusal)) => refusal,
        _ => Refusal::default(),
    };
    let [code, message, region] =
        [&refusal.code, &refusal.message, &refusal.region].map(|text| quoted(text, credential));
    let mut text = match (code.as_str(), message.trim_end_matches('.')) {
        ("NoSuchKey", _) => return Failure::NotFound.into(),
        ("", _) => format!("the server responded {status}"),
        (code, "") => format!("the server responded {} {code}", status.as_u16()),
        (code, message) => format!("the server responded {} {code}: {message}", status.as_u16()),
    };
    let is_transient =
        matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) || TRANSIENT_CODES.contains(&&*code);
    if is_transient {
        return Fault::Transient(text);
    }
    if let Some(advice) = advice(status, &Refusal { code, message, region }, config) {
        text = format!("{text}. {advice}");
    }
    Fault::Final(if refusal.code == "InvalidObjectState" {
        Failure::Archived(text)
    } else {
        Failure::Other(text)
    })
}

/// None if the server's own words are all that is known.
fn advice(status: StatusCode, refusal: &Refusal, config: &S3Config) -> Option<String> {
    let S3Origins { endpoint, region, credentials, .. } = &config.origins;
    let region = format!("{region} ({})", config.region);
    let mentions =
        |word| [&refusal.code, &refusal.message].iter().any(|text| text.to_lowercase().contains(word));
    Some(match (refusal.code.as_str(), status.as_u16()) {
        ("NoSuchBucket" | "InvalidBucketName", _) => {
            "The bucket does not exist. Create it, or correct rsm.config.storage.s3.bucket.name".to_owned()
        }
        ("InvalidObjectState", _) => {
            "The object is archived. Copy it back to a readable storage class, and remove the rule that archives".to_owned()
        }
        ("AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion", _) => {
            match refusal.region.as_str() {
                "" => format!("Check {region}"),
                expected => format!("Check {region}; the server expects {expected}"),
            }
        }
        ("RequestTimeTooSkewed", _) => "Check this machine's clock".to_owned(),
        ("InvalidStorageClass", _) => "Check rsm.config.storage.s3.storage.class".to_owned(),
        ("EntityTooLarge", _) | (_, 413) => {
            "Raise the size limit of the server or its proxy above rsm.config.storage.s3.multipart.upload.part.size".to_owned()
        }
        _ if refusal.code.starts_with("KMS.") || mentions("kms:") => {
            "Check that the bucket's KMS key is enabled, and allows the broker kms:GenerateDataKey and kms:Decrypt".to_owned()
        }
        (_, 400) if !config.sends_checksums && (mentions("x-amz-checksum") || mentions("content-md5")) => {
            "Set rsm.config.storage.aws.checksum.check.enabled=true".to_owned()
        }
        ("AccessDenied", _) if mentions("object lock") => return None,
        ("AccessDenied", _) => format!("Check the permissions of {credentials}"),
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken", _) | (_, 401) => {
            format!("Check {credentials}")
        }
        ("", 403) => format!("Check {credentials}, and any proxy in front of the server"),
        (_, 416) => "The object is shorter than expected".to_owned(),
        (_, 300..=399) => format!("Check {region} and {endpoint}"),
        ("", 400..=499) => not_s3(config),
        _ => return None,
    })
}

pub(super) fn not_s3(config: &S3Config) -> String {
    format!("Check that {} is an S3 server", config.origins.endpoint)
}

/// The server's text as a part of one line.
fn quoted(text: &str, credential: Option<&AwsCredential>) -> String {
    let secrets =
        credential.iter().flat_map(|keys| keys.token.iter().chain([&keys.secret_key, &keys.key_id]));
    // A shorter one would match ordinary words.
    let secrets = secrets.filter(|secret| secret.len() >= 6);
    let text = secrets.fold(text.to_owned(), |text, secret| text.replace(secret.as_str(), "[hidden]"));
    text.trim().replace(char::is_control, " ").chars().take(bounds::QUOTED_CHARS_MAX).collect()
}

/// A failure of the service or file that has the credentials. The body of its response may have some.
pub(super) fn of_credentials(error: &(dyn Error + 'static), config: &S3Config) -> Fault {
    let cause = http::root_cause(error);
    let before_body = cause.split(['<', '{']).next().unwrap_or_default().trim_end_matches([':', ' ']);
    let origin = &config.origins.credentials;
    Failure::Other(format!("the credentials cannot be obtained: {before_body:.300}. Check {origin}")).into()
}
