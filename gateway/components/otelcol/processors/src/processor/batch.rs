//! Sets the request size and batching timeout of downstream exporters.
//!
//! This processor buffers nothing. It tags each batch with its settings, and exporters merge
//! batches when they read them from the WAL. Unlike the Collector's batch processor, it therefore
//! loses no data in a crash, and an acknowledgement still means that the data is on disk.
//!
//! ```alloy
//! otelcol.processor.batch "default" {
//!     timeout         = "1s"
//!     send_batch_size = 1000
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
//!         metrics = [otelcol.exporter.otlp.default.input]
//!         traces  = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod metrics;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, MergeSettings, Refusal, RefusalKind,
        RequestMetadata,
    },
    graph::{self, ComponentContext, ComponentError},
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, ProfilesOutputBlock, output::SignalRouter};
use parking_lot::Mutex;
use support::ArgumentError;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::metrics::BatchMetrics;

/// How often unused metadata combinations are evicted.
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);

/// Default maximum number of items per request.
const SEND_BATCH_MAX_SIZE: u32 = 3000;

/// Arguments of `otelcol.processor.batch`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Maximum number of distinct value combinations of `metadata_keys`. Requests with further
    /// combinations are refused. An unused combination expires after `idle_timeout` of `tenancy`.
    #[attr(default = 1000)]
    metadata_cardinality_limit: u32,
    /// Metadata keys to batch by. Only batches with equal values are merged, and all other metadata
    /// is removed, except for the header that names the tenant. Batches of different tenants are
    /// never merged.
    #[attr(default)]
    metadata_keys: Vec<String>,
    /// Maximum number of items per request. 0 means no limit. Defaults to 3000 or
    /// `send_batch_size`, whichever is larger.
    #[attr]
    send_batch_max_size: Option<u32>,
    /// Number of items at which a request is sent without waiting for `timeout`.
    #[attr(default = 2000)]
    send_batch_size: u32,
    /// Maximum time to wait for a request to fill.
    #[attr(default = "200ms")]
    timeout: Duration,
    /// Where to send the data.
    #[block]
    output: ProfilesOutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if (1..self.send_batch_size).contains(&self.max_size()) {
            let reason = format!(
                "must not be less than send_batch_size = {}",
                self.send_batch_size
            );
            return Err(ArgumentError::new("send_batch_max_size", reason));
        }
        let mut seen = HashSet::new();
        match self
            .metadata_keys
            .iter()
            .find(|key| !seen.insert(key.to_ascii_lowercase()))
        {
            Some(twice) => Err(ArgumentError::new(
                "metadata_keys",
                format!("contains {twice:?} twice"),
            )),
            None => Ok(()),
        }
    }

    /// Some Alloy versions have no default maximum, so configurations may set only a large
    /// `send_batch_size`.
    fn max_size(&self) -> u32 {
        let usual = || self.send_batch_size.max(SEND_BATCH_MAX_SIZE);
        self.send_batch_max_size.unwrap_or_else(usual)
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.batch` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
    merging: MergeSettings,
    metadata_keys: Vec<String>,
    combinations: MetadataCombinations,
    outputs: SignalRouter,
    metrics: BatchMetrics,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let merging = MergeSettings {
            items: arguments.send_batch_size.into(),
            items_max: arguments.max_size().into(),
            wait_milliseconds: u64::try_from(arguments.timeout.as_millis()).unwrap_or(u64::MAX),
        };
        for name in &arguments.metadata_keys {
            ctx.declare_header(Some(name));
        }
        let outputs = arguments.output.outputs(&ctx);
        Ok(Self {
            metrics: BatchMetrics::new(merging, &ctx),
            ctx,
            merging,
            combinations: MetadataCombinations::new(arguments.metadata_cardinality_limit),
            metadata_keys: arguments.metadata_keys,
            outputs,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let eviction = async {
            while !self.metadata_keys.is_empty() {
                sleep(EVICTION_INTERVAL).await;
                self.combinations
                    .evict_idle(self.ctx.services().tenants().idle_timeout());
            }
        };
        stop.run_until_cancelled(futures::future::join(
            self.metrics.count_timeouts(),
            eviction,
        ))
        .await;
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        let metadata = batch.context.metadata.only(&self.metadata_keys);
        if let Err(refusal) = self.combinations.admit(&metadata) {
            return Box::pin(async { Err(refusal) });
        }
        batch.context.metadata = forwarded_metadata(&batch.context, &self.metadata_keys);
        batch.context.merging = Some(self.merging);

        Box::pin(async move {
            let signal = batch.signal();
            let items = batch.items();
            let staged = self.outputs.consume(batch).await?;

            self.metrics.add_items(signal, metadata, items);
            self.metrics
                .set_cardinality(self.combinations.count().max(1));
            Ok(staged)
        })
    }
}

/// Different senders are never merged, so the metadata that identifies one can stay.
fn forwarded_metadata(context: &BatchContext, keys: &[String]) -> RequestMetadata {
    context.metadata.filter(|name, value| {
        RequestMetadata::identifies_sender(name, value, &context.tenant)
            || keys.iter().any(|key| key.eq_ignore_ascii_case(name))
    })
}

/// When each metadata combination was last seen. They often name tenants, so they expire as tenants do.
#[derive(Debug)]
struct MetadataCombinations {
    limit: usize,
    seen: Mutex<HashMap<RequestMetadata, Instant>>,
}

impl MetadataCombinations {
    fn new(limit: u32) -> Self {
        Self {
            limit: limit as usize,
            seen: Mutex::default(),
        }
    }

    fn count(&self) -> usize {
        self.seen.lock().len()
    }

    fn evict_idle(&self, timeout: Duration) {
        let now = Instant::now();
        self.seen
            .lock()
            .retain(|_, last_seen| now - *last_seen < timeout);
    }

    fn admit(&self, metadata: &RequestMetadata) -> Result<(), Refusal> {
        if metadata.is_empty() {
            return Ok(());
        }
        let mut seen = self.seen.lock();
        if let Some(last_seen) = seen.get_mut(metadata) {
            *last_seen = Instant::now();
            return Ok(());
        }
        // As in the Collector, 0 means no limit.
        if self.limit > 0 && seen.len() >= self.limit {
            return Err(Refusal {
                kind: RefusalKind::Invalid,
                reason: "metadata_cardinality",
                cause: None,
                message: format!(
                    "more than {} distinct metadata combinations; see \
                     metadata_cardinality_limit",
                    self.limit
                )
                .into(),
            });
        }
        seen.insert(metadata.clone(), Instant::now());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant_metadata(value: &str) -> RequestMetadata {
        RequestMetadata::new([("tenant".to_owned(), value.to_owned())])
    }

    #[test]
    fn tenant_header_is_forwarded_without_being_listed() {
        let pairs = [("tenant_id", "shop"), ("listed", "1"), ("other", "2")];
        let context = BatchContext {
            tenant: engine::batch::Tenant::sanitize("shop"),
            metadata: RequestMetadata::new(
                pairs.map(|(name, value)| (name.to_owned(), value.to_owned())),
            ),
            ..BatchContext::default()
        };
        let forwarded = forwarded_metadata(&context, &["Listed".to_owned()]);
        assert_eq!(forwarded.iter().collect::<Vec<_>>(), pairs[..2]);
    }

    #[test]
    fn metadata_cardinality_is_limited() {
        let combinations = MetadataCombinations::new(2);
        for value in ["a", "b", "a"] {
            assert_eq!(combinations.admit(&tenant_metadata(value)), Ok(()));
        }
        let refusal = combinations.admit(&tenant_metadata("c")).unwrap_err();
        assert_eq!(
            (refusal.kind, refusal.is_retryable()),
            (RefusalKind::Invalid, false)
        );
        assert_eq!(combinations.admit(&RequestMetadata::default()), Ok(()));
        let unbounded = MetadataCombinations::new(0);
        assert!((0..100).all(|n| unbounded.admit(&tenant_metadata(&n.to_string())).is_ok()));
    }

    #[tokio::test(start_paused = true)]
    async fn idle_combination_frees_its_place() {
        let combinations = MetadataCombinations::new(1);
        combinations.admit(&tenant_metadata("gone")).unwrap();
        for is_admitted in [false, true] {
            sleep(Duration::from_mins(30)).await;
            combinations.evict_idle(Duration::from_hours(1));
            assert_eq!(
                combinations.admit(&tenant_metadata("new")).is_ok(),
                is_admitted
            );
        }
    }

    #[test]
    fn sizes_and_keys_are_validated() {
        let good = Arguments {
            metadata_cardinality_limit: 1000,
            metadata_keys: vec!["a".to_owned(), "b".to_owned()],
            send_batch_max_size: Some(0),
            send_batch_size: 10,
            timeout: Duration::from_millis(200),
            output: ProfilesOutputBlock::default(),
            debug_metrics: None,
        };
        assert_eq!(good.check(), Ok(()));

        let small = Arguments {
            send_batch_max_size: Some(9),
            ..good.clone()
        };
        assert_eq!(small.check().unwrap_err().argument, "send_batch_max_size");
        for (size, max) in [(10, 3000), (10_000, 10_000)] {
            let large = Arguments {
                send_batch_size: size,
                send_batch_max_size: None,
                ..good.clone()
            };
            assert_eq!((large.check(), large.max_size()), (Ok(()), max));
        }

        let twice = vec!["a".to_owned(), "A".to_owned()];
        let twice = Arguments {
            metadata_keys: twice,
            ..good
        };
        assert_eq!(twice.check().unwrap_err().argument, "metadata_keys");
    }
}
