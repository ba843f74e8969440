//! Collects Amazon CloudWatch metrics, named as in `yet-another-cloudwatch-exporter`.
//!
//! AWS does not link metrics to resources, so they are matched by finding dimension values in the
//! resource's ARN.

mod aws;
mod names;
mod resources;
mod services;
#[cfg(test)]
mod tests;

pub use aws::{AssumedRole, AwsApi, AwsRequest, AwsTransport};
pub use services::SupportedService;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use protos::prometheus::{MetricKind, exposition::Exposition};
use regex::Regex;
use serde_json::{Value, json};

use crate::{log_once::LogOnce, page::ExpositionWriter, web::run_concurrently};
use aws::{AwsError, RegionClient, RequestCounts};
use resources::{TaggedResource, TaggedResources};

/// Maximum concurrent requests per region and role, as upstream.
const CONCURRENCY: usize = 5;

/// AWS's limit on metrics per request.
const QUERIES_PER_REQUEST: usize = 500;

/// Maximum number of data points per response, which limits its size.
const VALUES: usize = 25_000;

/// A set of metrics to collect.
#[derive(Clone, Debug)]
pub struct CloudWatchJob {
    /// How the metrics are selected.
    pub kind: JobKind,
    /// Regions to query.
    pub regions: Vec<String>,
    /// Roles to query as.
    pub roles: Vec<AssumedRole>,
    /// Labels added to all metrics.
    pub custom_tags: BTreeMap<String, String>,
    /// The metrics to collect.
    pub metrics: Vec<MetricConfig>,
}

/// How a job selects its metrics.
#[derive(Clone, Debug)]
pub enum JobKind {
    /// Metrics of all discovered resources of a service.
    Discovery {
        /// The service.
        service: SupportedService,
        /// Required tags, with regular expressions for their values.
        search_tags: Vec<(String, Regex)>,
        /// The exact set of dimensions that metrics must have. Empty allows any.
        dimensions: Vec<String>,
        /// Whether to select only metrics with data in the last three hours.
        is_recent: bool,
        /// Tags that become labels of the metrics.
        exported_tags: Vec<String>,
    },
    /// Metrics of a custom namespace.
    Namespace {
        /// Value of the `name` label.
        name: String,
        /// The namespace.
        namespace: String,
        /// The exact set of dimensions that metrics must have. Empty allows any.
        dimensions: Vec<String>,
        /// Whether to select only metrics with data in the last three hours.
        is_recent: bool,
    },
    /// Metrics with fixed dimensions.
    Static {
        /// Value of the `name` label.
        name: String,
        /// The namespace.
        namespace: String,
        /// The dimensions and their values.
        dimensions: BTreeMap<String, String>,
    },
}

/// A metric to collect.
#[derive(Clone, Debug, PartialEq)]
pub struct MetricConfig {
    /// Its name in CloudWatch.
    pub name: String,
    /// `Average`, `Sum`, `Minimum`, `Maximum`, `SampleCount`, or percentiles such as `p99`.
    pub statistics: Vec<String>,
    /// The aggregation period.
    pub period: Duration,
    /// How far back to look for data points.
    pub length: Duration,
    /// How far to shift the query window into the past.
    pub delay: Duration,
    /// Whether to report 0 if there is no data point.
    pub nil_to_zero: bool,
    /// Whether samples carry CloudWatch's timestamp.
    pub has_time: bool,
}

/// The CloudWatch collector.
#[derive(Debug)]
pub struct CloudWatch {
    aws: AwsTransport,
    jobs: Vec<CloudWatchJob>,
    is_snake: bool,
    counts: Arc<RequestCounts>,
    error_log: LogOnce,
}

/// One statistic of a metric for one resource.
struct MetricSeries<'a> {
    metric: &'a MetricConfig,
    statistic: &'a str,
    namespace: &'a str,
    resource: String,
    dimensions: Vec<(String, String)>,
    tags: Vec<(String, String)>,
    /// The newest value and its Unix time.
    value: Option<(f64, f64)>,
}

/// The results of a job in one region and role.
#[derive(Default)]
struct JobResults<'a> {
    series: Vec<MetricSeries<'a>>,
    resources: Vec<TaggedResource>,
}

impl CloudWatch {
    /// Creates the collector. `is_snake` converts label names to snake case.
    pub fn new(aws: AwsTransport, jobs: Vec<CloudWatchJob>, is_snake: bool) -> Self {
        Self {
            aws,
            jobs,
            is_snake,
            counts: Arc::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Runs all jobs in all their regions and roles, and writes the results of those that succeed.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let page = &mut ExpositionWriter::new(exposition);
        let targets = self.jobs.iter().flat_map(|job| {
            let roles = job.roles.iter();
            roles.flat_map(move |role| job.regions.iter().map(move |region| (job, role, region)))
        });
        let results = targets.map(async |(job, role, region)| {
            let client = RegionClient {
                aws: self.aws.clone(),
                region: region.clone(),
                role: role.clone(),
                counts: self.counts.clone(),
            };
            let (account, result) = match client.account().await {
                Ok(account) => (account, self.run_job(job, &client).await),
                Err(error) => (String::new(), Err(error)),
            };
            let role_suffix = match &*role.arn {
                "" => String::new(),
                arn => format!(" as {arn}"),
            };
            let part = format!(
                "CloudWatch namespace {} in {region}{role_suffix}",
                job.kind.namespace()
            );
            self.error_log.failed(&part, result.as_ref().err());

            (job, region, account, result.unwrap_or_default())
        });
        let results: Vec<_> = run_concurrently(CONCURRENCY, results.collect()).await;
        // Two jobs can return the same series.
        let mut seen = BTreeSet::new();
        for (job, region, account, result) in &results {
            let own = [("region", *region), ("account_id", account)];
            let mut labels: Vec<(String, String)> = own
                .map(|(name, value)| (name.to_owned(), value.clone()))
                .into();
            labels.extend(self.labels("custom_tag", &job.custom_tags));
            for series in &result.series {
                self.write(series, &labels, &mut seen, page);
            }
            for resource in &result.resources {
                self.write_resource(job.kind.namespace(), resource, &mut seen, page);
            }
        }
        for ((metric, name), count) in self.counts.all() {
            let labels = [("api_name", name)];
            let labels = if name.is_empty() { &[][..] } else { &labels };
            page.counter(
                metric,
                "Usage of the AWS APIs by this exporter.",
                labels,
                count,
            );
        }
    }

    fn labels<'a>(
        &self,
        prefix: &str,
        pairs: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> Vec<(String, String)> {
        let pairs = pairs.into_iter().filter_map(|(name, value)| {
            let label = names::build_label_name(prefix, name, self.is_snake)?;
            Some((label, value.clone()))
        });
        pairs.collect()
    }

    fn write(
        &self,
        series: &MetricSeries<'_>,
        common: &[(String, String)],
        seen: &mut BTreeSet<(String, Vec<(String, String)>)>,
        page: &mut ExpositionWriter,
    ) {
        let metric = series.metric;
        let (value, time) = match series.value {
            Some((value, time)) => (value, metric.has_time.then_some(time)),
            None if metric.has_time => return,
            None if metric.nil_to_zero => (0.0, None),
            None => (f64::NAN, None),
        };
        let pairs = |list: &[(String, String)], prefix: &str| {
            self.labels(prefix, list.iter().map(|(name, value)| (name, value)))
        };

        let mut labels = vec![("name".to_owned(), series.resource.clone())];
        labels.extend(pairs(&series.dimensions, "dimension"));
        labels.extend(pairs(&series.tags, "tag"));
        labels.extend_from_slice(common);
        labels.sort();

        let name = names::build_metric_name(series.namespace, &metric.name, series.statistic);
        if !seen.insert((name.clone(), labels.clone())) {
            return;
        }

        let labels: Vec<(&str, &str)> = labels
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        let help = format!("{} of {}.", metric.name, series.namespace);
        match time {
            Some(time) => page.sample_at(&name, &help, &labels, value, (time * 1e3) as i64),
            None => page.sample(&name, &help, MetricKind::Gauge, &labels, value),
        }
    }

    /// Writes the info metric with a resource's tags.
    fn write_resource(
        &self,
        namespace: &str,
        resource: &TaggedResource,
        seen: &mut BTreeSet<(String, Vec<(String, String)>)>,
        page: &mut ExpositionWriter,
    ) {
        let name = names::build_metric_name(namespace, "info", "");
        let mut labels = vec![("name".to_owned(), resource.arn.clone())];
        labels.extend(self.labels("tag", &resource.tags));
        if seen.insert((name.clone(), labels.clone())) {
            let labels: Vec<(&str, &str)> = labels
                .iter()
                .map(|(name, value)| (&**name, &**value))
                .collect();
            page.gauge(&name, "Tags of an AWS resource.", &labels, 0.0);
        }
    }

    async fn run_job<'a>(
        &self,
        job: &'a CloudWatchJob,
        client: &RegionClient,
    ) -> Result<JobResults<'a>, AwsError> {
        match &job.kind {
            JobKind::Static {
                name,
                namespace,
                dimensions,
            } => {
                let queries = job
                    .metrics
                    .iter()
                    .map(|metric| fetch_statistics(client, metric, (name, namespace), dimensions));
                let queries: Vec<_> = run_concurrently(CONCURRENCY, queries.collect()).await;
                let mut results = JobResults::default();
                for series in queries {
                    results.series.extend(series?);
                }
                Ok(results)
            }
            JobKind::Namespace {
                name,
                namespace,
                dimensions,
                is_recent,
            } => {
                let find = |metric: &'a MetricConfig| {
                    list_dimensions(client, namespace, metric, dimensions, *is_recent)
                };
                let listed =
                    run_concurrently(CONCURRENCY, job.metrics.iter().map(find).collect()).await;
                let mut series = Vec::new();
                for listed in listed {
                    let (metric, all) = listed?;
                    for dimensions in all {
                        let resource = (name.clone(), Vec::new());
                        series.extend(build_series(metric, namespace, &resource, &dimensions));
                    }
                }
                fetch_values(client, &mut series).await?;
                Ok(JobResults {
                    series,
                    resources: Vec::new(),
                })
            }
            JobKind::Discovery {
                service,
                search_tags,
                dimensions,
                is_recent,
                exported_tags,
            } => {
                let namespace = service.namespace;
                let resources = TaggedResources::find(client, service, search_tags).await?;
                let find = |metric: &'a MetricConfig| {
                    list_dimensions(client, namespace, metric, dimensions, *is_recent)
                };
                let listed =
                    run_concurrently(CONCURRENCY, job.metrics.iter().map(find).collect()).await;

                let mut series = Vec::new();
                for listed in listed {
                    let (metric, all) = listed?;
                    for dimensions in all {
                        let Some(resource) = resources.find_by_dimensions(namespace, &dimensions)
                        else {
                            continue;
                        };
                        let tag = |name: &String| {
                            let value = resource.and_then(|resource| resource.tags.get(name));
                            (name.clone(), value.cloned().unwrap_or_default())
                        };
                        let arn = resource.map_or("global", |resource| &resource.arn);
                        let resource = (arn.to_owned(), exported_tags.iter().map(tag).collect());
                        series.extend(build_series(metric, namespace, &resource, &dimensions));
                    }
                }

                fetch_values(client, &mut series).await?;
                Ok(JobResults {
                    series,
                    resources: resources.all,
                })
            }
        }
    }
}

impl JobKind {
    fn namespace(&self) -> &str {
        match self {
            Self::Discovery { service, .. } => service.namespace,
            Self::Namespace { namespace, .. } | Self::Static { namespace, .. } => namespace,
        }
    }
}

type Dimensions = Vec<(String, String)>;

/// Lists the dimension sets that exist for a metric.
async fn list_dimensions<'a>(
    client: &RegionClient,
    namespace: &str,
    metric: &'a MetricConfig,
    wanted: &[String],
    is_recent: bool,
) -> Result<(&'a MetricConfig, Vec<Dimensions>), AwsError> {
    let found = client.list(namespace, &metric.name, is_recent).await?;
    let dimensions = found.iter().map(|found| {
        let dimensions = found["Dimensions"].as_array().into_iter().flatten();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        dimensions
            .map(|dimension| (text(&dimension["Name"]), text(&dimension["Value"])))
            .collect::<Dimensions>()
    });
    let is_wanted = |dimensions: &Dimensions| {
        let mut names = dimensions.iter().map(|(name, _)| name);
        wanted.is_empty()
            || (wanted.len() == dimensions.len() && names.all(|name| wanted.contains(name)))
    };
    Ok((metric, dimensions.filter(is_wanted).collect()))
}

/// Builds one series per statistic.
fn build_series<'a>(
    metric: &'a MetricConfig,
    namespace: &'a str,
    (resource, tags): &(String, Vec<(String, String)>),
    dimensions: &Dimensions,
) -> Vec<MetricSeries<'a>> {
    let series = metric.statistics.iter().map(|statistic| MetricSeries {
        metric,
        statistic,
        namespace,
        resource: resource.clone(),
        dimensions: dimensions.clone(),
        tags: tags.clone(),
        value: None,
    });
    series.collect()
}

/// Returns the query window as Unix times. It is aligned to the period, because only whole periods
/// are complete.
fn compute_window(metric: &MetricConfig, length: Duration) -> (u64, u64) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default().as_secs();
    let period = metric.period.as_secs().max(1);
    let end = (now - now % period).saturating_sub(metric.delay.as_secs());
    (end.saturating_sub(length.as_secs()), end)
}

fn dimensions_to_json(dimensions: &[(String, String)]) -> Value {
    let pairs = dimensions.iter();
    pairs
        .map(|(name, value)| json!({"Name": name, "Value": value}))
        .collect()
}

/// Fetches the values of `series`, batching those with the same period and delay.
async fn fetch_values(
    client: &RegionClient,
    series: &mut [MetricSeries<'_>],
) -> Result<(), AwsError> {
    let mut groups: BTreeMap<(Duration, Duration), Vec<usize>> = BTreeMap::new();
    for (index, series) in series.iter().enumerate() {
        let key = (series.metric.period, series.metric.delay);
        groups.entry(key).or_default().push(index);
    }

    let mut requests = Vec::new();
    for group in groups.values() {
        let lengths = group.iter().map(|index| series[*index].metric.length);
        let longest = lengths.max().unwrap_or_default();
        for part in group.chunks(QUERIES_PER_REQUEST) {
            let (begin, end) = compute_window(series[part[0]].metric, longest);
            let queries = part.iter().map(|index| {
                let series = &series[*index];
                let metric = json!({
                    "Namespace": series.namespace, "MetricName": series.metric.name,
                    "Dimensions": dimensions_to_json(&series.dimensions),
                });
                let period = series.metric.period.as_secs();
                let wanted = json!({"Metric": metric, "Period": period, "Stat": series.statistic});
                json!({"Id": format!("id_{index}"), "MetricStat": wanted, "ReturnData": true})
            });
            let queries: Value = queries.collect();
            requests.push(json!({
                "StartTime": begin, "EndTime": end, "ScanBy": "TimestampDescending",
                "MetricDataQueries": queries, "MaxDatapoints": VALUES,
            }));
            client.counts.add(aws::METRICS, "", part.len() as f64);
        }
    }

    let responses = requests.into_iter().map(|request| client.data(request));
    let responses: Vec<_> = run_concurrently(CONCURRENCY, responses.collect()).await;
    for response in responses {
        for result in response? {
            let index = result["Id"].as_str().and_then(|id| id.strip_prefix("id_"));
            let index = index.and_then(|index| index.parse::<usize>().ok());
            let series = index.and_then(|index| series.get_mut(index));
            let newest = result["Values"][0]
                .as_f64()
                .zip(parse_timestamp(&result["Timestamps"][0]));
            if let (Some(series), Some(newest)) = (series, newest) {
                series.value.get_or_insert(newest);
            }
        }
    }
    Ok(())
}

/// Parses an AWS JSON timestamp, which is a number of seconds or a string.
fn parse_timestamp(time: &Value) -> Option<f64> {
    let text = || time.as_str()?.parse::<jiff::Timestamp>().ok();
    time.as_f64()
        .or_else(|| text().map(|time| time.as_second() as f64))
}

/// Fetches the statistics of a metric with fixed dimensions.
async fn fetch_statistics<'a>(
    client: &RegionClient,
    metric: &'a MetricConfig,
    (name, namespace): (&str, &'a str),
    dimensions: &BTreeMap<String, String>,
) -> Result<Vec<MetricSeries<'a>>, AwsError> {
    let dimensions: Dimensions = dimensions.clone().into_iter().collect();
    let (begin, end) = compute_window(metric, metric.length);

    let is_percentile = |name: &&String| name.starts_with('p');
    let (percentiles, others): (Vec<_>, Vec<_>) = metric.statistics.iter().partition(is_percentile);
    let mut request = json!({
        "Namespace": namespace, "MetricName": metric.name, "Dimensions": dimensions_to_json(&dimensions),
        "StartTime": begin, "EndTime": end, "Period": metric.period.as_secs(),
    });
    for (name, list) in [("Statistics", others), ("ExtendedStatistics", percentiles)] {
        if !list.is_empty() {
            request[name] = json!(list);
        }
    }

    let mut points = client.statistics(request).await?;
    let time = |point: &Value| parse_timestamp(&point["Timestamp"]).unwrap_or_default();
    points.sort_by(|a, b| time(b).total_cmp(&time(a)));

    let mut series = build_series(
        metric,
        namespace,
        &(name.to_owned(), Vec::new()),
        &dimensions,
    );
    for series in &mut series {
        let value = |point: &Value| {
            let value = point.get(series.statistic);
            let value = value.or_else(|| point["ExtendedStatistics"].get(series.statistic));
            value.and_then(Value::as_f64)
        };
        let mut known = points.iter();
        series.value = known.find_map(|point| Some((value(point)?, time(point))));
        // `Average` is the mean of all data points in the window.
        if let ("Average", Some((newest, _))) = (series.statistic, &mut series.value) {
            let all: Vec<f64> = points.iter().filter_map(value).collect();
            let count = all.len() as f64;
            *newest = all.iter().sum::<f64>() / count;
        }
    }
    // As upstream, omit series without any data point.
    series.retain(|series| series.value.is_some());
    Ok(series)
}
