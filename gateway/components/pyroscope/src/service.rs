//! Infers the service name of a target.

use engine::discovery::Target;
use support::scrape::target::non_empty_label;

/// The fallback service name.
const UNSPECIFIED: &str = "unspecified";

/// Infers a target's service name as Alloy does. The name of a Kubernetes container starts with
/// `prefix`.
pub(super) fn infer_name(target: &Target, prefix: &str) -> String {
    const ANNOTATION: &str = "__meta_kubernetes_pod_annotation_pyroscope_io_service_name";
    let container = || {
        let namespace = non_empty_label(target, "__meta_kubernetes_namespace")?;
        let container = non_empty_label(target, "__meta_kubernetes_pod_container_name")?;
        Some(format!("{prefix}{namespace}/{container}"))
    };
    if let Some(name) = non_empty_label(target, ANNOTATION) {
        return name.to_owned();
    }
    container().unwrap_or_else(|| {
        let names = [
            "__meta_docker_container_name",
            "__meta_dockerswarm_container_label_service_name",
            "__meta_dockerswarm_service_name",
        ];
        let name = names
            .into_iter()
            .find_map(|name| non_empty_label(target, name));
        name.unwrap_or(UNSPECIFIED).to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_inferred_as_in_alloy() {
        let of =
            |labels: &[(&str, &str)]| infer_name(&Target::new(labels.iter().copied()), "ebpf/");
        let annotation = "__meta_kubernetes_pod_annotation_pyroscope_io_service_name";
        let pod = [
            ("__meta_kubernetes_namespace", "ns"),
            ("__meta_kubernetes_pod_container_name", "app"),
            ("__meta_docker_container_name", "docker"),
        ];
        assert_eq!(of(&[&pod[..], &[(annotation, "own")]].concat()), "own");
        assert_eq!(of(&pod), "ebpf/ns/app");
        assert_eq!(of(&pod[1..]), "docker");
        assert_eq!(of(&[("__meta_dockerswarm_service_name", "s")]), "s");
        assert_eq!(of(&[]), "unspecified");
    }
}
