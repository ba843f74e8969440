//! Arguments shared by the `prometheus.operator.*` components.

use std::time::Duration;

use kubernetes::{SelectorBlock, ServerArguments};
use prometheus_pipeline::{MetricsReceiver, scrape};
use support::{ArgumentError, blocks::rule::RuleBlock, sharding::ClusteringBlock};

use super::classes::{self, ScrapeClass};

/// Selects the Prometheus Operator resources to use, and sets scrape defaults.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to forward the scraped series to.
    #[attr]
    pub(super) forward_to: Vec<MetricsReceiver>,
    /// Timeout for the initial listing of resources and the objects they select. After it, the
    /// component reports a failure, scrapes the targets it knows, and keeps retrying.
    #[attr(default = "1m")]
    pub(super) informer_sync_timeout: Duration,
    /// Namespaces to watch for resources. If empty, all namespaces are watched.
    #[attr(default)]
    pub(super) namespaces: Vec<String>,
    /// Configures the connection to the Kubernetes API server.
    #[block(default)]
    pub(super) client: ServerArguments,
    /// Distributes targets across the nodes of the Corten cluster.
    #[block]
    pub(super) clustering: Option<ClusteringBlock>,
    /// Relabel rules to apply to each target before the resource's own rules.
    #[block(name = "rule")]
    pub(super) rules: Vec<RuleBlock>,
    /// Default scrape settings.
    #[block(default)]
    pub(super) scrape: ScrapeBlock,
    /// Named settings that resources can select with `scrapeClass`.
    #[block(name = "scrape_class")]
    pub(super) classes: Vec<ScrapeClass>,
    /// Label selector for the resources to use.
    #[block(default)]
    pub(super) selector: SelectorBlock,
}

/// Default scrape settings, for resources that do not override them.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct ScrapeBlock {
    /// Converts classic histograms to native histograms with custom buckets. Sending them requires
    /// remote write 2.0.
    #[attr(default = false)]
    convert_classic_histograms_to_nhcb: bool,
    /// Maximum number of samples per scrape if the resource has no `sampleLimit`. 0 means no limit.
    #[attr(default = 0)]
    pub(super) default_sample_limit: u64,
    /// Scrape interval if the resource sets none.
    #[attr(default = "1m")]
    pub(super) default_scrape_interval: Duration,
    /// Scrape timeout if the resource sets none. Capped at the scrape interval.
    #[attr(default = "10s")]
    pub(super) default_scrape_timeout: Duration,
    /// Adds the metric's type and unit as the labels `__type__` and `__unit__`.
    #[attr(default = false)]
    enable_type_and_unit_labels: bool,
    /// Forwards metric metadata (HELP, type and unit) with each scrape.
    #[attr(default = false)]
    honor_metadata: bool,
    /// Maximum number of buckets in a native histogram. The resolution is reduced to fit; if that
    /// is not enough, the scrape fails. 0 means no limit.
    #[attr(default = 0)]
    native_histogram_bucket_limit: u64,
    /// Minimum growth factor between native histogram buckets. Finer histograms have their
    /// resolution reduced. 0 means no limit.
    #[attr(default = 0.0)]
    native_histogram_min_bucket_factor: f64,
    /// Also keeps the classic series of native histograms, and of histograms converted by
    /// `convert_classic_histograms_to_nhcb`.
    #[attr(default = false)]
    scrape_classic_histograms: bool,
    /// Scrapes native histograms, which requires the protobuf format.
    #[attr(default = false)]
    scrape_native_histograms: bool,
    /// Inserts a zero sample at a series' start timestamp, if the series started after this
    /// component did.
    #[attr(default = false)]
    start_timestamp_zero_ingestion: bool,
}

impl ScrapeBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        for (name, value) in [
            ("default_scrape_interval", self.default_scrape_interval),
            ("default_scrape_timeout", self.default_scrape_timeout),
        ] {
            if value.is_zero() {
                return Err(ArgumentError::new(name, "must be greater than 0"));
            }
        }
        Ok(())
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        classes::check_classes(&self.classes).map_err(|why| ArgumentError::new("scrape_class", why))
    }

    /// The default scrape arguments for a job.
    pub(super) fn scrape(&self) -> scrape::Arguments {
        let block = &self.scrape;
        scrape::Arguments {
            clustering: self.clustering.clone(),
            convert_classic_histograms_to_nhcb: block.convert_classic_histograms_to_nhcb,
            enable_type_and_unit_labels: block.enable_type_and_unit_labels,
            honor_metadata: block.honor_metadata,
            native_histogram_bucket_limit: block.native_histogram_bucket_limit,
            native_histogram_min_bucket_factor: block.native_histogram_min_bucket_factor,
            sample_limit: block.default_sample_limit,
            scrape_classic_histograms: block.scrape_classic_histograms,
            scrape_interval: block.default_scrape_interval,
            scrape_native_histograms: block.scrape_native_histograms,
            scrape_timeout: block.default_scrape_timeout,
            start_timestamp_zero_ingestion: block.start_timestamp_zero_ingestion,
            ..scrape::Arguments::default()
        }
    }
}

/// Arguments of the operator components that have a fixed discovery role.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
pub struct FixedRoleArguments {
    #[squash]
    pub(super) common: Arguments,
    /// Has no effect: only `prometheus.operator.servicemonitors` supports more than one role.
    #[attr(default)]
    kubernetes_role: String,
}

impl FixedRoleArguments {
    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let why = "has no effect here: it applies only to prometheus.operator.servicemonitors";
        let is_set = !self.kubernetes_role.is_empty();
        is_set
            .then_some(("kubernetes_role", why))
            .into_iter()
            .collect()
    }
}
