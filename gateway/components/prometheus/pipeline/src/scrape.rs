//! Scrapes Prometheus metrics from targets at an interval, and forwards the series.
//!
//! Each target has its own scrape loop and series cache. When the target list changes, remaining
//! targets keep their schedule, connections, series and scrapes in progress.
//!
//! ```alloy
//! prometheus.scrape "shop" {
//!     targets         = [{__address__ = "shop:8080"}]
//!     scrape_interval = "30s"
//!     forward_to      = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

mod batches;
mod cache;
mod classic;
mod collect;
mod exchange;
mod failures;
mod families;
mod job;
mod limits;
mod metrics;
mod protocol;
mod samples;
mod settings;
mod staleness_handoff;
mod starts;
mod target;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    discovery::Target,
    graph::{self, ArgumentChange, ComponentContext, ComponentError, UpdateResult},
};
use settings::JobSettings;
use support::{
    ArgumentError,
    blocks::{http_client::HttpClientArguments, rule::RuleBlock},
    scrape::{
        planner::{ScrapeSettings, scrape_targets},
        status::TargetStatuses,
    },
    sharding::ClusteringBlock,
    targets::TargetFeed,
};
use syntax::{ByteSize, Object};
use tokio_util::sync::CancellationToken;

use crate::MetricsReceiver;
pub use job::{JobContext, ReloadState, follow_plans};
use limits::{NameValidation, ScrapeLimits};
pub use protocol::ScrapeProtocol;
pub use target::resolve_one;

/// Arguments of `prometheus.scrape`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to forward the scraped series to.
    #[attr]
    pub forward_to: Vec<MetricsReceiver>,
    /// Targets to scrape. Each needs an `__address__` label. The labels `__scrape_native_histograms__`,
    /// `__always_scrape_classic_histograms__` and `__convert_classic_histograms_to_nhcb__` override
    /// the histogram arguments for one target.
    #[attr]
    pub targets: Vec<Target>,
    #[squash]
    pub client: HttpClientArguments,
    /// Maximum size of an uncompressed response body. 0 means no limit.
    #[attr(default = "0B")]
    pub body_size_limit: ByteSize,
    /// Distributes targets across the nodes of the cluster.
    #[block]
    pub clustering: Option<ClusteringBlock>,
    /// Converts classic histograms to native histograms with custom buckets. Sending them requires
    /// remote write 2.0.
    #[attr(default = false)]
    pub convert_classic_histograms_to_nhcb: bool,
    /// Requests gzip-compressed responses.
    #[attr(default = true)]
    pub enable_compression: bool,
    /// Deprecated way to prefer the protobuf format and scrape native histograms. Use
    /// `scrape_protocols` and `scrape_native_histograms`.
    #[attr(default = false)]
    pub enable_protobuf_negotiation: bool,
    /// Adds the metric's type and unit as the labels `__type__` and `__unit__`.
    #[attr(default = false)]
    pub enable_type_and_unit_labels: bool,
    /// Adds `scrape_timeout_seconds`, `scrape_sample_limit` and `scrape_body_size_bytes` for each
    /// target.
    #[attr(default = false)]
    pub extra_metrics: bool,
    /// Keeps a scraped label that conflicts with a target label. Otherwise the scraped label is
    /// renamed to `exported_<name>`.
    #[attr(default = false)]
    pub honor_labels: bool,
    /// Forwards metric metadata (HELP, type and unit) with each scrape.
    #[attr(default = false)]
    pub honor_metadata: bool,
    /// Uses timestamps exposed by the target instead of the scrape time.
    #[attr(default = true)]
    pub honor_timestamps: bool,
    /// Additional delay before the first scrape of a new target, so that it has time to start. Specific
    /// to Corten.
    #[attr(default = "0s")]
    pub initial_scrape_offset: Duration,
    /// Value of the `job` label for targets that have none. Defaults to the component ID.
    #[attr(default)]
    pub job_name: String,
    /// Maximum number of labels per series. Exceeding it fails the scrape. 0 means no limit.
    #[attr(default = 0)]
    pub label_limit: u64,
    /// Maximum length of a label name, in bytes. Exceeding it fails the scrape. 0 means no limit.
    #[attr(default = 0)]
    pub label_name_length_limit: u64,
    /// Maximum length of a label value, in bytes. Exceeding it fails the scrape. 0 means no limit.
    #[attr(default = 0)]
    pub label_value_length_limit: u64,
    /// Escaping to request for names outside the legacy character set: `allow-utf-8`,
    /// `underscores`, `dots` or `values`.
    #[attr(default)]
    pub metric_name_escaping_scheme: String,
    /// Validation scheme for metric and label names: `legacy` or `utf8`.
    #[attr(default = NameValidation::Legacy)]
    pub metric_name_validation_scheme: NameValidation,
    /// A relabeling rule for scraped series, as in Prometheus's `metric_relabel_configs`. It runs
    /// before the limits are checked, and does not apply to `up` and the `scrape_*` series. Specific
    /// to Corten.
    #[block(name = "metric_relabel_config")]
    pub metric_relabel_configs: Vec<RuleBlock>,
    /// HTTP path to scrape.
    #[attr(default = "/metrics")]
    pub metrics_path: String,
    /// Maximum number of buckets in a native histogram. The resolution is reduced to fit; if that
    /// is not enough, the scrape fails. 0 means no limit.
    #[attr(default = 0)]
    pub native_histogram_bucket_limit: u64,
    /// Minimum growth factor between native histogram buckets. Finer histograms have their
    /// resolution reduced. 0 means no limit.
    #[attr(default = 0.0)]
    pub native_histogram_min_bucket_factor: f64,
    /// URL query parameters to send with each scrape.
    #[attr(default)]
    pub params: BTreeMap<String, Vec<String>>,
    /// Maximum number of samples per scrape. Exceeding it fails the scrape. 0 means no limit.
    #[attr(default = 0)]
    pub sample_limit: u64,
    /// URL scheme: `http` or `https`.
    #[attr(default = "http")]
    pub scheme: String,
    /// Also keeps the classic series of native histograms, and of histograms converted by
    /// `convert_classic_histograms_to_nhcb`.
    #[attr(default = false)]
    pub scrape_classic_histograms: bool,
    /// File to log failed scrapes to, as JSON lines.
    #[attr(default)]
    pub scrape_failure_log_file: String,
    /// Format to assume if a response has a missing or unknown `Content-Type`. If set to `""`, such
    /// a scrape fails.
    #[attr(default = ScrapeProtocol::Text0)]
    pub scrape_fallback_protocol: ScrapeProtocol,
    /// Interval between scrapes of a target.
    #[attr(default = "60s")]
    pub scrape_interval: Duration,
    /// Scrapes native histograms, which requires the protobuf format.
    #[attr(default = false)]
    pub scrape_native_histograms: bool,
    /// Scrapes every target once more when Corten shuts down, unless another cluster node takes it over.
    /// That can delay the shutdown by `scrape_timeout`. Specific to Corten.
    #[attr(default = false)]
    pub scrape_on_shutdown: bool,
    /// Formats to negotiate with targets, in order of preference.
    #[attr(default = ["OpenMetricsText1.0.0", "OpenMetricsText0.0.1", "PrometheusText1.0.0", "PrometheusText0.0.4"])]
    pub scrape_protocols: Vec<ScrapeProtocol>,
    /// Timeout for each scrape.
    #[attr(default = "10s")]
    pub scrape_timeout: Duration,
    /// Inserts a zero sample at a series' start timestamp, if the series started after this
    /// component did. OpenMetrics `_created` series supply the timestamp and are not forwarded.
    #[attr(default = false)]
    pub start_timestamp_zero_ingestion: bool,
    /// Maximum number of targets. If it is exceeded, no target is scraped. 0 means no limit.
    #[attr(default = 0)]
    pub target_limit: u64,
    /// Writes staleness markers for series with explicit timestamps when they disappear.
    #[attr(default = false)]
    pub track_timestamps_staleness: bool,
}

impl Default for Arguments {
    /// The same defaults as for an empty block.
    fn default() -> Self {
        Self {
            forward_to: Vec::new(),
            targets: Vec::new(),
            client: HttpClientArguments::default(),
            body_size_limit: ByteSize::default(),
            clustering: None,
            convert_classic_histograms_to_nhcb: false,
            enable_compression: true,
            enable_protobuf_negotiation: false,
            enable_type_and_unit_labels: false,
            extra_metrics: false,
            honor_labels: false,
            honor_metadata: false,
            honor_timestamps: true,
            initial_scrape_offset: Duration::ZERO,
            job_name: String::new(),
            label_limit: 0,
            label_name_length_limit: 0,
            label_value_length_limit: 0,
            metric_name_escaping_scheme: String::new(),
            metric_name_validation_scheme: NameValidation::Legacy,
            metric_relabel_configs: Vec::new(),
            metrics_path: "/metrics".to_owned(),
            native_histogram_bucket_limit: 0,
            native_histogram_min_bucket_factor: 0.0,
            params: BTreeMap::new(),
            sample_limit: 0,
            scheme: "http".to_owned(),
            scrape_classic_histograms: false,
            scrape_failure_log_file: String::new(),
            scrape_fallback_protocol: ScrapeProtocol::Text0,
            scrape_interval: Duration::from_secs(60),
            scrape_native_histograms: false,
            scrape_on_shutdown: false,
            scrape_protocols: ScrapeProtocol::DEFAULT.to_vec(),
            scrape_timeout: Duration::from_secs(10),
            start_timestamp_zero_ingestion: false,
            target_limit: 0,
            track_timestamps_staleness: false,
        }
    }
}

impl Arguments {
    pub fn check(&self) -> Result<(), ArgumentError> {
        if self.scrape_interval.is_zero() {
            return Err(ArgumentError::new(
                "scrape_interval",
                "must be greater than 0",
            ));
        }
        if self.scrape_timeout.is_zero() || self.scrape_timeout > self.scrape_interval {
            let [timeout, interval] =
                [self.scrape_timeout, self.scrape_interval].map(syntax::format_duration);
            let why = format!(
                "must be greater than 0 and not above scrape_interval ({interval}), but is {timeout}"
            );
            return Err(ArgumentError::new("scrape_timeout", why));
        }
        if !matches!(self.scheme.as_str(), "http" | "https") {
            return Err(ArgumentError::new(
                "scheme",
                "must be \"http\" or \"https\"",
            ));
        }
        if self.enable_protobuf_negotiation && self.scrape_protocols != ScrapeProtocol::DEFAULT {
            let why = "and scrape_protocols are mutually exclusive; use scrape_protocols";
            return Err(ArgumentError::new("enable_protobuf_negotiation", why));
        }
        self.check_protocols()?;
        self.check_escaping()
    }

    fn check_protocols(&self) -> Result<(), ArgumentError> {
        let protocols = &self.scrape_protocols;
        if protocols.contains(&ScrapeProtocol::Unset) {
            let why = "must not contain an empty string";
            return Err(ArgumentError::new("scrape_protocols", why));
        }
        if let Some(twice) =
            (1..protocols.len()).find(|at| protocols[..*at].contains(&protocols[*at]))
        {
            let why = format!("contains {:?} twice", protocols[twice].as_str());
            return Err(ArgumentError::new("scrape_protocols", why));
        }
        if self.wants_native() && !self.protocols().contains(&ScrapeProtocol::Proto) {
            let why = "must include PrometheusProto to scrape native histograms";
            return Err(ArgumentError::new("scrape_protocols", why));
        }
        Ok(())
    }

    fn check_escaping(&self) -> Result<(), ArgumentError> {
        const ARGUMENT: &str = "metric_name_escaping_scheme";
        match (self.escaping(), self.metric_name_validation_scheme) {
            ("underscores" | "dots" | "values", _) | ("allow-utf-8", NameValidation::Utf8) => {
                Ok(())
            }
            ("allow-utf-8", NameValidation::Legacy) => {
                let why =
                    "is \"allow-utf-8\", which needs metric_name_validation_scheme = \"utf8\"";
                Err(ArgumentError::new(ARGUMENT, why))
            }
            _ => {
                let why = "must be \"allow-utf-8\", \"underscores\", \"dots\" or \"values\"";
                Err(ArgumentError::new(ARGUMENT, why))
            }
        }
    }

    fn escaping(&self) -> &str {
        match (
            self.metric_name_escaping_scheme.as_str(),
            self.metric_name_validation_scheme,
        ) {
            ("", NameValidation::Legacy) => "underscores",
            ("", NameValidation::Utf8) => "allow-utf-8",
            (scheme, _) => scheme,
        }
    }

    fn wants_native(&self) -> bool {
        self.scrape_native_histograms || self.enable_protobuf_negotiation
    }

    fn protocols(&self) -> Vec<ScrapeProtocol> {
        if self.wants_native() && self.scrape_protocols == ScrapeProtocol::DEFAULT {
            ScrapeProtocol::NATIVE.to_vec()
        } else {
            self.scrape_protocols.clone()
        }
    }

    fn limits(&self) -> ScrapeLimits {
        ScrapeLimits {
            samples: self.sample_limit,
            labels: self.label_limit,
            name_bytes: self.label_name_length_limit,
            value_bytes: self.label_value_length_limit,
            validation: self.metric_name_validation_scheme,
            buckets: self.native_histogram_bucket_limit,
            schema: limits::schema_for(self.native_histogram_min_bucket_factor),
        }
    }
}

/// The `prometheus.scrape` component.
#[derive(Debug)]
pub struct Component {
    feed: TargetFeed<JobSettings>,
    ctx: ComponentContext,
    statuses: Arc<TargetStatuses>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let targets = std::mem::take(&mut arguments.targets);
        Ok(Self {
            feed: TargetFeed::new(JobSettings::new(arguments, None)?, targets, &ctx),
            ctx,
            statuses: Arc::default(),
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        if change.old.clustering != change.new.clustering {
            return Ok(None);
        }
        self.feed.prepare_update(
            &change,
            |arguments| &mut arguments.targets,
            |arguments| JobSettings::new(arguments, Some(&self.feed.settings())).map(Some),
        )
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        self.statuses
            .debug_info(self.feed.settings().job_name(&self.ctx))
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let state: Arc<ReloadState> = self.ctx.reload_state();
        let clustering = self.feed.settings().clustering();
        let _handoff_handler = clustering.filter(|it| it.enabled).map(|_| {
            let cluster = self.ctx.services().cluster();
            cluster.serve(self.ctx.id(), state.handoffs.clone())
        });
        let statuses = self.statuses.clone();
        scrape_targets(&self.feed, &self.ctx, statuses, state.pool.clone(), stop).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_matches_empty_block() {
        let text = "targets = []\nforward_to = []";
        let decoded = support::testing::decode::<Arguments>(text).unwrap();
        assert_eq!(decoded, Arguments::default());
    }
}
