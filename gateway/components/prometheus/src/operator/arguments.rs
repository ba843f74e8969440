//! What all components for the resources of Prometheus's operator are told.

use std::time::Duration;

use common::{
    blocks::rule::RuleBlock,
    kubernetes::{SelectorBlock, ServerArguments},
    sharding::Clustering,
};

use super::classes::{self, ScrapeClass};
use crate::{MetricsReceiver, scrape};

/// Which resources count, and how targets are asked of which they say nothing else.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Who takes the series.
    #[attr]
    pub(super) forward_to: Vec<MetricsReceiver>,
    /// How long the resources, and what they select, may take to be listed for the first time. After that the
    /// component is unhealthy, scrapes what it knows, and goes on trying.
    #[attr(default = "1m")]
    pub(super) informer_sync_timeout: Duration,
    /// The namespaces whose resources count; all, if none is named.
    #[attr(default)]
    pub(super) namespaces: Vec<String>,
    /// How the API server is reached.
    #[block(default)]
    pub(super) client: ServerArguments,
    /// Whether targets are shared out in the cluster of Corten's nodes.
    #[block]
    pub(super) clustering: Option<Clustering>,
    /// What is done to the labels of each target before the resource's own rules.
    #[block(name = "rule")]
    pub(super) rules: Vec<RuleBlock>,
    /// How targets are asked.
    #[block(default)]
    pub(super) scrape: ScrapeBlock,
    /// Settings that resources can name.
    #[block(name = "scrape_class")]
    pub(super) classes: Vec<ScrapeClass>,
    /// The resources that count.
    #[block(default)]
    pub(super) selector: SelectorBlock,
}

/// How targets are asked, where their resources do not say it.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct ScrapeBlock {
    /// Whether classic histograms become native ones with custom buckets, which only remote write 2.0
    /// can send.
    #[attr(default = false)]
    convert_classic_histograms_to_nhcb: bool,
    /// Samples that an answer may have if the resource has no `sampleLimit`; 0 is no bound.
    #[attr(default = 0)]
    pub(super) default_sample_limit: u64,
    /// How often a target is asked if the resource does not say it.
    #[attr(default = "1m")]
    pub(super) default_scrape_interval: Duration,
    /// How long a target may take to answer if the resource does not say it: at most its interval.
    #[attr(default = "10s")]
    pub(super) default_scrape_timeout: Duration,
    /// Whether series get their family's type and unit as the labels `__type__` and `__unit__`.
    #[attr(default = false)]
    enable_type_and_unit_labels: bool,
    /// Whether descriptions of families are handed on, with each scrape.
    #[attr(default = false)]
    honor_metadata: bool,
    /// Buckets that a native histogram may have; one with more is made coarser, and if that does not
    /// help, the scrape fails. 0 is no bound.
    #[attr(default = 0)]
    native_histogram_bucket_limit: u64,
    /// By what factor the buckets of a native histogram must grow at least; one with finer buckets is
    /// made coarser. 0 is no bound.
    #[attr(default = 0.0)]
    native_histogram_min_bucket_factor: f64,
    /// Whether the classic series of native histograms are taken too, and of those that
    /// `convert_classic_histograms_to_nhcb` makes native.
    #[attr(default = false)]
    scrape_classic_histograms: bool,
    /// Whether native histograms are taken, which only protobuf has.
    #[attr(default = false)]
    scrape_native_histograms: bool,
    /// Whether a zero is written at the time at which a series began to count, if that was since this
    /// component asks.
    #[attr(default = false)]
    start_timestamp_zero_ingestion: bool,
}

impl ScrapeBlock {
    fn check(&self) -> Result<(), (&'static str, String)> {
        for (name, value) in [
            ("default_scrape_interval", self.default_scrape_interval),
            ("default_scrape_timeout", self.default_scrape_timeout),
        ] {
            if value.is_zero() {
                return Err((name, "must be above zero".to_owned()));
            }
        }
        Ok(())
    }
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        classes::check(&self.classes).map_err(|why| ("scrape_class", why))
    }

    /// How targets are asked of which a resource says nothing.
    pub(super) fn scrape(&self) -> scrape::Arguments {
        let block = &self.scrape;
        scrape::Arguments {
            forward_to: self.forward_to.clone(),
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

/// The same for components that look for objects of one kind only.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
pub struct OneRole {
    #[squash]
    pub(super) common: Arguments,
    /// Has no effect: only `prometheus.operator.servicemonitors` has a choice.
    #[attr(default)]
    kubernetes_role: String,
}

impl OneRole {
    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let why = "has no effect here: only prometheus.operator.servicemonitors has a choice";
        let is_set = !self.kubernetes_role.is_empty();
        is_set
            .then_some(("kubernetes_role", why))
            .into_iter()
            .collect()
    }
}
