use std::io::{Read, Write};
use std::sync::Arc;

use thalweg_config::tiered::{Backend, S3Config, S3Credentials};

use super::mock::{Mock, respond};
use super::*;
use crate::store::backend::{http, s3};

pub(super) const SECRET: &str = "the-secret-key";

pub(super) fn config(url: &str) -> S3Config {
    S3Config::for_endpoint(url, "history", "KEY-ID-WXYZ", SECRET)
}

pub(super) fn store(s3: S3Config) -> Arc<dyn Store> {
    open(&TieredConfig { backend: Backend::S3(s3), ..TieredConfig::for_directory("unused".into()) }).unwrap()
}

/// Like S3's own, it repeats what the request contained.
pub(super) fn error_body(code: &str) -> String {
    format!(
        "<Error><Code>{code}</Code><Region>eu-north-1</Region><CanonicalRequest>{SECRET}</CanonicalRequest></Error>"
    )
}

#[test]
fn a_response_of_another_range_or_length_is_refused() {
    for (status, body, is_right) in [
        ("206 Partial Content\r\ncontent-range: bytes 2-4/9", "cde", true),
        ("206 Partial Content\r\ncontent-range: bytes 2-4/9", "cd", false),
        ("206 Partial Content\r\ncontent-range: bytes 2-4/9", "cdef", false),
        ("206 Partial Content\r\ncontent-range: bytes 1-3/9", "bcd", false),
        ("206 Partial Content\r\ncontent-range: bytes 2-3/4", "cd", false),
        ("200 OK", "abc", false),
    ] {
        let mock = Mock::fixed(status, body);
        assert_eq!(
            block_on(store(config(&mock.url)).get_range("a", 2..5)).is_ok(),
            is_right,
            "{status} {body}"
        );
    }
    let mock = Mock::fixed("200 OK", "abc");
    failure(block_on(store(config(&mock.url)).get("a", 2)));
}

#[test]
fn only_an_object_may_be_a_large_response() {
    let size = bounds::DOCUMENT_BYTES_MAX + 1;
    let endless = |status: &'static str| {
        Mock::start(move |_, stream| {
            let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n", 1_u64 << 60);
            let _closed = stream.write_all((head + &" ".repeat(size)).as_bytes());
        })
    };
    let (refusing, accepting) = (endless("404 Not Found"), endless("200 OK"));
    for message in [
        failure(block_on(store(config(&refusing.url)).get("a", usize::MAX))),
        failure(block_on(store(config(&accepting.url)).list("a"))),
        failure(block_on(store(config(&accepting.url)).start_upload("a"))),
    ] {
        assert!(message.contains(&bounds::DOCUMENT_BYTES_MAX.to_string()), "{message}");
    }
    let mock = Mock::fixed("200 OK", &" ".repeat(size));
    assert_eq!(block_on(store(config(&mock.url)).get("a", size)).unwrap().len(), size);
}

#[test]
fn a_line_break_behind_a_key_is_ignored() {
    let mock = Mock::fixed("200 OK", "");
    block_on(store(S3Config::for_endpoint(&mock.url, "history", "ID\n", "secret\n")).get("a", 9)).unwrap();
    assert!(mock.requests()[0].contains("Credential=ID/"));
}

#[test]
fn a_key_is_encoded_once_and_the_settings_reach_the_request() {
    let mock = Mock::fixed("200 OK", "");
    let settings = S3Config {
        storage_class: Some("STANDARD_IA".to_owned()),
        sends_checksums: true,
        ..config(&mock.url)
    };
    block_on(store(settings).put("é%#[ t/0/x.log", pieces(&["x"]))).unwrap();
    block_on(
        store(S3Config { credentials: S3Credentials::Anonymous, ..config(&mock.url) }).put("a", Vec::new()),
    )
    .unwrap();
    let [signed, anonymous] = &mock.requests()[..] else { panic!() };
    assert!(signed.starts_with("PUT /history/%C3%A9%25%23%5B%20t/0/x.log "), "{signed}");
    for header in ["x-amz-storage-class: STANDARD_IA", "x-amz-checksum-sha256", "Credential=KEY-ID-WXYZ/"] {
        assert!(signed.contains(header) && !anonymous.contains(header), "{header}");
    }
    assert!(!anonymous.contains("authorization"));
}

#[test]
fn slashes_in_keys_are_sent_and_listed_as_they_are() {
    let keys = ["/kafka/a", "reports//2026.csv", "folder/", "../up"];
    let objects = keys.map(|key| format!("<Contents><Key>{key}</Key><Size>0</Size></Contents>")).concat();
    let mock = Mock::fixed("200 OK", &format!("<ListBucketResult>{objects}</ListBucketResult>"));
    let store = store(config(&mock.url));
    assert_eq!(block_on(store.list("/")).unwrap(), keys.map(|key| (key.to_owned(), 0)));
    block_on(store.put("/kafka//a", Vec::new())).unwrap();
    failure(block_on(store.delete("a/../b")));
    let [list, put] = &mock.requests()[..] else { panic!() };
    assert!(list.contains("prefix=%2F ") && put.starts_with("PUT /history//kafka//a "), "{list} {put}");
}

#[test]
fn a_listing_that_is_not_whole_is_refused() {
    for body in ["", "<html></html>", "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"]
    {
        let mock = Mock::fixed("200 OK", body);
        failure(block_on(store(config(&mock.url)).list("")));
    }
}

#[test]
fn versioning_is_seen_in_a_write_or_in_the_setting_of_the_bucket() {
    let setting =
        |status| format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    for (status, body, expected) in [
        ("200 OK\r\nx-amz-version-id: 7", String::new(), true),
        ("200 OK", setting("Enabled"), true),
        ("200 OK\r\nx-amz-version-id: null", setting("Suspended"), false),
    ] {
        let mock = Mock::fixed(status, &body);
        let store = store(config(&mock.url));
        block_on(store.put("a", Vec::new())).unwrap();
        assert_eq!(block_on(store.keeps_versions()), Ok(expected), "{status}");
    }
}

#[test]
fn a_listing_has_all_pages_and_its_prefix_needs_no_slash() {
    let mock = Mock::start(|head, stream| {
        let (key, more) = match head.contains("continuation-token") {
            false => ("pre-a", "<NextContinuationToken>next</NextContinuationToken>"),
            true => ("pre-b", ""),
        };
        let object =
            format!("<Key>{key}</Key><Size>3</Size><LastModified>2024-01-01T00:00:00Z</LastModified>");
        respond(
            stream,
            "200 OK",
            &format!("<ListBucketResult><Contents>{object}</Contents>{more}</ListBucketResult>"),
        );
    });
    let keys = block_on(store(config(&mock.url)).list("pre-")).unwrap();
    assert_eq!(keys, [("pre-a".to_owned(), 3), ("pre-b".to_owned(), 3)]);
    assert!(mock.requests().iter().all(|head| head.contains("prefix=pre- ")));
}

#[test]
fn an_upload_that_does_not_finish_is_aborted() {
    let mock = Mock::start(|head, stream| match head.contains("?uploads") {
        true => respond(
            stream,
            "200 OK",
            "<InitiateMultipartUploadResult><UploadId>7</UploadId></InitiateMultipartUploadResult>",
        ),
        // S3 may report the failure of a completion with the status 200.
        false => respond(stream, "200 OK", &error_body("InvalidPart")),
    });
    let aborts =
        || mock.requests().iter().filter(|head| head.starts_with("DELETE /history/a?uploadId=7")).count();
    let store = store(config(&mock.url));
    drop(block_on(store.start_upload("a")).unwrap());
    eventually(|| aborts() == 1);
    let mut upload = block_on(store.start_upload("a")).unwrap();
    block_on(upload.put_part(pieces(&["x"]))).unwrap();
    assert!(failure(block_on(upload.finish())).contains("InvalidPart"));
    eventually(|| aborts() == 2);
}

#[test]
fn a_redirect_is_not_followed() {
    let elsewhere = Mock::fixed("200 OK", "");
    let mock = Mock::fixed(&format!("307 Temporary Redirect\r\nlocation: {}", elsewhere.url), "");
    assert!(failure(block_on(store(config(&mock.url)).get("a", 9))).contains("rsm.config.storage.s3.region"));
    assert!(elsewhere.requests().is_empty());
}

#[test]
fn a_failed_handshake_names_the_endpoint_and_no_tls_provider_is_installed() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().take(1 + bounds::RETRIES_MAX as usize).for_each(drop));
    let message =
        failure(block_on(store(S3Config { checks_certificate: false, ..config(&url) }).get("a", 9)));
    assert!(message.contains(&url) && message.contains("rsm.config.storage.s3.endpoint.url"), "{message}");
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
}

#[test]
fn a_private_certificate_is_refused_unless_a_bundle_has_it_or_the_check_is_off() {
    use rustls::pki_types::pem::PemObject;
    let fixture = |name| format!("{}/tests/fixtures/aiven/{name}", env!("CARGO_MANIFEST_DIR"));
    let certificate = PemObject::from_pem_file(fixture("certificate.pem")).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(thalweg_security::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], PemObject::from_pem_file(fixture("private.pem")).unwrap());
    let (tls, listener) = (Arc::new(tls.unwrap()), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("https://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        for socket in listener.incoming().take(3) {
            let session = rustls::ServerConnection::new(Arc::clone(&tls)).unwrap();
            let mut stream = rustls::StreamOwned::new(session, socket.unwrap());
            if stream.read(&mut [0; 4096]).is_ok_and(|bytes| bytes > 0) {
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").unwrap();
            }
        }
    });
    let message = failure(block_on(store(config(&url)).get("a", 9)));
    assert!(message.contains("javax.net.ssl.trustStore"), "{message}");
    let bundled = |name| S3Config { ca_bundle: Some(fixture(name).into()), ..config(&url) };
    let missing = TieredConfig {
        backend: Backend::S3(bundled("missing.pem")),
        ..TieredConfig::for_directory("unused".into())
    };
    assert!(open(&missing).err().unwrap().contains("missing.pem"));
    assert_eq!(block_on(store(bundled("certificate.pem")).get("a", 9)).unwrap(), "ok");
    let unchecked = store(S3Config { checks_certificate: false, ..config(&url) });
    assert_eq!(block_on(unchecked.get("a", 9)).unwrap(), "ok");
    server.join().unwrap();
}

#[test]
fn the_url_has_the_bucket_in_its_host_unless_the_path_style_is_used() {
    let url = |endpoint: Option<&str>, path_style| {
        let config = S3Config {
            endpoint: endpoint.map(str::to_owned),
            path_style,
            region: "eu-north-1".to_owned(),
            ..config("http://localhost")
        };
        s3::endpoint(&config).map(String::from)
    };
    assert_eq!(url(None, false).unwrap(), "https://history.s3.eu-north-1.amazonaws.com/");
    assert_eq!(s3::aws_url("sts", "cn-north-1"), "https://sts.cn-north-1.amazonaws.com.cn");
    assert_eq!(url(None, true).unwrap(), "https://s3.eu-north-1.amazonaws.com/");
    assert_eq!(url(Some("http://store.example:9000"), false).unwrap(), "http://history.store.example:9000/");
    assert!(url(Some("http://127.0.0.1:9000"), false).unwrap_err().contains("path.style.access.enabled"));
}

#[test]
fn loopback_endpoints_are_recognized_so_that_they_bypass_a_proxy() {
    let is_loopback = |host| http::is_loopback(&format!("http://{host}:9000").parse().unwrap());
    assert!(
        ["localhost", "history.localhost", "127.0.0.1", "127.8.0.1", "[::1]"].into_iter().all(is_loopback)
    );
    assert!(!["localhost.example", "127.example", "192.0.2.1"].into_iter().any(is_loopback));
}
