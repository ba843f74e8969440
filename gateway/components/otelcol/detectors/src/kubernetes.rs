//! The detectors that query the Kubernetes API server.

use engine::graph::{ComponentError, ErrorContext};
use http::Request;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Node};
use kube::{Api, Client, Config, config::KubeConfigOptions};
use otelcol_shared::host_env::HostEnvironment;
use syntax::stdlib::parse_yaml_texts;

use super::{
    detected::{DetectedAttributes, DetectionError},
    toggles::attribute_catalog,
};

attribute_catalog! {
    Kubeadm: ["k8s.cluster.name", "k8s.cluster.uid"] or [];
    KubernetesNode: ["k8s.node.name", "k8s.node.uid"] or [];
}

/// The location of kubeadm's cluster configuration.
const SYSTEM: &str = "kube-system";
const KUBEADM: &str = "kubeadm-config";

/// How to authenticate to the API server.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuthType {
    /// Without credentials, and without verifying the server certificate.
    #[keyword("none")]
    None,
    /// With the service account of Corten's pod.
    #[keyword("serviceAccount")]
    ServiceAccount,
    /// With the user's kubeconfig file.
    #[keyword("kubeConfig")]
    KubeConfig,
}

impl AuthType {
    async fn connect(
        self,
        context: &str,
        host_env: &HostEnvironment,
    ) -> Result<Client, ComponentError> {
        let config = match self {
            Self::None => {
                let part = |name: &str| {
                    let value = host_env.variable(name);
                    value.ok_or_else(|| {
                        format!("Corten is not running in a pod ({name} is not set)")
                    })
                };
                let host = part("KUBERNETES_SERVICE_HOST")?;
                let host = if host.contains(':') {
                    format!("[{host}]")
                } else {
                    host
                };
                let url = format!("https://{host}:{}", part("KUBERNETES_SERVICE_PORT")?);
                let url = url
                    .parse::<http::Uri>()
                    .with_context(|| format!("{url:?} is not a valid URL"))?;
                let mut config = Config::new(url);
                config.accept_invalid_certs = true;
                config
            }
            Self::ServiceAccount => Config::incluster()?,
            Self::KubeConfig => {
                let options = KubeConfigOptions {
                    context: Some(context.to_owned()).filter(|context| !context.is_empty()),
                    ..KubeConfigOptions::default()
                };
                let config = Config::from_kubeconfig(&options).await;
                config?
            }
        };

        kubernetes::client_from_config(config).map_err(|error| ComponentError::from(*error))
    }
}

/// Detects the node whose name is in an environment variable.
pub(super) async fn detect_node(
    host_env: &HostEnvironment,
    auth: AuthType,
    context: &str,
    variable: &str,
) -> Result<DetectedAttributes, DetectionError> {
    let name = host_env.variable(variable).ok_or_else(|| {
        let why = format!("{variable} is not set; it must contain the node name");
        DetectionError::Failed(why)
    })?;
    node_of(auth.connect(context, host_env).await?, &name).await
}

async fn node_of(client: Client, name: &str) -> Result<DetectedAttributes, DetectionError> {
    let node = Api::<Node>::all(client).get(name).await;
    let node = node.map_err(|error| format!("failed to get node {name}: {error}"))?;
    let mut found = DetectedAttributes::conventional([]);
    found.add_known("k8s.node.name", node.metadata.name);
    found.add_known("k8s.node.uid", node.metadata.uid);
    Ok(found)
}

/// Detects a cluster created by kubeadm.
pub(super) async fn detect_kubeadm(
    host_env: &HostEnvironment,
    auth: AuthType,
    context: &str,
) -> Result<DetectedAttributes, DetectionError> {
    cluster_of(auth.connect(context, host_env).await?).await
}

async fn cluster_of(client: Client) -> Result<DetectedAttributes, DetectionError> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), SYSTEM);
    let map = maps.get(KUBEADM).await;
    let map =
        map.map_err(|error| format!("failed to get ConfigMap {SYSTEM}/{KUBEADM}: {error}"))?;
    let configuration = map
        .data
        .unwrap_or_default()
        .remove("ClusterConfiguration")
        .unwrap_or_default();
    let configuration =
        parse_yaml_texts(&configuration).map_err(|why| format!("{SYSTEM}/{KUBEADM}: {why}"))?;
    let name = configuration
        .as_object()
        .and_then(|configuration| configuration.get("clusterName").cloned());
    let namespace = Api::<Namespace>::all(client).get(SYSTEM).await;
    let namespace =
        namespace.map_err(|error| format!("failed to get namespace {SYSTEM}: {error}"))?;
    let mut found = DetectedAttributes::conventional([]);
    if let Some(syntax::Value::String(name)) = name {
        found.add("k8s.cluster.name", &*name);
    }
    found.add_known("k8s.cluster.uid", namespace.metadata.uid);
    Ok(found)
}

/// Whether Corten runs on Amazon EKS.
pub(super) async fn is_eks(host_env: &HostEnvironment) -> Result<bool, ComponentError> {
    if host_env.variable("KUBERNETES_SERVICE_HOST").is_none() {
        return Ok(false);
    }
    let has = |variable: &str, part: &str| {
        host_env
            .variable(variable)
            .is_some_and(|value| value.contains(part))
    };
    if has("AWS_WEB_IDENTITY_TOKEN_FILE", "eks.amazonaws.com")
        || has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "eks-pod-identity")
    {
        return Ok(true);
    }
    is_eks_behind(AuthType::ServiceAccount.connect("", host_env).await?).await
}

async fn is_eks_behind(client: Client) -> Result<bool, ComponentError> {
    let request = Request::get("/.well-known/openid-configuration").body(Vec::new());
    let request = request?;
    let issuer = client.request_text(request).await;
    if issuer.is_ok_and(|text| text.contains("oidc.eks.")) {
        return Ok(true);
    }
    let version = client.apiserver_version().await;
    let version = version.context("failed to get the Kubernetes version")?;
    Ok(version.git_version.contains("-eks-"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Response, StatusCode};
    use kube::client::Body;

    use super::*;

    /// A client for a mock API server with fixed responses by path.
    fn mock_client(responses: &'static [(&'static str, &'static str)]) -> Client {
        let service = tower::service_fn(move |request: Request<Body>| async move {
            let path = request.uri().path().to_owned();
            let entry = responses.iter().find(|(known, _)| *known == path);
            let (status, body) = match entry {
                Some((_, body)) => (StatusCode::OK, *body),
                None => (StatusCode::NOT_FOUND, "{}"),
            };
            let mut response = Response::new(Body::from(body.as_bytes().to_vec()));
            *response.status_mut() = status;
            Ok::<_, Infallible>(response)
        });
        Client::new(service, "default")
    }

    fn string_pairs(found: &DetectedAttributes) -> Vec<(&str, String)> {
        let texts = found.attributes.iter();
        texts
            .map(|(name, value)| (&**name, value.view().to_text().into_owned()))
            .collect()
    }

    #[tokio::test]
    async fn detects_node_and_kubeadm_cluster() {
        let node = mock_client(&[(
            "/api/v1/nodes/n1",
            r#"{"metadata": {"name": "n1", "uid": "u1"}}"#,
        )]);
        let found = node_of(node.clone(), "n1").await.unwrap();
        let expected = [
            ("k8s.node.name", "n1".to_owned()),
            ("k8s.node.uid", "u1".to_owned()),
        ];
        assert_eq!(string_pairs(&found), expected);
        assert!(matches!(
            node_of(node, "n2").await,
            Err(DetectionError::Missing(_))
        ));

        let cluster = mock_client(&[
            (
                "/api/v1/namespaces/kube-system/configmaps/kubeadm-config",
                r#"{"metadata": {}, "data": {"ClusterConfiguration": "a: 1\nclusterName: prod\n"}}"#,
            ),
            (
                "/api/v1/namespaces/kube-system",
                r#"{"metadata": {"uid": "u2"}}"#,
            ),
        ]);
        let found = cluster_of(cluster).await.unwrap();
        let expected = [
            ("k8s.cluster.name", "prod".to_owned()),
            ("k8s.cluster.uid", "u2".to_owned()),
        ];
        assert_eq!(string_pairs(&found), expected);
    }

    #[tokio::test]
    async fn detects_eks() {
        const ISSUER: &str = "/.well-known/openid-configuration";
        for (client, expected) in [
            (
                mock_client(&[(
                    ISSUER,
                    r#"{"issuer": "https://oidc.eks.x.amazonaws.com/id/1"}"#,
                )]),
                true,
            ),
            (mock_client(&[("/version", VERSION_EKS)]), true),
            (mock_client(&[("/version", VERSION)]), false),
        ] {
            assert_eq!(is_eks_behind(client).await.unwrap(), expected);
        }
        assert!(is_eks_behind(mock_client(&[])).await.is_err());
    }

    const VERSION_EKS: &str = r#"{"major": "1", "minor": "33", "gitVersion": "v1.33.1-eks-1de2ab1",
        "gitCommit": "", "gitTreeState": "", "buildDate": "", "goVersion": "", "compiler": "",
        "platform": ""}"#;
    const VERSION: &str = r#"{"major": "1", "minor": "33", "gitVersion": "v1.33.1",
        "gitCommit": "", "gitTreeState": "", "buildDate": "", "goVersion": "", "compiler": "",
        "platform": ""}"#;
}
