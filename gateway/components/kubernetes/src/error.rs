//! Errors in reaching the Kubernetes API server.

use std::io;

use kube::config::InClusterError;
use support::blocks::http_client::{HttpClientError, UrlError};

/// Why a client for the API server cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The server's URL is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// The TLS, proxy or authentication settings are invalid.
    #[error(transparent)]
    Client(#[from] HttpClientError),
    /// The server in the `api_server` argument cannot be used.
    #[error("api_server: {0}")]
    ApiServer(#[source] Box<Self>),
    /// The kubeconfig file cannot be used.
    #[error("failed to load kubeconfig file {path}: {source}")]
    Kubeconfig {
        path: String,
        source: Box<KubeconfigError>,
    },
    /// No server is configured, and there is no service account.
    #[error("Corten is not running in a pod; set api_server or kubeconfig_file: {0}")]
    NotInPod(#[source] InClusterError),
    /// The configuration names no server.
    #[error("the API server has no URL")]
    NoUrl,
}

/// Why a kubeconfig file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// It cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// It is not valid YAML.
    #[error("{0}")]
    Yaml(String),
    /// It selects no context.
    #[error("current-context is not set")]
    NoCurrentContext,
    /// It refers to a context or cluster that it does not define.
    #[error("{kind} {name:?} not found")]
    NotFound { kind: &'static str, name: String },
    /// The selected cluster has no URL.
    #[error("the cluster has no server URL")]
    NoServer,
    /// An inline certificate or key cannot be decoded.
    #[error("{0}-data is not valid base64-encoded text")]
    InvalidData(String),
    /// The selected server cannot be used.
    #[error(transparent)]
    Server(#[from] AccessError),
    /// The `kube` crate, which handles credential plugins, cannot load it.
    #[error(transparent)]
    PluginConfig(#[from] kube::config::KubeconfigError),
    /// The `kube` crate cannot build a client from it.
    #[error(transparent)]
    PluginClient(Box<kube::Error>),
}
