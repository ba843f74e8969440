//! Container status and restart policies.

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};

use super::labels::text;

/// Returns the status of a container that is running or has run.
pub fn status<'a>(pod: &'a Pod, container: &str) -> Option<&'a ContainerStatus> {
    let statuses = pod.status.iter().flat_map(|status| {
        [
            &status.container_statuses,
            &status.init_container_statuses,
            &status.ephemeral_container_statuses,
        ]
    });
    // Container names are unique across all container types in a pod.
    let mut statuses = statuses.flatten().flatten();
    statuses.find(|status| status.name == container)
}

/// Whether a container will be restarted after it exits with `exit_code`.
pub fn comes_back(pod: &Pod, container: &str, exit_code: i32) -> bool {
    let phase = pod.status.as_ref().map_or("", |status| text(&status.phase));
    if matches!(phase, "Succeeded" | "Failed") {
        return false;
    }
    let Some(spec) = &pod.spec else {
        return false;
    };
    let policy = text(&spec.restart_policy);
    let is_called = |found: &&Container| found.name == container;
    let init = spec.init_containers.iter().flatten().find(is_called);
    match init {
        // A sidecar has its own restart policy.
        Some(init) if text(&init.restart_policy) == "Always" => true,
        Some(_) => exit_code != 0 && policy != "Never",
        None if spec.containers.iter().any(|found| found.name == container) => {
            policy == "Always" || (exit_code != 0 && policy == "OnFailure")
        }
        // Ephemeral containers are never restarted.
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn restart_follows_the_restart_policy() {
        let pod = |policy: &str, phase: &str| -> Pod {
            serde_json::from_value(json!({
                "metadata": {},
                "spec": {
                    "restartPolicy": policy,
                    "containers": [{ "name": "app" }],
                    "initContainers": [
                        { "name": "init" },
                        { "name": "sidecar", "restartPolicy": "Always" },
                    ],
                },
                "status": { "phase": phase },
            }))
            .unwrap()
        };
        for (policy, container, expected) in [
            ("Always", "app", [true, true]),
            ("OnFailure", "app", [false, true]),
            ("Never", "app", [false, false]),
            ("Always", "init", [false, true]),
            ("Never", "init", [false, false]),
            ("Never", "sidecar", [true, true]),
            ("Always", "debugger", [false, false]),
        ] {
            let found = [0, 1].map(|code| comes_back(&pod(policy, "Running"), container, code));
            assert_eq!(found, expected, "{policy} {container}");
        }
        assert!(!comes_back(&pod("Always", "Failed"), "app", 1));
    }
}
