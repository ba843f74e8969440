//! Lists and downloads the objects of an archive.

use std::time::Duration;

use bytes::Bytes;
use engine::batch::{BatchContext, MemoryBudget, Refusal, WorkingMemory};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use http::{HeaderMap, Method};
use http_body_util::BodyExt;
use otelcol_shared::{
    request::http_request,
    s3::{ErrorResponse, S3Archive, object_id},
};
use serde::Deserialize;
use tokio::time::{error::Elapsed, timeout};

/// How long a download may make no progress.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The body of a response.
pub(super) type BodyChunks = BoxStream<'static, Result<Bytes, DownloadError>>;

#[derive(Debug, thiserror::Error)]
pub(super) enum DownloadError {
    #[error("{0}")]
    Retryable(String),
    #[error("{0}")]
    Permanent(String),
}

fn retryable(error: impl ToString) -> DownloadError {
    DownloadError::Retryable(error.to_string())
}

pub(super) fn permanent(error: impl ToString) -> DownloadError {
    DownloadError::Permanent(error.to_string())
}

fn timed_out(_: Elapsed) -> DownloadError {
    retryable(format!("no data received for {READ_TIMEOUT:?}"))
}

impl From<Refusal> for DownloadError {
    fn from(refusal: Refusal) -> Self {
        if refusal.is_retryable() {
            retryable(refusal)
        } else {
            permanent(refusal)
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListingPage {
    is_truncated: bool,
    #[serde(default)]
    contents: Vec<ListedObject>,
    next_continuation_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedObject {
    key: String,
    #[serde(default)]
    last_modified: String,
}

impl ListedObject {
    /// The time in the name takes precedence, because a backlog is uploaded concurrently.
    fn replay_order(&self) -> (i64, i64, String) {
        let uploaded = self
            .last_modified
            .parse()
            .map_or(0, jiff::Timestamp::as_millisecond);

        (
            object_id::parse_time(&self.key).unwrap_or(uploaded),
            uploaded,
            self.key.clone(),
        )
    }
}

/// Returns the keys that start with `prefix`, oldest first.
pub(super) async fn list_keys(
    archive: &S3Archive,
    prefix: &str,
    budget: &MemoryBudget,
) -> Result<Vec<String>, DownloadError> {
    let mut objects = Vec::new();
    let mut token = None::<String>;
    loop {
        let mut query = vec![("list-type", "2"), ("prefix", prefix)];
        query.extend(token.as_deref().map(|token| ("continuation-token", token)));
        let mut memory = WorkingMemory::new(budget, &BatchContext::default());
        let (_, chunks) = get(archive, "", &query, budget).await?;
        let body = read_all(chunks, &mut memory).await?;
        let page: ListingPage = quick_xml::de::from_reader(&body[..])
            .map_err(|error| retryable(format!("invalid object listing: {error}")))?;
        objects.extend(page.contents);
        if !page.is_truncated {
            objects.sort_by_cached_key(ListedObject::replay_order);
            return Ok(objects.into_iter().map(|object| object.key).collect());
        }
        if page.next_continuation_token.is_none() || page.next_continuation_token == token {
            return Err(retryable(
                "the object listing is truncated, but has no new continuation token",
            ));
        }
        token = page.next_continuation_token;
    }
}

/// Starts the download of an object, or of a listing if `key` is empty. Returns the response's
/// headers and body.
pub(super) async fn get(
    archive: &S3Archive,
    key: &str,
    query: &[(&str, &str)],
    budget: &MemoryBudget,
) -> Result<(HeaderMap, BodyChunks), DownloadError> {
    let url = archive
        .url(&archive.arguments.s3_bucket, key, query)
        .map_err(permanent)?;
    let mut headers = archive.signer.sign_get(&url).await.map_err(retryable)?;
    if key.ends_with(".gz") {
        // Some services would otherwise decompress the object.
        headers.insert("accept-encoding", http::HeaderValue::from_static("gzip"));
    }

    let response = archive
        .client
        .open(http_request(Method::GET, url, headers, Bytes::new()));
    let response = timeout(READ_TIMEOUT, response)
        .await
        .map_err(timed_out)?
        .map_err(retryable)?;

    let (head, body) = response.into_parts();
    let status = head.status;
    let chunks = stream::try_unfold(body, |mut body| async move {
        let frame = timeout(READ_TIMEOUT, body.frame())
            .await
            .map_err(timed_out)?;
        let frame = frame.transpose().map_err(retryable)?;
        Ok::<_, DownloadError>(frame.map(|frame| (frame.into_data().unwrap_or_default(), body)))
    })
    .boxed();
    if status.is_success() {
        return Ok((head.headers, chunks));
    }

    let mut memory = WorkingMemory::new(budget, &BatchContext::default());
    let body = read_all(chunks, &mut memory).await?;
    let ErrorResponse { code, message } = quick_xml::de::from_reader(&body[..]).unwrap_or_default();
    let message = format!("HTTP status {status}: {code} {message}");
    Err(match code.as_str() {
        "InvalidObjectState" | "NoSuchKey" => permanent(message),
        _ => retryable(message),
    })
}

async fn read_all(
    mut chunks: BodyChunks,
    memory: &mut WorkingMemory,
) -> Result<Vec<u8>, DownloadError> {
    let mut body = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        // The buffer doubles when it grows.
        memory.reserve(2 * chunk.len())?;
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}
