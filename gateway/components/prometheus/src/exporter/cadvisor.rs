//! Shows what containers use, as cAdvisor does: processors, memory, disks, networks.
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
//! The kernel's control groups are read, whoever runs the containers. Names, images and labels come from the
//! engine at `docker_host`, which Podman can be as well, and from containerd, whose containers have their ids for
//! names. In a container, mount the machine's `/sys` and `/proc`, share its process ids (`--pid=host`), and mount the
//! engine's socket.
//!
//! On a node of Kubernetes `container_label_io_kubernetes_pod_name`, `..._pod_namespace` and `..._container_name` say
//! whose container it is.

use std::{
    collections::{BTreeSet, HashMap},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bollard::{
    models::ContainerSummary,
    query_parameters::{InspectContainerOptions, ListContainersOptionsBuilder},
};
use collectors::{
    containers::{Container, Containers, KINDS, Options, containerd, label_name},
    unix::Paths,
};
use common::{blocks::http_client::HttpClient, docker::Host};
use engine::{graph::ComponentContext, net::dial::sentence, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use tokio::time::Instant;

use super::MetricsSource;

/// How long the engine may take: less than a scrape, which is not to fail for want of names.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the engine is asked for the sizes of containers: it walks through all their files.
const SIZES_INTERVAL: Duration = Duration::from_secs(60);

/// Parts that are left out where nobody has chosen.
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

/// What is shown of containers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Labels of containers that become labels of their metrics where `store_container_labels` is off.
    #[attr(default)]
    allowlisted_container_labels: Vec<String>,
    /// The socket of containerd, which knows images and labels of the containers of Kubernetes.
    #[attr(default = "/run/containerd/containerd.sock")]
    containerd_host: String,
    /// Which of containerd's containers these are.
    #[attr(default = "k8s.io")]
    containerd_namespace: String,
    /// Whether the machine as a whole is left out.
    #[attr(default)]
    disable_root_cgroup_stats: bool,
    /// Parts that are left out, in place of the usual ones.
    #[attr(default)]
    disabled_metrics: Vec<String>,
    /// The engine that knows the containers' names: `unix://` and a path, or `tcp://` and a place.
    #[attr(default = "unix:///var/run/docker.sock")]
    docker_host: String,
    /// Whether only containers are shown, and the machine as a whole.
    #[attr(default)]
    docker_only: bool,
    /// Has no effect.
    #[attr(default = "ca.pem")]
    docker_tls_ca: String,
    /// Has no effect.
    #[attr(default = "cert.pem")]
    docker_tls_cert: String,
    /// Has no effect.
    #[attr(default = "key.pem")]
    docker_tls_key: String,
    /// The only parts that are shown.
    #[attr(default)]
    enabled_metrics: Vec<String>,
    /// Variables of Docker's containers that become labels of their metrics: those that begin so.
    #[attr(default)]
    env_metadata_allowlist: Vec<String>,
    /// Has no effect: there are no counters of the hardware.
    #[attr(default)]
    perf_events_config: String,
    /// Beginnings of the paths of control groups that are shown, though they are no containers.
    #[attr(default)]
    raw_cgroup_prefix_allowlist: Vec<String>,
    /// Has no effect: there are no metrics of the processors' own groups.
    #[attr(default = "0s")]
    resctrl_interval: Duration,
    /// Has no effect: nothing is kept between two scrapes.
    #[attr(default = "2m")]
    storage_duration: Duration,
    /// Whether all labels of containers become labels of their metrics.
    #[attr(default = true)]
    store_container_labels: bool,
    /// Has no effect: an engine in the network is spoken to without TLS.
    #[attr(default)]
    use_docker_tls: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        Host::parse(&self.docker_host).map_err(|why| ("docker_host", why))?;
        for (list, names) in [
            ("enabled_metrics", &self.enabled_metrics),
            ("disabled_metrics", &self.disabled_metrics),
        ] {
            let unknown = names
                .iter()
                .find(|name| !name.is_empty() && !KINDS.contains(&&***name));
            if let Some(name) = unknown {
                let why = format!(
                    "has {name:?}, which is no part; there are {}",
                    KINDS.join(", ")
                );
                return Err((list, why));
            }
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let mut found = Vec::new();
        if self.use_docker_tls {
            let why = "has no effect: an engine in the network is spoken to without TLS, so use its socket";
            found.push(("use_docker_tls", why.to_owned()));
        }
        if !self.perf_events_config.is_empty() {
            let why = "has no effect: counters of the hardware are not shown";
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
        let (enabled, disabled) = (named(&self.enabled_metrics), named(&self.disabled_metrics));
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

/// The containers of this machine.
#[derive(Debug)]
pub struct Cadvisor {
    arguments: Arguments,
    host: Host,
    client: HttpClient,
    containers: Arc<Containers>,
    engine: Mutex<Engine>,
}

/// What the engine has said.
#[derive(Debug, Default)]
struct Engine {
    /// Bytes that each container has written, and when that was asked for.
    sizes: HashMap<String, u64>,
    asked: Option<Instant>,
    /// Variables by container, which never change.
    variables: HashMap<String, Vec<(String, String)>>,
    /// Why it does not answer: said once.
    said: Option<String>,
}

impl MetricsSource for Cadvisor {
    type Arguments = Arguments;

    const JOB: &'static str = "cadvisor";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let given = |texts: &[String]| {
            texts
                .iter()
                .filter(|text| !text.is_empty())
                .cloned()
                .collect()
        };
        let options = Options {
            paths: Paths::default(),
            kinds: arguments.kinds(),
            only_containers: arguments.docker_only,
            without_root: arguments.disable_root_cgroup_stats,
            prefixes: given(&arguments.raw_cgroup_prefix_allowlist),
        };
        Ok(Self {
            host: Host::parse(&arguments.docker_host)
                .map_err(|why| format!("docker_host {why}"))?,
            client: HttpClient::new(&Default::default())?,
            containers: Arc::new(Containers::new(options)),
            engine: Mutex::default(),
            arguments,
        })
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        let asked = tokio::time::timeout(ENGINE_TIMEOUT, self.ask()).await;
        let known =
            asked.unwrap_or_else(|_| Err(format!("it did not answer within {ENGINE_TIMEOUT:?}")));
        let known = self.heard(known);
        let containers = self.containers.clone();
        let look = tokio::task::spawn_blocking(move || {
            let mut page = Exposition::new();
            containers.collect(&known, &mut page).map(|()| page)
        });
        *page = look
            .await
            .map_err(|error| format!("the look at control groups broke: {error}"))??;
        Ok(())
    }
}

impl Cadvisor {
    fn engine<T>(&self, action: impl FnOnce(&mut Engine) -> T) -> T {
        action(&mut self.engine.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The containers that the engine names. Where it does not answer they are shown by their ids, and that is
    /// said once.
    fn heard(
        &self,
        known: Result<HashMap<String, Container>, String>,
    ) -> HashMap<String, Container> {
        let (known, why) = match known {
            Ok(known) => (known, None),
            Err(why) => (HashMap::new(), Some(why)),
        };
        self.engine(|engine| {
            if engine.said != why {
                if let Some(why) = &why {
                    let host = &self.arguments.docker_host;
                    tracing::warn!(
                        "containers have no names, as the engine at {host} cannot be asked: {why}"
                    );
                }
                engine.said = why;
            }
        });
        known
    }

    /// All containers that somebody knows.
    async fn ask(&self) -> Result<HashMap<String, Container>, String> {
        let (docker, containerd) = tokio::join!(self.ask_docker(), self.ask_containerd());
        match (docker, containerd) {
            // Docker has a containerd, too, in which nothing is of Kubernetes.
            (Err(why), Ok(known)) if known.is_empty() => Err(why),
            (Err(why), Err(also)) => Err(format!("{why}; and containerd {also}")),
            (docker, containerd) => {
                let mut known = docker.unwrap_or_default();
                known.extend(containerd.unwrap_or_default());
                Ok(known)
            }
        }
    }

    async fn ask_containerd(&self) -> Result<HashMap<String, Container>, String> {
        let arguments = &self.arguments;
        let socket = arguments.containerd_host.trim_start_matches("unix://");
        let namespace = &arguments.containerd_namespace;
        let listed = containerd::containers(Path::new(socket), namespace).await?;
        let known = listed.into_iter().map(|container| {
            let about = Container {
                labels: self.labels(&container.labels),
                shares_network: container.shares_network(),
                image: container.image,
                ..Container::default()
            };
            (container.id, about)
        });
        Ok(known.collect())
    }

    async fn ask_docker(&self) -> Result<HashMap<String, Container>, String> {
        let engine = self.host.connect(&self.client, ENGINE_TIMEOUT)?;
        let is_due = |engine: &mut Engine| {
            let is_due = engine
                .asked
                .is_none_or(|asked| asked.elapsed() >= SIZES_INTERVAL);
            if is_due {
                engine.asked = Some(Instant::now());
            }
            is_due
        };
        let with_sizes = self.arguments.kinds().contains("disk") && self.engine(is_due);
        let options = ListContainersOptionsBuilder::new().size(with_sizes).build();
        let listed = engine.list_containers(Some(options)).await;
        let listed = listed.map_err(sentence)?;
        let mut known = HashMap::new();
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
            let mut about = self.about(&container);
            about.written_bytes = self.engine(|engine| engine.sizes.get(&id).copied());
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
                        let options = None::<InspectContainerOptions>;
                        let inspected = engine.inspect_container(&id, options).await;
                        let inspected = inspected.map_err(sentence)?;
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
                about.labels.extend(variables);
            }
            known.insert(id, about);
        }
        self.engine(|engine| {
            engine.sizes.retain(|id, _| known.contains_key(id));
            engine.variables.retain(|id, _| known.contains_key(id));
        });
        Ok(known)
    }

    fn about(&self, container: &ContainerSummary) -> Container {
        let names = container.names.iter().flatten();
        let host = container.host_config.as_ref();
        let network = host.and_then(|host| host.network_mode.as_deref());
        Container {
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
            health: Some(health(container.status.as_deref().unwrap_or_default())),
            written_bytes: None,
        }
    }

    /// The labels that are wanted, by the names that they have in metrics.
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
        // Two names can become one; a label stands once.
        labels.dedup_by(|a, b| a.0 == b.0);
        labels
    }

    /// Variables that are wanted, from texts such as `PATH=/bin`.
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

/// Docker's words for how a container is, such as `Up 5 minutes (healthy)`, as a number.
fn health(status: &str) -> f64 {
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
    fn health_is_read_from_what_the_engine_says() {
        for (status, expected) in [
            ("Up 5 minutes (healthy)", 1.0),
            ("Up 5 minutes (unhealthy)", 0.0),
            ("Up 2 seconds (health: starting)", 0.0),
            ("Up 5 minutes", -1.0),
            ("Exited (0) 3 hours ago", -1.0),
        ] {
            assert_eq!(health(status), expected, "{status}");
        }
    }
}
