//! Creates Kubernetes API clients.

use std::{
    future::Future,
    io,
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use engine::{boxed, net::client};
use http::{HeaderMap, Method, Request, Response, Uri};
use kube::{Client, Config, client::Body};
use support::blocks::http_client::{HttpClient, HttpClientArguments, TlsConfig};
use tower::{BoxError, Service, retry::Retry, util::BoxCloneService};

use super::{
    AccessError, KubeconfigError, config_client::load_plugin_service, kubeconfig,
    throttling::ThrottlingPolicy,
};

/// The service account files in a pod.
const OWN_NAMESPACE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";
const OWN_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const CA_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";

/// The environment variable with the path of a kubeconfig file.
const KUBECONFIG: &str = "KUBECONFIG";

/// Sends authenticated requests to an API server.
pub(crate) type ApiService = BoxCloneService<Request<Body>, Response<client::PooledBody>, BoxError>;

/// How to connect to the API server.
#[derive(Clone, Debug)]
pub enum ApiServerConfig {
    /// A URL with HTTP client settings.
    Server(Uri, HttpClient, Box<HttpClientArguments>),
    /// A kubeconfig file.
    File(String),
    /// The in-cluster configuration.
    Pod,
}

/// Identifies an API server and its credentials, so that connections can be shared.
#[derive(Debug, PartialEq)]
pub(crate) enum ConnectionKey {
    Server(Uri, Box<HttpClientArguments>),
    File(String, Option<Vec<u8>>),
    Pod,
}

impl ApiServerConfig {
    /// Uses `KUBECONFIG` if it is set, like `kubectl`, and otherwise the in-cluster configuration.
    pub fn usual() -> Self {
        match std::env::var(KUBECONFIG) {
            Ok(path) if !path.is_empty() => Self::File(path),
            _ => Self::Pod,
        }
    }

    /// Uses a URL with HTTP client settings.
    pub fn server(text: &str, arguments: &HttpClientArguments) -> Result<Self, AccessError> {
        let (uri, arguments) = arguments.at(text)?;
        let client = HttpClient::new(&arguments)?;
        Ok(Self::Server(uri, client, Box::new(arguments)))
    }

    /// Equal origins connect to the same server as the same user.
    pub(crate) fn origin(&self) -> ConnectionKey {
        match self {
            Self::Server(uri, _, arguments) => {
                ConnectionKey::Server(uri.clone(), arguments.clone())
            }
            // Include the contents, because the file may change.
            Self::File(path) => ConnectionKey::File(path.clone(), std::fs::read(path).ok()),
            Self::Pod => ConnectionKey::Pod,
        }
    }

    /// Creates a client. `opened` is notified whenever a watch is established.
    #[boxed]
    pub async fn connect(
        &self,
        opened: Arc<dyn WatchOpenedListener>,
    ) -> Result<Client, AccessError> {
        Ok(build_client(self.service(false).await?, opened))
    }

    /// Creates a client with small receive buffers, for the logs of many containers.
    #[boxed]
    pub async fn connect_for_logs(&self) -> Result<Client, AccessError> {
        Ok(build_client(self.service(true).await?, Arc::new(())))
    }

    async fn service(&self, is_for_logs: bool) -> Result<ApiService, AccessError> {
        let server = match self {
            Self::Server(..) => self.clone(),
            Self::File(path) => {
                let failed = |error: KubeconfigError| AccessError::Kubeconfig {
                    path: path.clone(),
                    source: Box::new(error),
                };
                match kubeconfig::read_current_context(Path::new(path)).map_err(failed)? {
                    Some((server, arguments)) => {
                        Self::server(&server, &arguments).map_err(|error| failed(error.into()))?
                    }
                    None => return load_plugin_service(path).await.map_err(failed),
                }
            }
            Self::Pod => {
                let config = Config::incluster().map_err(AccessError::NotInPod)?;
                let arguments = HttpClientArguments {
                    bearer_token_file: OWN_TOKEN.to_owned(),
                    tls_config: Some(TlsConfig {
                        ca_file: CA_FILE.to_owned(),
                        ..TlsConfig::default()
                    }),
                    ..HttpClientArguments::default()
                };
                Self::server(&config.cluster_url.to_string(), &arguments)?
            }
        };

        let Self::Server(server, mut client, arguments) = server else {
            return Err(AccessError::NoUrl);
        };
        if is_for_logs {
            client = HttpClient::for_log_streams(&arguments)?;
        }
        Ok(BoxCloneService::new(KubeTransport { server, client }))
    }
}

/// Builds every Kubernetes client, whatever its source of credentials.
pub(crate) fn build_client(service: ApiService, opened: Arc<dyn WatchOpenedListener>) -> Client {
    let inner = Retry::new(ThrottlingPolicy::new(), service);
    Client::new(WatchOpenedService { inner, opened }, "default")
}

/// Describes an error, using only the API server's message if there is one. The rest of the
/// response is redundant.
pub fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        kube::Error::Service(error) => error.to_string(),
        error => error.to_string(),
    }
}

/// Returns the namespace of Corten's pod.
pub fn own_namespace() -> Result<String, NamespaceError> {
    let name = std::fs::read_to_string(OWN_NAMESPACE).map_err(NamespaceError::Read)?;
    match name.trim() {
        "" => Err(NamespaceError::Empty),
        name => Ok(name.to_owned()),
    }
}

/// Why the namespace of Corten's own pod is unknown.
#[derive(Debug, thiserror::Error)]
pub enum NamespaceError {
    /// The service account's namespace file cannot be read.
    #[error("failed to determine the pod's namespace: {path}: {0}", path = OWN_NAMESPACE)]
    Read(#[source] io::Error),
    /// The file is empty.
    #[error("failed to determine the pod's namespace: {} is empty", OWN_NAMESPACE)]
    Empty,
}

/// Sends a Kubernetes client's requests through Corten's HTTP client.
#[derive(Clone)]
struct KubeTransport {
    server: Uri,
    client: HttpClient,
}

impl KubeTransport {
    /// Resolves a request path against the server URL.
    fn url(&self, request: &Uri) -> Result<Uri, http::Error> {
        let base = self.server.path().trim_end_matches('/');
        let path = request.path_and_query().map_or("/", |path| path.as_str());
        let mut parts = self.server.clone().into_parts();
        parts.path_and_query = Some(format!("{base}{path}").parse()?);
        Ok(Uri::from_parts(parts)?)
    }
}

impl Service<Request<Body>> for KubeTransport {
    type Response = Response<client::PooledBody>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let url = self.url(request.uri());
        let client = self.client.clone();
        Box::pin(async move {
            let url = url?;
            let response = if request.method() == Method::GET {
                client.get(&url, request.headers()).await
            } else {
                let (mut head, body) = request.into_parts();
                head.uri = url;
                let body = body.collect_bytes().await?;
                let request = Request::from_parts(head, body);
                client.send(request, &HeaderMap::new()).await
            };
            response.map_err(BoxError::from)
        })
    }
}

/// Is notified when a watch is established.
pub trait WatchOpenedListener: Send + Sync {
    /// The watch on `path` is established.
    fn opened(&self, path: &str);
}

impl WatchOpenedListener for () {
    fn opened(&self, _: &str) {}
}

/// Detects when the server accepts a watch, because the watcher is silent until something changes.
#[derive(Clone)]
struct WatchOpenedService<S> {
    inner: S,
    opened: Arc<dyn WatchOpenedListener>,
}

impl<S, B> Service<Request<Body>> for WatchOpenedService<S>
where
    S: Service<Request<Body>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Send,
    B: Send,
{
    type Response = Response<B>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<B>, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path().to_owned();
        let is_watch = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("watch=true"));
        let opened = self.opened.clone();
        let response = self.inner.call(request);
        Box::pin(async move {
            let response = response.await?;
            if is_watch && response.status().is_success() {
                opened.opened(&path);
            }
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, TryStreamExt};
    use k8s_openapi::api::core::v1::Pod;
    use kube::{
        Api, ResourceExt,
        runtime::{WatchStreamExt, watcher},
    };
    use serde_json::json;
    use support::testing::mock_server;

    use super::*;

    #[tokio::test]
    async fn list_continues_at_a_throttled_page() {
        let page = |name: &str, next: &str| {
            let metadata = json!({"resourceVersion": "7", "continue": next});
            let list = json!({"metadata": metadata, "items": [{"metadata": {"name": name}}]});
            (200, list.to_string())
        };

        // Impersonation selects the credentials of `kube`, as a plugin does.
        for user in [json!({"token": "t"}), json!({"token": "t", "as": "other"})] {
            let responses = vec![
                page("a", "2"),
                (429, String::new()),
                (429, String::new()),
                page("b", ""),
            ];
            let server = format!("http://{}", mock_server(responses).await);
            let kubeconfig = json!({
                "current-context": "c",
                "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
                "clusters": [{"name": "k", "cluster": {"server": server}}],
                "users": [{"name": "u", "user": user}],
            });
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, kubeconfig.to_string()).unwrap();
            let access = ApiServerConfig::File(file.path().display().to_string());
            let api = Api::<Pod>::all(access.connect(Arc::new(())).await.unwrap());

            let pods = watcher(api, watcher::Config::default()).applied_objects();
            let names = pods.map_ok(|pod| pod.name_any()).take(2).boxed();
            assert_eq!(names.try_collect::<Vec<_>>().await.unwrap(), ["a", "b"]);
        }
    }
}
