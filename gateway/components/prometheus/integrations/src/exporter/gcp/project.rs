//! Queries the metric descriptors and time series of one project.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use cloud::cloud_api::{CloudApiError, escape};
use engine::graph::{ComponentError, ErrorContext};
use futures::{StreamExt, stream};
use jiff::SignedDuration;
use protos::prometheus::{
    MetricKind::{Counter, Gauge},
    exposition::Exposition,
};
use serde_json::Value;
use support::clock;
use tokio::time::Instant;

use super::{
    GcpSource,
    series::{CloudMetric, MetricsByType},
};

const API: &str = "https://monitoring.googleapis.com/v3";

/// Number of concurrent requests for one project, which limits the responses in memory.
const CONCURRENT_REQUESTS: usize = 16;

/// Points per page. With the default of 100,000, distributions can exceed the response limit.
const PAGE_SIZE: &str = "10000";

/// A project and the counters of its scrapes.
#[derive(Debug, Default)]
pub(super) struct MonitoredProject {
    id: String,
    api_calls: AtomicU64,
    scrapes: AtomicU64,
    failed_scrapes: AtomicU64,
}

/// The result of querying a project.
pub(super) struct ProjectScrape<'a> {
    project: &'a MonitoredProject,
    /// The metrics that were read completely.
    pub(super) metrics: MetricsByType,
    has_failed: bool,
    duration: Duration,
}

impl MonitoredProject {
    pub(super) fn new(id: String) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    pub(super) async fn scrape(&self, source: &GcpSource) -> ProjectScrape<'_> {
        let started = Instant::now();
        let mut descriptors = BTreeMap::new();
        let mut errors = Vec::new();
        let prefixes = source.arguments.metrics_prefixes.iter();
        let requests: Vec<_> = prefixes
            .map(|prefix| self.descriptors(source, prefix))
            .collect();
        let mut responses = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
        while let Some(response) = responses.next().await {
            match response {
                Ok(listed) => descriptors.extend(listed),
                Err(error) => errors.push(error),
            }
        }

        let requests: Vec<_> = descriptors
            .into_iter()
            .map(|(metric_type, descriptor)| self.metric(source, metric_type, descriptor))
            .collect();
        let mut responses = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
        let mut metrics = MetricsByType::new();
        while let Some(response) = responses.next().await {
            match response {
                Ok((metric_type, metric)) => {
                    metrics.insert(metric_type, metric);
                }
                Err(error) => errors.push(error),
            }
        }

        self.scrapes.fetch_add(1, Relaxed);
        if let Some(error) = errors.first() {
            self.failed_scrapes.fetch_add(1, Relaxed);
            collectors::partial_errors::record(error);
            tracing::warn!(
                component = source.instance.as_str(),
                failed_requests = errors.len(),
                "failed to query Cloud Monitoring: {error}"
            );
        }
        ProjectScrape {
            project: self,
            metrics,
            has_failed: !errors.is_empty(),
            duration: started.elapsed(),
        }
    }

    /// Lists the descriptors with a prefix, by metric type.
    async fn descriptors(
        &self,
        source: &GcpSource,
        prefix: &str,
    ) -> Result<BTreeMap<String, Value>, ComponentError> {
        let filter = self.scoped(source, format!("metric.type = starts_with({prefix:?})"));
        let mut descriptors = BTreeMap::new();
        let add = |descriptor: &Value| {
            // Strings cannot be exposed, and reading them is billed.
            if let Some(metric_type) = descriptor["type"].as_str()
                && descriptor["valueType"] != "STRING"
            {
                descriptors.insert(metric_type.to_owned(), descriptor.clone());
            }
        };
        self.list(
            source,
            "metricDescriptors",
            &[("filter", filter.as_str())],
            add,
        )
        .await?;
        Ok(descriptors)
    }

    async fn metric(
        &self,
        source: &GcpSource,
        metric_type: String,
        descriptor: Value,
    ) -> Result<(String, CloudMetric), ComponentError> {
        let arguments = &source.arguments;
        let mut filter = self.scoped(source, format!("metric.type = {metric_type:?}"));
        for extra in &arguments.extra_filters {
            if let Some((prefix, expression)) = extra.split_once(':')
                && metric_type.starts_with(prefix)
            {
                filter.extend([" AND (", expression, ")"]);
            }
        }

        let mut end = clock::timestamp().checked_sub(arguments.request_offset)?;
        if arguments.ingest_delay
            && let Some(delay) = descriptor["metadata"]["ingestDelay"].as_str()
        {
            end = end.checked_sub(
                delay
                    .parse::<SignedDuration>()
                    .context("invalid ingestDelay")?,
            )?;
        }
        let start = end.checked_sub(arguments.request_interval)?.to_string();
        let end = end.to_string();

        let parameters = [
            ("filter", filter.as_str()),
            ("interval.startTime", start.as_str()),
            ("interval.endTime", end.as_str()),
            ("pageSize", PAGE_SIZE),
        ];

        let mut metric = CloudMetric::new(&descriptor);
        let add = |series: &Value| {
            let owner = series["resource"]["labels"]["project_id"].as_str();
            if !arguments.drop_delegated_projects || owner.is_none_or(|owner| owner == self.id) {
                metric.add_series(series);
            }
        };
        self.list(source, "timeSeries", &parameters, add)
            .await
            .context(&metric_type)?;
        Ok((metric_type, metric))
    }

    /// Restricts a filter to this project if delegated projects are dropped.
    fn scoped(&self, source: &GcpSource, filter: String) -> String {
        if source.arguments.drop_delegated_projects {
            format!("project = {:?} AND {filter}", self.id)
        } else {
            filter
        }
    }

    /// Passes each element of a collection to `handle`.
    async fn list(
        &self,
        source: &GcpSource,
        collection: &str,
        parameters: &[(&str, &str)],
        mut handle: impl FnMut(&Value),
    ) -> Result<(), CloudApiError> {
        let url = format!("{API}/projects/{}/{collection}", escape(&self.id));
        let timeout = match source.arguments.gcp_client_timeout {
            Duration::ZERO => Duration::MAX,
            timeout => timeout,
        };
        let handle_page = |page: &Value| {
            self.api_calls.fetch_add(1, Relaxed);
            for element in page[collection].as_array().into_iter().flatten() {
                handle(element);
            }
        };
        let listed = source
            .client
            .for_each_google_page(&url, parameters, timeout, handle_page)
            .await;
        self.api_calls
            .fetch_add(u64::from(listed.is_err()), Relaxed);
        listed
    }
}

impl ProjectScrape<'_> {
    /// Exposes the `stackdriver_monitoring_*` metrics.
    pub(super) fn expose_status(&self, page: &mut Exposition) {
        let project = self.project;
        let count = |counter: &AtomicU64| counter.load(Relaxed) as f64;

        for (name, help, kind, value) in [
            (
                "api_calls_total",
                "Requests to the Cloud Monitoring API, without retries.",
                Counter,
                count(&project.api_calls),
            ),
            (
                "scrapes_total",
                "Scrapes of the project.",
                Counter,
                count(&project.scrapes),
            ),
            (
                "scrape_errors_total",
                "Scrapes of the project in which a request failed.",
                Counter,
                count(&project.failed_scrapes),
            ),
            (
                "last_scrape_error",
                "Whether a request failed in the latest scrape.",
                Gauge,
                f64::from(self.has_failed),
            ),
            (
                "last_scrape_timestamp",
                "Unix time of the latest scrape, in seconds.",
                Gauge,
                clock::timestamp().as_second() as f64,
            ),
            (
                "last_scrape_duration_seconds",
                "Duration of the latest scrape.",
                Gauge,
                self.duration.as_secs_f64(),
            ),
        ] {
            page.family(&format!("stackdriver_monitoring_{name}"), help, kind)
                .sample("", &[("project_id", project.id.as_str())], value);
        }
    }
}
