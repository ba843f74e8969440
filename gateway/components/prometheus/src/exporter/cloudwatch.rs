//! Shows metrics of Amazon CloudWatch, as `yet-another-cloudwatch-exporter` does.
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
//! The keys are those of AWS's own clients: of the environment, of a profile, of the pod or the machine. They need the
//! permissions `cloudwatch:ListMetrics`, `cloudwatch:GetMetricData`, `cloudwatch:GetMetricStatistics` and
//! `tag:GetResources`. **AWS wants money for each metric that is asked for**: with `decoupled_scraping` it is asked as
//! often as that says, however often it is scraped.

mod client;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use collectors::cloudwatch::{self, CloudWatch, Job, Kind, Service};
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use regex::Regex;

use super::MetricsSource;

/// Over which time values are put together, if nothing else is said.
const PERIOD: Duration = Duration::from_secs(300);

/// Which metrics are shown.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// The region in which roles are assumed.
    #[attr]
    sts_region: String,
    /// Whether AWS is asked at its usual endpoints, and not at those that comply with FIPS 140.
    #[attr(default = true)]
    fips_disabled: bool,
    /// Tags that become labels of the metrics, by namespace.
    #[attr(default)]
    discovery_exported_tags: BTreeMap<String, Vec<String>>,
    /// Whether labels are in snake case.
    #[attr(default = false)]
    labels_snake_case: bool,
    /// Which of AWS's libraries is used.
    #[attr(default = true, unused = "there is one way to ask AWS")]
    aws_sdk_version_v2: bool,
    /// Whether more is logged.
    #[attr(default = false, unused = "the block logging says what is logged")]
    debug: bool,
    /// Metrics of all resources of a service.
    #[block]
    discovery: Vec<Discovery>,
    /// Metrics whose dimensions are known.
    #[block(name = "static")]
    fixed: Vec<Static>,
    /// All metrics of a namespace.
    #[block]
    custom_namespace: Vec<CustomNamespace>,
    /// Whether AWS is asked apart from scrapes.
    #[block(default)]
    decoupled_scraping: Decoupled,
}

/// When AWS is asked.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Decoupled {
    /// Whether scrapes are answered with what was found last.
    #[attr(default = false)]
    enabled: bool,
    /// How often AWS is asked then.
    #[attr(default = "5m")]
    scrape_interval: Duration,
}

/// What all kinds of jobs have.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Common {
    /// The regions that are asked.
    #[attr]
    regions: Vec<String>,
    /// Labels of all metrics, each with `custom_tag_` before its name.
    #[attr(default)]
    custom_tags: BTreeMap<String, String>,
    /// Over which time values are put together; `5m` if nothing is said.
    #[attr]
    period: Option<Duration>,
    /// How far back values are looked for; as long as the period if nothing is said.
    #[attr]
    length: Option<Duration>,
    /// How late values come.
    #[attr(default = "0s")]
    delay: Duration,
    /// Whether there is a 0 where there is no value.
    #[attr(default = true)]
    nil_to_zero: bool,
    /// In whose names it is asked, one after the other; in that of the environment if there are none.
    #[block]
    role: Vec<Role>,
    /// The metrics.
    #[block(min = 1)]
    metric: Vec<Metric>,
}

/// A role that is assumed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Role {
    /// Its name.
    #[attr]
    role_arn: String,
    /// What its owner wants to hear.
    #[attr(default)]
    external_id: String,
}

/// A metric.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Metric {
    /// Its name.
    #[attr]
    name: String,
    /// `Average`, `Sum`, `Minimum`, `Maximum`, `SampleCount`, or a percentile such as `p99`.
    #[attr]
    statistics: Vec<String>,
    /// As in the job, which counts if nothing is said here.
    #[attr]
    period: Option<Duration>,
    /// As in the job.
    #[attr]
    length: Option<Duration>,
    /// As in the job.
    #[attr]
    nil_to_zero: Option<bool>,
    /// Whether samples have the time that CloudWatch says, as in the job.
    #[attr]
    add_cloudwatch_timestamp: Option<bool>,
}

/// Metrics of all resources of a service.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Discovery {
    /// The service's namespace, such as `AWS/EC2`.
    #[attr(name = "type")]
    kind: String,
    /// Tags that the resources have, with patterns for their values.
    #[attr(default)]
    search_tags: BTreeMap<String, String>,
    /// Only metrics with these dimensions, and no others.
    #[attr(default)]
    dimension_name_requirements: Vec<String>,
    /// Whether only metrics are shown that had values in the last three hours.
    #[attr(default = false)]
    recently_active_only: bool,
    /// Whether samples have the time that CloudWatch says.
    #[attr(default = false)]
    add_cloudwatch_timestamp: bool,
    #[squash]
    common: Common,
}

/// Metrics whose dimensions are known.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Static {
    #[label]
    name: String,
    /// Their namespace.
    #[attr]
    namespace: String,
    /// Their dimensions: all of them, as CloudWatch has them.
    #[attr]
    dimensions: BTreeMap<String, String>,
    #[squash]
    common: Common,
}

/// All metrics of a namespace.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct CustomNamespace {
    #[label]
    name: String,
    /// The namespace.
    #[attr]
    namespace: String,
    /// Only metrics with these dimensions, and no others.
    #[attr(default)]
    dimension_name_requirements: Vec<String>,
    /// Whether only metrics are shown that had values in the last three hours.
    #[attr(default = false)]
    recently_active_only: bool,
    /// Whether samples have the time that CloudWatch says.
    #[attr(default = false)]
    add_cloudwatch_timestamp: bool,
    #[squash]
    common: Common,
}

type Wrong = (&'static str, String);

impl Default for Decoupled {
    fn default() -> Self {
        Self {
            enabled: false,
            scrape_interval: PERIOD,
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        if self.decoupled_scraping.scrape_interval.is_zero() {
            let why = "needs a scrape_interval of more than 0".to_owned();
            return Err(("decoupled_scraping", why));
        }
        let jobs = self.jobs()?;
        if jobs.is_empty() {
            let why = "must be there, or static, or custom_namespace: nothing would be shown";
            return Err(("discovery", why.to_owned()));
        }
        for namespace in self.discovery_exported_tags.keys() {
            let service = Service::named(namespace);
            let is_there = |service: &Service| {
                let mut all = self.discovery.iter();
                all.any(|job| Service::named(&job.kind).as_ref() == Some(service))
            };
            if !service.as_ref().is_some_and(is_there) {
                let why = format!("has {namespace:?}, which is the type of no block discovery");
                return Err(("discovery_exported_tags", why));
            }
        }
        Ok(())
    }

    /// Short names are what Alloy had before.
    fn warnings(&self) -> Vec<Wrong> {
        let jobs = self.discovery.iter().map(|job| ("discovery", &job.kind));
        let tags = self.discovery_exported_tags.keys();
        let names = jobs.chain(tags.map(|name| ("discovery_exported_tags", name)));
        let old = names.filter_map(|(argument, name)| {
            let service = Service::named(name).filter(|service| service.namespace != name)?;
            let why = format!("has {name:?}, write {:?}", service.namespace);
            Some((argument, why))
        });
        old.collect()
    }

    fn jobs(&self) -> Result<Vec<Job>, Wrong> {
        let mut jobs = Vec::new();
        for job in &self.discovery {
            let wrong = |why| ("discovery", why);
            let service = Service::named(&job.kind).ok_or_else(|| {
                let why = format!(
                    "has the type {:?}, which is none of AWS's namespaces",
                    job.kind
                );
                wrong(why)
            })?;
            let mut tags = Vec::new();
            for (name, pattern) in &job.search_tags {
                let pattern = Regex::new(pattern);
                let pattern =
                    pattern.map_err(|error| wrong(format!("has a wrong pattern: {error}")))?;
                tags.push((name.clone(), pattern));
            }
            let mut exported = self.discovery_exported_tags.iter();
            let exported =
                exported.find(|(name, _)| Service::named(name).as_ref() == Some(&service));
            let kind = Kind::Discovery {
                service,
                search_tags: tags,
                dimensions: job.dimension_name_requirements.clone(),
                is_recent: job.recently_active_only,
                exported_tags: exported.map(|(_, tags)| tags.clone()).unwrap_or_default(),
            };
            let has_time = job.add_cloudwatch_timestamp;
            jobs.push(job.common.job(kind, has_time).map_err(wrong)?);
        }
        for job in &self.fixed {
            let service = Service::named(&job.namespace);
            let kind = Kind::Static {
                name: job.name.clone(),
                namespace: service
                    .map_or(&*job.namespace, |service| service.namespace)
                    .to_owned(),
                dimensions: job.dimensions.clone(),
            };
            jobs.push(job.common.job(kind, false).map_err(|why| ("static", why))?);
        }
        for job in &self.custom_namespace {
            let kind = Kind::Namespace {
                name: job.name.clone(),
                namespace: job.namespace.clone(),
                dimensions: job.dimension_name_requirements.clone(),
                is_recent: job.recently_active_only,
            };
            let has_time = job.add_cloudwatch_timestamp;
            let job = job.common.job(kind, has_time);
            jobs.push(job.map_err(|why| ("custom_namespace", why))?);
        }
        Ok(jobs)
    }
}

impl Common {
    fn job(&self, kind: Kind, has_time: bool) -> Result<Job, String> {
        if self.regions.is_empty() {
            return Err("needs regions".to_owned());
        }
        let metrics = self
            .metric
            .iter()
            .map(|metric| self.metric(metric, has_time));
        let roles = self.role.iter().map(|role| cloudwatch::Role {
            arn: role.role_arn.clone(),
            external_id: role.external_id.clone(),
        });
        let mut roles: Vec<_> = roles.collect();
        if roles.is_empty() {
            roles.push(cloudwatch::Role::default());
        }
        Ok(Job {
            kind,
            regions: self.regions.clone(),
            roles,
            custom_tags: self.custom_tags.clone(),
            metrics: metrics.collect::<Result<_, _>>()?,
        })
    }

    /// A metric with what the job says where it says nothing. A time of 0 says nothing, either.
    fn metric(&self, metric: &Metric, has_time: bool) -> Result<cloudwatch::Metric, String> {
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
                "has the metric {name:?} with a period that is no whole seconds"
            ));
        }
        if length < period {
            let why = "is shorter than its period: no value would be complete";
            return Err(format!("has the metric {name:?} with a length that {why}"));
        }
        Ok(cloudwatch::Metric {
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

/// What CloudWatch has.
#[derive(Debug)]
pub struct Metrics {
    instance: String,
    cloudwatch: CloudWatch,
    decoupled: Decoupled,
    /// What was found last, where that is not up to scrapes.
    found: Mutex<Option<Exposition>>,
}

impl MetricsSource for Metrics {
    type Arguments = Arguments;

    const JOB: &'static str = "cloudwatch";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let jobs = arguments
            .jobs()
            .map_err(|(name, why)| format!("{name} {why}"))?;
        let roles: BTreeSet<_> = jobs.iter().flat_map(|job| job.roles.clone()).collect();
        let endpoints = client::Endpoints {
            sts_region: arguments.sts_region,
            is_fips: !arguments.fips_disabled,
        };
        Ok(Self {
            instance: ctx.id().to_string(),
            cloudwatch: CloudWatch::new(endpoints.aws(&roles)?, jobs, arguments.labels_snake_case),
            decoupled: arguments.decoupled_scraping,
            found: Mutex::default(),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn run(&self, _: &ComponentContext) -> Result<(), String> {
        if !self.decoupled.enabled {
            return std::future::pending().await;
        }
        let mut ticks = tokio::time::interval(self.decoupled.scrape_interval);
        loop {
            ticks.tick().await;
            let mut page = Exposition::new();
            self.cloudwatch.collect(&mut page).await;
            *self.found.lock().unwrap_or_else(PoisonError::into_inner) = Some(page);
        }
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        if !self.decoupled.enabled {
            self.cloudwatch.collect(page).await;
            return Ok(());
        }
        let found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let found = found.as_ref().ok_or("AWS has not answered yet")?;
        *page = found.clone();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use common::testing::{decode, warnings};

    use super::*;

    fn of(body: &str) -> String {
        format!("sts_region = \"eu-west-1\"\n{body}")
    }

    #[test]
    fn a_metric_is_as_its_job_says_where_it_says_nothing() {
        let arguments = decode::<Arguments>(&of(r#"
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
            }"#));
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
        assert_eq!(jobs[0].roles, [cloudwatch::Role::default()]);
    }

    #[test]
    fn what_would_show_nothing_is_said() {
        let job = |kind: &str, more: &str| {
            let metric = "metric {\nname = \"A\"\nstatistics = [\"Sum\"]\nperiod = \"5m\"\n";
            of(&format!(
                "discovery {{\ntype = \"{kind}\"\nregions = [\"r\"]\n{metric}{more}\n}}\n}}\n"
            ))
        };
        let tags = "discovery_exported_tags = {\"AWS/EC2\" = [\"team\"]}\n";
        for (body, expected) in [
            (of(""), "nothing would be shown"),
            (job("AWS/Nothing", ""), "none of AWS's namespaces"),
            (job("AWS/SQS", "length = \"1m\""), "shorter than its period"),
            (
                job("AWS/SQS", "") + tags,
                "which is the type of no block discovery",
            ),
        ] {
            let why = decode::<Arguments>(&body).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
        assert!(decode::<Arguments>(&(job("ec2", "") + tags)).is_ok());
        let said = warnings::<Arguments>(&job("ec2", ""));
        assert!(said.concat().contains("write \"AWS/EC2\""), "{said:?}");
    }
}
