//! Adds the daemon's API version to requests. Paths without one are deprecated, and socket proxies
//! often forbid them.

use std::{sync::Arc, time::Duration};

use engine::{boxed, net::client::PooledBody};
use http::{Response, StatusCode};
use support::blocks::http_client::HttpClient;
use tokio::sync::Mutex;

use super::{DockerAddress, DockerError, HostError};

/// A Docker daemon. Clones share the negotiated API version.
#[derive(Clone, Debug)]
pub struct DockerHost {
    address: DockerAddress,
    configured_version: Option<String>,
    /// Such as `/v1.51`, or empty if the daemon reports no version.
    negotiated_prefix: Arc<Mutex<Option<String>>>,
}

impl DockerHost {
    /// Parses an address with a scheme.
    pub fn parse(text: &str) -> Result<Self, HostError> {
        Ok(Self {
            address: DockerAddress::parse(text)?,
            configured_version: None,
            negotiated_prefix: Arc::default(),
        })
    }

    /// Uses this API version instead of the daemon's, if it is set.
    #[must_use]
    pub fn with_version(self, configured_version: Option<String>) -> Self {
        Self {
            configured_version,
            ..self
        }
    }

    /// Sends a GET request and returns a streaming response.
    #[boxed]
    pub async fn open(
        &self,
        client: &HttpClient,
        path: &str,
        limit: Duration,
    ) -> Result<Response<PooledBody>, DockerError> {
        let path = self.path_prefix(client, limit).await + path;
        let response = self.address.open(client, &path, limit).await;

        // The daemon may have been replaced by another version, or was down behind its proxy.
        let status = response.as_ref().ok().map(Response::status);
        if matches!(
            status,
            None | Some(StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN)
        ) {
            *self.negotiated_prefix.lock().await = None;
        }
        response
    }

    async fn path_prefix(&self, client: &HttpClient, limit: Duration) -> String {
        if let Some(version) = &self.configured_version {
            return format!("/v{version}");
        }
        if let Some(prefix) = &*self.negotiated_prefix.lock().await {
            return prefix.clone();
        }

        // A proxy may block only the ping. If the daemon is down, the request itself reports that.
        let ping = self.address.open(client, "/_ping", limit / 2).await;
        let prefix = ping.ok().and_then(read_prefix).unwrap_or_default();
        *self.negotiated_prefix.lock().await = Some(prefix.clone());
        prefix
    }
}

fn read_prefix(ping: Response<PooledBody>) -> Option<String> {
    let (head, _) = ping.into_parts();
    let version = head.headers.get("api-version")?.to_str().ok()?;
    let (major, minor) = version.split_once('.')?;
    (major.parse::<u16>().is_ok() && minor.parse::<u16>().is_ok()).then(|| format!("/v{version}"))
}
