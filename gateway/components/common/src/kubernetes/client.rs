//! The connection to a cluster's API server.

use std::{
    future::Future,
    io,
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use engine::{
    boxed,
    net::client::{self, USER_AGENT},
};
use http::{HeaderMap, Method, Request, Response, Uri, header};
use kube::{
    Client, Config,
    client::{Body, ClientBuilder},
    config::{KubeConfigOptions, Kubeconfig},
};
use tower::{Layer, Service};

use super::kubeconfig;
use crate::blocks::http_client::{HttpClient, HttpClientArguments, TlsConfig};

/// What a pod is told of itself and its cluster.
const OWN_NAMESPACE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";
const OWN_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const AUTHORITIES: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";

/// Names a kubeconfig file.
const KUBECONFIG: &str = "KUBECONFIG";

/// How the API server is found and asked.
#[derive(Clone, Debug)]
pub enum Access {
    /// At a URL, as the arguments of the HTTP client say.
    Server(Uri, HttpClient, Box<HttpClientArguments>),
    /// As a file says.
    File(String),
    /// As the pod that Corten runs in is told.
    Pod,
}

/// What an API server is found by.
#[derive(Debug, PartialEq)]
pub(super) enum Origin {
    Server(Uri, Box<HttpClientArguments>),
    File(String, Option<Vec<u8>>),
    Pod,
}

impl Access {
    /// The cluster that `KUBECONFIG` names, as for `kubectl`, or else the one that Corten runs in.
    pub fn usual() -> Self {
        match std::env::var(KUBECONFIG) {
            Ok(path) if !path.is_empty() => Self::File(path),
            _ => Self::Pod,
        }
    }

    /// An API server at a URL that is asked with these arguments.
    pub fn server(text: &str, arguments: &HttpClientArguments) -> Result<Self, String> {
        let (uri, arguments) = arguments.at(text)?;
        let client = HttpClient::new(&arguments)?;
        Ok(Self::Server(uri, client, Box::new(arguments)))
    }

    /// What it is told by: who is told the same asks the same server as the same user.
    pub(super) fn origin(&self) -> Origin {
        match self {
            Self::Server(uri, _, arguments) => Origin::Server(uri.clone(), arguments.clone()),
            // It may change.
            Self::File(path) => Origin::File(path.clone(), std::fs::read(path).ok()),
            Self::Pod => Origin::Pod,
        }
    }

    /// A client. Whenever a watch is open, `opened` is called with its path.
    #[boxed]
    pub async fn connect(&self, opened: Arc<dyn Opened>) -> Result<Client, String> {
        let layer = Noticing(opened);
        let server = match self {
            Self::Server(..) => self.clone(),
            Self::File(path) => {
                let failed = |why| format!("cannot use the kubeconfig file {path}: {why}");
                match kubeconfig::read(Path::new(path)).map_err(failed)? {
                    Some((server, arguments)) => {
                        Self::server(&server, &arguments).map_err(failed)?
                    }
                    None => return plugged_in(path, &layer).await.map_err(failed),
                }
            }
            Self::Pod => {
                let config = Config::incluster().map_err(|error| {
                    format!(
                        "Corten does not run in a pod, set api_server or kubeconfig_file: {error}"
                    )
                })?;
                let arguments = HttpClientArguments {
                    bearer_token_file: OWN_TOKEN.to_owned(),
                    tls_config: Some(TlsConfig {
                        ca_file: AUTHORITIES.to_owned(),
                        ..TlsConfig::default()
                    }),
                    ..HttpClientArguments::default()
                };
                Self::server(&config.cluster_url.to_string(), &arguments)?
            }
        };
        let Self::Server(server, client, _) = server else {
            return Err("the API server has no URL".to_owned());
        };
        let transport = layer.layer(Transport { server, client });
        Ok(Client::new(transport, "default"))
    }
}

/// What is wrong, in the API server's own words where there are some: the rest of its answer says the same again.
pub fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        kube::Error::Service(error) => error.to_string(),
        error => error.to_string(),
    }
}

/// A client for a kubeconfig file that names a program to ask for credentials.
async fn plugged_in(path: &str, layer: &Noticing) -> Result<Client, String> {
    let file = Kubeconfig::read_from(Path::new(path)).map_err(|error| error.to_string())?;
    let options = KubeConfigOptions::default();
    let config = Config::from_custom_kubeconfig(file, &options).await;
    let mut config = config.map_err(|error| error.to_string())?;
    let agent = header::HeaderValue::from_static(USER_AGENT);
    config.headers.push((header::USER_AGENT, agent));
    engine::net::tls::install_provider();
    let builder = ClientBuilder::try_from(config).map_err(|error| error.to_string())?;
    Ok(builder.with_layer(layer).build())
}

/// The namespace of the pod that Corten runs in.
pub fn own_namespace() -> Result<String, String> {
    let failed = |why: String| format!("cannot tell the pod's own namespace: {why}");
    let name = std::fs::read_to_string(OWN_NAMESPACE);
    let name = name.map_err(|error| failed(format!("{OWN_NAMESPACE}: {error}")))?;
    match name.trim() {
        "" => Err(failed(format!("{OWN_NAMESPACE} is empty"))),
        name => Ok(name.to_owned()),
    }
}

/// Sends the requests of a client to an API server.
#[derive(Clone)]
struct Transport {
    server: Uri,
    client: HttpClient,
}

impl Transport {
    /// The URL of a request, below that of the server.
    fn url(&self, request: &Uri) -> Result<Uri, http::Error> {
        let base = self.server.path().trim_end_matches('/');
        let path = request.path_and_query().map_or("/", |path| path.as_str());
        let mut parts = self.server.clone().into_parts();
        parts.path_and_query = Some(format!("{base}{path}").parse()?);
        Ok(Uri::from_parts(parts)?)
    }
}

impl Service<Request<Body>> for Transport {
    type Response = Response<client::Body>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, io::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let url = self.url(request.uri());
        let client = self.client.clone();
        Box::pin(async move {
            let url = url.map_err(io::Error::other)?;
            let answer = if request.method() == Method::GET {
                client.get(&url, request.headers()).await
            } else {
                let (mut head, body) = request.into_parts();
                head.uri = url;
                let body = body.collect_bytes().await.map_err(io::Error::other)?;
                let request = Request::from_parts(head, body);
                client.send(request, &HeaderMap::new()).await
            };
            answer.map_err(io::Error::other)
        })
    }
}

/// Who wants to know of watches that are open.
pub trait Opened: Send + Sync {
    /// The server watches what is at this path.
    fn opened(&self, path: &str);
}

impl Opened for () {
    fn opened(&self, _: &str) {}
}

/// Sees when the server begins to answer a watch: a watcher says nothing of it until something
/// changes.
#[derive(Clone)]
struct Noticing(Arc<dyn Opened>);

impl<S> Layer<S> for Noticing {
    type Service = Noticed<S>;

    fn layer(&self, inner: S) -> Noticed<S> {
        Noticed {
            inner,
            opened: self.0.clone(),
        }
    }
}

#[derive(Clone)]
struct Noticed<S> {
    inner: S,
    opened: Arc<dyn Opened>,
}

impl<S, B> Service<Request<Body>> for Noticed<S>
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
        let answer = self.inner.call(request);
        Box::pin(async move {
            let answer = answer.await?;
            if is_watch && answer.status().is_success() {
                opened.opened(&path);
            }
            Ok(answer)
        })
    }
}
