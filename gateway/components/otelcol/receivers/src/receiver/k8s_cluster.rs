//! Reports the state of Kubernetes workloads, pods, nodes and quotas, every 10 seconds by default.
//!
//! It needs `list` and `watch` on pods, nodes, namespaces, replication controllers, resource quotas,
//! daemon sets, deployments, replica sets, stateful sets, jobs, cron jobs and horizontal pod
//! autoscalers. While a watch fails, the component reports the failure and the last known state.
//!
//! ```alloy
//! otelcol.receiver.k8s_cluster "default" {
//!     allocatable_types_to_report = ["cpu", "memory"]
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod cache;
mod objects;

use std::sync::Arc;

use engine::graph::ComponentError;

use self::{
    cache::ClusterCache,
    objects::{NodeMetrics, ObjectConverter},
};
use crate::polling::{
    catalog::MetricDefinition,
    kubernetes::{self, ClusterAccess},
    ownership::Ownership,
    scrape::Scrape,
    scraper::{MetricsScraper, ScrapeArguments},
};

/// Arguments of `otelcol.receiver.k8s_cluster`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// Node conditions to report as `k8s.node.condition_*`. Defaults to `["Ready"]`.
    #[attr]
    node_conditions_to_report: Option<Vec<String>>,
    /// Node resources to report as `k8s.node.allocatable_*`, such as `"cpu"` or `"pods"`.
    #[attr(default)]
    allocatable_types_to_report: Vec<String>,
    /// Namespaces to watch. If set, nodes and namespaces themselves are not reported.
    #[attr(default)]
    namespaces: Vec<String>,
    #[squash]
    scrape: ScrapeArguments,
    #[squash]
    access: ClusterAccess,
}

pub(crate) struct ClusterScraper {
    node_metrics: NodeMetrics,
    arguments: Arguments,
}

impl MetricsScraper for ClusterScraper {
    type Arguments = Arguments;
    type State = Option<ClusterCache>;

    const CATALOG: &'static str = include_str!("../../catalog/k8s_cluster.txt");
    const SCOPE: &'static str = "k8sclusterreceiver";

    fn scrape_arguments(arguments: &Arguments) -> &ScrapeArguments {
        &arguments.scrape
    }

    fn scrape_arguments_mut(arguments: &mut Arguments) -> &mut ScrapeArguments {
        &mut arguments.scrape
    }

    fn ownership(arguments: &Arguments) -> Ownership {
        arguments.access.ownership()
    }

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        arguments.access.client.access()?;
        let ready = ["Ready".to_owned()];
        let conditions = arguments
            .node_conditions_to_report
            .as_deref()
            .unwrap_or(&ready);
        Ok(Self {
            node_metrics: NodeMetrics::new(conditions, &arguments.allocatable_types_to_report),
            arguments,
        })
    }

    fn configured_metrics(&self) -> Vec<MetricDefinition> {
        self.node_metrics.definitions()
    }

    async fn scrape(
        &self,
        state: &mut Self::State,
        scrape: &mut Scrape,
    ) -> Result<(), ComponentError> {
        let cache = match state {
            Some(cache) => cache,
            None => {
                let client = kubernetes::connect(&self.arguments.access.client).await?;
                let converter = Arc::new(ObjectConverter {
                    catalog: scrape.catalog.clone(),
                    node_metrics: self.node_metrics.clone(),
                });
                state.insert(ClusterCache::start(
                    &client,
                    &self.arguments.namespaces,
                    &converter,
                ))
            }
        };
        cache.copy_to(scrape).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::polling::testing::{assert_lines, build_scraper, format_scrape};

    #[test]
    fn objects_become_metrics() {
        let body = r#"node_conditions_to_report = ["Ready", "PIDPressure"]
            allocatable_types_to_report = ["ephemeral-storage"]"#;
        let (scraper, mut scrape) = build_scraper::<ClusterScraper>(body).unwrap();
        let converter = ObjectConverter {
            catalog: scrape.catalog.clone(),
            node_metrics: scraper.node_metrics,
        };

        let pod = json!({
            "spec": {"containers": [{"name": "a", "resources": {"requests": {"cpu": "100m"}}}]},
            "status": {
                "phase": "Running",
                "containerStatuses": [{"name": "a", "image": "hub:5000/a@sha256:1", "restartCount": 3}],
            },
        });
        let node = json!({"status": {
            "conditions": [{"type": "Ready", "status": "True"}],
            "allocatable": {"ephemeral-storage": "1Ki"},
        }});
        for (kind, object) in [
            ("pod", pod),
            ("node", node),
            ("job", json!({"metadata": {"name": "j"}})),
            (
                "resourcequota",
                json!({"status": {"hard": {"limits.cpu": "2"}}}),
            ),
        ] {
            scrape.resources.extend(converter.convert(kind, &object));
        }

        let printed = format_scrape(scrape);
        assert_lines(
            &printed,
            &[
                "k8s.pod.phase{} 2",
                "k8s.container.cpu_request{} 0.1",
                "name=hub:5000/a,container.image.tag=latest} k8s.container.restarts{} 3",
                "k8s.node.condition_ready{} 1",
                "k8s.node.condition_pid_pressure{} -1",
                "k8s.node.allocatable_ephemeral_storage{} 1024",
                "{k8s.job.name=j} k8s.job.failed_pods{} 0",
                "k8s.resource_quota.hard_limit{resource=limits.cpu} 2000",
            ],
        );
        assert!(!printed.contains("desired_successful_pods"));
    }
}
