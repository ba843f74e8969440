//! Collects CPU, memory, disk and network usage of containers. Compatible with cAdvisor.
//!
//! ```alloy
//! prometheus.exporter.cadvisor "default" { }
//!
//! prometheus.scrape "containers" {
//!     targets    = prometheus.exporter.cadvisor.default.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! Usage is read from cgroups, so it works with any container runtime. Names, images and labels
//! come from Docker or Podman at `docker_host`, and from containerd, whose containers are named by
//! their ID. CRI-O is not queried. To run Corten in a container, mount the host's `/sys` and
//! `/proc` and the runtime's socket, and share the host's PID namespace (`--pid=host`).
//!
//! On a Kubernetes node, the labels `container_label_io_kubernetes_pod_name`, `..._pod_namespace`
//! and `..._container_name` identify each container.

use std::{
    collections::{BTreeSet, HashMap},
    path::Path,
    sync::Arc,
    time::Duration,
};

use collectors::{
    containers::{
        ContainerCollector, ContainerInfo, ContainerOptions, KINDS, containerd, label_name,
    },
    unix::HostPaths,
};
use docker_client::{ContainerQuery, DockerClient, DockerHost, models::ContainerSummary};
use engine::{
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, blocks::http_client::HttpClient};
use tokio::time::Instant;

use super::MetricsSource;

/// Shorter than the default scrape timeout, so that a slow runtime costs only the container names.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between requests for container sizes, which make Docker walk all container files.
const SIZES_INTERVAL: Duration = Duration::from_secs(60);

/// Metric kinds that are disabled by default.
const NOT_BY_DEFAULT: [&str; 11] = [
    "advtcp",
    "cpu_topology",
    "cpuset",
    "hugetlb",
    "memory_numa",
    "process",
    "referenced_memory",
    "resctrl",
    "sched",
    "tcp",
    "udp",
];

/// Arguments of `prometheus.exporter.cadvisor`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Container labels to convert to metric labels if `store_container_labels` is `false`.
    #[attr(default)]
    allowlisted_container_labels: Vec<String>,
    /// Path to the containerd socket, used to get the images and labels of Kubernetes containers.
    #[attr(default = "/run/containerd/containerd.sock")]
    containerd_host: String,
    /// containerd namespace to list containers in.
    #[attr(default = "k8s.io")]
    containerd_namespace: String,
    /// Omits the metrics of the root cgroup, which covers the whole host.
    #[attr(default)]
    disable_root_cgroup_stats: bool,
    /// Metric kinds to disable. Replaces the default list of disabled kinds.
    #[attr(default)]
    disabled_metrics: Vec<String>,
    /// Address of the Docker API, used to get container names: `unix:///path` or `tcp://host:port`.
    #[attr(default = "unix:///var/run/docker.sock")]
    docker_host: String,
    /// Exposes only containers and the root cgroup.
    #[attr(default)]
    docker_only: bool,
    /// CA certificate for the Docker daemon.
    #[attr(
        default = "ca.pem",
        unused = "TLS connections to Docker are not supported"
    )]
    docker_tls_ca: String,
    /// Client certificate for the Docker daemon.
    #[attr(
        default = "cert.pem",
        unused = "TLS connections to Docker are not supported"
    )]
    docker_tls_cert: String,
    /// Client key for the Docker daemon.
    #[attr(
        default = "key.pem",
        unused = "TLS connections to Docker are not supported"
    )]
    docker_tls_key: String,
    /// Metric kinds to enable. If set, all other kinds are disabled.
    #[attr(default)]
    enabled_metrics: Vec<String>,
    /// Prefixes of the environment variables of Docker containers to convert to metric labels.
    #[attr(default)]
    env_metadata_allowlist: Vec<String>,
    /// Has no effect: hardware performance counters are not collected.
    #[attr(default)]
    perf_events_config: String,
    /// Path prefixes of cgroups to expose although they are not containers.
    #[attr(default)]
    raw_cgroup_prefix_allowlist: Vec<String>,
    /// How often to update resctrl groups.
    #[attr(default = "0s", unused = "resctrl metrics are not collected")]
    resctrl_interval: Duration,
    /// How long to keep data in memory.
    #[attr(default = "2m", unused = "no data is stored between scrapes")]
    storage_duration: Duration,
    /// Converts all container labels to metric labels.
    #[attr(default = true)]
    store_container_labels: bool,
    /// Has no effect: connections to Docker never use TLS.
    #[attr(default)]
    use_docker_tls: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        DockerHost::parse(&self.docker_host)
            .map_err(|why| ArgumentError::new("docker_host", why))?;
        for (list, names) in [
            ("enabled_metrics", &self.enabled_metrics),
            ("disabled_metrics", &self.disabled_metrics),
        ] {
            let unknown = names
                .iter()
                .find(|name| !name.is_empty() && !KINDS.contains(&&***name));
            if let Some(name) = unknown {
                let why = format!(
                    "contains the unknown metric kind {name:?}; expected one of {}",
                    KINDS.join(", ")
                );
                return Err(ArgumentError::new(list, why));
            }
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let mut found = Vec::new();
        if self.use_docker_tls {
            let why = "has no effect: TCP connections to Docker do not use TLS; use its Unix socket \
                 instead";
            found.push(("use_docker_tls", why.to_owned()));
        }
        if !self.perf_events_config.is_empty() {
            let why = "has no effect: hardware performance counters are not collected";
            found.push(("perf_events_config", why.to_owned()));
        }
        found
    }

    fn kinds(&self) -> BTreeSet<&'static str> {
        let named = |names: &[String]| -> Vec<&'static str> {
            KINDS
                .into_iter()
                .filter(|kind| names.iter().any(|name| name == kind))
                .collect()
        };
        let enabled = named(&self.enabled_metrics);
        let disabled = named(&self.disabled_metrics);
        if !enabled.is_empty() {
            return enabled.into_iter().collect();
        }
        let disabled = if self.disabled_metrics.is_empty() {
            NOT_BY_DEFAULT.to_vec()
        } else {
            disabled
        };
        KINDS
            .into_iter()
            .filter(|kind| !disabled.contains(kind))
            .collect()
    }
}

/// Collects metrics of the containers on this host.
#[derive(Debug)]
pub struct CadvisorSource {
    arguments: Arguments,
    host: DockerHost,
    client: HttpClient,
    containers: Arc<ContainerCollector>,
    engine: Mutex<DockerCache>,
}

/// Cached responses from Docker.
#[derive(Debug, Default)]
struct DockerCache {
    /// Size of each container's writable layer, in bytes.
    sizes: HashMap<String, u64>,
    sizes_queried_at: Option<Instant>,
    /// Environment variables by container. They never change.
    variables: HashMap<String, Vec<(String, String)>>,
    /// The last error that was logged.
    last_error: Option<String>,
}

impl MetricsSource for CadvisorSource {
    type Arguments = Arguments;

    const JOB: &'static str = "cadvisor";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let given = |texts: &[String]| {
            texts
                .iter()
                .filter(|text| !text.is_empty())
                .cloned()
                .collect()
        };
        let options = ContainerOptions {
            paths: HostPaths::default(),
            kinds: arguments.kinds(),
            only_containers: arguments.docker_only,
            without_root: arguments.disable_root_cgroup_stats,
            prefixes: given(&arguments.raw_cgroup_prefix_allowlist),
        };
        Ok(Self {
            host: DockerHost::parse(&arguments.docker_host)
                .map_err(|why| format!("docker_host {why}"))?,
            client: HttpClient::new(&Default::default())?,
            containers: Arc::new(ContainerCollector::new(options)),
            engine: Mutex::default(),
            arguments,
        })
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        let listed = tokio::time::timeout(ENGINE_TIMEOUT, self.list_containers()).await;
        let metadata =
            listed.unwrap_or_else(|_| Err(format!("no response within {ENGINE_TIMEOUT:?}")));
        let metadata = self.metadata_or_cached(metadata);
        let containers = self.containers.clone();
        let task = tokio::task::spawn_blocking(move || {
            let mut page = Exposition::new();
            containers.collect(&metadata, &mut page).map(|()| page)
        });
        *page = task
            .await
            .map_err(|error| format!("cgroup collection task failed: {error}"))??;
        Ok(())
    }
}

impl CadvisorSource {
    fn engine<T>(&self, action: impl FnOnce(&mut DockerCache) -> T) -> T {
        action(&mut self.engine.lock())
    }

    /// Returns the container metadata. On an error, logs it once and returns none, so containers
    /// are exposed by ID only.
    fn metadata_or_cached(
        &self,
        metadata: Result<HashMap<String, ContainerInfo>, String>,
    ) -> HashMap<String, ContainerInfo> {
        let (metadata, why) = match metadata {
            Ok(metadata) => (metadata, None),
            Err(why) => (HashMap::new(), Some(why)),
        };
        self.engine(|engine| {
            if engine.last_error != why {
                if let Some(why) = &why {
                    let host = &self.arguments.docker_host;
                    tracing::warn!(
                        "failed to query the container runtime at {host}; containers have no \
                         names: {why}"
                    );
                }
                engine.last_error = why;
            }
        });
        metadata
    }

    /// Lists containers from both Docker and containerd.
    async fn list_containers(&self) -> Result<HashMap<String, ContainerInfo>, String> {
        let (docker, containerd) = tokio::join!(self.list_docker(), self.list_containerd());
        match (docker, containerd) {
            // Docker runs its own containerd, which has no Kubernetes containers.
            (Err(why), Ok(metadata)) if metadata.is_empty() => Err(why.to_string()),
            (Err(why), Err(also)) => Err(format!("{why}; containerd: {also}")),
            (docker, containerd) => {
                let mut metadata = docker.unwrap_or_default();
                metadata.extend(containerd.unwrap_or_default());
                Ok(metadata)
            }
        }
    }

    async fn list_containerd(
        &self,
    ) -> Result<HashMap<String, ContainerInfo>, containerd::ContainerdError> {
        let arguments = &self.arguments;
        let socket = arguments.containerd_host.trim_start_matches("unix://");
        let namespace = &arguments.containerd_namespace;
        let listed = containerd::containers(Path::new(socket), namespace).await?;
        let metadata = listed.into_iter().map(|container| {
            let about = ContainerInfo {
                labels: self.labels(&container.labels),
                shares_network: container.shares_network(),
                image: container.image,
                ..ContainerInfo::default()
            };
            (container.id, about)
        });
        Ok(metadata.collect())
    }

    async fn list_docker(&self) -> Result<HashMap<String, ContainerInfo>, ComponentError> {
        let engine = DockerClient::new(&self.host, &self.client, ENGINE_TIMEOUT);
        let is_due = |engine: &mut DockerCache| {
            let is_due = engine
                .sizes_queried_at
                .is_none_or(|queried_at| queried_at.elapsed() >= SIZES_INTERVAL);
            if is_due {
                engine.sizes_queried_at = Some(Instant::now());
            }
            is_due
        };

        let with_sizes = self.arguments.kinds().contains("disk") && self.engine(is_due);
        let query = ContainerQuery {
            size: with_sizes,
            ..ContainerQuery::default()
        };
        let listed = engine.list_containers(query).await?;

        let mut metadata = HashMap::new();
        for container in listed {
            let Some(id) = container.id.clone() else {
                continue;
            };
            if let Some(bytes) = container
                .size_rw
                .and_then(|bytes| u64::try_from(bytes).ok())
            {
                self.engine(|engine| engine.sizes.insert(id.clone(), bytes));
            }

            let mut info = self.about(&container);
            info.written_bytes = self.engine(|engine| engine.sizes.get(&id).copied());
            if self
                .arguments
                .env_metadata_allowlist
                .iter()
                .any(|prefix| !prefix.is_empty())
            {
                let variables = self.engine(|engine| engine.variables.get(&id).cloned());
                let variables = match variables {
                    Some(variables) => variables,
                    None => {
                        // A container can be removed after it was listed.
                        let inspected = engine.inspect_container(&id).await?.unwrap_or_default();
                        let set = inspected
                            .config
                            .and_then(|config| config.env)
                            .unwrap_or_default();
                        let variables = self.variables(&set);
                        self.engine(|engine| {
                            engine.variables.insert(id.clone(), variables.clone())
                        });
                        variables
                    }
                };
                info.labels.extend(variables);
            }
            metadata.insert(id, info);
        }

        self.engine(|engine| {
            engine.sizes.retain(|id, _| metadata.contains_key(id));
            engine.variables.retain(|id, _| metadata.contains_key(id));
        });
        Ok(metadata)
    }

    fn about(&self, container: &ContainerSummary) -> ContainerInfo {
        let names = container.names.iter().flatten();
        let host = container.host_config.as_ref();
        let network = host.and_then(|host| host.network_mode.as_deref());
        ContainerInfo {
            name: names
                .map(|name| name.trim_start_matches('/').to_owned())
                .next()
                .unwrap_or_default(),
            image: container.image.clone().unwrap_or_default(),
            labels: container
                .labels
                .as_ref()
                .map(|labels| self.labels(labels))
                .unwrap_or_default(),
            created: container.created.map(|created| created as f64),
            shares_network: network.is_some_and(|mode| mode.starts_with("container:")),
            health: Some(health_value(
                container.status.as_deref().unwrap_or_default(),
            )),
            written_bytes: None,
        }
    }

    /// Selects container labels and converts their names to metric label names.
    fn labels(&self, labels: &HashMap<String, String>) -> Vec<(String, String)> {
        let is_wanted = |name: &String| {
            self.arguments.store_container_labels
                || self.arguments.allowlisted_container_labels.contains(name)
        };
        let wanted = labels.iter().filter(|(name, _)| is_wanted(name));
        let mut labels: Vec<_> = wanted
            .map(|(name, value)| (label_name("container_label_", name), value.clone()))
            .collect();
        labels.sort();
        // Two names can be equal after sanitizing.
        labels.dedup_by(|a, b| a.0 == b.0);
        labels
    }

    /// Selects environment variables from strings such as `PATH=/bin`.
    fn variables(&self, set: &[String]) -> Vec<(String, String)> {
        let wanted = &self.arguments.env_metadata_allowlist;
        let pairs = set.iter().filter_map(|variable| variable.split_once('='));
        let pairs = pairs.filter(|(name, _)| {
            wanted
                .iter()
                .any(|prefix| !prefix.is_empty() && name.starts_with(&**prefix))
        });
        let named = pairs.map(|(name, value)| {
            (
                label_name("container_env_", &name.to_lowercase()),
                value.to_owned(),
            )
        });
        named.collect()
    }
}

/// Converts a Docker status such as `Up 5 minutes (healthy)` to a metric value.
fn health_value(status: &str) -> f64 {
    match status.rsplit_once(" (") {
        Some((_, "healthy)")) => 1.0,
        Some((_, "unhealthy)" | "health: starting)")) => 0.0,
        _ => -1.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_health_from_docker_status() {
        for (status, expected) in [
            ("Up 5 minutes (healthy)", 1.0),
            ("Up 5 minutes (unhealthy)", 0.0),
            ("Up 2 seconds (health: starting)", 0.0),
            ("Up 5 minutes", -1.0),
            ("Exited (0) 3 hours ago", -1.0),
        ] {
            assert_eq!(health_value(status), expected, "{status}");
        }
    }
}
