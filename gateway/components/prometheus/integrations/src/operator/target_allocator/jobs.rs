//! Reads the scrape jobs of a target allocator.

use std::{collections::BTreeMap, sync::Arc};

use engine::graph::{ComponentError, standard_library};
use http::HeaderMap;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prometheus_pipeline::scrape;
use serde_json::Value;
use support::{
    blocks::rule::{self, RuleBlock},
    response_memory,
};
use syntax::{Arguments as _, Evaluator, SourceFile, decode::Decoder, eval::EmptyScope};

use super::{AllocatorClient, Arguments};
use crate::operator::{
    job::{JobTargets, ScrapeJob},
    lists::DiscoveryConfig,
};

const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// A converted job.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct JobBlock {
    /// The scrape settings.
    #[block]
    scrape: scrape::Arguments,
    /// Relabeling rules for the targets.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

/// The last valid version of each job.
#[derive(Default)]
pub(super) struct AllocatedJobs {
    /// Each job, with the settings that it was built from.
    jobs: BTreeMap<String, (Value, Arc<ScrapeJob>)>,
    /// The errors of the last refresh.
    errors: Vec<String>,
}

impl AllocatedJobs {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<ScrapeJob>, &DiscoveryConfig)> {
        self.jobs.values().filter_map(|(_, job)| match &job.source {
            JobTargets::List(discovery) => Some((job, &**discovery)),
            _ => None,
        })
    }

    pub(super) fn first_error(&self) -> Option<String> {
        self.errors.first().cloned()
    }

    /// Updates the jobs and logs new errors. Returns whether the allocator sent a list of jobs.
    pub(super) async fn refresh(&mut self, allocator: &AllocatorClient) -> bool {
        let memory = allocator.ctx.services().api_memory().clone();
        let response = response_memory::scope(memory, fetch_jobs(allocator)).await;
        let has_responded = response.is_ok();
        let errors = match response {
            Ok(jobs) => self.replace_jobs(jobs, &allocator.arguments),
            Err(error) => vec![format!("cannot read the target allocator's jobs: {error}")],
        };

        for error in errors.iter().filter(|error| !self.errors.contains(error)) {
            tracing::error!(component = %allocator.ctx.id(), "{error}");
        }
        self.errors = errors;
        has_responded
    }

    fn replace_jobs(
        &mut self,
        jobs: BTreeMap<String, Value>,
        arguments: &Arguments,
    ) -> Vec<String> {
        self.jobs.retain(|name, _| jobs.contains_key(name));

        let mut errors = Vec::new();
        for (name, settings) in jobs {
            if self
                .jobs
                .get(&name)
                .is_some_and(|(known, _)| *known == settings)
            {
                continue;
            }
            match build_job(&name, &settings, arguments) {
                Ok(job) => {
                    self.jobs.insert(name, (settings, Arc::new(job)));
                }
                Err(error) => errors.push(format!("invalid job {name:?}: {error}")),
            }
        }
        errors
    }
}

async fn fetch_jobs(
    allocator: &AllocatorClient,
) -> Result<BTreeMap<String, Value>, ComponentError> {
    let AllocatorClient {
        arguments,
        client,
        jobs_url,
        ..
    } = allocator;
    let response = client
        .get_whole(
            jobs_url,
            &HeaderMap::new(),
            arguments.timeout,
            RESPONSE_BYTES_MAX,
        )
        .await
        .map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("server returned HTTP status {}", response.status()).into());
    }

    // The jobs of ServiceMonitors have the Prometheus Operator's placeholder for the shard.
    let shard = std::env::var("SHARD").unwrap_or_else(|_| "0".to_owned());
    let text = String::from_utf8_lossy(response.body()).replace("$(SHARD)", &shard);
    serde_json::from_str(&text).map_err(|error| format!("invalid JSON: {error}").into())
}

fn build_job(
    name: &str,
    settings: &Value,
    arguments: &Arguments,
) -> Result<ScrapeJob, ComponentError> {
    let text = convert::convert_allocated_job(settings, &arguments.global_config)?;
    let JobBlock { mut scrape, rules } = decode_job(text)?;
    scrape.initial_scrape_offset = arguments.initial_scrape_offset;
    scrape.scrape_on_shutdown = arguments.scrape_on_shutdown;

    let url = format!(
        "{}/jobs/{}/targets?collector_id={}",
        arguments.endpoint.trim_end_matches('/'),
        utf8_percent_encode(name, NON_ALPHANUMERIC),
        utf8_percent_encode(&arguments.collector_id, NON_ALPHANUMERIC)
    );
    let discovery =
        discovery::http::Arguments::new(url, arguments.refresh_interval, arguments.client.clone())?;
    Ok(ScrapeJob {
        name: name.into(),
        source: JobTargets::List(Box::new(DiscoveryConfig::Http(discovery))),
        rules: rule::compile(&rules)?,
        series_rules: rule::compile(&scrape.metric_relabel_configs)?,
        scrape,
    })
}

fn decode_job(text: String) -> Result<JobBlock, ComponentError> {
    let source = SourceFile::new("job", text);
    let (file, _) = syntax::parse(&source);
    let block = file
        .body
        .blocks()
        .next()
        .ok_or("the converted job has no block")?;

    let library = standard_library();
    let evaluator = Evaluator::new(&source, &EmptyScope, &library);
    let mut decoder = Decoder::new(block, &evaluator);
    let job = JobBlock::decode(&block.body, &mut decoder);
    let diagnostics = decoder.finish();

    job.filter(|_| !diagnostics.has_errors()).ok_or_else(|| {
        let messages: Vec<_> = diagnostics
            .iter()
            .map(|error| error.message.as_str())
            .collect();
        messages.join("; ").into()
    })
}
