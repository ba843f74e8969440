//! Runs the jobs of a `prometheus` or `prometheus_simple` template for one endpoint.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    discovery::{ReservedAddressError, Target},
    graph::{Component, ComponentContext, ComponentError},
    relabel::RelabelScratch,
};
use futures::{FutureExt, TryFutureExt, future::try_join_all};
use otelcol_shared::OutputBlock;
use prometheus_pipeline::{MetricsReceiver, scrape};
use protos::prometheus::LabelSet;
use support::blocks::rule::{self, RuleBlock};
use tokio_util::sync::CancellationToken;

use super::children::RunReceiver;
use crate::receiver::prometheus;

/// The converted settings of a template.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct TemplateJobs {
    #[squash]
    conversion: prometheus::ConversionArguments,
    /// The scrape jobs.
    #[block(name = "job")]
    jobs: Vec<TemplateJob>,
}

/// A job with static targets.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct TemplateJob {
    /// The scrape settings.
    #[block]
    scrape: scrape::Arguments,
    /// Relabeling rules for the targets.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

impl TemplateJobs {
    pub(super) fn build_scrapers(
        self,
        output: &OutputBlock,
        attributes: &BTreeMap<String, String>,
        ctx: &ComponentContext,
    ) -> Result<RunReceiver, ComponentError> {
        let converter = prometheus::Component::for_pod(
            output,
            self.conversion,
            attributes.clone(),
            ctx.clone(),
        );
        let input = ctx.with_own_port(Some(Arc::new(converter))).input();

        let mut scrapers = Vec::new();
        for mut job in self.jobs {
            job.scrape.targets = job.relabel_targets()?;
            job.scrape.forward_to = vec![MetricsReceiver(input.clone())];
            // Jobs with a shared reload state would mark each other's series as stale.
            let scraper = scrape::Component::build(job.scrape, ctx.with_own_port(None))?;
            scrapers.push(Arc::new(scraper));
        }

        Ok(Box::new(move |stop: CancellationToken| {
            let runs: Vec<_> = scrapers
                .iter()
                .map(|scraper| scraper.clone().run(stop.clone()).boxed())
                .collect();
            try_join_all(runs).map_ok(drop).boxed()
        }))
    }
}

impl TemplateJob {
    fn relabel_targets(&self) -> Result<Vec<Target>, ComponentError> {
        let rules = rule::compile(&self.rules)?;
        let mut labels = LabelSet::new();
        let mut scratch = RelabelScratch::default();

        let mut targets = Vec::new();
        for target in &self.scrape.targets {
            target.fill(&mut labels);
            if rules.apply(&mut labels, &mut scratch) {
                targets.push(Target::from_set(&labels));
            }
        }
        // A template's values can come from a pod's annotations.
        if targets.iter().any(Target::is_in_process) {
            return Err(ReservedAddressError.into());
        }
        Ok(targets)
    }
}
