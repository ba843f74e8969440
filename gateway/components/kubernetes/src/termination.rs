//! Finds out whether a terminating pod of a StatefulSet returns with its volume.

use std::{sync::Arc, time::Duration};

use http::Request;
use kube::Client;
use serde_json::Value;

use super::{AccessError, ApiServerConfig, explain};

/// How long the API server may delay a shutdown.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of the volume with the WAL.
const STORAGE_VOLUME: &str = "storage";

/// Why a terminating pod may not return with its volume.
#[derive(Debug, thiserror::Error)]
pub enum PodRemoval {
    /// The StatefulSet no longer includes the pod.
    #[error("the StatefulSet is scaled in or deleted")]
    ScaleIn,
    /// Its node may be removed together with a local volume.
    #[error("the pod is evicted")]
    Eviction,
    /// The kubelet publishes its reason, such as a node shutdown, only after the containers exit.
    #[error("the kubelet is stopping the pod, which has not been deleted")]
    StoppedByKubelet,
    /// The volume is deleted with the pod.
    #[error("the pod's volume {STORAGE_VOLUME:?} is not a persistent volume claim")]
    NoPersistentVolume,
    /// The pod's name has no ordinal.
    #[error("{0:?} is not the name of a pod of the StatefulSet")]
    ForeignPod(String),
    /// There are no credentials for the API server.
    #[error("cannot connect to the Kubernetes API server: {0}")]
    NoAccess(#[from] AccessError),
    /// A request has failed.
    #[error("failed to read {path} from the Kubernetes API server: {message}")]
    Request { path: String, message: String },
    /// The API server hangs.
    #[error("the Kubernetes API server did not respond within {LOOKUP_TIMEOUT:?}")]
    Timeout,
}

/// Checks that a terminating pod only restarts.
///
/// # Errors
/// If it is removed, or if that cannot be ruled out.
pub async fn confirm_restart(
    namespace: &str,
    stateful_set: &str,
    pod: &str,
) -> Result<(), PodRemoval> {
    let ordinal = pod
        .strip_prefix(stateful_set)
        .and_then(|rest| rest.strip_prefix('-')?.parse().ok());
    let ordinal = ordinal.ok_or_else(|| PodRemoval::ForeignPod(pod.to_owned()))?;

    let lookup = async {
        // `KUBECONFIG` can name another cluster, so the service account comes first.
        let client = match ApiServerConfig::Pod.connect(Arc::new(())).await {
            Ok(client) => client,
            Err(_) => ApiServerConfig::usual().connect(Arc::new(())).await?,
        };
        tokio::try_join!(
            read_object(
                &client,
                format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{stateful_set}")
            ),
            read_object(
                &client,
                format!("/api/v1/namespaces/{namespace}/pods/{pod}")
            ),
        )
    };
    let objects = tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(lookup)).await;
    let (stateful_set, pod) = objects.map_err(|_| PodRemoval::Timeout)??;
    check_objects(&stateful_set, &pod, ordinal)
}

async fn read_object(client: &Client, path: String) -> Result<Value, PodRemoval> {
    let result = match Request::get(&path).body(Vec::new()) {
        Ok(request) => client
            .request(request)
            .await
            .map_err(|error| explain(&error)),
        Err(error) => Err(error.to_string()),
    };
    result.map_err(|message| PodRemoval::Request { path, message })
}

fn check_objects(stateful_set: &Value, pod: &Value, ordinal: u64) -> Result<(), PodRemoval> {
    let spec = &stateful_set["spec"];
    let start = spec["ordinals"]["start"].as_u64().unwrap_or(0);
    let replicas = spec["replicas"].as_u64().unwrap_or(0);
    let is_deleted = !stateful_set["metadata"]["deletionTimestamp"].is_null();
    if is_deleted
        || ordinal
            .checked_sub(start)
            .is_none_or(|index| index >= replicas)
    {
        return Err(PodRemoval::ScaleIn);
    }

    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    if conditions
        .any(|condition| condition["type"] == "DisruptionTarget" && condition["status"] == "True")
    {
        return Err(PodRemoval::Eviction);
    }

    if pod["metadata"]["deletionTimestamp"].is_null() {
        return Err(PodRemoval::StoppedByKubelet);
    }

    let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    if volumes
        .any(|volume| volume["name"] == STORAGE_VOLUME && volume["persistentVolumeClaim"].is_null())
    {
        return Err(PodRemoval::NoPersistentVolume);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_pod_that_returns_with_its_volume_restarts() {
        let three = json!({"spec": {"replicas": 3}});
        let from_five = json!({"spec": {"replicas": 3, "ordinals": {"start": 5}}});
        let deleted = json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}, "spec": {"replicas": 3}});
        let pod = |source: &str, disruption: &str| {
            json!({
                "metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"},
                "spec": {"volumes": [{"name": "temporary", "emptyDir": {}}, {"name": "storage", source: {}}]},
                "status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": "DisruptionTarget", "status": disruption}]},
            })
        };
        let healthy = pod("persistentVolumeClaim", "False");
        let mut not_deleted = healthy.clone();
        not_deleted["metadata"] = json!({});
        for (stateful_set, pod, ordinal, expected) in [
            (&three, &healthy, 2, "Ok(())"),
            (&three, &not_deleted, 2, "Err(StoppedByKubelet)"),
            (&three, &healthy, 3, "Err(ScaleIn)"),
            (&from_five, &healthy, 4, "Err(ScaleIn)"),
            (&from_five, &healthy, 7, "Ok(())"),
            (&from_five, &healthy, 8, "Err(ScaleIn)"),
            (&deleted, &healthy, 0, "Err(ScaleIn)"),
            (
                &three,
                &pod("persistentVolumeClaim", "True"),
                0,
                "Err(Eviction)",
            ),
            (
                &three,
                &pod("emptyDir", "False"),
                0,
                "Err(NoPersistentVolume)",
            ),
        ] {
            let result = check_objects(stateful_set, pod, ordinal);
            assert_eq!(
                format!("{result:?}"),
                expected,
                "{ordinal} of {stateful_set}"
            );
        }
    }
}
