//! The link from an exporter to its receiver, which all queues of the exporter share.
//!
//! If the receiver is another Corten, requests are merged, compressed with zstd, given an ID for
//! deduplication, and scheduled by priority. Requests to other receivers bypass all of that, unless
//! a bandwidth limit or priorities are configured.

mod estimate;
mod scheduler;
#[cfg(test)]
mod tests;

use std::{num::NonZeroU64, pin::Pin, sync::Arc, time::Duration};

use http::{HeaderMap, HeaderValue};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use self::scheduler::{LinkScheduler, LinkTurn};
use super::{
    DeliveryVerdict, ExportRequest, RetryCause, consumer::window::merged_request::interrupted,
};
use crate::{
    batch::{Codec, OtlpFrame, Signal, Tenant, columns, offload},
    net::{
        forwarding::{REQUEST_ID, REQUEST_ID_HEADER, ReceiverFeatures},
        upload::UploadProgress,
    },
};

const DEFAULT_PRIORITIES: [Signal; 3] = [Signal::Metrics, Signal::Traces, Signal::Logs];

/// Progress extends an attempt to at most this many timeouts, because it may be that of other
/// requests.
const TIMEOUTS_MAX: u32 = 24;

/// Retries double the timeout up to this many times. A proxy with large buffers hides progress.
const TIMEOUT_DOUBLINGS: u32 = 3;

/// The capacities below which bodies are columnar, and their zstd levels. A slower link leaves more
/// CPU time per byte. Ordinary bodies use the fastest level.
const SLOW_CAPACITY: f64 = 5e5;
const SLOW_LEVEL: i32 = 15;
const MEDIUM_CAPACITY: f64 = 4e6;
const MEDIUM_LEVEL: i32 = 9;

/// On faster links, the uncompressed bytes per second that are columnar, and the length of a burst.
/// Ordinary traffic then saves bandwidth, and a backlog is not limited by the CPU.
const FAST_COLUMNAR_RATE: f64 = 5e6;
const FAST_COLUMNAR_BURST: Duration = Duration::from_secs(2);

/// If this many bodies are being compressed, the CPU may limit the measured capacity. Further ones
/// are treated as on a fast link, which reveals the real capacity.
const COMPRESSIONS_MAX: usize = 2;

/// How long the configured codec is used after another receiver got a negotiated body. During an
/// upgrade, one address leads to both kinds of receiver.
const FALLBACK_PERIOD: Duration = Duration::from_secs(5 * 60);

/// The latency from which the default number of concurrent requests cannot fill a fast link.
const LONG_LATENCY: Duration = Duration::from_millis(50);

/// The configuration of an [`Uplink`].
#[derive(Clone, Debug, Default)]
pub struct UplinkSettings {
    /// Whether to detect a Corten receiver.
    pub negotiate: bool,
    /// The limit on compressed request bodies.
    pub bytes_per_second: Option<NonZeroU64>,
    /// Signals, with the highest priority first.
    pub priorities: Option<Vec<Signal>>,
    /// Tenants whose data precedes that of all others.
    pub priority_tenants: Vec<Tenant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiverKind {
    Unknown,
    Corten(ReceiverFeatures),
    Other,
}

/// How a request's body is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UplinkEncoding {
    /// As the exporter's arguments specify.
    Configured,
    /// In a way that only a Corten is known to accept.
    Negotiated,
}

/// The result of an exchange with the receiver.
#[derive(Debug)]
pub struct UplinkResponse {
    /// The meaning of the response.
    pub verdict: DeliveryVerdict,
    /// The features in the response's headers.
    pub features: Option<ReceiverFeatures>,
}

/// Allows one request on an [`Uplink`] until it is dropped.
pub struct UplinkPermit<'a> {
    turn: Option<LinkTurn<'a>>,
    plain_bytes: u64,
}

impl UplinkPermit<'_> {
    /// Updates the link's estimate with the result of the request.
    pub fn finish(self, verdict: &DeliveryVerdict) {
        let Some(turn) = self.turn else { return };
        if verdict.has_response() {
            turn.completed(self.plain_bytes);
        } else if verdict.retry_cause() == Some(RetryCause::Unanswered) {
            turn.timed_out();
        }
    }
}

/// The link to one destination.
#[derive(Debug)]
pub struct Uplink {
    settings: UplinkSettings,
    /// The codec in which the exporter takes bodies.
    codec: Codec,
    timeout: Duration,
    receiver: Mutex<ReceiverKind>,
    scheduler: LinkScheduler,
    fallback_until: Mutex<Option<Instant>>,
    compressions: Semaphore,
    /// When the columnar bodies on a fast link are within their rate again.
    columnar_until: Mutex<Instant>,
    progress: Arc<UploadProgress>,
}

impl Uplink {
    /// Creates the link of an exporter with this input codec and timeout.
    pub fn new(settings: UplinkSettings, codec: Codec, timeout: Duration) -> Self {
        let receiver = if settings.negotiate {
            ReceiverKind::Unknown
        } else {
            ReceiverKind::Other
        };
        Self {
            scheduler: LinkScheduler::new(settings.bytes_per_second),
            settings,
            codec,
            timeout,
            receiver: Mutex::new(receiver),
            fallback_until: Mutex::default(),
            compressions: Semaphore::new(COMPRESSIONS_MAX),
            columnar_until: Mutex::new(Instant::now()),
            progress: Arc::default(),
        }
    }

    /// The monitor for the exporter's connections.
    pub fn progress(&self) -> Arc<UploadProgress> {
        self.progress.clone()
    }

    /// The longest time that an attempt can take.
    pub fn deadline(&self) -> Duration {
        if self.is_corten() {
            self.timeout.saturating_mul(TIMEOUTS_MAX)
        } else {
            self.timeout
        }
    }

    /// Adds the request's ID to its headers, and compresses a body that the queue left uncompressed.
    pub async fn prepare(
        &self,
        request: &mut ExportRequest,
        headers: &mut HeaderMap,
    ) -> UplinkEncoding {
        let id = request.metadata.values(REQUEST_ID).next();
        if let Some(id) = id.and_then(|id| HeaderValue::from_str(id).ok()) {
            headers.insert(&REQUEST_ID_HEADER, id);
        }

        let was_corten = self.progress.is_enabled();
        if request.frame.codec != Codec::Identity || !was_corten || !self.may_use_zstd() {
            return UplinkEncoding::Configured;
        }

        let mut parts = std::mem::take(&mut request.preceding);
        parts.push(std::mem::take(&mut request.frame.bytes));
        let length: usize = parts.iter().map(bytes::Bytes::len).sum();
        let permit = self.compressions.try_acquire();
        // The receiver may have changed since the queue built the body.
        let (encoding, codec, level) = if self.uses_zstd() {
            (
                UplinkEncoding::Negotiated,
                Codec::Zstd,
                self.columnar_level(length, permit.is_ok()),
            )
        } else {
            (UplinkEncoding::Configured, self.codec, None)
        };

        let compress = move || {
            let plain = protos::merge(&parts);
            let columnar = level.and_then(|level| columns::compress(&plain, level));
            columnar.unwrap_or_else(|| codec.compress(&plain))
        };
        let bytes = match offload(length, compress).await {
            Ok(bytes) => bytes,
            Err(error) => interrupted(error).await,
        };
        request.frame = OtlpFrame {
            codec,
            bytes,
            plain_length: length as u64,
        };
        encoding
    }

    /// Waits for the request's turn, and then runs `exchange`. Returns `None` on a timeout.
    pub async fn send(
        &self,
        request: &ExportRequest,
        encoding: UplinkEncoding,
        exchange: Pin<&mut impl Future<Output = UplinkResponse>>,
    ) -> Option<DeliveryVerdict> {
        let preceding: usize = request.preceding.iter().map(bytes::Bytes::len).sum();
        let bytes = (preceding + request.frame.bytes.len()) as u64;
        let turn = if self.is_scheduled() {
            self.scheduler
                .wait_for_turn(self.rank(request.signal, &request.tenant), bytes)
                .await
        } else if self.may_be_corten() {
            self.scheduler.start(bytes)
        } else {
            let response = timeout(self.timeout, exchange).await.ok()?;
            return Some(self.negotiate(encoding, response));
        };
        let Some(response) = self.until_stalled(&turn, request.attempt, exchange).await else {
            turn.timed_out();
            return None;
        };
        if response.verdict.has_response() {
            turn.completed(preceding as u64 + request.frame.plain_length);
        }
        Some(self.negotiate(encoding, response))
    }

    /// Waits until a body of `bytes` may be sent, for an exporter that enforces its own timeout.
    /// Without a bandwidth limit or priorities, it returns at once.
    pub async fn acquire(&self, request: &ExportRequest, bytes: usize) -> UplinkPermit<'_> {
        let turn = if self.is_scheduled() {
            let rank = self.rank(request.signal, &request.tenant);
            Some(self.scheduler.wait_for_turn(rank, bytes as u64).await)
        } else {
            None
        };
        UplinkPermit {
            turn,
            plain_bytes: request.frame.plain_length,
        }
    }

    /// Runs an exchange. With a Corten receiver, the timeout counts from the last progress.
    async fn until_stalled(
        &self,
        turn: &LinkTurn<'_>,
        attempt: u32,
        mut exchange: Pin<&mut impl Future<Output = UplinkResponse>>,
    ) -> Option<UplinkResponse> {
        let stall_max = self
            .timeout
            .saturating_mul(1 << attempt.min(TIMEOUT_DOUBLINGS));
        let start = Instant::now();
        let mut remaining = self.timeout;
        while !remaining.is_zero() {
            if let Ok(response) = timeout(remaining, exchange.as_mut()).await {
                return Some(response);
            }
            let progress = turn
                .last_progress()
                .max(self.progress.last().unwrap_or(start));
            remaining = stall_max
                .saturating_sub(progress.elapsed())
                .min(self.deadline().saturating_sub(start.elapsed()));
        }
        None
    }

    /// Updates the kind of receiver from a response, and returns the request's verdict.
    fn negotiate(&self, encoding: UplinkEncoding, response: UplinkResponse) -> DeliveryVerdict {
        let UplinkResponse { verdict, features } = response;
        if !self.settings.negotiate {
            return verdict;
        }

        match features {
            Some(features) => {
                self.progress.enable();
                *self.receiver() = ReceiverKind::Corten(features);
            }
            // An error may come from a proxy in front of a Corten, so only a success is evidence.
            None if verdict.reached_storage() => *self.receiver() = ReceiverKind::Other,
            None => {}
        }

        let is_unread = matches!(
            verdict.retry_cause(),
            Some(
                RetryCause::Unreachable
                    | RetryCause::Busy
                    | RetryCause::Unavailable
                    | RetryCause::Unanswered
            )
        );
        if encoding == UplinkEncoding::Configured
            || is_unread
            || features.is_some_and(|features| features.zstd)
        {
            return verdict;
        }

        // Even a success is not trusted, because a lenient receiver may skip what it cannot parse.
        *self.fallback_until.lock() = Some(Instant::now() + FALLBACK_PERIOD);
        let message = format!(
            "receiver no longer advertises Corten's compression; falling back to {}",
            self.codec
        );
        DeliveryVerdict::retry(RetryCause::Busy, None, message)
    }

    /// The priority of a queue. Lower ranks go first.
    pub(super) fn rank(&self, signal: Signal, tenant: &Tenant) -> usize {
        let signals = self
            .settings
            .priorities
            .as_deref()
            .unwrap_or(&DEFAULT_PRIORITIES);
        let rank = signals.iter().position(|listed| *listed == signal);
        let is_ordinary = !self
            .settings
            .priority_tenants
            .iter()
            .any(|listed| listed.bare_name() == tenant.bare_name());
        rank.unwrap_or(signals.len()) + usize::from(is_ordinary) * (signals.len() + 1)
    }

    /// The zstd level for a body of this length, if it should be columnar.
    fn columnar_level(&self, length: usize, has_spare_cpu: bool) -> Option<i32> {
        let capacity = self.scheduler.estimate().capacity;
        if capacity < SLOW_CAPACITY {
            return Some(SLOW_LEVEL);
        }
        if capacity < MEDIUM_CAPACITY && has_spare_cpu {
            return Some(MEDIUM_LEVEL);
        }
        let mut until = self.columnar_until.lock();
        let now = Instant::now();
        if *until >= now + FAST_COLUMNAR_BURST {
            return None;
        }
        *until = now.max(*until) + Duration::from_secs_f64(length as f64 / FAST_COLUMNAR_RATE);
        Some(MEDIUM_LEVEL)
    }

    /// Other codecs are chosen to save CPU time, so they are kept.
    fn may_use_zstd(&self) -> bool {
        matches!(self.codec, Codec::Gzip | Codec::Zstd)
    }

    /// Whether bodies are compressed by [`Uplink::prepare`].
    pub(super) fn uses_zstd(&self) -> bool {
        self.may_use_zstd()
            && *self.receiver() == ReceiverKind::Corten(ReceiverFeatures { zstd: true })
            && self
                .fallback_until
                .lock()
                .is_none_or(|until| until <= Instant::now())
    }

    pub(super) fn is_corten(&self) -> bool {
        matches!(*self.receiver(), ReceiverKind::Corten(_))
    }

    /// Whether requests need an ID. The first ones do, because their responses can be lost too.
    pub(super) fn may_be_corten(&self) -> bool {
        *self.receiver() != ReceiverKind::Other
    }

    /// Whether requests wait for their turn.
    pub(super) fn is_scheduled(&self) -> bool {
        self.settings.bytes_per_second.is_some()
            || self.settings.priorities.is_some()
            || !self.settings.priority_tenants.is_empty()
            || self.is_corten()
    }

    /// The uncompressed bytes that fill the link.
    pub(super) fn window(&self) -> u64 {
        let estimate = self.scheduler.estimate();
        (estimate.window * estimate.ratio) as u64
    }

    /// Whether the receiver is a Corten behind a link with high latency.
    pub(super) fn is_long(&self) -> bool {
        self.is_corten() && self.scheduler.estimate().baseline >= Some(LONG_LATENCY)
    }

    fn receiver(&self) -> MutexGuard<'_, ReceiverKind> {
        self.receiver.lock()
    }
}
