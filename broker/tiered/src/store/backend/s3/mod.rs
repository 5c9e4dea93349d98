//! S3 and compatible servers as the store.
//!
//! `object_store` signs the requests and fetches credentials. Its own client is not used, because it alters or refuses keys that S3
//! allows, hides the progress of a transfer, and gives no access to an error's code.

mod client;
mod document;
mod explanation;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use reqwest::header::ETAG;
use reqwest::{Method, Url};
use ring::digest::{Context, SHA256};
use thalweg_config::tiered::{S3Config, S3Origins};

use self::client::{Call, Client, Download, Reply};
pub use self::document::check_s3_response;
use self::document::{Document, Page, Part};
use super::thread::{Failure, Lane};
use super::{Lanes, Retries, check_listed, total_bytes};
use crate::store::{Request, Store, Upload};

pub(super) struct S3(Arc<Bucket>);

struct Bucket {
    client: Client,
    lanes: Lanes,
    /// Whether a write has got a version id.
    is_versioned: AtomicBool,
}

impl S3 {
    pub(super) fn new(config: &S3Config, retries: Retries) -> Result<S3, String> {
        let url = endpoint(config)?;
        let place = format!("the S3 bucket {} at {}", config.bucket, url.as_str().trim_end_matches('/'));
        let (client, lanes) = (Client::new(config, &url, retries)?, Lanes::new(&place, config.call_timeout));
        Ok(S3(Arc::new(Bucket { client, lanes, is_versioned: AtomicBool::new(false) })))
    }

    fn read(&self, key: &str, range: Option<Range<u64>>, bytes_max: u64) -> Request<Bytes> {
        let header =
            |range: &Range<u64>| ("range", format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        let headers = range.iter().map(header).collect();
        let call =
            Call { headers, download: Some(Download { range, bytes_max }), ..object(Method::GET, key) };
        let bucket = Arc::clone(&self.0);
        self.0
            .lanes
            .reads
            .request(format!("read {key}"), bytes_max, async move { Ok(bucket.send(call).await?.body) })
    }
}

/// The URL of the server, with the bucket in its host name unless the path style is used.
pub(super) fn endpoint(config: &S3Config) -> Result<Url, String> {
    let mut text = config.endpoint.clone().unwrap_or_else(|| aws_url("s3", &config.region));
    if !config.path_style {
        text = text.replacen("://", &format!("://{}.", config.bucket), 1);
    }
    let S3Origins { endpoint, region, .. } = &config.origins;
    Url::parse(&text).map_err(|error| {
        format!(
            "{text} is not a valid URL for S3: {error}. Check {endpoint}, {region} and \
             rsm.config.storage.s3.path.style.access.enabled"
        )
    })
}

pub(super) fn aws_url(service: &str, region: &str) -> String {
    format!("https://{service}.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
}

/// Refuses a key that would address another object once it is the path of a URL.
pub(super) fn check_key(key: &str) -> Result<(), Failure> {
    match key.is_empty() || key.split('/').any(|part| matches!(part, "." | "..")) {
        true => Err(Failure::Other("a key must not be empty, nor have a part . or ..".to_owned())),
        false => Ok(()),
    }
}

fn object(method: Method, key: &str) -> Call {
    Call { method, key: Some(key.to_owned()), ..Call::default() }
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
        let (bucket, bytes) = (Arc::clone(&self.0), total_bytes(&content));
        let call = Call { body: content, ..bucket.creation(Method::PUT, key) };
        self.0
            .lanes
            .writes
            .request(format!("write {key}"), bytes, async move { bucket.write(call).await.map(drop) })
    }

    fn start_upload(&self, key: &str) -> Request<Box<dyn Upload>> {
        let (bucket, key) = (Arc::clone(&self.0), key.to_owned());
        let mut call =
            Call { query: vec![("uploads", String::new())], ..bucket.creation(Method::POST, &key) };
        if bucket.client.config.sends_checksums {
            call.headers.push(("x-amz-checksum-algorithm", "SHA256".to_owned()));
        }
        self.0.lanes.writes.request(format!("write {key}"), 0, async move {
            let Some(Document::InitiateMultipartUploadResult(upload)) = bucket.document(call).await? else {
                return Err(bucket.unexpected());
            };
            let upload = PartUpload { bucket, key, id: upload.upload_id, parts: Vec::new(), is_over: false };
            Ok(Box::new(upload) as Box<dyn Upload>)
        })
    }

    fn delete(&self, key: &str) -> Request<()> {
        let (bucket, call) = (Arc::clone(&self.0), object(Method::DELETE, key));
        self.0.lanes.writes.request(format!("delete {key}"), 0, async move {
            match bucket.send(call).await {
                Ok(_) | Err(Failure::NotFound) => Ok(()),
                Err(failure) => Err(failure),
            }
        })
    }

    /// Each page is a request with its own timeout.
    fn list(&self, prefix: &str) -> Request<Vec<(String, u64)>> {
        let (bucket, prefix) = (Arc::clone(&self.0), prefix.to_owned());
        Box::pin(async move {
            let (mut keys, mut token) = (Vec::new(), String::new());
            loop {
                let page = Arc::clone(&bucket).page(prefix.clone(), token, keys.len());
                let page = bucket.lanes.reads.request(format!("list {prefix}*"), 0, page).await?;
                keys.extend(page.contents.into_iter().map(|object| (object.key, object.size)));
                token = page.next_continuation_token;
                if token.is_empty() {
                    return Ok(keys);
                }
            }
        })
    }

    fn offload(&self, work: Box<dyn FnOnce() + Send>) -> Request<()> {
        self.0.lanes.offload(work)
    }

    fn bytes_sent(&self) -> u64 {
        self.0.client.sent.load(Ordering::Relaxed)
    }

    /// A write tells without the permission that the bucket's setting needs, but not on every server.
    fn keeps_versions(&self) -> Request<bool> {
        let (bucket, call) =
            (Arc::clone(&self.0), Call { query: vec![("versioning", String::new())], ..Call::default() });
        self.0.lanes.reads.request("read the versioning setting".to_owned(), 0, async move {
            Ok(bucket.is_versioned.load(Ordering::Relaxed)
                || matches!(bucket.document(call).await?, Some(Document::VersioningConfiguration(it)) if it.status == "Enabled"))
        })
    }
}

impl Bucket {
    fn lane(&self, call: &Call) -> &Arc<Lane> {
        if call.method == Method::GET { &self.lanes.reads } else { &self.lanes.writes }
    }

    /// A call that gives an object its storage class.
    fn creation(&self, method: Method, key: &str) -> Call {
        let class =
            self.client.config.storage_class.iter().map(|class| ("x-amz-storage-class", class.clone()));
        Call { headers: class.collect(), ..object(method, key) }
    }

    async fn send(&self, call: Call) -> Result<Reply, Failure> {
        call.key.as_deref().map_or(Ok(()), check_key)?;
        self.client.send(&call, self.lane(&call)).await
    }

    async fn document(&self, call: Call) -> Result<Option<Document>, Failure> {
        Ok(Document::parse(&self.send(call).await?.body))
    }

    /// Sends an object or a part. Its SHA-256 is computed on a worker, because that takes tens of milliseconds.
    async fn write(&self, mut call: Call) -> Result<Part, Failure> {
        let sends_checksum = self.client.config.sends_checksums;
        if sends_checksum || self.client.signs_bodies() {
            let body = call.body.clone();
            let digest = self.lanes.writes.blocking(move || {
                let mut sum = Context::new(&SHA256);
                body.iter().for_each(|piece| sum.update(piece));
                Ok(sum.finish())
            });
            call.digest = Some(digest.await?);
        }
        let checksum = call.digest.filter(|_| sends_checksum).map(|digest| BASE64_STANDARD.encode(digest));
        call.headers.extend(checksum.clone().map(|checksum| ("x-amz-checksum-sha256", checksum)));
        let headers = self.send(call).await?.headers;
        if headers.get("x-amz-version-id").is_some_and(|version| version != "null") {
            self.is_versioned.store(true, Ordering::Relaxed);
        }
        // Without it, something other than a store has accepted the request.
        let etag = headers.get(ETAG).and_then(|etag| etag.to_str().ok()).ok_or_else(|| self.unexpected())?;
        Ok(Part { etag: etag.to_owned(), checksum })
    }

    async fn page(self: Arc<Self>, prefix: String, token: String, listed: usize) -> Result<Page, Failure> {
        check_listed(listed)?;
        let mut query =
            vec![("continuation-token", token.clone()), ("list-type", "2".to_owned()), ("prefix", prefix)];
        query.retain(|(_, value)| !value.is_empty());
        let Some(Document::ListBucketResult(page)) = self.document(Call { query, ..Call::default() }).await?
        else {
            return Err(self.unexpected());
        };
        let fault = match page.next_continuation_token.as_str() {
            "" if page.is_truncated => "the server truncates the listing. It must support ListObjectsV2",
            next if !next.is_empty() && next == token => "the server repeats a page of the listing",
            _ => return Ok(page),
        };
        Err(Failure::Other(fault.to_owned()))
    }

    fn unexpected(&self) -> Failure {
        Failure::Other(format!(
            "the response is not understood. {}",
            explanation::not_s3(&self.client.config)
        ))
    }
}

struct PartUpload {
    bucket: Arc<Bucket>,
    key: String,
    id: String,
    /// Each is set when the server has it.
    parts: Vec<Arc<OnceLock<Part>>>,
    /// Whether nothing is left to abort.
    is_over: bool,
}

impl PartUpload {
    fn call(&self, method: Method) -> Call {
        Call { query: vec![("uploadId", self.id.clone())], ..object(method, &self.key) }
    }

    fn abortion(&mut self) -> impl Future<Output = Result<(), Failure>> + Send + use<> {
        self.is_over = true;
        let (bucket, call) = (Arc::clone(&self.bucket), self.call(Method::DELETE));
        async move { bucket.send(call).await.map(drop) }
    }
}

impl Upload for PartUpload {
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<()> {
        let (bucket, bytes, part) =
            (Arc::clone(&self.bucket), total_bytes(&content), Arc::new(OnceLock::new()));
        self.parts.push(Arc::clone(&part));
        let mut call = Call { body: content, ..self.call(Method::PUT) };
        call.query.insert(0, ("partNumber", self.parts.len().to_string()));
        self.bucket.lanes.writes.request(format!("write {}", self.key), bytes, async move {
            let written = bucket.write(call).await?;
            part.get_or_init(|| written);
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>) -> Request<()> {
        Arc::clone(&self.bucket.lanes.writes).request(format!("write {}", self.key), 0, async move {
            let parts: Option<Vec<Part>> = self.parts.iter().map(|part| part.get().cloned()).collect();
            let body =
                document::completion(&parts.ok_or_else(|| Failure::Other("a part is missing".to_owned()))?);
            let digest = Some(ring::digest::digest(&SHA256, body.as_bytes()));
            match self
                .bucket
                .document(Call { body: vec![body.into()], digest, ..self.call(Method::POST) })
                .await?
            {
                Some(Document::CompleteMultipartUploadResult {}) => self.is_over = true,
                _ => return Err(self.bucket.unexpected()),
            }
            Ok(())
        })
    }

    fn abort(mut self: Box<Self>) -> Request<()> {
        let abortion = self.abortion();
        self.bucket.lanes.writes.request(format!("abort the upload of {}", self.key), 0, abortion)
    }
}

impl Drop for PartUpload {
    /// If the abort fails too, the parts stay until a lifecycle rule of the bucket removes them.
    fn drop(&mut self) {
        if !self.is_over {
            let abortion = self.abortion();
            self.bucket.lanes.writes.detach(abortion);
        }
    }
}
