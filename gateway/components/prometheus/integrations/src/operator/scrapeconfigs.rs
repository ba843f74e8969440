//! Scrapes the targets defined by `ScrapeConfig` resources in a Kubernetes cluster. The targets can
//! be outside the cluster.
//!
//! Supported are `staticConfigs`, `httpSDConfigs`, `consulSDConfigs`, `dnsSDConfigs`,
//! `ec2SDConfigs`, `lightSailSDConfigs`, `fileSDConfigs` and `kubernetesSDConfigs`. Files are read
//! on the host that Corten runs on. Kubernetes discovery uses the resource's own cluster unless
//! `apiServer` is set.
//!
//! The Prometheus Operator's custom resource definitions must be installed. The operator itself is
//! not needed.
//!
//! ```alloy
//! prometheus.operator.scrapeconfigs "default" {
//!     namespaces = ["shop"]
//!     forward_to = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

use std::{collections::BTreeMap, time::Duration};

use discovery::{file, http};
use engine::graph::ComponentError;
use kubernetes::RelabelConfig;
use serde::Deserialize;

use super::{
    arguments::{Arguments, FixedRoleArguments},
    component::OperatorComponent,
    http::HttpClientFields,
    job::{EndpointSettings, JobBuilder, JobTargets, ScrapeJob, ScrapeLimits, static_targets},
    lists::DiscoveryConfig,
    monitor::{MonitorKind, read},
    searches::KubernetesSdConfig,
    services::{
        ConsulSdConfig, DnsSdConfig, Ec2SdConfig, LightsailSdConfig, SdConfig, parse_interval,
    },
};

/// Default refresh intervals of HTTP and file discovery.
const ASK_INTERVAL: Duration = Duration::from_secs(30);
const READ_INTERVAL: Duration = Duration::from_secs(300);

/// The `prometheus.operator.scrapeconfigs` component.
pub type Component = OperatorComponent<ScrapeConfig>;

/// The `ScrapeConfig` resource kind.
#[derive(Clone, Debug)]
pub struct ScrapeConfig;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ScrapeConfigSpec {
    #[serde(rename = "fileSDConfigs")]
    files: Vec<FileSdConfig>,
    #[serde(rename = "httpSDConfigs")]
    servers: Vec<HttpSdConfig>,
    #[serde(rename = "kubernetesSDConfigs")]
    clusters: Vec<KubernetesSdConfig>,
    #[serde(rename = "consulSDConfigs")]
    consuls: Vec<ConsulSdConfig>,
    #[serde(rename = "dnsSDConfigs")]
    names: Vec<DnsSdConfig>,
    #[serde(rename = "ec2SDConfigs")]
    ec2: Vec<Ec2SdConfig>,
    #[serde(rename = "lightSailSDConfigs")]
    lightsail: Vec<LightsailSdConfig>,
    job_name: Option<String>,
    metric_relabelings: Vec<RelabelConfig>,
    relabelings: Vec<RelabelConfig>,
    static_configs: Vec<StaticConfig>,
    #[serde(flatten)]
    exchange: EndpointSettings,
    #[serde(flatten)]
    limits: ScrapeLimits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct StaticConfig {
    labels: BTreeMap<String, String>,
    targets: Vec<String>,
}

/// An entry of `fileSDConfigs`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct FileSdConfig {
    files: Vec<String>,
    refresh_interval: Option<String>,
}

/// An entry of `httpSDConfigs`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct HttpSdConfig {
    refresh_interval: Option<String>,
    url: String,
    #[serde(flatten)]
    http: HttpClientFields,
}

impl MonitorKind for ScrapeConfig {
    type Arguments = FixedRoleArguments;

    const KIND: &'static str = "ScrapeConfig";
    const PLURAL: &'static str = "scrapeconfigs";
    const VERSION: &'static str = "v1alpha1";

    fn common(arguments: &FixedRoleArguments) -> &Arguments {
        &arguments.common
    }

    fn common_mut(arguments: &mut FixedRoleArguments) -> &mut Arguments {
        &mut arguments.common
    }

    fn jobs(
        _: &FixedRoleArguments,
        json: &serde_json::Value,
        builder: &JobBuilder<'_>,
    ) -> (Vec<ScrapeJob>, Vec<String>) {
        let spec: ScrapeConfigSpec = match read(json) {
            Ok(spec) => spec,
            Err(error) => return (Vec::new(), vec![error.to_string()]),
        };
        let mut jobs = Vec::new();
        let mut problems = unsupported_fields(json);
        let found = [
            convert_sources("static", "staticConfigs", &spec.static_configs, builder),
            convert_sources("http", "httpSDConfigs", &spec.servers, builder),
            convert_sources("file", "fileSDConfigs", &spec.files, builder),
            convert_sources("kubernetes", "kubernetesSDConfigs", &spec.clusters, builder),
            convert_sources("consul", "consulSDConfigs", &spec.consuls, builder),
            convert_sources("dns", "dnsSDConfigs", &spec.names, builder),
            convert_sources("ec2", "ec2SDConfigs", &spec.ec2, builder),
            convert_sources("lightsail", "lightSailSDConfigs", &spec.lightsail, builder),
        ];
        for (kind, field, at, source) in found.into_iter().flatten() {
            match source.and_then(|source| spec.job(builder, kind, at, source)) {
                Ok(job) => jobs.push(job),
                Err(why) => problems.push(format!("{field}[{at}]: {why}")),
            }
        }
        (jobs, problems)
    }
}

/// Converts each entry of a field to a source, along with its kind, field name and index.
fn convert_sources(
    kind: &'static str,
    field: &'static str,
    all: &[impl SdConfig],
    builder: &JobBuilder<'_>,
) -> Vec<(
    &'static str,
    &'static str,
    usize,
    Result<JobTargets, ComponentError>,
)> {
    let all = all.iter().enumerate();
    let source = |(at, one): (usize, &_)| (kind, field, at, SdConfig::source(one, builder));
    all.map(source).collect()
}

/// The supported service discovery fields.
const KNOWN: [&str; 7] = [
    "consulSDConfigs",
    "dnsSDConfigs",
    "ec2SDConfigs",
    "fileSDConfigs",
    "httpSDConfigs",
    "kubernetesSDConfigs",
    "lightSailSDConfigs",
];

/// Returns an error message for each unsupported service discovery field.
fn unsupported_fields(spec: &serde_json::Value) -> Vec<String> {
    let fields = spec.as_object().into_iter().flatten();
    let others = fields.filter(|(name, value)| {
        let has_some = value.as_array().is_some_and(|list| !list.is_empty());
        name.ends_with("SDConfigs") && !KNOWN.contains(&name.as_str()) && has_some
    });
    let others = others.map(|(name, _)| {
        let known = KNOWN.join(", ");
        format!("{name} is not supported: only staticConfigs, {known} are")
    });
    others.collect()
}

impl SdConfig for StaticConfig {
    fn source(&self, _: &JobBuilder<'_>) -> Result<JobTargets, ComponentError> {
        Ok(JobTargets::Static(static_targets(
            &self.targets,
            &self.labels,
        )))
    }
}

impl SdConfig for FileSdConfig {
    fn source(&self, _: &JobBuilder<'_>) -> Result<JobTargets, ComponentError> {
        let every = parse_interval(&self.refresh_interval, READ_INTERVAL)?;
        let arguments = file::Arguments::new(self.files.clone(), every)?;
        Ok(JobTargets::List(Box::new(DiscoveryConfig::Files(
            arguments,
        ))))
    }
}

impl SdConfig for HttpSdConfig {
    fn source(&self, builder: &JobBuilder<'_>) -> Result<JobTargets, ComponentError> {
        let every = parse_interval(&self.refresh_interval, ASK_INTERVAL)?;
        let client = self.http.client(&builder.reader, builder.files)?;
        let arguments = http::Arguments::new(self.url.clone(), every, client)?;
        Ok(JobTargets::List(Box::new(DiscoveryConfig::Http(arguments))))
    }
}

impl ScrapeConfigSpec {
    fn job(
        &self,
        builder: &JobBuilder<'_>,
        kind: &str,
        at: usize,
        source: JobTargets,
    ) -> Result<ScrapeJob, ComponentError> {
        let mut rules = builder.rules()?;
        if let Some(name) = self.job_name.as_ref().filter(|name| !name.is_empty()) {
            rules.set("job", name)?;
        }
        rules.set(
            "__meta_kubernetes_scrapeconfig_namespace",
            builder.namespace,
        )?;
        rules.set("__meta_kubernetes_scrapeconfig_name", builder.name)?;
        builder.relabel(&mut rules, "relabelings", &self.relabelings)?;
        Ok(ScrapeJob {
            name: builder.job_name("scrapeConfig", &format!("{kind}/{at}")),
            scrape: builder.scrape(&self.exchange, &self.limits)?,
            source,
            rules: rules.done(),
            series_rules: builder.series_rules(&self.metric_relabelings)?,
        })
    }
}
