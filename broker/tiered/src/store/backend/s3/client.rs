//! Signs and sends one call of S3's API, and repeats it after a transient fault. Every call that the store makes may be repeated.
//!
//! No timeout limits a transfer that moves: an attempt ends after `attempt_timeout` without progress, and a call once its stalls and
//! pauses add up to `call_timeout`.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode as encode};
use reqwest::header::{CONTENT_LENGTH, CONTENT_RANGE, HeaderMap};
use reqwest::{Method, Response, StatusCode, Url};
use thalweg_config::tiered::S3Config;

use super::document::Document;
use super::explanation::{self, Fault};
use crate::store::backend::buffers::Buffers;
use crate::store::backend::credentials::Credentials;
use crate::store::backend::progress::Progress;
use crate::store::backend::thread::{Failure, Lane};
use crate::store::backend::{Retries, bounds, check_size, http, total_bytes};

/// What Signature Version 4 demands to be percent-encoded.
const ENCODED_IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ENCODED_IN_PATH: &AsciiSet = &ENCODED_IN_QUERY.remove(b'/');

#[derive(Default)]
pub(super) struct Call {
    pub(super) method: Method,
    /// None for the bucket itself.
    pub(super) key: Option<String>,
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Vec<Bytes>,
    /// The SHA-256 of a body that is signed.
    pub(super) digest: Option<ring::digest::Digest>,
    /// Set if the response is an object.
    pub(super) download: Option<Download>,
}

pub(super) struct Download {
    pub(super) range: Option<Range<u64>>,
    pub(super) bytes_max: u64,
}

pub(super) struct Reply {
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

pub(super) struct Client {
    pub(super) config: S3Config,
    /// The bucket's URL, without a trailing slash.
    url: String,
    http: reqwest::Client,
    credentials: Credentials,
    retries: Retries,
    buffers: Arc<Buffers>,
    has_responded: AtomicBool,
    /// The bytes of all request bodies so far.
    pub(super) sent: Arc<AtomicU64>,
}

impl Client {
    pub(super) fn new(config: &S3Config, endpoint: &Url, retries: Retries) -> Result<Client, String> {
        let server = endpoint.as_str().trim_end_matches('/');
        Ok(Client {
            config: config.clone(),
            url: if config.path_style { format!("{server}/{}", config.bucket) } else { server.to_owned() },
            http: http::client(endpoint, config, http::Server::Store)?,
            credentials: Credentials::new(config)?,
            retries,
            buffers: Arc::default(),
            has_responded: AtomicBool::new(false),
            sent: Arc::default(),
        })
    }

    /// TLS protects a body already, and SHA-256 would be the greatest cost of an upload.
    pub(super) fn signs_bodies(&self) -> bool {
        !self.url.starts_with("https:")
    }

    pub(super) async fn send(&self, call: &Call, lane: &Arc<Lane>) -> Result<Reply, Failure> {
        let (mut left, mut attempts) = (self.config.call_timeout, 0);
        loop {
            let transfer = Transfer::new(lane);
            let limit = self.config.attempt_timeout.min(left);
            let why = match transfer.progress.watch(limit, self.attempt(call, &transfer)).await {
                Some(Ok(reply)) => return Ok(reply),
                Some(Err(Fault::Final(failure))) => return Err(failure),
                Some(Err(Fault::Transient(why))) => why,
                None => format!("timed out after {} ms without progress", limit.as_millis()),
            };
            let pause = backoff(attempts);
            attempts += 1;
            left = left.saturating_sub(transfer.progress.idle() + pause);
            // A server that has never responded is more likely misspelled than busy.
            let persists =
                self.retries == Retries::UntilTimeout && self.has_responded.load(Ordering::Relaxed);
            if left.is_zero() || (attempts > bounds::RETRIES_MAX && !persists) {
                return Err(Failure::Other(if attempts > 1 {
                    format!("{why} ({attempts} attempts)")
                } else {
                    why
                }));
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn attempt(&self, call: &Call, transfer: &Arc<Transfer>) -> Result<Reply, Fault> {
        let credential = self.credentials.get().await;
        let credential = credential.map_err(|error| explanation::of_credentials(&*error, &self.config))?;
        let mut request = self.request(call, credential.as_deref()).map_err(|error| {
            let origin = &self.config.origins.credentials;
            Failure::Other(format!("the request is invalid: {}. Check {origin}", http::root_cause(&*error)))
        })?;
        *request.body_mut() = Some(self.body(&call.body, transfer));
        let response = self.http.execute(request).await;
        let mut response = response.map_err(|error| explanation::of_transport(&error, &self.config))?;
        self.has_responded.store(true, Ordering::Relaxed);
        transfer.progress.mark();
        let (status, headers) = (response.status(), response.headers().clone());
        if let Some(download) = call.download.as_ref().filter(|_| status.is_success()) {
            return Ok(Reply { body: self.download(&mut response, download, transfer).await?, headers });
        }
        let body = self.receive(&mut response, Vec::new(), bounds::DOCUMENT_BYTES_MAX, transfer).await?;
        // S3 sends the status of a completion before it knows the outcome.
        let is_late_error =
            call.method == Method::POST && matches!(Document::parse(&body), Some(Document::Error(_)));
        match status.is_success() && !is_late_error {
            true => Ok(Reply { headers, body: body.into() }),
            false => Err(explanation::of_response(status, &body, credential.as_deref(), &self.config)),
        }
    }

    /// The signed head of the request.
    fn request(
        &self,
        call: &Call,
        credential: Option<&AwsCredential>,
    ) -> Result<reqwest::Request, http::AnyError> {
        let path =
            call.key.as_ref().map(|key| format!("/{}", encode(key, ENCODED_IN_PATH))).unwrap_or_default();
        let mut url = Url::parse(&format!("{}{path}", self.url))?;
        let query: Vec<_> = call
            .query
            .iter()
            .map(|(name, value)| format!("{name}={}", encode(value, ENCODED_IN_QUERY)))
            .collect();
        url.set_query(Some(query.join("&")).filter(|query| !query.is_empty()).as_deref());
        let mut head = HttpRequest::new(HttpRequestBody::empty());
        (*head.method_mut(), *head.uri_mut()) = (call.method.clone(), url.as_str().parse()?);
        for (name, value) in &call.headers {
            head.headers_mut().insert(*name, value.parse()?);
        }
        if [Method::PUT, Method::POST].contains(&call.method) {
            head.headers_mut().insert(CONTENT_LENGTH, total_bytes(&call.body).into());
        }
        if let Some(credential) = credential {
            AwsAuthorizer::new(credential, "s3", &self.config.region)
                .with_sign_payload(self.signs_bodies())
                .try_authorize(&mut head, call.digest.as_ref().map(AsRef::as_ref))?;
        }
        let mut request = reqwest::Request::new(call.method.clone(), url);
        *request.headers_mut() = std::mem::take(head.headers_mut());
        Ok(request)
    }

    /// The connection asks for the next slice when it has room, which shows its progress.
    fn body(&self, content: &[Bytes], transfer: &Arc<Transfer>) -> reqwest::Body {
        let (mut left, began) = (total_bytes(content), Instant::now());
        if left == 0 {
            return Bytes::new().into();
        }
        let slices = content
            .iter()
            .flat_map(|piece| piece.chunks(bounds::SLICE_BYTES).map(|slice| piece.slice_ref(slice)));
        let (transfer, sent) = (Arc::clone(transfer), Arc::clone(&self.sent));
        let slices = Vec::from_iter(slices).into_iter().map(move |slice| {
            transfer.count(slice.len());
            sent.fetch_add(slice.len() as u64, Ordering::Relaxed);
            left -= slice.len() as u64;
            if left == 0 {
                // Megabytes may still be in the socket's buffer, where their progress cannot be seen.
                transfer.progress.assume_for(began.elapsed());
            }
            Ok::<_, Infallible>(slice)
        });
        reqwest::Body::wrap_stream(futures_util::stream::iter(slices))
    }

    async fn download(
        &self,
        response: &mut Response,
        wanted: &Download,
        transfer: &Transfer,
    ) -> Result<Bytes, Fault> {
        let status = response.status();
        let served =
            response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok()?.split_once('/'));
        let bytes = match (&wanted.range, served) {
            (None, _) if status == StatusCode::OK => response
                .content_length()
                .map(|size| check_size(&(0..size), size, wanted.bytes_max))
                .transpose()?,
            (Some(range), Some((served, size))) if status == StatusCode::PARTIAL_CONTENT => {
                let bytes = check_size(range, size.parse().unwrap_or(u64::MAX), wanted.bytes_max)?;
                if served != format!("bytes {}-{}", range.start, range.end - 1) {
                    return Err(
                        Failure::Other(format!("the response has another range than {range:?}")).into()
                    );
                }
                Some(bytes)
            }
            _ => {
                return Err(Failure::Other(format!(
                    "the server responded {status}, and ignores the requested range"
                ))
                .into());
            }
        };
        let limit = bytes.unwrap_or(wanted.bytes_max as usize);
        let content = self.receive(response, self.buffers.take(bytes.unwrap_or(0)), limit, transfer).await?;
        match bytes.filter(|bytes| *bytes != content.len()) {
            None => Ok(self.buffers.share(content)),
            Some(bytes) => {
                Err(Failure::Other(format!("the response has {} of {bytes} bytes", content.len())).into())
            }
        }
    }

    async fn receive(
        &self,
        response: &mut Response,
        mut content: Vec<u8>,
        bytes_max: usize,
        transfer: &Transfer,
    ) -> Result<Vec<u8>, Fault> {
        let status = response.status();
        while let Some(piece) =
            response.chunk().await.map_err(|error| explanation::of_transport(&error, &self.config))?
        {
            if piece.len() > bytes_max - content.len() {
                return Err(Failure::Other(format!(
                    "the server responded {status} with more than {bytes_max} bytes"
                ))
                .into());
            }
            transfer.count(piece.len());
            content.extend_from_slice(&piece);
        }
        Ok(content)
    }
}

/// The progress of one attempt, which is also that of its lane.
struct Transfer {
    progress: Progress,
    lane: Arc<Lane>,
    bytes: AtomicU64,
}

impl Transfer {
    fn new(lane: &Arc<Lane>) -> Arc<Transfer> {
        Arc::new(Transfer { progress: Progress::new(), lane: Arc::clone(lane), bytes: AtomicU64::new(0) })
    }

    fn count(&self, bytes: usize) {
        let before = self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if before % bounds::PROGRESS_BYTES + bytes as u64 >= bounds::PROGRESS_BYTES {
            self.progress.mark();
            self.lane.progress.mark();
        }
    }
}

/// Doubles with each retry, and is up to half shorter at random, so that throttled requests do not return together.
fn backoff(retries: u32) -> Duration {
    let full = bounds::BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(retries)).min(bounds::BACKOFF_MAX);
    full.mul_f64(1.0 - f64::from(getrandom::u32().unwrap_or(0)) / f64::from(u32::MAX) / 2.0)
}
