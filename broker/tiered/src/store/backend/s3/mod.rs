//! S3 and compatible servers as the store.

use std::error::Error;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig,
};
use reqwest::Url;
use thalweg_config::tiered::{S3Config, S3Credentials};

use super::buffers::Buffers;
use super::http::{self, Connector};
use super::thread::{Failure, Lane};
use super::{Lanes, bounds, check_key, check_listed, check_size, credentials, total_bytes};
use crate::store::{Request, Store, Upload};

pub(super) struct S3 {
    bucket: Arc<Bucket>,
    lanes: Lanes,
}

struct Bucket {
    client: AmazonS3,
    attributes: Attributes,
    config: S3Config,
    buffers: Arc<Buffers>,
}

impl S3 {
    pub(super) fn new(config: &S3Config) -> Result<S3, String> {
        let url = endpoint(config)?;
        let is_https = url.scheme() == "https";
        let connector = Connector::new(&http::Options {
            is_https,
            checks_certificate: config.checks_certificate,
            may_use_proxy: !http::is_loopback(&url),
            attempt_timeout: config.attempt_timeout,
        })?;
        let url = url.as_str().trim_end_matches('/');
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&config.bucket)
            .with_region(&config.region)
            .with_endpoint(url)
            .with_virtual_hosted_style_request(!config.path_style)
            .with_credentials(credentials::provider(config)?)
            .with_skip_signature(config.credentials == S3Credentials::Anonymous)
            // TLS protects the body already, and SHA-256 would be the greatest cost of an upload.
            .with_unsigned_payload(is_https)
            // Not every compatible server has the request that deletes several objects.
            .with_disable_bulk_delete(true)
            .with_retry(retries(config))
            .with_http_connector(connector);
        if config.sends_checksums {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        let place = format!("the S3 bucket {} at {url}", config.bucket);
        let client = builder.build().map_err(|error| format!("Failed to set up {place}: {error}"))?;
        let attributes =
            config.storage_class.iter().map(|class| (Attribute::StorageClass, class.clone())).collect();
        let bucket = Arc::new(Bucket { client, attributes, config: config.clone(), buffers: Arc::default() });
        Ok(S3 { bucket, lanes: Lanes::new(&place, config.call_timeout) })
    }

    fn read(&self, key: &str, range: Option<Range<u64>>, bytes_max: u64) -> Request<Bytes> {
        let (bucket, path) = (Arc::clone(&self.bucket), path(key));
        self.lanes.reads.request(format!("read {key}"), bytes_max, async move {
            bucket.read(&path?, range, bytes_max).await
        })
    }
}

/// The URL of the server, with the bucket in its host name unless the path style is used.
pub(super) fn endpoint(config: &S3Config) -> Result<Url, String> {
    let mut text = config.endpoint.clone().unwrap_or_else(|| aws_url("s3", &config.region));
    if !config.path_style {
        text = text.replacen("://", &format!("://{}.", config.bucket), 1);
    }
    Url::parse(&text).map_err(|error| {
        format!(
            "{text} is not a valid URL for S3: {error}. Check rsm.config.storage.s3.endpoint.url, \
             rsm.config.storage.s3.region and rsm.config.storage.s3.path.style.access.enabled"
        )
    })
}

pub(super) fn aws_url(service: &str, region: &str) -> String {
    format!("https://{service}.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
}

pub(super) fn retries(config: &S3Config) -> RetryConfig {
    RetryConfig {
        max_retries: bounds::RETRIES_MAX,
        retry_timeout: config.call_timeout,
        ..RetryConfig::default()
    }
}

/// Not `Path::from`, which would percent-encode the key once more than the plugin does.
fn path(key: &str) -> Result<Path, Failure> {
    check_key(key)?;
    Path::parse(key).map_err(|error| Failure::Other(error.to_string()))
}

/// Starts a request that has a body.
fn send(
    lane: &Arc<Lane>,
    what: String,
    bytes: u64,
    put: BoxFuture<'static, Result<(), Failure>>,
) -> Request<()> {
    let workers = Arc::clone(lane);
    lane.request(what, bytes, async move { workers.begin_on_worker(put).await? })
}

impl Store for S3 {
    fn get(&self, key: &str, bytes_max: usize) -> Request<Bytes> {
        self.read(key, None, bytes_max as u64)
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Request<Bytes> {
        // HTTP has no empty range.
        if range.start == range.end {
            return Box::pin(std::future::ready(Ok(Bytes::new())));
        }
        let bytes = range.end.saturating_sub(range.start);
        self.read(key, Some(range), bytes)
    }

    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()> {
        let (bucket, path) = (Arc::clone(&self.bucket), path(key));
        let bytes = total_bytes(&content);
        let put = async move {
            let (payload, options) = (content.into_iter().collect(), bucket.attributes.clone().into());
            bucket.explained(bucket.client.put_opts(&path?, payload, options).await).map(drop)
        };
        send(&self.lanes.writes, format!("write {key}"), bytes, Box::pin(put))
    }

    fn start_upload(&self, key: &str) -> Request<Box<dyn Upload>> {
        let (bucket, path, lane) = (Arc::clone(&self.bucket), path(key), Arc::clone(&self.lanes.writes));
        let what = format!("write {key}");
        self.lanes.writes.request(what.clone(), 0, async move {
            let parts = bucket.client.put_multipart_opts(&path?, bucket.attributes.clone().into()).await;
            let parts = bucket.explained(parts)?;
            Ok(Box::new(PartUpload { parts: Some(parts), bucket, lane, what }) as Box<dyn Upload>)
        })
    }

    fn delete(&self, key: &str) -> Request<()> {
        let (bucket, path) = (Arc::clone(&self.bucket), path(key));
        self.lanes.writes.request(format!("delete {key}"), 0, async move {
            match bucket.explained(bucket.client.delete(&path?).await) {
                Err(Failure::NotFound) => Ok(()),
                result => result,
            }
        })
    }

    /// Each page is a request with its own deadline.
    fn list(&self, prefix: &str) -> Request<Vec<(String, u64)>> {
        let (bucket, lane, prefix) =
            (Arc::clone(&self.bucket), Arc::clone(&self.lanes.reads), prefix.to_owned());
        Box::pin(async move {
            let (mut keys, mut token) = (Vec::new(), None);
            loop {
                let page = Arc::clone(&bucket).page(prefix.clone(), token, keys.len());
                let (page, next) = lane.request(format!("list {prefix}*"), 0, page).await?;
                keys.extend(page);
                token = next;
                if token.is_none() {
                    return Ok(keys);
                }
            }
        })
    }

    fn offload(&self, work: Box<dyn FnOnce() + Send>) -> Request<()> {
        self.lanes.offload(work)
    }
}

impl Bucket {
    async fn read(&self, path: &Path, range: Option<Range<u64>>, bytes_max: u64) -> Result<Bytes, Failure> {
        let mut options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
        options.extensions.insert(http::Streamed);
        let response = self.explained(self.client.get_opts(path, options).await)?;
        let size = response.meta.size;
        let bytes = check_size(&range.unwrap_or(0..size), size, bytes_max)?;
        let (mut body, mut content) = (response.into_stream(), self.buffers.take(bytes));
        while let Some(piece) = self.explained(body.try_next().await)? {
            if piece.len() > bytes - content.len() {
                return Err(Failure::Other(format!("the response has more than {bytes} bytes")));
            }
            content.extend_from_slice(&piece);
        }
        match content.len() {
            received if received == bytes => Ok(self.buffers.share(content)),
            received => Err(Failure::Other(format!("the response has {received} of {bytes} bytes"))),
        }
    }

    async fn page(
        self: Arc<Self>,
        prefix: String,
        token: Option<String>,
        listed: usize,
    ) -> Result<(Vec<(String, u64)>, Option<String>), Failure> {
        check_listed(listed)?;
        let options = PaginatedListOptions { page_token: token.clone(), ..PaginatedListOptions::default() };
        let prefix = Some(prefix.as_str()).filter(|prefix| !prefix.is_empty());
        let page = self.explained(self.client.list_paginated(prefix, options).await)?;
        let next = page.page_token.filter(|next| !next.is_empty());
        if next.is_some() && next == token {
            return Err(Failure::Other("the server repeats a page of the listing".to_owned()));
        }
        let keys = page.result.objects.into_iter().map(|object| (object.location.to_string(), object.size));
        Ok((keys.collect(), next))
    }

    fn explained<T>(&self, result: object_store::Result<T>) -> Result<T, Failure> {
        result.map_err(|error| explain(&error, &self.config))
    }
}

/// Names the cause and the setting to check. It never quotes the body of a response: that of a refused signature repeats
/// the request, with its session token.
fn explain(error: &object_store::Error, config: &S3Config) -> Failure {
    const ENDPOINT: &str = "rsm.config.storage.s3.endpoint.url";
    let chain: Vec<&(dyn Error + 'static)> =
        std::iter::successors(Some(error as &(dyn Error + 'static)), |error| (*error).source()).collect();
    let cause = chain.last().map(ToString::to_string).unwrap_or_default();
    let keys = credentials::settings(&config.credentials);
    let region = format!("rsm.config.storage.s3.region={}", config.region);
    let before_body = cause.split(['<', '{']).next().unwrap_or_default();
    if matches!(error, object_store::Error::Generic { store: credentials::ERROR_MARK, .. }) {
        return Failure::Other(format!(
            "the credentials cannot be obtained: {before_body:.300}. Check {keys}"
        ));
    }
    if let Some(why) = chain.iter().find_map(|error| http::untrusted(*error)) {
        return Failure::Other(format!(
            "the server's certificate is not trusted: {why}. Check {ENDPOINT}. Add a private CA to the system's \
             certificates, or to a PKCS#12 file that -Djavax.net.ssl.trustStore names in KAFKA_OPTS"
        ));
    }
    if let Some(error) = chain.iter().find_map(|error| error.downcast_ref::<HttpError>()) {
        return Failure::Other(match error.kind() {
            HttpErrorKind::Connect => {
                format!("the connection failed: {cause}. Check {ENDPOINT} and {region}")
            }
            HttpErrorKind::Decode => format!("{cause}. Check that {ENDPOINT} is an S3 server"),
            _ => format!("the request failed: {cause}"),
        });
    }
    // The status and the body are not accessible in any other way.
    let status = cause.split_once("status code: ").and_then(|(_, rest)| rest.get(..3));
    let code = element(&cause, "Code");
    let advice = match (code, status) {
        (Some("NoSuchKey"), _) => return Failure::NotFound,
        (Some("NoSuchBucket" | "InvalidBucketName"), _) => {
            "The bucket does not exist. Create it, or correct rsm.config.storage.s3.bucket.name".to_owned()
        }
        (
            Some("AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion"),
            _,
        ) => {
            let expected = element(&cause, "Region").map(|region| format!("; the server expects {region}"));
            format!("Check {region}{}", expected.unwrap_or_default())
        }
        (_, Some("416")) => "The object is shorter than expected".to_owned(),
        (Some("RequestTimeTooSkewed"), _) => "Check this machine's clock".to_owned(),
        (Some("AccessDenied"), _) => {
            format!("Check {keys}, and that they may list the bucket and read, write and delete its objects")
        }
        (Some("ExpiredToken" | "InvalidToken"), _) | (_, Some("401" | "403")) => format!("Check {keys}"),
        (_, Some(redirect)) if redirect.starts_with('3') => format!("Check {region} and {ENDPOINT}"),
        (None, Some(status)) if status.starts_with('4') => format!("Check that {ENDPOINT} is an S3 server"),
        (None, None) if cause.contains("redirect") => {
            return Failure::Other(format!(
                "the server redirects the request. Check {region} and {ENDPOINT}"
            ));
        }
        (None, None) => return Failure::Other(format!("{before_body:.300}")),
        _ => "Check the server".to_owned(),
    };
    let response: Vec<&str> = status.into_iter().chain(code).collect();
    Failure::Other(format!("the server responded {}. {advice}", response.join(" ")))
}

/// The text of an XML element, if it is one word.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (text, _) = xml.split_once(&format!("<{name}>"))?.1.split_once('<')?;
    let is_word = |text: &&str| {
        text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    Some(text.trim()).filter(is_word)
}

struct PartUpload {
    /// None once the object is complete.
    parts: Option<Box<dyn MultipartUpload>>,
    bucket: Arc<Bucket>,
    lane: Arc<Lane>,
    what: String,
}

impl Upload for PartUpload {
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<()> {
        let (bucket, bytes) = (Arc::clone(&self.bucket), total_bytes(&content));
        let parts = self.parts.as_mut().expect("only `finish` takes the parts, and it consumes the upload");
        let part = parts.put_part(content.into_iter().collect());
        send(&self.lane, self.what.clone(), bytes, Box::pin(async move { bucket.explained(part.await) }))
    }

    fn finish(mut self: Box<Self>) -> Request<()> {
        Arc::clone(&self.lane).request(self.what.clone(), 0, async move {
            let parts =
                self.parts.as_mut().expect("only `finish` takes the parts, and it consumes the upload");
            let result = parts.complete().await;
            self.bucket.explained(result)?;
            self.parts = None;
            Ok(())
        })
    }
}

impl Drop for PartUpload {
    /// If the abort fails too, the parts stay until a lifecycle rule of the bucket removes them.
    fn drop(&mut self) {
        let Some(mut parts) = self.parts.take() else { return };
        let bucket = Arc::clone(&self.bucket);
        self.lane.detach(async move { bucket.explained(parts.abort().await) });
    }
}
