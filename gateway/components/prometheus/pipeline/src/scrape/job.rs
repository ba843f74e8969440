//! Scrapes a target when the scheduler calls for it, and forwards the result.

mod forward;

use std::{sync::Arc, time::Duration};

use engine::{
    batch::BatchRouting,
    cluster::RingKey,
    graph::{ComponentContext, ComponentError},
    relabel::RelabelRules,
};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, header};
use protos::prometheus::exposition::Options;
use support::{
    blocks::http_client::HttpClient,
    clock,
    scrape::{
        admission::admit_scrape,
        memory::TargetMemory,
        output::ScrapeOutput,
        schedule::{self, Plan, Scraper},
        status::TargetStatuses,
        target::ResolvedTarget,
    },
    sharding::{ClusteringBlock, Handoffs, ItemHandoff},
    shared_fanout::SharedFanout,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Arguments,
    collect::{
        CollectorSettings, ExtraMetrics, ScrapeCollector, ScrapeCounts, ScrapeReport, SharedFailure,
    },
    exchange::ScrapeClient,
    failures::FailureLog,
    limits::{ExceededLimit, ScrapeError},
    metrics::ScrapeMetrics,
    protocol, staleness_handoff,
    target::{CONVERT_CLASSIC, SCRAPE_CLASSIC, read_override},
};
use crate::fanout;

/// How long to retry forwarding the staleness markers of removed targets.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Per-target collectors, which survive a reload of the component.
pub(crate) type Pool = schedule::ScrapePool<Box<ScrapeCollector>>;

/// State that survives a reload of the component.
#[derive(Debug, Default)]
pub struct ReloadState {
    pub pool: Arc<Pool>,
    /// Series state handed off by other nodes.
    pub handoffs: Arc<Handoffs>,
}

/// Calls [`schedule::follow`]. Other crates use this function, so that the scrape loop is compiled
/// only here, where it is optimised for speed.
#[inline(never)]
pub fn follow_plans<'a>(
    job: Arc<JobContext>,
    plans: watch::Receiver<Plan<JobContext>>,
    ctx: &'a ComponentContext,
    statuses: Arc<TargetStatuses>,
    pool: Arc<Pool>,
    clustering: Option<&'a ClusteringBlock>,
    stop: CancellationToken,
) -> BoxFuture<'a, ()> {
    let (_, job) = watch::channel(job);
    Box::pin(schedule::follow(
        job, plans, ctx, statuses, pool, clustering, stop,
    ))
}

/// State shared by the scrape loops of a job.
#[derive(Debug)]
pub struct JobContext {
    exchange: ScrapeClient,
    settings: CollectorSettings,
    extra: bool,
    initial_offset: Duration,
    scrapes_on_shutdown: bool,
    is_sharded: bool,
    output: ScrapeOutput,
    ctx: ComponentContext,
    metrics: ScrapeMetrics,
    failures: Option<FailureLog>,
    handoffs: Arc<Handoffs>,
    /// Whether the target limit is exceeded, in which case no target is scraped.
    is_over: bool,
}

impl JobContext {
    /// Creates a job. `rules` relabel the scraped series.
    pub fn new(
        arguments: &Arguments,
        client: HttpClient,
        rules: RelabelRules,
        ctx: &ComponentContext,
        state: &ReloadState,
    ) -> Self {
        let mut headers = HeaderMap::new();
        let accept = protocol::accept_header(&arguments.protocols(), arguments.escaping());
        headers.insert(header::ACCEPT, accept);
        let encoding = if arguments.enable_compression {
            "gzip"
        } else {
            "identity"
        };
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static(encoding));

        client.limit_kept_connections(ctx.services().scrape_connections());

        Self {
            exchange: ScrapeClient {
                client,
                metrics_endpoints: ctx.services().metrics_endpoints().clone(),
                headers,
                fallback: arguments.scrape_fallback_protocol,
                options: Options {
                    native_histograms: arguments.wants_native(),
                    classic_histograms: arguments.scrape_classic_histograms,
                    ..Options::default()
                },
                body_bytes_max: arguments.body_size_limit.bytes(),
            },
            settings: CollectorSettings {
                target: Arc::from([]),
                discovered: Arc::from([]),
                honor_labels: arguments.honor_labels,
                rules,
                honor_metadata: arguments.honor_metadata,
                type_labels: arguments.enable_type_and_unit_labels,
                to_native: arguments.convert_classic_histograms_to_nhcb,
                keeps_classic: arguments.scrape_classic_histograms,
                zeros_since: arguments
                    .start_timestamp_zero_ingestion
                    .then_some(state.pool.since),
                honor_timestamps: arguments.honor_timestamps,
                track_timestamps: arguments.track_timestamps_staleness,
                limits: arguments.limits(),
                families: Arc::default(),
            },
            extra: arguments.extra_metrics,
            initial_offset: arguments.initial_scrape_offset,
            scrapes_on_shutdown: arguments.scrape_on_shutdown,
            is_sharded: arguments.clustering.as_ref().is_some_and(|it| it.enabled),
            output: ScrapeOutput::new(ctx, fanout(&arguments.forward_to).for_component(ctx)),
            ctx: ctx.clone(),
            metrics: ScrapeMetrics::new(ctx),
            failures: None,
            handoffs: state.handoffs.clone(),
            is_over: false,
        }
    }

    /// Forwards to `outputs` instead of the receivers in the arguments.
    #[must_use]
    pub fn with_outputs(mut self, outputs: SharedFanout) -> Self {
        self.output = ScrapeOutput::new(&self.ctx, outputs);
        self
    }

    /// Sets the scrape failure log.
    pub(super) fn with_failures(self, failures: Option<FailureLog>) -> Self {
        Self { failures, ..self }
    }

    /// Marks the job as exceeding its target limit.
    pub fn with_too_many(self) -> Self {
        self.metrics.exceed_targets();
        Self {
            is_over: true,
            ..self
        }
    }

    async fn scrape(
        &self,
        target: &ResolvedTarget,
        collector: &mut ScrapeCollector,
        time: i64,
    ) -> Result<(), ScrapeError> {
        let started = Instant::now();
        let was_up = collector.is_up;
        collector.begin(time);
        let exchange = async {
            if self.is_over {
                return Err(ScrapeError::from("target_limit exceeded".to_owned()));
            }
            let _permit = admit_scrape(self.ctx.services().memory(), was_up)
                .map_err(|error| error.to_string())?;
            self.exchange.scrape(target, collector).await
        };
        let limit = target.timeout;
        let result = match timeout(limit, exchange).await {
            Ok(result) => result,
            Err(_) => Err(format!("scrape timed out after {limit:?}").into()),
        };
        let result = result.and_then(|()| collector.succeed());
        let is_shared = self.is_sharded && !target.is_host_local();
        collector.failure =
            (result.is_err() && is_shared).then_some(SharedFailure { started, was_up });

        let counts = self.add_report(target, collector, &result, started.elapsed());
        self.metrics.count(&counts, result.as_ref().err());
        if result.is_ok() && counts.scraped == 0 {
            self.ctx.states().bad_input(
                "empty scrape",
                format_args!("{} returned no samples; check metrics_path", target.url),
            );
        }
        result.map(drop)
    }

    /// Adds the report series. Those of a failed scrape replace its samples.
    fn add_report(
        &self,
        target: &ResolvedTarget,
        collector: &mut ScrapeCollector,
        result: &Result<ScrapeCounts, ScrapeError>,
        duration: Duration,
    ) -> ScrapeCounts {
        let counts = match result {
            Ok(counts) => *counts,
            Err(_) => collector.fail(),
        };
        let extra = ExtraMetrics {
            timeout_seconds: target.timeout.as_secs_f64(),
            sample_limit: self.settings.limits.samples,
            body_bytes: match result {
                Err(failure) if failure.exceeded == Some(ExceededLimit::Body) => -1.0,
                _ => counts.bytes as f64,
            },
        };
        let report = ScrapeReport {
            is_up: result.is_ok(),
            seconds: duration.as_secs_f64(),
            extra: self.extra.then_some(extra),
        };
        collector.report(&report, &counts);
        counts
    }
}

impl Scraper for JobContext {
    // Boxed, because the future of a scrape loop has space for several copies.
    type Memory = Box<ScrapeCollector>;

    fn begin(
        &self,
        target: &ResolvedTarget,
        left: Option<Self::Memory>,
    ) -> (Self::Memory, Option<Self::Memory>) {
        let settings = CollectorSettings {
            target: target.labels.clone(),
            discovered: target.discovered.clone(),
            to_native: read_override(target, CONVERT_CLASSIC).unwrap_or(self.settings.to_native),
            keeps_classic: read_override(target, SCRAPE_CLASSIC)
                .unwrap_or(self.settings.keeps_classic),
            ..self.settings.clone()
        };
        match left {
            Some(mut collector) if collector.writes_as(&settings) => {
                collector.resume(settings);
                (collector, None)
            }
            other => {
                let mut collector = Box::new(ScrapeCollector::new(settings));
                collector.memory = TargetMemory::new(&self.ctx);
                (collector, other)
            }
        }
    }

    fn initial_offset(&self) -> Duration {
        self.initial_offset
    }

    fn scrapes_on_shutdown(&self) -> bool {
        self.scrapes_on_shutdown
    }

    async fn scrape(
        &self,
        target: &ResolvedTarget,
        collector: &mut Self::Memory,
        time: i64,
    ) -> Result<(), ComponentError> {
        let result = self.scrape(target, collector, time).await;
        if let (Err(failure), Some(log)) = (&result, &self.failures) {
            log.write(&target.url.to_string(), &failure.message).await;
        }
        Ok(result.map_err(|failure| failure.message)?)
    }

    async fn complete(
        &self,
        target: &ResolvedTarget,
        key: RingKey,
        collector: &mut Self::Memory,
        duration: Duration,
        stop: &CancellationToken,
    ) -> Result<(), ComponentError> {
        let Err(failure) = self.forward_if_combined(target, key, collector, stop).await else {
            return Ok(());
        };
        self.add_report(target, collector, &Err(failure.clone()), duration);
        self.metrics.count(&ScrapeCounts::default(), Some(&failure));
        if let Some(log) = &self.failures {
            log.write(&target.url.to_string(), &failure.message).await;
        }
        Err(failure.message.into())
    }

    async fn forward(
        &self,
        target: &ResolvedTarget,
        key: RingKey,
        collector: &mut Self::Memory,
        stop: &CancellationToken,
    ) -> u64 {
        self.discard_if_cut_off(collector, target.interval, stop)
            .await;
        let routing = self.routing_of(target, key);
        self.deliver(collector, routing, target.interval, stop)
            .await
    }

    async fn inherit(&self, target: u64, collector: &mut Self::Memory) {
        let handoff = staleness_handoff::receive_handoff(&self.handoffs, target).await;
        collector.inherit(handoff.series);
        collector.last_scraped = collector.last_scraped.max(handoff.last_scraped);
    }

    fn needs_catch_up(&self, collector: &Self::Memory, due: i64) -> bool {
        collector.last_scraped < due
    }

    async fn hand_off(&self, target: u64, collector: Self::Memory) -> Option<ItemHandoff> {
        let handoff = staleness_handoff::TargetHandoff {
            series: collector.hand_off(),
            last_scraped: collector.last_scraped,
        };
        staleness_handoff::encode_handoff(target, handoff).await
    }

    /// Marks all series of removed targets stale.
    async fn end(&self, gone: Vec<Self::Memory>, stop: &CancellationToken) {
        for mut collector in gone {
            collector.leave(clock::milliseconds());
            self.deliver(&mut collector, BatchRouting::Untracked, LEAVE_TIMEOUT, stop)
                .await;
        }
    }

    fn count(&self, targets: i64) {
        self.metrics.targets(targets);
    }
}
