//! The metadata of the containers on a Kubernetes node.

use std::{collections::HashMap, sync::Arc};

use engine::graph::ComponentError;
use http::Request;
use kube::{Client, config::Kubeconfig};
use kubernetes::{ApiServerConfig, explain, own_namespace, requests::request_json};
use serde_json::{Value, json};
use stanza::beats::{ContainerIndex, ContainerMetadata};

use super::{array_elements, as_text, dedot_labels, host, with_prefix, without_empty};

const CONTROLLERS: [&str; 6] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "ReplicaSet",
    "StatefulSet",
];

/// The lists of containers in a pod's specification and status.
const CONTAINER_LISTS: [(&str, &str); 3] = [
    ("containers", "containerStatuses"),
    ("initContainers", "initContainerStatuses"),
    ("ephemeralContainers", "ephemeralContainerStatuses"),
];

/// Lists the pods of a Kubernetes node.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct KubernetesBlock {
    /// A kubeconfig file. By default, `KUBECONFIG` or the pod's service account is used.
    #[attr(default)]
    kube_config: String,
    /// The only namespace to list. By default, all are listed.
    #[attr(default)]
    namespace: String,
    /// The name of the node. By default, it is `NODE_NAME` or the node of Corten's pod.
    #[attr(default)]
    node: String,
}

/// A connection to the API server, with the objects that seldom change.
pub(super) struct PodLister {
    client: Client,
    pods_path: String,
    node: Value,
    cluster: Value,
    namespaces: HashMap<String, Value>,
}

impl KubernetesBlock {
    fn access(&self) -> ApiServerConfig {
        match self.kube_config.as_str() {
            "" => ApiServerConfig::usual(),
            path => ApiServerConfig::File(path.to_owned()),
        }
    }

    /// Whether this host may belong to a cluster.
    pub(super) fn is_present(&self) -> bool {
        !matches!(self.access(), ApiServerConfig::Pod)
            || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
    }

    pub(super) async fn connect(&self) -> Result<PodLister, ComponentError> {
        let access = self.access();
        let client = access.connect(Arc::new(())).await?;
        let name = self.node_name(&client).await?;
        let node = get_optional(&client, &format!("nodes/{name}")).await?;
        let cluster = match &access {
            ApiServerConfig::File(path) => kubeconfig_cluster(path).unwrap_or_default(),
            _ => {
                let path = "namespaces/kube-system/configmaps/kubeadm-config";
                kubeadm_cluster(&get_optional(&client, path).await?)
            }
        };

        let scope = match self.namespace.as_str() {
            "" => String::new(),
            namespace => format!("namespaces/{namespace}/"),
        };
        let hostname =
            array_elements(&node["status"]["addresses"]).find(|it| it["type"] == "Hostname");
        Ok(PodLister {
            client,
            // With version 0, the API server responds from its cache.
            pods_path: format!(
                "{scope}pods?resourceVersion=0&fieldSelector=spec.nodeName%3D{name}"
            ),
            node: json!({
                "name": name,
                "uid": node["metadata"]["uid"],
                "hostname": hostname.map(|it| &it["address"]),
                "labels": dedot_labels(&node["metadata"]["labels"]),
            }),
            cluster,
            namespaces: HashMap::new(),
        })
    }

    async fn node_name(&self, client: &Client) -> Result<String, ComponentError> {
        let mut name = self.node.clone();
        if name.is_empty() {
            name = std::env::var("NODE_NAME").unwrap_or_default();
        }
        if name.is_empty()
            && let Ok(namespace) = own_namespace()
        {
            let path = format!("namespaces/{namespace}/pods/{}", host::hostname());
            name.push_str(as_text(
                &get_optional(client, &path).await?["spec"]["nodeName"],
            ));
        }
        if name.is_empty() {
            return Err("the node is unknown; set NODE_NAME".to_owned().into());
        }
        Ok(name)
    }
}

async fn get_object(client: &Client, path: &str) -> Result<Value, kube::Error> {
    let request = Request::get(format!("/api/v1/{path}")).body(Vec::new());
    request_json(client, request.map_err(kube::Error::HttpError)?).await
}

/// Returns null for an object that is missing or forbidden.
async fn get_optional(client: &Client, path: &str) -> Result<Value, ComponentError> {
    match get_object(client, path).await {
        Ok(object) => Ok(object),
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(Value::Null),
        Err(error) => Err(explain(&error).into()),
    }
}

fn kubeconfig_cluster(path: &str) -> Option<Value> {
    let file = serde_json::to_value(Kubeconfig::read_from(path).ok()?).ok()?;
    let context =
        array_elements(&file["contexts"]).find(|it| it["name"] == file["current-context"])?;
    let name = &context["context"]["cluster"];
    let cluster = array_elements(&file["clusters"]).find(|it| it["name"] == *name)?;
    Some(json!({ "name": name, "url": cluster["cluster"]["server"] }))
}

fn kubeadm_cluster(config_map: &Value) -> Value {
    let settings = as_text(&config_map["data"]["ClusterConfiguration"]);
    let [name, url] = ["clusterName:", "controlPlaneEndpoint:"].map(|key| {
        let value = settings.lines().find_map(|line| line.strip_prefix(key))?;
        Some(value.trim_matches([' ', '"', '\''])).filter(|value| !value.is_empty())
    });
    json!({ "name": name, "url": url })
}

impl PodLister {
    pub(super) async fn list(&mut self) -> Result<ContainerIndex, ComponentError> {
        let pods = get_object(&self.client, &self.pods_path).await;
        let pods = pods.map_err(|error| explain(&error))?;
        let mut containers = ContainerIndex::new();
        for pod in pods["items"]
            .as_array()
            .map(Vec::as_slice)
            .unwrap_or_default()
        {
            let name = as_text(&pod["metadata"]["namespace"]);
            if !self.namespaces.contains_key(name) {
                let namespace = get_optional(&self.client, &format!("namespaces/{name}")).await?;
                self.namespaces.insert(name.to_owned(), namespace);
            }
            self.add_containers(pod, &self.namespaces[name]["metadata"], &mut containers);
        }
        Ok(containers)
    }

    fn pod_fields(&self, pod: &Value, namespace: &Value) -> Value {
        let metadata = &pod["metadata"];
        let mut fields = json!({
            "pod": { "name": metadata["name"], "uid": metadata["uid"], "ip": pod["status"]["podIP"] },
            "labels": dedot_labels(&metadata["labels"]),
            "namespace": metadata["namespace"],
            "namespace_uid": namespace["uid"],
            "namespace_labels": dedot_labels(&namespace["labels"]),
            "node": self.node,
        });
        for owner in array_elements(&metadata["ownerReferences"]) {
            let kind = as_text(&owner["kind"]);
            if owner["controller"] == true && CONTROLLERS.contains(&kind) {
                fields[kind.to_lowercase()] = json!({ "name": owner["name"] });
            }
        }
        without_empty(json!({ "kubernetes": fields, "orchestrator": { "cluster": self.cluster } }))
    }

    fn add_containers(&self, pod: &Value, namespace: &Value, containers: &mut ContainerIndex) {
        let shared = self.pod_fields(pod, namespace);
        let annotations = [&namespace["annotations"], &pod["metadata"]["annotations"]];
        for (specs, statuses) in CONTAINER_LISTS {
            for status in array_elements(&pod["status"][statuses]) {
                let spec =
                    array_elements(&pod["spec"][specs]).find(|it| it["name"] == status["name"]);
                // The previous instance may have started and crashed between two polls.
                for instance in [status, &status["lastState"]["terminated"]] {
                    if let Some((runtime, id)) = as_text(&instance["containerID"]).split_once("://")
                    {
                        let mut fields = shared.clone();
                        fields["kubernetes"]["container"] = json!({ "name": status["name"] });
                        fields["container"] = json!({ "id": id, "runtime": runtime, "image": { "name": status["image"] } });
                        let container =
                            container_metadata(fields, spec.unwrap_or(status), annotations);
                        containers.insert(id.to_owned(), Arc::new(container));
                    }
                }
            }
        }
    }
}

/// Derives autodiscover's view of a container. `annotations` are those of its namespace and its pod.
fn container_metadata(fields: Value, spec: &Value, annotations: [&Value; 2]) -> ContainerMetadata {
    let mut discovered = fields.clone();
    discovered["container"]["image"]["name"] = spec["image"].clone();
    let mut selectors = fields["kubernetes"].clone();
    let container = &fields["container"];
    selectors["container"] = json!({
        "id": container["id"],
        "runtime": container["runtime"],
        "name": spec["name"],
        "image": spec["image"],
    });
    selectors["namespace_annotations"] = annotations[0].clone();
    selectors["annotations"] = annotations[1].clone();
    let own_prefix = format!("co.elastic.logs.{}/", as_text(&spec["name"]));
    let hints = ["co.elastic.logs/", own_prefix.as_str()]
        .into_iter()
        .flat_map(|prefix| annotations.map(|it| with_prefix(it, prefix)))
        .flatten()
        .collect();
    ContainerMetadata {
        fields,
        discovered,
        selectors: json!({ "kubernetes": selectors }),
        hints,
        is_active: true,
    }
}
