//! The loop that runs a scraper periodically, forwards its metrics and reports its health.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    batch::{Batch, BatchContext, MetricUnit, OtlpPayload, Payload, Refusal},
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, Fanout, Health,
        UpdateResult,
    },
    ingest::Intake,
};
use futures::FutureExt;
use otelcol_shared::OutputBlock;
use protos::{
    Signal,
    otlp::{ExportMetricsServiceRequest, Message},
};
use support::{
    ArgumentError, clock, rate_limited_log::RateLimitedLog, response_memory,
    shared_fanout::SharedFanout,
};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::polling::{
    aggregation::AggregationBlock,
    catalog::{CatalogError, MetricCatalog, MetricDefinition},
    ownership::Ownership,
    scrape::{Scrape, ScrapedResource},
};

/// Size at which a batch is closed, well below the 4 MiB that gRPC backends accept by default.
const BATCH_BYTES: usize = 1 << 20;

/// The arguments that all scraping receivers have.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct ScrapeArguments {
    /// Time between scrapes. The default is in the description of the component.
    #[attr]
    collection_interval: Option<Duration>,
    /// Time before the first scrape.
    #[attr(default = "1s")]
    initial_delay: Duration,
    /// Timeout of a scrape. `"0s"` means the collection interval.
    #[attr(default = "0s")]
    timeout: Duration,
    /// Enables or disables metrics by name.
    #[attr(default)]
    metrics: BTreeMap<String, bool>,
    /// Enables or disables resource attributes by name.
    #[attr(default)]
    resource_attributes: BTreeMap<String, bool>,
    /// Removes attributes from a metric, and merges its data points.
    #[block(name = "aggregation")]
    aggregations: Vec<AggregationBlock>,
    /// Where to send the metrics.
    #[block]
    output: OutputBlock,
}

impl ScrapeArguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.collection_interval == Some(Duration::ZERO) {
            return Err(ArgumentError::new(
                "collection_interval",
                "must be greater than 0",
            ));
        }
        Ok(())
    }

    fn without_output(&self) -> Self {
        Self {
            output: OutputBlock::default(),
            ..self.clone()
        }
    }

    pub(crate) fn catalog<S: MetricsScraper>(
        &self,
        scraper: &S,
    ) -> Result<Arc<MetricCatalog>, CatalogError> {
        let mut catalog = MetricCatalog::parse(S::CATALOG)?;
        for metric in scraper.configured_metrics() {
            catalog.add(metric);
        }
        catalog.configure(&self.metrics, &self.resource_attributes)?;
        for block in &self.aggregations {
            catalog.add_aggregation(block)?;
        }
        Ok(Arc::new(catalog))
    }
}

/// Reads the metrics of one kind of system.
pub(crate) trait MetricsScraper: Sized + Send + Sync + 'static {
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;
    /// Data that is kept between scrapes, until the arguments change or another node takes over.
    type State: Default + Send;

    /// The table from `catalog/`.
    const CATALOG: &'static str;
    /// The last part of the instrumentation scope's name.
    const SCOPE: &'static str;
    /// The default of `collection_interval`.
    const INTERVAL: Duration = Duration::from_secs(10);
    /// Whether the target is a monitored service, whose failure does not affect health. Otherwise it
    /// is the host or platform that Corten runs on.
    const MONITORS_SERVICE: bool = false;

    fn scrape_arguments(arguments: &Self::Arguments) -> &ScrapeArguments;

    fn scrape_arguments_mut(arguments: &mut Self::Arguments) -> &mut ScrapeArguments;

    fn ownership(_: &Self::Arguments) -> Ownership {
        Ownership::EveryNode
    }

    /// Builds the scraper without contacting anything.
    fn new(arguments: Self::Arguments) -> Result<Self, ComponentError>;

    /// Builds the scraper that succeeds this one, and may share its connections.
    fn with_arguments(&self, arguments: Self::Arguments) -> Result<Self, ComponentError> {
        Self::new(arguments)
    }

    /// Metrics whose names depend on the arguments.
    fn configured_metrics(&self) -> Vec<MetricDefinition> {
        Vec::new()
    }

    fn scrape(
        &self,
        state: &mut Self::State,
        scrape: &mut Scrape,
    ) -> impl Future<Output = Result<(), ComponentError>> + Send;
}

/// A scraper that a pod's annotations can start. The pod controls both the arguments and the server.
pub(crate) trait PodScraper: MetricsScraper {
    /// Builds a scraper that contacts only its endpoint, and uses none of Corten's credentials.
    fn for_pod(arguments: Self::Arguments) -> Result<Self, ComponentError>;
}

#[derive(Debug, thiserror::Error)]
enum ScrapeError {
    #[error("scrape timed out after {0:?}")]
    Timeout(Duration),
    #[error("the pipeline refused the scraped metrics: {0}")]
    Refused(Refusal),
}

/// The default start time of counters. It survives reloads, which would otherwise look like resets.
struct ReceiverStart(u64);

impl Default for ReceiverStart {
    fn default() -> Self {
        Self(clock::nanoseconds())
    }
}

pub(crate) struct ScrapingReceiver<S> {
    /// The scraper and catalog for the next scrape.
    scraper: watch::Sender<(Arc<S>, Arc<MetricCatalog>)>,
    /// Without `output`, which can change.
    arguments: ScrapeArguments,
    ownership: Ownership,
    outputs: SharedFanout,
    /// The resource attributes of a discovered pod.
    pod_attributes: BTreeMap<String, String>,
    ctx: ComponentContext,
}

impl<S: MetricsScraper> graph::Component for ScrapingReceiver<S> {
    type Arguments = S::Arguments;
    type Exports = graph::NoExports;

    fn build(all: S::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Self::new(all, S::new, ctx)
    }

    fn update(&self, change: ArgumentChange<'_, S::Arguments>) -> UpdateResult {
        let arguments = S::scrape_arguments(change.new);
        if arguments.without_output() != self.arguments
            || S::ownership(change.new) != self.ownership
            || change.old == change.new
        {
            return Ok(None);
        }
        // A new scraper would lose its watches and the previous values that rates need.
        let next_scraper = if change.is_limited_to(|all| &mut S::scrape_arguments_mut(all).output) {
            None
        } else {
            let scraper = self.scraper.borrow().0.with_arguments(change.new.clone())?;
            let catalog = self.arguments.catalog(&scraper)?;
            Some(ComponentUpdate::send(
                &self.scraper,
                (Arc::new(scraper), catalog),
            ))
        };
        let output = arguments.output.clone();
        let outputs = self.outputs.clone();
        let ctx = self.ctx.clone();
        Ok(Some(ComponentUpdate::new(move || {
            outputs.replace(metrics_fanout(&output, &ctx));
            if let Some(update) = next_scraper {
                update.apply();
            }
        })))
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let this = self.clone();
        let work = move || this.clone().scrape_periodically().boxed();
        self.ownership.run(&self.ctx, &stop, work).await
    }
}

impl<S: PodScraper> ScrapingReceiver<S> {
    /// Builds the receiver for a pod that another component has discovered.
    pub(crate) fn for_pod(
        arguments: S::Arguments,
        output: &OutputBlock,
        pod_attributes: BTreeMap<String, String>,
        ctx: ComponentContext,
    ) -> Result<Self, ComponentError> {
        let receiver = Self::new(arguments, S::for_pod, ctx)?;
        let outputs = SharedFanout::from(metrics_fanout(output, &receiver.ctx));
        Ok(Self {
            outputs,
            pod_attributes,
            ..receiver
        })
    }
}

impl<S: MetricsScraper> ScrapingReceiver<S> {
    fn new(
        all: S::Arguments,
        build: impl FnOnce(S::Arguments) -> Result<S, ComponentError>,
        ctx: ComponentContext,
    ) -> Result<Self, ComponentError> {
        let arguments = S::scrape_arguments(&all).clone();
        let ownership = S::ownership(&all);
        let scraper = build(all)?;
        let catalog = arguments.catalog(&scraper)?;
        let outputs = SharedFanout::from(metrics_fanout(&arguments.output, &ctx));
        Ok(Self {
            scraper: watch::Sender::new((Arc::new(scraper), catalog)),
            arguments: arguments.without_output(),
            ownership,
            outputs,
            pod_attributes: BTreeMap::new(),
            ctx,
        })
    }

    async fn scrape_periodically(self: Arc<Self>) -> Result<(), ComponentError> {
        self.ctx
            .report(Health::healthy("waiting for the first scrape"));
        let start = self.ctx.reload_state::<ReceiverStart>().0;
        let intake = Intake::new(&self.ctx).without_backpressure();
        let period = self.arguments.collection_interval.unwrap_or(S::INTERVAL);
        let limit = match self.arguments.timeout {
            Duration::ZERO => period,
            limit => limit,
        };

        sleep(self.arguments.initial_delay).await;
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut state = S::State::default();
        let mut scrapers = self.scraper.subscribe();
        let failures = RateLimitedLog::default();
        loop {
            ticks.tick().await;
            let (scraper, catalog) = {
                let latest = scrapers.borrow_and_update();
                if latest.has_changed() {
                    state = S::State::default();
                }
                latest.clone()
            };
            let mut scrape = Scrape::new(catalog, limit);
            let memory = self.ctx.services().api_memory().clone();
            let work = scraper.scrape(&mut state, &mut scrape).boxed();
            let result = timeout(limit, response_memory::scope(memory, work)).await;
            let result = result.unwrap_or_else(|_| Err(ScrapeError::Timeout(limit).into()));
            for (key, value) in &self.pod_attributes {
                for resource in &mut scrape.resources {
                    resource.set(key, value);
                }
            }

            let mut errors = scrape.errors;
            errors.extend(result.err());
            let mut is_refused = false;
            let mut has_metrics = false;
            let outputs = self.outputs.current();
            let unit = outputs.metric_consumers().unit();
            for payload in encode_batches(scrape.resources, S::SCOPE, start, unit) {
                has_metrics = true;
                let batch = Batch {
                    context: BatchContext::default(),
                    payload,
                };
                if let Err(refusal) = intake.submit(&outputs, batch).await {
                    errors.insert(0, ScrapeError::Refused(refusal).into());
                    is_refused = true;
                }
            }

            if let Some(error) = errors.first()
                && let Some(count) = failures.count("scrape", Instant::now())
            {
                let component = &**self.ctx.id();
                tracing::warn!(component, count, "scrape failed: {error}");
            }
            let message = match errors.as_slice() {
                [] => "the last scrape succeeded".to_owned(),
                [error] => error.to_string(),
                [error, more @ ..] => format!("{error} (and {} more)", more.len()),
            };
            if errors.is_empty() {
                self.ctx.report(Health::healthy(message));
            } else if S::MONITORS_SERVICE && !is_refused {
                self.ctx.report_down(message);
            } else {
                self.ctx.report_failure(message, has_metrics && !is_refused);
            }
        }
    }
}

fn metrics_fanout(output: &OutputBlock, ctx: &ComponentContext) -> Fanout {
    output.outputs(ctx).for_signal(Signal::Metrics).clone()
}

/// Encodes one batch at a time, so that a large scrape is in memory as OTLP all at once only if
/// `unit` requires it.
fn encode_batches(
    mut resources: Vec<ScrapedResource>,
    scope: &'static str,
    start: u64,
    unit: MetricUnit,
) -> impl Iterator<Item = Payload> + Send {
    resources.retain(|resource| resource.point_count() > 0);
    resources.iter_mut().for_each(ScrapedResource::aggregate);
    let mut resources = resources.into_iter();
    let time = clock::nanoseconds();
    std::iter::from_fn(move || {
        let mut body = Vec::<u8>::new();
        let mut points = 0;
        while (body.len() < BATCH_BYTES || unit == MetricUnit::Batch)
            && let Some(resource) = resources.next()
        {
            points += resource.point_count() as u64;
            let resource_metrics = vec![resource.into_otlp(scope, start, time)];
            body.extend(ExportMetricsServiceRequest { resource_metrics }.encode_to_vec());
        }
        (points > 0)
            .then(|| Payload::Otlp(OtlpPayload::plain(Signal::Metrics, points, body.into())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_scrape_is_split_without_losing_points() {
        let catalog = Arc::new(MetricCatalog::parse("up | on | int gauge | 1 | Up.").unwrap());
        let mut resource =
            ScrapedResource::new(&catalog, &[("id", "x".repeat(BATCH_BYTES / 2).as_str())]);
        assert_eq!(
            encode_batches(vec![resource.clone()], "test", 0, MetricUnit::Point).count(),
            0
        );
        resource.record("up", 1_i64, &[]);
        for (unit, expected) in [
            (MetricUnit::Point, &[2, 2, 1][..]),
            (MetricUnit::Batch, &[5]),
        ] {
            let sizes: Vec<_> = encode_batches(vec![resource.clone(); 5], "test", 0, unit)
                .map(|payload| payload.items())
                .collect();
            assert_eq!(sizes, expected);
        }
    }
}
