//! Loads strategies from inline content, a file or URL, or a remote server.

use std::{collections::HashMap, future::pending, time::Duration};

use arc_swap::ArcSwap;
use bytes::Bytes;
use engine::{
    batch::{Codec, RequestMetadata},
    graph::{ComponentError, ErrorContext},
    net::grpc_client::CallError,
};
use http::{HeaderMap, StatusCode, Uri, uri::PathAndQuery};
use otelcol_exporters::exporter::otlp::{GrpcBackend, GrpcClientBlock};
use parking_lot::Mutex;
use prost::Message;
use support::blocks::{
    http_client::{HttpClient, HttpClientArguments, url},
    polled_url::poll_timer,
};
use tokio::time::Instant;

use super::strategy::{SamplingStrategy, StrategyDocument};

/// The gRPC method that returns a service's strategy.
pub(super) const METHOD: &str = "/jaeger.api_v2.SamplingManager/GetSamplingStrategy";

/// Timeout for fetching a URL or calling the remote server, while clients wait.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum document size, far more than a thousand services need.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;

/// Maximum number of cached responses. Clients can request arbitrary service names.
const CACHE_ENTRIES_MAX: usize = 10_000;

/// Where to get the sampling strategies. Set exactly one of `content`, `file` and `remote`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct StrategySource {
    /// The strategies document itself, for example from `local.file`.
    #[attr(default)]
    content: String,
    /// Path or URL of the strategies document.
    #[attr(default)]
    file: String,
    /// How often to reload `file`, or how long to cache responses from `remote`. `"0s"` disables
    /// reloading and caching.
    #[attr(default = "0s")]
    reload_interval: Duration,
    /// A gRPC server to proxy strategy requests to.
    #[block]
    remote: Option<GrpcClientBlock>,
}

impl StrategySource {
    fn check(&self) -> Result<(), String> {
        let given = [
            !self.content.is_empty(),
            !self.file.is_empty(),
            self.remote.is_some(),
        ];
        match given.iter().filter(|given| **given).count() {
            0 => Err("one of content, file and remote must be configured".to_owned()),
            1 => Ok(()),
            _ => Err("only one of content, file and remote can be configured".to_owned()),
        }
    }

    /// Creates the client for `remote`, if it is set, without connecting.
    ///
    /// # Errors
    /// Fails with a message that names the invalid argument.
    pub(super) fn remote(&self) -> Result<Option<RemoteStrategyClient>, ComponentError> {
        let Some(client) = &self.remote else {
            return Ok(None);
        };
        Ok(Some(RemoteStrategyClient {
            backend: GrpcBackend::to(client, TIMEOUT).context("source.remote")?,
            codec: client
                .connection
                .compression
                .for_grpc()
                .context("source.remote")?,
            cache_ttl: self.reload_interval,
            cached: Mutex::default(),
        }))
    }

    /// Loads the document.
    ///
    /// # Errors
    /// Fails if it is unreadable or invalid.
    pub(super) async fn document(&self) -> Result<StrategyDocument, ComponentError> {
        if !self.content.is_empty() {
            let document = StrategyDocument::read(self.content.as_bytes());
            return Ok(document.map_err(|error| format!("source.content {error}"))?);
        }
        let file = &self.file;
        let text = match url(file) {
            Ok(url) => fetch_document(&url).await?,
            Err(_) => {
                let text = tokio::fs::read(file).await;
                text.map_err(|error| format!("failed to read {file}: {error}"))?
                    .into()
            }
        };
        Ok(StrategyDocument::read(&text).map_err(|error| format!("{file} {error}"))?)
    }

    /// Reloads the file periodically, keeping the previous document on error.
    pub(super) async fn follow(&self, current: &ArcSwap<StrategyDocument>) {
        if self.file.is_empty() || self.reload_interval.is_zero() {
            return pending().await;
        }
        let mut polls = poll_timer(self.reload_interval);
        let mut last = None;
        loop {
            polls.tick().await;
            match self.document().await {
                Ok(document) => {
                    last = None;
                    if **current.load() != document {
                        current.store(document.into());
                    }
                }
                Err(error) => {
                    let error = error.to_string();
                    if last.as_ref() != Some(&error) {
                        tracing::warn!(
                            "failed to reload the sampling strategies; keeping the previous ones: {error}"
                        );
                    }
                    last = Some(error);
                }
            }
        }
    }
}

async fn fetch_document(url: &Uri) -> Result<Bytes, ComponentError> {
    let client = HttpClient::new(&HttpClientArguments::default())?;
    let response = client
        .get_whole(url, &HeaderMap::new(), TIMEOUT, DOCUMENT_BYTES_MAX)
        .await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(format!("{url} returned {status}").into()),
    }
}

/// A client for a remote server, with a response cache.
pub(super) struct RemoteStrategyClient {
    backend: GrpcBackend,
    codec: Codec,
    cache_ttl: Duration,
    cached: Mutex<HashMap<String, (Instant, SamplingStrategy)>>,
}

/// Jaeger's `SamplingStrategyParameters` message.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StrategyRequest {
    #[prost(string, tag = "1")]
    pub(super) service: String,
}

impl RemoteStrategyClient {
    /// Returns the strategy for `service`.
    ///
    /// # Errors
    /// Fails if the call fails or the response is invalid.
    pub(super) async fn strategy(&self, service: &str) -> Result<SamplingStrategy, ComponentError> {
        let service = service.to_owned();
        if let Some(strategy) = self.cached(&service) {
            return Ok(strategy);
        }
        let request = StrategyRequest {
            service: service.clone(),
        };
        let message = vec![self.codec.compress(&request.encode_to_vec())];
        let method = PathAndQuery::from_static(METHOD);
        let metadata = RequestMetadata::default();
        let response = self
            .backend
            .call(method, self.codec, message, &metadata)
            .await?;
        let response = response.map_err(|fault| match fault {
            CallError::Status(status) => format!("{}: {}", status.code(), status.message()),
            CallError::NoAnswer(fault) => fault.to_string(),
        })?;
        let strategy = SamplingStrategy::decode(response);
        let strategy = strategy.context("invalid strategy in the response")?;
        self.remember(service, &strategy);
        Ok(strategy)
    }

    fn cached(&self, service: &str) -> Option<SamplingStrategy> {
        let cached = self.cached.lock();
        let (since, strategy) = cached.get(service)?;
        (since.elapsed() < self.cache_ttl).then(|| strategy.clone())
    }

    fn remember(&self, service: String, strategy: &SamplingStrategy) {
        if self.cache_ttl.is_zero() {
            return;
        }
        let mut cached = self.cached.lock();
        if cached.len() >= CACHE_ENTRIES_MAX {
            cached.retain(|_, (since, _)| since.elapsed() < self.cache_ttl);
        }
        if cached.len() < CACHE_ENTRIES_MAX {
            cached.insert(service, (Instant::now(), strategy.clone()));
        }
    }
}
