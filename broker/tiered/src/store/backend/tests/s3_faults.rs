//! Refusals, throttling, stalls and slow links.

use std::io::{Read, Write};
use std::sync::atomic::{AtomicU32, Ordering};

use thalweg_config::tiered::{Backend, S3Config};

use super::mock::{Mock, respond};
use super::s3::{SECRET, config, error_body, store};
use super::*;
use crate::store::{Retries, open_with};

#[test]
fn a_refusal_names_the_bucket_and_the_setting_but_no_secret() {
    for (status, code, expected) in [
        ("404 Not Found", "NoSuchBucket", "rsm.config.storage.s3.bucket.name"),
        ("404 Not Found", "", "rsm.config.storage.s3.endpoint.url"),
        ("403 Forbidden", "InvalidAccessKeyId", "rsm.config.storage.aws.access.key.id (it ends with WXYZ)"),
        ("403 Forbidden", "SignatureDoesNotMatch", "rsm.config.storage.aws.secret.access.key"),
        ("400 Bad Request", "AuthorizationHeaderMalformed", "eu-north-1"),
        ("301 Moved Permanently", "PermanentRedirect", "rsm.config.storage.s3.region"),
    ] {
        let body = if code.is_empty() { format!("<html>{SECRET}</html>") } else { error_body(code) };
        let mock = Mock::fixed(status, &body);
        let store = store(config(&mock.url));
        for message in [
            failure(block_on(store.get("a", 9))),
            failure(block_on(store.put("a", Vec::new()))),
            failure(block_on(store.start_upload("a"))),
            failure(block_on(store.delete("a"))),
            failure(block_on(store.list("a"))),
        ] {
            assert!([expected, "history", &mock.url].iter().all(|part| message.contains(part)), "{message}");
            assert!(!message.contains(SECRET) && !message.contains("KEY-ID"), "{message}");
        }
    }
}

#[test]
fn only_no_such_key_means_a_missing_object() {
    let mock = Mock::fixed("404 Not Found", &error_body("NoSuchKey"));
    let store = store(config(&mock.url));
    assert!(matches!(block_on(store.get_range("a", 0..1)), Err(StoreError::NotFound(_))));
    block_on(store.delete("a")).unwrap();
}

#[test]
fn a_failing_server_gets_few_retries() {
    let mock = Mock::fixed("503 Service Unavailable", &error_body("SlowDown"));
    assert!(failure(block_on(store(config(&mock.url)).get("a", 9))).contains("SlowDown"));
    assert_eq!(mock.requests().len(), 1 + bounds::RETRIES_MAX as usize);
}

#[test]
fn a_request_that_is_silent_or_only_trickles_times_out() {
    let silent = Mock::start(|_, stream| drop(stream.read_to_end(&mut Vec::new())));
    let trickling = Mock::start(|_, stream| {
        let mut written =
            stream.write_all(b"HTTP/1.1 200 OK\r\netag: \"1\"\r\ncontent-length: 1000000\r\n\r\n");
        while written.is_ok() {
            std::thread::sleep(Duration::from_millis(5));
            written = stream.write_all(b" ");
        }
    });
    for mock in [&silent, &trickling] {
        let store = store(S3Config {
            call_timeout: Duration::from_millis(100),
            attempt_timeout: LONG * 100,
            ..config(&mock.url)
        });
        assert!(failure(block_on(store.get("a", 1_000_000))).contains("100 ms"));
        assert!(failure(block_on(store.list("a"))).contains("100 ms"));
        assert!(failure(block_on(store.start_upload("a"))).contains("100 ms"));
    }
}

#[test]
fn a_stalled_attempt_is_repeated() {
    let is_first = std::cell::Cell::new(true);
    let mock = Mock::start(move |_, stream| match is_first.replace(false) {
        true => drop(stream.read_to_end(&mut Vec::new())),
        false => respond(stream, "200 OK", "late"),
    });
    let store =
        store(S3Config { call_timeout: LONG, attempt_timeout: Duration::from_secs(1), ..config(&mock.url) });
    assert_eq!(block_on(store.get("a", 9)).unwrap(), "late");
}

#[test]
fn a_refusal_quotes_the_server_and_blames_nothing_else() {
    for (status, code, message, advice) in [
        ("403 Forbidden", "InvalidObjectState", "Not valid for its class", "archived"),
        ("400 Bad Request", "KMS.DisabledException", "key/7 is disabled", "KMS key"),
        ("403 Forbidden", "AccessDenied", "Not authorized to perform: kms:Decrypt", "KMS key"),
        ("400 Bad Request", "InvalidRequest", "Content-MD5 is required", "checksum.check.enabled"),
        ("400 Bad Request", "EntityTooLarge", "Too large", "part.size"),
        ("403 Forbidden", "QuotaExceeded", "The bucket is full", ""),
    ] {
        let body =
            format!("<Error><Code>{code}</Code><Message>{message}\n&lt;{SECRET}&gt;</Message></Error>");
        let mock = Mock::fixed(status, &body);
        let error = block_on(store(config(&mock.url)).get("a", 9)).unwrap_err();
        let text = error.to_string();
        assert!(text.contains(&format!("{code}: {message} <[hidden]>")) && text.contains(advice), "{text}");
        assert!(!text.contains("access.key") && !text.contains("endpoint.url"), "{text}");
        assert_eq!(matches!(error, StoreError::Archived(_)), advice == "archived");
        assert_eq!(mock.requests().len(), 1);
    }
}

/// A restore gave up after 0.3 s of throttling, and `400 RequestTimeout` was never repeated.
#[test]
fn a_tool_outlasts_more_transient_faults_than_the_broker_waits_for() {
    let attempts = AtomicU32::new(0);
    let mock = Mock::start(move |_, stream| match attempts.fetch_add(1, Ordering::SeqCst) {
        0 => respond(stream, "400 Bad Request", &error_body("RequestTimeout")),
        1 => respond(stream, "429 Too Many Requests", ""),
        2 => drop(stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nla")),
        3..=bounds::RETRIES_MAX => respond(stream, "503 Service Unavailable", &error_body("SlowDown")),
        _ => respond(stream, "200 OK", "late"),
    });
    let config = TieredConfig {
        backend: Backend::S3(config(&mock.url)),
        ..TieredConfig::for_directory("unused".into())
    };
    assert_eq!(block_on(open_with(&config, Retries::UntilTimeout).unwrap().get("a", 9)).unwrap(), "late");
}

/// Each attempt had a deadline, so on a slow link the same part began again for ever.
#[test]
fn a_transfer_that_moves_may_take_longer_than_the_timeouts() {
    const STEPS: usize = 250;
    let (pause, timeout) = (Duration::from_millis(16), Duration::from_secs(3));
    let reading = Mock::slow(pause, |_, stream| respond(stream, "200 OK", ""));
    let step = Bytes::from(vec![0; 128 << 10]);
    let (bytes, content) = (STEPS * step.len(), vec![step.clone(); STEPS]);
    let writing = Mock::start(move |_, stream| {
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {bytes}\r\n\r\n").unwrap();
        for _ in 0..STEPS {
            std::thread::sleep(pause);
            stream.write_all(&step).unwrap();
        }
    });
    let [up, down] = [&reading, &writing]
        .map(|mock| store(S3Config { call_timeout: timeout, attempt_timeout: timeout, ..config(&mock.url) }));
    let (upload, download) = (up.put("a", content), down.get("a", bytes));
    assert_eq!((block_on(upload), block_on(download).unwrap().len()), (Ok(()), bytes));
    assert_eq!(up.bytes_sent(), bytes as u64);
}
