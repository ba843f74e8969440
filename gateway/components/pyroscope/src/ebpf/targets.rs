//! Maps processes to targets.

use std::collections::HashMap;

use engine::{batch::Labels, discovery::Target};
use support::scrape::target::non_empty_label;

use crate::{
    labels::{NAME, SERVICE_NAME},
    service,
};

/// Labels that select a container or process.
const CONTAINER: &str = "__container_id__";
const PROCESS: &str = "__process_pid__";

/// Prefixes of container IDs in Kubernetes.
const ENGINES: [&str; 3] = ["docker://", "containerd://", "cri-o://"];

/// The name of CPU profiles.
const KIND: &str = "process_cpu";

/// The service name of processes that match no target.
const OTHERS: &str = "ebpf/unspecified";

/// Default instrumentation scope labels.
const SCOPE: [(&str, &str); 2] = [
    ("otel.scope.name", "corten/pyroscope.ebpf"),
    ("otel.scope.version", env!("CARGO_PKG_VERSION")),
];

/// Targets indexed by process and container.
#[derive(Debug, Default)]
pub(super) struct TargetIndex {
    labels: Vec<Labels>,
    processes: HashMap<u32, usize>,
    containers: HashMap<String, usize>,
    /// The catch-all target.
    others: Option<usize>,
    /// Number of targets that select no process or container.
    pub(super) useless: usize,
}

impl TargetIndex {
    /// Indexes discovered targets. `with_others` adds a catch-all target.
    pub(super) fn new(discovered: &[Target], with_others: bool) -> Self {
        let mut targets = Self::default();
        for target in discovered {
            let number = targets.labels.len();
            let process: Option<u32> =
                non_empty_label(target, PROCESS).and_then(|pid| pid.parse().ok());
            let identity = if let Some(pid) = process.filter(|pid| *pid != 0) {
                targets.processes.insert(pid, number);
                (PROCESS, pid.to_string())
            } else if let Some(id) = container_id_of(target) {
                targets.containers.insert(id.to_owned(), number);
                (CONTAINER, id.to_owned())
            } else {
                targets.useless += 1;
                continue;
            };
            targets.labels.push(profile_labels(target, Some(identity)));
        }
        if with_others {
            targets.others = Some(targets.labels.len());
            let others = Target::new([(SERVICE_NAME, OTHERS)]);
            targets.labels.push(profile_labels(&others, None));
        }
        targets
    }

    /// Returns the index of a process's target. A PID match takes precedence over a container
    /// match.
    pub(super) fn find(&self, pid: u32, container: Option<&str>) -> Option<usize> {
        let process = self.processes.get(&pid);
        let found = process.or_else(|| self.containers.get(container?));
        found.copied().or(self.others)
    }

    /// Returns the labels of all targets, by index.
    pub(super) fn labels(&self) -> &[Labels] {
        &self.labels
    }
}

/// Returns a target's container ID.
fn container_id_of(target: &Target) -> Option<&str> {
    if let Some(id) = non_empty_label(target, CONTAINER) {
        return Some(id);
    }
    if let Some(id) = non_empty_label(target, "__meta_kubernetes_pod_container_id") {
        return ENGINES.iter().find_map(|engine| id.strip_prefix(engine));
    }
    let ids = [
        "__meta_docker_container_id",
        "__meta_dockerswarm_task_container_id",
    ];
    ids.into_iter()
        .find_map(|name| non_empty_label(target, name))
}

fn profile_labels(target: &Target, identity: Option<(&str, String)>) -> Labels {
    let mut labels: Labels = SCOPE.into_iter().collect();
    for (name, value) in target.iter().filter(|(name, _)| !name.starts_with("__")) {
        labels.set(name, value);
    }
    if non_empty_label(target, SERVICE_NAME).is_none() {
        labels.set(SERVICE_NAME, service::infer_name(target, "ebpf/"));
    }
    labels.set(NAME, KIND);
    if let Some((name, value)) = identity {
        labels.set(name, value);
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "9a7c72f122922fe3445ba85ce72c507c8976c0f3d919403fda7c22dfe516f66f";
    const OTHER: &str = "57ac76ffc93d7e7735ca186bc67115656967fc8aecbe1f65526c4c48b033e6a5";

    fn sample_targets(with_others: bool) -> TargetIndex {
        let pod = format!("containerd://{ID}");
        let pod = [
            ("__meta_kubernetes_pod_container_id", &*pod),
            ("__meta_kubernetes_namespace", "ns"),
            ("__meta_kubernetes_pod_container_name", "app"),
            ("pod", "app-1"),
        ];
        let list = [
            Target::new(pod),
            Target::new([&pod[..], &[(PROCESS, "7"), (SERVICE_NAME, "own")]].concat()),
            Target::new([("__meta_docker_container_id", OTHER), ("__name__", "x")]),
            Target::new([("__address__", "a:1"), (PROCESS, "0")]),
        ];
        TargetIndex::new(&list, with_others)
    }

    fn service_of(targets: &TargetIndex, pid: u32, container: Option<&str>) -> Option<String> {
        let number = targets.find(pid, container)?;
        Some(targets.labels()[number].get(SERVICE_NAME)?.to_owned())
    }

    #[test]
    fn matches_processes_by_pid_and_container() {
        let targets = sample_targets(false);
        assert_eq!(
            service_of(&targets, 8, Some(ID)).as_deref(),
            Some("ebpf/ns/app")
        );
        assert_eq!(service_of(&targets, 7, Some(ID)).as_deref(), Some("own"));
        assert_eq!(
            service_of(&targets, 9, Some(OTHER)).as_deref(),
            Some("unspecified")
        );
        assert_eq!(service_of(&targets, 9, None), None);
        assert_eq!(targets.useless, 1);
        let shown = targets.labels()[0].to_string();
        assert!(
            shown.contains(&format!("__container_id__=\"{ID}\"")),
            "{shown}"
        );
        assert!(shown.contains("__name__=\"process_cpu\""), "{shown}");
        assert!(
            shown.contains("pod=\"app-1\"") && !shown.contains("__meta"),
            "{shown}"
        );
        let name = targets.labels()[2].get(NAME);
        assert_eq!(name, Some(KIND));
    }

    #[test]
    fn catch_all_target_matches_other_processes() {
        let targets = sample_targets(true);
        assert_eq!(
            service_of(&targets, 9, None).as_deref(),
            Some("ebpf/unspecified")
        );
        assert_eq!(service_of(&targets, 7, None).as_deref(), Some("own"));
    }
}
