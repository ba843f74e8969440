//! Exposes OpenTelemetry metrics for Prometheus to scrape, like the Collector's `prometheus`
//! exporter.
//!
//! `/metrics` serves the latest value of each series in the text, OpenMetrics or protobuf format.
//! Exemplars need OpenMetrics or protobuf, and the buckets of exponential histograms need protobuf.
//! A resource with both `service.name` and `service.instance.id` also gets a `target_info` series.
//!
//! **The series are kept in memory, not in the WAL.** They survive a reload, but not a restart. In a
//! cluster, scrape every node. For durable delivery, use `prometheus.remote_write` instead.
//!
//! Deltas are added up even if they have gaps, overlap or are out of order, whereas the Collector
//! resets the series. A repeat of one of the last four deltas of a series is ignored, unless its
//! interval is empty. Series expire even if the endpoint is never scraped.
//!
//! All tenants share the endpoint, `max_memory` and the type of each metric name. When the memory
//! is full, a tenant's new series replace those of a tenant that holds over twice as much.
//!
//! `corten_ledger_items_total` counts dropped data points by reason:
//!
//! - `temporality`: a non-monotonic delta sum, or no temporality.
//! - `invalid_name`: no usable metric or label name, or a reserved label such as a histogram's `le`.
//! - `too_large`: more than 32 KiB of labels.
//! - `histogram`: an exponential histogram with a scale below -4 or inconsistent counts.
//! - `type_conflict`: a metric of another type already has the name.
//! - `tenant_conflict`: another tenant already has the series. Set `tenant_label`.
//! - `out_of_order`: a histogram delta that is older than its series and has other buckets.
//! - `too_many_series`: `max_memory` or the state budget is used up.
//!
//! ```alloy
//! otelcol.exporter.prometheus_pull "default" {
//!     endpoint = "0.0.0.0:8889"
//! }
//! ```

mod message;
pub(super) mod names;
mod scrape;
mod store;
mod text;
mod translate;

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, StagedWrites, offload},
    graph::{self, ComponentContext, ComponentError, InputSignals, TenantRole, UnsupportedSignal},
    ledger::ItemOutcome,
    net::{
        ListenAddress,
        response::{HttpResponse, refuse},
    },
};
use http::request::Parts;
use otelcol_shared::{
    ConsumerHandle,
    read_only_server::{ReadHandler, ReadOnlyServer, check_endpoint, not_found},
};
use parking_lot::Mutex;
use support::ArgumentError;
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use self::{scrape::ScrapeOptions, store::SeriesStore, translate::TranslationSettings};

/// How often expired series are removed between scrapes.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

/// Arguments of `otelcol.exporter.prometheus_pull`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr]
    endpoint: String,
    /// Whether scrapers may request the OpenMetrics format.
    #[attr(default = false)]
    enable_open_metrics: bool,
    /// Maximum memory for series. Beyond it, new series are dropped. Defaults to an eighth of
    /// `--memory.limit` up to 64 MiB, or a quarter of `--memory.budget` if that is more.
    #[attr]
    max_memory: Option<ByteSize>,
    /// How long a series is exposed after its last update.
    #[attr(default = "5m")]
    metric_expiration: Duration,
    /// Whether samples have the timestamps of their data points instead of the time of the scrape.
    #[attr(default = false)]
    send_timestamps: bool,
    #[squash]
    translation: TranslationSettings,
    #[squash]
    server: ReadOnlyServer,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.metric_expiration.is_zero() {
            return Err(ArgumentError::new(
                "metric_expiration",
                "must be greater than 0",
            ));
        }
        check_endpoint(&self.endpoint)
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts metrics. Other signals are dropped.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.exporter.prometheus_pull` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arc<Arguments>,
    store: Arc<Mutex<SeriesStore>>,
    /// Serialises scrapes, so that only one snapshot of the series exists at a time.
    scraping: Arc<tokio::sync::Mutex<()>>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    const INPUT_SIGNALS: InputSignals =
        InputSignals::METRICS.otherwise(UnsupportedSignal::Dropped("not_metrics"));

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.server.load()?;
        Ok(Self {
            arguments: Arc::new(arguments),
            store: ctx.reload_state(),
            scraping: Arc::default(),
            ctx,
        })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        TenantRole::omits_unless(
            arguments.translation.tenant_label.is_some(),
            "set tenant_label",
        )
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        vec![ListenAddress::Tcp(self.arguments.endpoint.clone())]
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
        let Arguments {
            endpoint,
            server,
            translation,
            ..
        } = &*self.arguments;
        self.store.lock().use_settings(translation, &self.ctx);
        let expire = async {
            loop {
                tokio::time::sleep(EXPIRY_INTERVAL).await;
                self.store.lock().expire(self.arguments.metric_expiration);
            }
        };
        tokio::select! {
            served = server.serve(endpoint, &self.ctx, self.clone(), stop) => served,
            never = expire => never,
        }
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.stage(batch))
    }
}

impl Component {
    /// Translates a batch. The series change only when the request is committed, because a refused
    /// request is retried.
    async fn stage(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let signal = batch.signal();
        let items = batch.items();
        let tenant = batch.context.tenant.clone();
        let mut staged = StagedWrites::nothing();
        let body = batch.payload.otlp()?.bytes();
        let body = body.map_err(|error| Refusal::malformed(error.to_string()))?;
        let arguments = self.arguments.clone();
        let memory = self.ctx.working_memory(&batch);
        let owner = tenant.clone();
        let source_hash = batch.context.source_hash;
        let translated = offload(body.len(), move || {
            arguments
                .translation
                .translate(&body, &owner, source_hash, memory)
        });
        let translated = translated
            .await
            .map_err(|error| Refusal::unavailable("not_translated", error.to_string()))??;

        let pending = Mutex::new(Some(translated));
        let arguments = self.arguments.clone();
        let store = self.store.clone();
        let ctx = self.ctx.clone();
        staged.effects.then(move || {
            let Some(translated) = pending.lock().take() else {
                return;
            };
            let ledger = ctx.services().ledger();
            let memory = ctx.services().memory();
            let limit = arguments
                .max_memory
                .map_or(memory.plan().exposed_series, |size| size.bytes());
            let mut store = store.lock();
            store.use_settings(&arguments.translation, &ctx);
            let dropped = store.apply(translated, limit);
            let count = |outcome, items| ledger.count(ctx.id(), signal, &tenant, outcome, items);
            count(ItemOutcome::Accepted, items);
            count(
                ItemOutcome::Delivered,
                items.saturating_sub(dropped.values().sum()),
            );
            for (reason, items) in dropped {
                count(ItemOutcome::Dropped(reason), items);
            }
        });
        Ok(staged)
    }
}

impl ReadHandler for Component {
    async fn respond(&self, head: &Parts) -> HttpResponse {
        if head.uri.path() != "/metrics" {
            return not_found("/metrics");
        }
        let options = ScrapeOptions::negotiate(&head.headers, &self.arguments);
        let store = self.store.clone();
        let memory = self.ctx.services().memory().clone();
        let expiration = self.arguments.metric_expiration;
        let turn = self.scraping.clone().lock_owned().await;
        let encoded = engine::task::run_blocking(move || {
            let _turn = turn;
            store.lock().expire(expiration);
            let families = store.lock().snapshot();
            options.respond(&families, &memory)
        });
        let encoded = encoded.await.unwrap_or_else(|error| Err(error.into()));
        encoded.unwrap_or_else(|error| {
            refuse(&Refusal::unavailable(
                "not_encoded",
                format!("failed to encode metrics: {error}"),
            ))
        })
    }
}
