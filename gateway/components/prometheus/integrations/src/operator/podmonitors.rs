//! Scrapes the pods selected by `PodMonitor` resources in a Kubernetes cluster.
//!
//! The Prometheus Operator's custom resource definitions must be installed. The operator itself is
//! not needed.
//!
//! ```alloy
//! prometheus.operator.podmonitors "default" {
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

use discovery::kubernetes::DiscoveryRole;
use engine::{
    discovery::sanitize,
    graph::{ComponentError, ErrorContext},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kubernetes::RelabelConfig;
use serde::Deserialize;

use super::{
    arguments::{Arguments, FixedRoleArguments},
    component::OperatorComponent,
    job::{
        AttachMetadata, EndpointSettings, JobBuilder, JobTargets, NamespaceSelector,
        ObjectSelector, ScrapeJob, ScrapeLimits,
    },
    monitor::{MonitorKind, PortReference, all_or_nothing, read},
    selection::LabelSelection,
};

/// The `prometheus.operator.podmonitors` component.
pub type Component = OperatorComponent<PodMonitor>;

/// The `PodMonitor` resource kind.
#[derive(Clone, Debug)]
pub struct PodMonitor;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodMonitorSpec {
    attach_metadata: Option<AttachMetadata>,
    job_label: String,
    namespace_selector: NamespaceSelector,
    pod_metrics_endpoints: Vec<PodMonitorEndpoint>,
    pod_target_labels: Vec<String>,
    selector: LabelSelector,
    #[serde(flatten)]
    limits: ScrapeLimits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodMonitorEndpoint {
    filter_running: Option<bool>,
    metric_relabelings: Vec<RelabelConfig>,
    port: Option<String>,
    port_number: Option<i32>,
    relabelings: Vec<RelabelConfig>,
    target_port: Option<PortReference>,
    #[serde(flatten)]
    exchange: EndpointSettings,
}

impl MonitorKind for PodMonitor {
    type Arguments = FixedRoleArguments;

    const KIND: &'static str = "PodMonitor";
    const PLURAL: &'static str = "podmonitors";

    fn common(arguments: &FixedRoleArguments) -> &Arguments {
        &arguments.common
    }

    fn common_mut(arguments: &mut FixedRoleArguments) -> &mut Arguments {
        &mut arguments.common
    }

    fn jobs(
        _: &FixedRoleArguments,
        spec: &serde_json::Value,
        builder: &JobBuilder<'_>,
    ) -> (Vec<ScrapeJob>, Vec<String>) {
        all_or_nothing(
            read::<PodMonitorSpec>(spec)
                .map_err(ComponentError::from)
                .and_then(|spec| {
                    let endpoints = spec.pod_metrics_endpoints.iter().enumerate();
                    let jobs = endpoints.map(|(at, endpoint)| {
                        let job = spec.job(builder, at, endpoint);
                        job.with_context(|| format!("podMetricsEndpoints[{at}]"))
                    });
                    jobs.collect()
                }),
        )
    }
}

impl PodMonitorSpec {
    fn job(
        &self,
        builder: &JobBuilder<'_>,
        index: usize,
        endpoint: &PodMonitorEndpoint,
    ) -> Result<ScrapeJob, ComponentError> {
        let mut rules = builder.rules()?;
        if endpoint.filter_running.unwrap_or(true) {
            rules.drop_ended_pods()?;
        }
        let selection = LabelSelection::new(&self.selector, "pod", &mut rules)?;

        let target_port = endpoint.target_port.as_ref();
        let named = endpoint.port.clone().filter(|port| !port.is_empty());
        let number = endpoint.port_number.filter(|number| *number != 0);
        let port = named.clone().map(PortReference::Name);
        let port = port.or(number.map(PortReference::Number));
        if let Some(port) = port.as_ref().or(target_port) {
            rules.keep_port(port)?;
        }

        for (from, to) in [
            ("__meta_kubernetes_namespace", "namespace"),
            ("__meta_kubernetes_pod_container_name", "container"),
            ("__meta_kubernetes_pod_name", "pod"),
        ] {
            rules.copy(from, to)?;
        }
        for label in &self.pod_target_labels {
            let label = sanitize(label);
            rules.copy_some(&format!("__meta_kubernetes_pod_label_{label}"), &label)?;
        }

        rules.set("job", &format!("{}/{}", builder.namespace, builder.name))?;
        if !self.job_label.is_empty() {
            let label = sanitize(&self.job_label);
            rules.copy_some(&format!("__meta_kubernetes_pod_label_{label}"), "job")?;
        }
        // As in the Prometheus Operator, `portNumber` does not set the `endpoint` label.
        if let Some(port) = named.map(PortReference::Name).as_ref().or(target_port) {
            rules.set("endpoint", &port.to_string())?;
        }
        builder.relabel(&mut rules, "relabelings", &endpoint.relabelings)?;

        Ok(ScrapeJob {
            name: builder.job_name("podMonitor", &index.to_string()),
            scrape: builder.scrape(&endpoint.exchange, &self.limits)?,
            source: JobTargets::Objects(ObjectSelector {
                role: DiscoveryRole::Pod,
                namespaces: self.namespace_selector.namespaces(builder.namespace),
                selection,
                has_nodes: builder.has_nodes(self.attach_metadata),
            }),
            rules: rules.done(),
            series_rules: builder.series_rules(&endpoint.metric_relabelings)?,
        })
    }
}
