//! The queue and retry settings of a destination.

use std::time::Duration;

use tokio::time::Instant;
use transport::backoff::{Backoff, Jitter};

use crate::batch::{Codec, OnFull};

/// The delivery settings that an exporter derives from its arguments.
#[derive(Clone, Debug)]
pub struct DeliverySettings {
    /// The queue. Without one, each batch is sent while the client waits.
    pub queue: Option<QueueSettings>,
    /// The retry policy.
    pub retry: RetryPolicy,
    /// The compression of request bodies.
    pub codec: Codec,
    /// The client headers that are stored with each record for the outgoing request.
    pub context_keys: Vec<String>,
}

/// The settings of a destination's queues.
#[derive(Clone, Debug)]
pub struct QueueSettings {
    /// The size limit, in addition to the fair share of the WAL.
    pub size: QueueSize,
    /// The limits on bytes and age, and the policy at a limit.
    pub budget: QueueBudget,
    /// The maximum number of requests in flight.
    pub consumers: usize,
    /// The name of the argument that sets it.
    pub consumers_argument: &'static str,
    /// The name of the argument that limits the size of a request, if the exporter has one.
    pub size_argument: Option<&'static str>,
    /// Whether a request blocks on a full queue instead of being refused immediately.
    pub block_on_overflow: bool,
    /// How records are batched unless an `otelcol.processor.batch` specifies it.
    pub merging: Option<crate::batch::MergeSettings>,
    /// The order in which a backlog and fresh data are sent.
    pub catch_up: CatchUp,
    /// Whether samples and log lines are sent without waiting for older ones on other nodes.
    pub accepts_out_of_order: bool,
    /// The uncompressed size above which records are not merged into a request.
    pub merge_bytes_max: u64,
    /// The configured uncompressed size above which a single record is split.
    pub request_bytes_max: Option<u64>,
}

/// The default maximum of a merged request, in uncompressed bytes. It is half of the 4 MiB that
/// gRPC servers accept by default, which leaves a margin for the last record.
pub(super) const MERGE_BYTES_MAX: u64 = 2 << 20;

impl Default for QueueSettings {
    /// The Collector's defaults: ten concurrent requests, and no blocking.
    fn default() -> Self {
        let size = QueueSize::Unbounded;
        Self {
            size,
            budget: QueueBudget::default(),
            consumers: 10,
            consumers_argument: "num_consumers",
            size_argument: None,
            block_on_overflow: false,
            merging: None,
            catch_up: CatchUp::default(),
            accepts_out_of_order: false,
            merge_bytes_max: MERGE_BYTES_MAX,
            request_bytes_max: None,
        }
    }
}

impl QueueSettings {
    /// The smallest limits of a WAL queue. Its [meter](super::capacity) raises the size.
    pub(super) fn limits(&self) -> wal::QueueLimits {
        self.limits_with_size(Some(self.size.amount()))
    }

    /// The limits of a WAL queue, with a size in the WAL's records, items or bytes.
    pub(super) fn limits_with_size(&self, size: Option<u64>) -> wal::QueueLimits {
        let mut limits = wal::QueueLimits {
            bytes: self.budget.bytes,
            age: self.budget.age,
            policy: match self.budget.on_full {
                OnFull::Refuse | OnFull::Block | OnFull::DropNewest => wal::Policy::Refuse,
                OnFull::DropOldest => wal::Policy::DropOldest,
            },
            ..wal::QueueLimits::default()
        };
        match self.size {
            QueueSize::Unbounded => {}
            QueueSize::Requests(_) => limits.records = size,
            QueueSize::Items(_) => limits.items = size,
            QueueSize::Bytes(_) | QueueSize::LineBytes(_) => {
                limits.bytes = limits.bytes.into_iter().chain(size).min();
            }
        }
        limits
    }
}

/// The limits of each queue. With [`OnFull::DropOldest`], bytes are limited for the whole
/// destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueBudget {
    /// Bytes as stored.
    pub bytes: Option<u64>,
    /// The maximum time since the oldest record was accepted.
    pub age: Option<Duration>,
    /// The policy when this budget or the queue size is reached.
    pub on_full: OnFull,
}

/// The order in which a backlog and fresh data are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CatchUp {
    /// Fresh data goes first if the payload format allows it.
    #[default]
    Auto,
    /// The oldest data always goes first.
    InOrder,
}

/// The size limit of a queue, in a unit of Alloy or the Collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueSize {
    /// Limited only by the queue's share of the WAL.
    Unbounded,
    /// Requests. Behind a batch processor or a batching source, each counts as its fraction of a batch.
    Requests(u64),
    /// Log records, data points or spans.
    Items(u64),
    /// The bytes of requests: uncompressed, or as staged if that is less.
    Bytes(u64),
    /// The bytes of Loki lines and their structured metadata.
    LineBytes(u64),
}

impl QueueSize {
    pub(super) fn amount(self) -> u64 {
        match self {
            Self::Unbounded => u64::MAX,
            Self::Requests(amount)
            | Self::Items(amount)
            | Self::Bytes(amount)
            | Self::LineBytes(amount) => amount,
        }
    }
}

/// The retry policy: exponential backoff with jitter.
#[derive(Clone, Debug, PartialEq)]
pub struct RetryPolicy {
    /// Whether failed requests are retried.
    pub enabled: bool,
    /// The initial backoff.
    pub initial: Duration,
    /// The maximum backoff.
    pub max: Duration,
    /// The factor by which the backoff grows.
    pub multiplier: f64,
    /// The jitter, as a fraction of the backoff, which keeps nodes from retrying in step.
    pub randomization: f64,
    /// How long to retry before the data is dropped and counted. `None` retries indefinitely.
    pub max_elapsed: Option<Duration>,
}

impl RetryPolicy {
    /// The ledger reason for data that failed while retries were disabled.
    pub const DISABLED: &str = "retry_disabled";

    /// The ledger reason for data that was retried for `max_elapsed`.
    pub const EXPIRED: &str = "max_elapsed_time";

    /// The backoff after this many consecutive failures.
    pub(super) fn pause(&self, failures: u32, random: f64) -> Duration {
        Backoff::new(self.initial, self.max)
            .with_multiplier(self.multiplier)
            .with_jitter(Jitter::Fraction(self.randomization))
            .delay_after(failures, random)
    }

    /// The reason to drop data whose first attempt was at `since`, if the policy requires it.
    pub(super) fn gives_up(&self, since: Option<Instant>) -> Option<&'static str> {
        let since = since?;
        match self.max_elapsed {
            _ if !self.enabled => Some(Self::DISABLED),
            Some(bound) if since.elapsed() > bound => Some(Self::EXPIRED),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_its_maximum() {
        let retry = RetryPolicy {
            enabled: true,
            initial: Duration::from_secs(5),
            max: Duration::from_secs(30),
            multiplier: 1.5,
            randomization: 0.5,
            max_elapsed: None,
        };
        let middle = |failures| retry.pause(failures, 0.5).as_secs_f64();
        assert_eq!([1, 2, 3].map(middle), [5.0, 7.5, 11.25]);
        assert_eq!([9, u32::MAX].map(middle), [30.0, 30.0]);
        assert_eq!(retry.pause(1, 0.0), Duration::from_millis(2500));
        assert_eq!(retry.pause(1, 1.0), Duration::from_millis(7500));
    }

    #[test]
    fn smaller_of_two_byte_limits_applies() {
        for (size, budget, expected) in [
            (QueueSize::Bytes(5), Some(9), Some(5)),
            (QueueSize::Bytes(9), Some(5), Some(5)),
            (QueueSize::Bytes(9), None, Some(9)),
            (QueueSize::Requests(1), Some(5), Some(5)),
            (QueueSize::Unbounded, None, None),
        ] {
            let bytes = budget;
            let budget = QueueBudget {
                bytes,
                ..QueueBudget::default()
            };
            let settings = QueueSettings {
                size,
                budget,
                ..QueueSettings::default()
            };
            assert_eq!(settings.limits().bytes, expected, "{size:?} {bytes:?}");
        }
    }
}
