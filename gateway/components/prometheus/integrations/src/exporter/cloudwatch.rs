//! Collects metrics from Amazon CloudWatch. Compatible with `yet-another-cloudwatch-exporter`.
//!
//! ```alloy
//! prometheus.exporter.cloudwatch "queues" {
//!     sts_region = "eu-west-1"
//!
//!     discovery {
//!         type        = "AWS/SQS"
//!         regions     = ["eu-west-1"]
//!         search_tags = {team = "shop"}
//!
//!         metric {
//!             name       = "ApproximateAgeOfOldestMessage"
//!             statistics = ["Maximum"]
//!             period     = "1m"
//!         }
//!     }
//! }
//!
//! prometheus.scrape "queues" {
//!     targets         = prometheus.exporter.cloudwatch.queues.targets
//!     forward_to      = [prometheus.remote_write.mimir.receiver]
//!     scrape_interval = "1m"
//!     scrape_timeout  = "50s"
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! Credentials are found as in the AWS SDKs: from the environment, a profile, the pod or the
//! instance. They need the permissions `cloudwatch:ListMetrics`, `cloudwatch:GetMetricData`,
//! `cloudwatch:GetMetricStatistics` and `tag:GetResources`. **AWS charges for each metric
//! requested.** Use `decoupled_scraping` to query AWS at a fixed interval, regardless of how often
//! the exporter is scraped.

mod client;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use collectors::cloudwatch::{self, CloudWatch, CloudWatchJob, JobKind, SupportedService};
use engine::{
    batch::MemoryBudget,
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use regex::Regex;
use support::{ArgumentError, ArgumentWarning, response_memory};

use super::MetricsSource;

/// Default aggregation period.
const PERIOD: Duration = Duration::from_secs(300);

/// Arguments of `prometheus.exporter.cloudwatch`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// AWS region to call STS in when assuming roles.
    #[attr]
    sts_region: String,
    /// Uses the standard AWS endpoints instead of the FIPS 140 endpoints.
    #[attr(default = true)]
    fips_disabled: bool,
    /// Resource tags to add to metrics as labels, by namespace.
    #[attr(default)]
    discovery_exported_tags: BTreeMap<String, Vec<String>>,
    /// Converts label names to snake case.
    #[attr(default = false)]
    labels_snake_case: bool,
    /// Selects the AWS SDK version in Alloy.
    #[attr(default = true, unused = "Corten has a single AWS client")]
    aws_sdk_version_v2: bool,
    /// Enables debug logging in Alloy.
    #[attr(default = false, unused = "set the log level in the logging block")]
    debug: bool,
    /// Collects metrics for all discovered resources of a service.
    #[block]
    discovery: Vec<DiscoveryJob>,
    /// Collects metrics with a fixed set of dimensions.
    #[block(name = "static")]
    fixed: Vec<StaticJob>,
    /// Collects metrics from a custom namespace.
    #[block]
    custom_namespace: Vec<CustomNamespace>,
    /// Queries AWS in the background instead of on each scrape.
    #[block(default)]
    decoupled_scraping: DecoupledScraping,
}

/// Settings for querying AWS in the background.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DecoupledScraping {
    /// Serves scrapes from the results of the last background query.
    #[attr(default = false)]
    enabled: bool,
    /// Interval between background queries.
    #[attr(default = "5m")]
    scrape_interval: Duration,
}

/// Arguments shared by all job types.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct CommonJobArguments {
    /// AWS regions to query.
    #[attr]
    regions: Vec<String>,
    /// Labels to add to all metrics. Each name is prefixed with `custom_tag_`.
    #[attr(default)]
    custom_tags: BTreeMap<String, String>,
    /// Aggregation period of the statistics. Defaults to `5m`.
    #[attr]
    period: Option<Duration>,
    /// How far back to look for data points. Defaults to `period`.
    #[attr]
    length: Option<Duration>,
    /// Shifts the query window into the past, for metrics that arrive late.
    #[attr(default = "0s")]
    delay: Duration,
    /// Reports 0 for metrics without a data point.
    #[attr(default = true)]
    nil_to_zero: bool,
    /// IAM role to assume. The job runs once for each role, or with the default credentials if
    /// there is none.
    #[block]
    role: Vec<RoleBlock>,
    /// A metric to collect.
    #[block(min = 1)]
    metric: Vec<MetricBlock>,
}

/// An IAM role to assume.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct RoleBlock {
    /// ARN of the role.
    #[attr]
    role_arn: String,
    /// External ID to pass when assuming the role.
    #[attr(default)]
    external_id: String,
}

/// A metric to collect.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MetricBlock {
    /// Name of the metric in CloudWatch.
    #[attr]
    name: String,
    /// Statistics to collect: `Average`, `Sum`, `Minimum`, `Maximum`, `SampleCount`, or a
    /// percentile such as `p99`.
    #[attr]
    statistics: Vec<String>,
    /// Overrides the job's `period`.
    #[attr]
    period: Option<Duration>,
    /// Overrides the job's `length`.
    #[attr]
    length: Option<Duration>,
    /// Overrides the job's `nil_to_zero`.
    #[attr]
    nil_to_zero: Option<bool>,
    /// Overrides the job's `add_cloudwatch_timestamp`.
    #[attr]
    add_cloudwatch_timestamp: Option<bool>,
}

/// Collects metrics for all discovered resources of a service.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DiscoveryJob {
    /// CloudWatch namespace of the service, such as `AWS/EC2`.
    #[attr(name = "type")]
    kind: String,
    /// Selects resources by tag. The values are regular expressions.
    #[attr(default)]
    search_tags: BTreeMap<String, String>,
    /// Collects only metrics that have exactly these dimensions.
    #[attr(default)]
    dimension_name_requirements: Vec<String>,
    /// Collects only metrics that had data points in the last three hours.
    #[attr(default = false)]
    recently_active_only: bool,
    /// Uses CloudWatch's timestamps instead of the scrape time.
    #[attr(default = false)]
    add_cloudwatch_timestamp: bool,
    #[squash]
    common: CommonJobArguments,
}

/// Collects metrics with a fixed set of dimensions.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct StaticJob {
    #[label]
    name: String,
    /// CloudWatch namespace of the metrics.
    #[attr]
    namespace: String,
    /// The complete set of dimensions of the metrics, as in CloudWatch.
    #[attr]
    dimensions: BTreeMap<String, String>,
    #[squash]
    common: CommonJobArguments,
}

/// Collects metrics from a custom namespace.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct CustomNamespace {
    #[label]
    name: String,
    /// CloudWatch namespace of the metrics.
    #[attr]
    namespace: String,
    /// Collects only metrics that have exactly these dimensions.
    #[attr(default)]
    dimension_name_requirements: Vec<String>,
    /// Collects only metrics that had data points in the last three hours.
    #[attr(default = false)]
    recently_active_only: bool,
    /// Uses CloudWatch's timestamps instead of the scrape time.
    #[attr(default = false)]
    add_cloudwatch_timestamp: bool,
    #[squash]
    common: CommonJobArguments,
}

impl Default for DecoupledScraping {
    fn default() -> Self {
        Self {
            enabled: false,
            scrape_interval: PERIOD,
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.decoupled_scraping.scrape_interval.is_zero() {
            let why = "needs a scrape_interval greater than 0".to_owned();
            return Err(ArgumentError::new("decoupled_scraping", why));
        }
        let jobs = self.jobs()?;
        if jobs.is_empty() {
            let why = "is missing: at least one discovery, static or custom_namespace block is \
                 required";
            return Err(ArgumentError::new("discovery", why));
        }
        for namespace in self.discovery_exported_tags.keys() {
            let service = SupportedService::named(namespace);
            let is_present = |service: &SupportedService| {
                let mut all = self.discovery.iter();
                all.any(|job| SupportedService::named(&job.kind).as_ref() == Some(service))
            };
            if !service.as_ref().is_some_and(is_present) {
                let why = format!("contains {namespace:?}, but no discovery block has that type");
                return Err(ArgumentError::new("discovery_exported_tags", why));
            }
        }
        Ok(())
    }

    /// Warns about the short service aliases that older Alloy versions used.
    fn warnings(&self) -> Vec<ArgumentWarning> {
        let jobs = self.discovery.iter().map(|job| ("discovery", &job.kind));
        let tags = self.discovery_exported_tags.keys();
        let names = jobs.chain(tags.map(|name| ("discovery_exported_tags", name)));
        let old = names.filter_map(|(argument, name)| {
            let service =
                SupportedService::named(name).filter(|service| service.namespace != name)?;
            let why = format!(
                "uses the deprecated alias {name:?}; use {:?}",
                service.namespace
            );
            Some((argument, why))
        });
        old.collect()
    }

    fn jobs(&self) -> Result<Vec<CloudWatchJob>, ArgumentError> {
        let mut jobs = Vec::new();
        for job in &self.discovery {
            let invalid = |why| ArgumentError::new("discovery", why);
            let service = SupportedService::named(&job.kind).ok_or_else(|| {
                let why = format!(
                    "has the type {:?}, which is not a supported AWS namespace",
                    job.kind
                );
                invalid(why)
            })?;

            let mut tags = Vec::new();
            for (name, pattern) in &job.search_tags {
                let pattern = Regex::new(pattern);
                let pattern = pattern.map_err(|error| {
                    invalid(format!(
                        "has an invalid regular expression in search_tags: {error}"
                    ))
                })?;
                tags.push((name.clone(), pattern));
            }

            let mut exported = self.discovery_exported_tags.iter();
            let exported =
                exported.find(|(name, _)| SupportedService::named(name).as_ref() == Some(&service));
            let kind = JobKind::Discovery {
                service,
                search_tags: tags,
                dimensions: job.dimension_name_requirements.clone(),
                is_recent: job.recently_active_only,
                exported_tags: exported.map(|(_, tags)| tags.clone()).unwrap_or_default(),
            };
            let has_time = job.add_cloudwatch_timestamp;
            jobs.push(job.common.job(kind, has_time).map_err(invalid)?);
        }

        for job in &self.fixed {
            let service = SupportedService::named(&job.namespace);
            let kind = JobKind::Static {
                name: job.name.clone(),
                namespace: service
                    .map_or(&*job.namespace, |service| service.namespace)
                    .to_owned(),
                dimensions: job.dimensions.clone(),
            };
            jobs.push(
                job.common
                    .job(kind, false)
                    .map_err(|why| ArgumentError::new("static", why))?,
            );
        }

        for job in &self.custom_namespace {
            let kind = JobKind::Namespace {
                name: job.name.clone(),
                namespace: job.namespace.clone(),
                dimensions: job.dimension_name_requirements.clone(),
                is_recent: job.recently_active_only,
            };
            let has_time = job.add_cloudwatch_timestamp;
            let job = job.common.job(kind, has_time);
            jobs.push(job.map_err(|why| ArgumentError::new("custom_namespace", why))?);
        }
        Ok(jobs)
    }
}

impl CommonJobArguments {
    fn job(&self, kind: JobKind, has_time: bool) -> Result<CloudWatchJob, String> {
        if self.regions.is_empty() {
            return Err("needs at least one region".to_owned());
        }
        let metrics = self
            .metric
            .iter()
            .map(|metric| self.metric(metric, has_time));
        let roles = self.role.iter().map(|role| cloudwatch::AssumedRole {
            arn: role.role_arn.clone(),
            external_id: role.external_id.clone(),
        });
        let mut roles: Vec<_> = roles.collect();
        if roles.is_empty() {
            roles.push(cloudwatch::AssumedRole::default());
        }
        Ok(CloudWatchJob {
            kind,
            regions: self.regions.clone(),
            roles,
            custom_tags: self.custom_tags.clone(),
            metrics: metrics.collect::<Result<_, _>>()?,
        })
    }

    /// Fills a metric's unset arguments from the job. A zero duration counts as unset.
    fn metric(
        &self,
        metric: &MetricBlock,
        has_time: bool,
    ) -> Result<cloudwatch::MetricConfig, String> {
        let name = &metric.name;
        let given = |own: Option<Duration>, of_job: Option<Duration>| {
            let known = |time: &Duration| !time.is_zero();
            own.filter(known).or(of_job.filter(known))
        };
        let period = given(metric.period, self.period).unwrap_or(PERIOD);
        let length = given(metric.length, self.length).unwrap_or(period);

        if metric.statistics.is_empty() {
            return Err(format!("has the metric {name:?} without statistics"));
        }
        if period.as_secs() == 0 || period.subsec_nanos() != 0 {
            return Err(format!(
                "has the metric {name:?} with a period that is not a whole number of seconds"
            ));
        }
        if length < period {
            let why = "is shorter than its period, so no data point would be complete";
            return Err(format!("has the metric {name:?} with a length that {why}"));
        }

        Ok(cloudwatch::MetricConfig {
            name: name.clone(),
            statistics: metric.statistics.clone(),
            period,
            length,
            delay: self.delay,
            nil_to_zero: metric.nil_to_zero.unwrap_or(self.nil_to_zero),
            has_time: metric.add_cloudwatch_timestamp.unwrap_or(has_time),
        })
    }
}

/// Collects metrics from CloudWatch.
#[derive(Debug)]
pub struct CloudWatchSource {
    instance: String,
    memory: MemoryBudget,
    cloudwatch: CloudWatch,
    decoupled: DecoupledScraping,
    /// Result of the last background query.
    found: Mutex<Option<Exposition>>,
}

impl MetricsSource for CloudWatchSource {
    type Arguments = Arguments;

    const JOB: &'static str = "cloudwatch";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let jobs = arguments.jobs()?;
        let roles: BTreeSet<_> = jobs.iter().flat_map(|job| job.roles.clone()).collect();
        let endpoints = client::AwsEndpoints {
            sts_region: arguments.sts_region,
            is_fips: !arguments.fips_disabled,
        };
        Ok(Self {
            instance: ctx.id().to_string(),
            memory: ctx.services().api_memory().clone(),
            cloudwatch: CloudWatch::new(endpoints.aws(&roles)?, jobs, arguments.labels_snake_case),
            decoupled: arguments.decoupled_scraping,
            found: Mutex::default(),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn run(&self, _: &ComponentContext) -> Result<(), ComponentError> {
        if !self.decoupled.enabled {
            return std::future::pending().await;
        }
        let mut ticks = tokio::time::interval(self.decoupled.scrape_interval);
        loop {
            ticks.tick().await;
            let mut page = Exposition::new();
            response_memory::scope(self.memory.clone(), self.cloudwatch.collect(&mut page)).await;
            *self.found.lock() = Some(page);
        }
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        if !self.decoupled.enabled {
            response_memory::scope(self.memory.clone(), self.cloudwatch.collect(page)).await;
            return Ok(());
        }
        let found = self.found.lock();
        let found = found
            .as_ref()
            .ok_or("the first CloudWatch query has not finished yet")?;
        *page = found.clone();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use support::testing::{decode, warnings};

    use super::*;

    fn with_region(body: &str) -> String {
        format!("sts_region = \"eu-west-1\"\n{body}")
    }

    #[test]
    fn metrics_inherit_job_settings() {
        let arguments = decode::<Arguments>(&with_region(
            r#"
            discovery {
                type        = "AWS/SQS"
                regions     = ["eu-west-1"]
                period      = "1m"
                nil_to_zero = false

                metric {
                    name       = "A"
                    statistics = ["Sum"]
                }
                metric {
                    name       = "B"
                    statistics = ["Sum"]
                    period     = "2m"
                    length     = "10m"

                    nil_to_zero              = true
                    add_cloudwatch_timestamp = true
                }
            }
            static "one" {
                regions    = ["eu-west-1"]
                namespace  = "AWS/SQS"
                dimensions = {QueueName = "q"}

                metric {
                    name       = "C"
                    statistics = ["Sum"]
                }
            }"#,
        ));
        let jobs = arguments.unwrap().jobs().unwrap();
        let metrics = jobs.iter().flat_map(|job| &job.metrics);
        let metrics: Vec<_> = metrics
            .map(|metric| {
                let times = (metric.period.as_secs(), metric.length.as_secs());
                (&*metric.name, times, metric.nil_to_zero, metric.has_time)
            })
            .collect();
        assert_eq!(
            metrics,
            [
                ("A", (60, 60), false, false),
                ("B", (120, 600), true, true),
                ("C", (300, 300), true, false),
            ]
        );
        assert_eq!(jobs[0].roles, [cloudwatch::AssumedRole::default()]);
    }

    #[test]
    fn rejects_jobs_that_collect_nothing() {
        let job = |kind: &str, more: &str| {
            let metric = "metric {\nname = \"A\"\nstatistics = [\"Sum\"]\nperiod = \"5m\"\n";
            with_region(&format!(
                "discovery {{\ntype = \"{kind}\"\nregions = [\"r\"]\n{metric}{more}\n}}\n}}\n"
            ))
        };
        let tags = "discovery_exported_tags = {\"AWS/EC2\" = [\"team\"]}\n";
        for (body, expected) in [
            (with_region(""), "at least one discovery"),
            (job("AWS/Nothing", ""), "not a supported AWS namespace"),
            (job("AWS/SQS", "length = \"1m\""), "shorter than its period"),
            (
                job("AWS/SQS", "") + tags,
                "no discovery block has that type",
            ),
        ] {
            let why = decode::<Arguments>(&body).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
        assert!(decode::<Arguments>(&(job("ec2", "") + tags)).is_ok());
        let messages = warnings::<Arguments>(&job("ec2", ""));
        assert!(
            messages.concat().contains("use \"AWS/EC2\""),
            "{messages:?}"
        );
    }
}
