//! Scrapes the endpoints of the services selected by `ServiceMonitor` resources in a Kubernetes
//! cluster.
//!
//! The Prometheus Operator's custom resource definitions must be installed. The operator itself is
//! not needed.
//!
//! ```alloy
//! prometheus.operator.servicemonitors "default" {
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
use support::ArgumentError;

use super::{
    arguments,
    component::OperatorComponent,
    job::{
        AttachMetadata, EndpointSettings, JobBuilder, JobTargets, NamespaceSelector,
        ObjectSelector, ScrapeJob, ScrapeLimits,
    },
    monitor::{MonitorKind, PortReference, all_or_nothing, read},
    selection::LabelSelection,
};

/// The `prometheus.operator.servicemonitors` component.
pub type Component = OperatorComponent<ServiceMonitor>;

/// Arguments of `prometheus.operator.servicemonitors`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    #[squash]
    common: arguments::Arguments,
    /// Allows resources to refer to local files for tokens and certificates. Any user who can
    /// create a resource can then send files that Corten can read to any server.
    #[attr(default = false)]
    allow_arbitrary_file_access: bool,
    /// Kubernetes role to discover targets with: `endpoints`, or its successor `endpointslice`.
    #[attr(default = DiscoveryRole::Endpoints)]
    kubernetes_role: DiscoveryRole,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        match self.kubernetes_role {
            DiscoveryRole::Endpoints | DiscoveryRole::EndpointSlice => Ok(()),
            _ => {
                let why = "must be \"endpoints\" or \"endpointslice\"";
                Err(ArgumentError::new("kubernetes_role", why))
            }
        }
    }
}

/// The `ServiceMonitor` resource kind.
#[derive(Clone, Debug)]
pub struct ServiceMonitor;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ServiceMonitorSpec {
    attach_metadata: Option<AttachMetadata>,
    endpoints: Vec<ServiceMonitorEndpoint>,
    job_label: String,
    namespace_selector: NamespaceSelector,
    pod_target_labels: Vec<String>,
    selector: LabelSelector,
    target_labels: Vec<String>,
    #[serde(flatten)]
    limits: ScrapeLimits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ServiceMonitorEndpoint {
    filter_running: Option<bool>,
    metric_relabelings: Vec<RelabelConfig>,
    port: String,
    relabelings: Vec<RelabelConfig>,
    target_port: Option<PortReference>,
    #[serde(flatten)]
    exchange: EndpointSettings,
}

impl MonitorKind for ServiceMonitor {
    type Arguments = Arguments;

    const KIND: &'static str = "ServiceMonitor";
    const PLURAL: &'static str = "servicemonitors";

    fn common(arguments: &Arguments) -> &arguments::Arguments {
        &arguments.common
    }

    fn common_mut(arguments: &mut Arguments) -> &mut arguments::Arguments {
        &mut arguments.common
    }

    fn may_name_files(arguments: &Arguments) -> bool {
        arguments.allow_arbitrary_file_access
    }

    fn jobs(
        arguments: &Arguments,
        spec: &serde_json::Value,
        builder: &JobBuilder<'_>,
    ) -> (Vec<ScrapeJob>, Vec<String>) {
        all_or_nothing(
            read::<ServiceMonitorSpec>(spec)
                .map_err(ComponentError::from)
                .and_then(|spec| {
                    let endpoints = spec.endpoints.iter().enumerate();
                    let jobs = endpoints.map(|(at, endpoint)| {
                        let job = spec.job(builder, arguments.kubernetes_role, at, endpoint);
                        job.with_context(|| format!("endpoints[{at}]"))
                    });
                    jobs.collect()
                }),
        )
    }
}

impl ServiceMonitorSpec {
    fn job(
        &self,
        builder: &JobBuilder<'_>,
        role: DiscoveryRole,
        index: usize,
        endpoint: &ServiceMonitorEndpoint,
    ) -> Result<ScrapeJob, ComponentError> {
        let mut rules = builder.rules()?;
        let selection = LabelSelection::new(&self.selector, "service", &mut rules)?;

        let kind = match role {
            DiscoveryRole::EndpointSlice => "endpointslice",
            _ => "endpoint",
        };
        let target_port = endpoint.target_port.as_ref();
        match endpoint.port.as_str() {
            "" => {
                if let Some(port) = target_port {
                    rules.keep_port(port)?;
                }
            }
            port => rules.keep(&format!("__meta_kubernetes_{kind}_port_name"), port)?,
        }

        let target_ref =
            ["kind", "name"].map(|what| format!("__meta_kubernetes_{kind}_address_target_{what}"));
        let target_ref = [&*target_ref[0], &*target_ref[1]];
        rules.replace(&target_ref, "Node;(.*)", "node")?;
        rules.replace(&target_ref, "Pod;(.*)", "pod")?;
        for (from, to) in [
            ("__meta_kubernetes_namespace", "namespace"),
            ("__meta_kubernetes_service_name", "service"),
            ("__meta_kubernetes_pod_container_name", "container"),
            ("__meta_kubernetes_pod_name", "pod"),
        ] {
            rules.copy(from, to)?;
        }
        if endpoint.filter_running.unwrap_or(true) {
            rules.drop_ended_pods()?;
        }

        for (object, labels) in [
            ("service", &self.target_labels),
            ("pod", &self.pod_target_labels),
        ] {
            for label in labels {
                let label = sanitize(label);
                rules.copy_some(&format!("__meta_kubernetes_{object}_label_{label}"), &label)?;
            }
        }

        rules.copy("__meta_kubernetes_service_name", "job")?;
        if !self.job_label.is_empty() {
            let label = sanitize(&self.job_label);
            rules.copy_some(&format!("__meta_kubernetes_service_label_{label}"), "job")?;
        }
        match (endpoint.port.as_str(), target_port) {
            ("", None) => {}
            ("", Some(port)) => rules.set("endpoint", &port.to_string())?,
            (port, _) => rules.set("endpoint", port)?,
        }
        builder.relabel(&mut rules, "relabelings", &endpoint.relabelings)?;

        Ok(ScrapeJob {
            name: builder.job_name("serviceMonitor", &index.to_string()),
            scrape: builder.scrape(&endpoint.exchange, &self.limits)?,
            source: JobTargets::Objects(ObjectSelector {
                role,
                namespaces: self.namespace_selector.namespaces(builder.namespace),
                selection,
                has_nodes: builder.has_nodes(self.attach_metadata),
            }),
            rules: rules.done(),
            series_rules: builder.series_rules(&endpoint.metric_relabelings)?,
        })
    }
}
