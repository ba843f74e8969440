//! The remote write client for `corten replay`.

use std::{collections::BTreeMap, pin::Pin, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use prost::Message;
use protos::prometheus::{
    Version,
    messages::v1::{TimeSeries, WriteRequest},
};
use support::blocks::http_client::HttpClient;
use tokio::sync::Semaphore;
use transport::backoff::Backoff;

use super::print_notice;
use crate::{
    batch::Codec,
    cli::ReplayOptions,
    commands::connection::{backend_client, printable_url},
    delivery::{
        DeliveryVerdict, Rejection,
        classify::{
            exemplars::newest_samples,
            rejections::ValidItemsOutcome,
            remote_write::{ResponseClass, WriteResponse},
        },
    },
    error::CommandError,
};

/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum response size.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The backoff if the backend requests no delay.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Maximum concurrent requests while bisecting a rejected request.
const CONCURRENCY: usize = 16;

/// Counts of accepted and rejected samples.
#[derive(Debug, Default)]
pub(super) struct SampleCounts {
    pub(super) accepted: u64,
    /// Rejections by reason.
    pub(super) rejected: BTreeMap<&'static str, RejectedSamples>,
}

/// The samples that were rejected for one reason.
#[derive(Debug, Default)]
pub(super) struct RejectedSamples {
    /// Number of samples known to be rejected.
    pub(super) samples: u64,
    /// Number of samples in partially accepted requests, where the backend did not identify the
    /// rejected ones.
    pub(super) partly_stored: u64,
    /// The backend's first error message.
    pub(super) message: String,
}

impl SampleCounts {
    pub(super) fn add(&mut self, other: Self) {
        self.accepted += other.accepted;
        for (reason, rejected) in other.rejected {
            let sum = self.rejected.entry(reason).or_default();
            sum.samples += rejected.samples;
            sum.partly_stored += rejected.partly_stored;
            if sum.message.is_empty() {
                sum.message = rejected.message;
            }
        }
    }
}

/// A remote write endpoint.
pub(super) struct RemoteWriteEndpoint {
    client: HttpClient,
    url: Uri,
    headers: HeaderMap,
    request_permits: Semaphore,
}

/// The endpoint rejects requests regardless of their samples, so the replay cannot continue.
#[derive(Debug, thiserror::Error)]
#[error("{url} rejected the request: {message}")]
pub(super) struct EndpointError {
    url: String,
    message: String,
}

/// The outcome of a request.
enum SendOutcome {
    Accepted,
    TooLarge(String),
    Rejected(Rejection),
}

/// The outcome of one attempt to send a request.
enum AttemptOutcome {
    /// No response arrived, for this reason.
    Unanswered(String),
    ExemplarRejected(String),
    Verdict(DeliveryVerdict),
}

impl RemoteWriteEndpoint {
    pub(super) fn new(options: &ReplayOptions) -> Result<Self, CommandError> {
        let (url, client) = backend_client(&options.url, &options.connection)?;

        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("content-encoding", "snappy"),
            ("content-type", "application/x-protobuf"),
            ("x-prometheus-remote-write-version", "0.1.0"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        if let Some(tenant) = &options.tenant {
            let tenant = HeaderValue::from_str(tenant);
            let tenant = tenant.map_err(|_| "the tenant is not a valid HTTP header value")?;
            headers.insert("x-scope-orgid", tenant);
        }

        Ok(Self {
            client,
            url,
            headers,
            request_permits: Semaphore::new(CONCURRENCY),
        })
    }

    /// Writes series with distinct labels. A rejected request is bisected to isolate the offending
    /// samples, because Prometheus rejects a whole request if one sample is too old.
    pub(super) fn write(
        &self,
        mut series: Vec<TimeSeries>,
    ) -> Pin<Box<dyn Future<Output = Result<SampleCounts, EndpointError>> + '_>> {
        Box::pin(async move {
            let mut counts = SampleCounts::default();
            if series.is_empty() {
                return Ok(counts);
            }

            let samples = series.iter().map(count_samples).sum();
            let (reason, message, stored_valid_items) = match self.send(&series, samples).await? {
                SendOutcome::Accepted => {
                    counts.accepted = samples;
                    return Ok(counts);
                }
                SendOutcome::TooLarge(message) => ("too_large", message, false),
                SendOutcome::Rejected(rejection) => (
                    rejection.reason,
                    rejection.message,
                    rejection.valid_items == ValidItemsOutcome::Stored,
                ),
            };

            if !stored_valid_items && series.len() > 1 {
                // The halves can be sent concurrently, because order only matters within a series.
                let rest = series.split_off(series.len() / 2);
                let (one, other) = tokio::try_join!(self.write(series), self.write(rest))?;
                counts.add(one);
                counts.add(other);
                return Ok(counts);
            }
            if !stored_valid_items && let Some(rest) = series.first_mut().and_then(split_off_later)
            {
                counts.add(self.write(series).await?);
                counts.add(self.write(vec![rest]).await?);
                return Ok(counts);
            }

            let (samples, partly_stored) = if stored_valid_items && samples > 1 {
                (0, samples)
            } else {
                (samples, 0)
            };
            let rejected = RejectedSamples {
                samples,
                partly_stored,
                message,
            };
            // A request with only exemplars has no samples to count.
            if rejected.samples + rejected.partly_stored > 0 {
                counts.rejected.insert(reason, rejected);
            }
            Ok(counts)
        })
    }

    /// Sends a request and retries until the response is final.
    async fn send(&self, series: &[TimeSeries], items: u64) -> Result<SendOutcome, EndpointError> {
        let request = WriteRequest {
            timeseries: series.to_vec(),
            metadata: Vec::new(),
        };
        let plain = request.encode_to_vec();
        let mut body = Codec::Snappy.compress(&plain);
        let mut has_exemplars = true;
        let _permit = self.request_permits.acquire().await;
        let mut backoff = BACKOFF;
        loop {
            let verdict = match self.post(&body, items).await? {
                AttemptOutcome::Unanswered(cause) => {
                    self.wait_for_retry(backoff.next_delay(), &cause).await;
                    continue;
                }
                AttemptOutcome::ExemplarRejected(_) if has_exemplars => {
                    body = Codec::Snappy.compress(&newest_samples(&plain).0);
                    has_exemplars = false;
                    continue;
                }
                AttemptOutcome::ExemplarRejected(message) => {
                    return Ok(SendOutcome::Rejected(Rejection {
                        reason: "invalid",
                        message,
                        ..Rejection::default()
                    }));
                }
                AttemptOutcome::Verdict(verdict) => verdict,
            };

            match verdict {
                DeliveryVerdict::Delivered
                | DeliveryVerdict::Itemized(_)
                | DeliveryVerdict::Dropped { .. } => return Ok(SendOutcome::Accepted),
                DeliveryVerdict::TooLarge { after, message } => {
                    tokio::time::sleep(after.unwrap_or_default()).await;
                    return Ok(SendOutcome::TooLarge(message));
                }
                DeliveryVerdict::Rejected(mut rejection) => {
                    if !has_exemplars {
                        // The first request has stored the valid samples.
                        rejection.valid_items = ValidItemsOutcome::Stored;
                    }
                    return Ok(SendOutcome::Rejected(rejection));
                }
                DeliveryVerdict::Retry { cause, message, .. } if cause.needs_operator() => {
                    return Err(self.rejection_error(&message));
                }
                DeliveryVerdict::Retry { after, message, .. } => {
                    let delay = after.unwrap_or_else(|| backoff.next_delay());
                    self.wait_for_retry(delay, &message).await;
                }
            }
        }
    }

    /// Makes one attempt, and classifies the response.
    async fn post(&self, body: &Bytes, items: u64) -> Result<AttemptOutcome, EndpointError> {
        let response = self.client.post_whole(
            &self.url,
            &self.headers,
            body.clone(),
            TIMEOUT,
            RESPONSE_BYTES_MAX,
        );
        let (head, body) = match response.await {
            Ok(response) => response.into_parts(),
            Err(error) => return Ok(AttemptOutcome::Unanswered(error.to_string())),
        };
        if head.status == StatusCode::NOT_FOUND {
            return Err(self.rejection_error("404 Not Found; check the remote write path"));
        }

        let response = WriteResponse {
            sent: Version::V1,
            items,
            status: head.status,
            headers: head.headers,
            body,
            retries_429: true,
        };
        match response.classify() {
            ResponseClass::UnknownMessage { message } => Err(self.rejection_error(&message)),
            ResponseClass::ExemplarRejected { message } => {
                Ok(AttemptOutcome::ExemplarRejected(message))
            }
            ResponseClass::Known(verdict) => Ok(AttemptOutcome::Verdict(verdict)),
        }
    }

    async fn wait_for_retry(&self, delay: Duration, cause: &str) {
        let url = printable_url(&self.url);
        print_notice(&format!("{url}: {cause}; retrying in {delay:.1?}"));
        tokio::time::sleep(delay).await;
    }

    fn rejection_error(&self, message: &str) -> EndpointError {
        EndpointError {
            url: printable_url(&self.url),
            message: message.to_owned(),
        }
    }
}

/// Counts the float and histogram samples of a series.
fn count_samples(series: &TimeSeries) -> u64 {
    (series.samples.len() + series.histograms.len()) as u64
}

/// Splits off the later half of a series, if it has more than one timestamp.
fn split_off_later(series: &mut TimeSeries) -> Option<TimeSeries> {
    let numbers = series.samples.iter().map(|sample| sample.timestamp);
    let histograms = series.histograms.iter().map(|sample| sample.timestamp);
    let mut times: Vec<i64> = numbers.chain(histograms).collect();
    times.sort();
    times.dedup();
    let middle = *times.get(times.len() / 2).filter(|_| times.len() > 1)?;
    let is_later = |time: i64| time >= middle;
    Some(TimeSeries {
        labels: series.labels.clone(),
        samples: series
            .samples
            .extract_if(.., |sample| is_later(sample.timestamp))
            .collect(),
        exemplars: series
            .exemplars
            .extract_if(.., |exemplar| is_later(exemplar.timestamp))
            .collect(),
        histograms: series
            .histograms
            .extract_if(.., |sample| is_later(sample.timestamp))
            .collect(),
    })
}
