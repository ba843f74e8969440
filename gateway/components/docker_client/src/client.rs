//! Typed requests to the Docker API.

use std::{collections::HashMap, time::Duration};

use bytes::Bytes;
use engine::{boxed, graph::ComponentError};
use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, from_slice};
use support::blocks::http_client::{HttpClient, HttpClientArguments, TlsConfig};
use tokio::time::timeout;

use super::{
    DockerError, DockerHost,
    models::{ContainerDetails, ContainerSummary, DockerNetwork, SystemInfo},
};

const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

/// Enough for tens of thousands of containers.
const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// Callers use their refresh interval as the timeout, and that can be very short.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

const MESSAGE_LENGTH_MAX: usize = 300;

/// All characters but those of container names.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The options of a container list.
#[derive(Debug, Default)]
pub struct ContainerQuery {
    /// Whether to include containers that are not running.
    pub all: bool,
    /// Whether to measure the writable layers, which is slow.
    pub size: bool,
    pub filters: HashMap<String, Vec<String>>,
}

/// A client of the Docker API.
#[derive(Debug)]
pub struct DockerClient {
    host: DockerHost,
    client: HttpClient,
    timeout: Duration,
}

impl DockerClient {
    /// Creates a client without connecting.
    pub fn new(host: &DockerHost, client: &HttpClient, timeout: Duration) -> Self {
        Self {
            host: host.clone(),
            client: client.clone(),
            timeout: timeout.max(TIMEOUT_MIN),
        }
    }

    /// Creates a client from the environment variables of the `docker` command.
    ///
    /// # Errors
    /// Fails if the address or the TLS files are invalid.
    pub fn from_variables(
        variable: impl Fn(&str) -> Option<String>,
        timeout: Duration,
    ) -> Result<Self, ComponentError> {
        let mut address = variable("DOCKER_HOST").unwrap_or_else(|| DEFAULT_HOST.to_owned());
        if variable("DOCKER_TLS_VERIFY").is_some()
            && let Some(("tcp" | "http", rest)) = address.split_once("://")
        {
            address = format!("https://{rest}");
        }

        let mut arguments = HttpClientArguments::default();
        if address.starts_with("https://") {
            let directory = variable("DOCKER_CERT_PATH")
                .or_else(|| variable("DOCKER_CONFIG"))
                .or_else(|| Some(format!("{}/.docker", variable("HOME")?)))
                .ok_or("DOCKER_CERT_PATH is not set")?;
            // A daemon need not verify its clients.
            let optional = |name: &str| {
                Some(format!("{directory}/{name}"))
                    .filter(|path| std::path::Path::new(path).exists())
                    .unwrap_or_default()
            };
            arguments.tls_config = Some(TlsConfig {
                ca_file: format!("{directory}/ca.pem"),
                cert_file: optional("cert.pem"),
                key_file: optional("key.pem"),
                ..TlsConfig::default()
            });
        }
        let host = DockerHost::parse(&address).map_err(|error| format!("DOCKER_HOST {error}"))?;
        Ok(Self::new(&host, &HttpClient::new(&arguments)?, timeout))
    }

    #[boxed]
    pub async fn list_containers(
        &self,
        query: ContainerQuery,
    ) -> Result<Vec<ContainerSummary>, DockerError> {
        let mut path = format!("/containers/json?all={}&size={}", query.all, query.size);
        if !query.filters.is_empty() {
            let filters = serde_json::to_string(&query.filters)?;
            path.push_str("&filters=");
            path.extend(utf8_percent_encode(&filters, ESCAPED));
        }
        let list: Option<Vec<ContainerSummary>> = from_slice(&self.get(&path).await?)?;
        Ok(list.unwrap_or_default())
    }

    /// Returns `None` if the container does not exist.
    #[boxed]
    pub async fn inspect_container(
        &self,
        id: &str,
    ) -> Result<Option<ContainerDetails>, DockerError> {
        let path = format!("/containers/{}/json", utf8_percent_encode(id, ESCAPED));
        match self.get(&path).await {
            Err(DockerError::Status {
                status: StatusCode::NOT_FOUND,
                ..
            }) => Ok(None),
            body => Ok(Some(from_slice(&body?)?)),
        }
    }

    #[boxed]
    pub async fn list_networks(&self) -> Result<Vec<DockerNetwork>, DockerError> {
        let list: Option<Vec<DockerNetwork>> = from_slice(&self.get("/networks").await?)?;
        Ok(list.unwrap_or_default())
    }

    #[boxed]
    pub async fn system_info(&self) -> Result<SystemInfo, DockerError> {
        Ok(from_slice(&self.get("/info").await?)?)
    }

    async fn get(&self, path: &str) -> Result<Bytes, DockerError> {
        let response = self.host.open(&self.client, path, self.timeout).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect();
        let body = timeout(self.timeout, body)
            .await
            .map_err(|_| DockerError::Timeout(self.timeout))?
            .map_err(DockerError::Body)?
            .to_bytes();
        if status.is_success() {
            return Ok(body);
        }

        let text = String::from_utf8_lossy(&body);
        let error: Value = from_slice(&body).unwrap_or_default();
        let message = error["message"].as_str().unwrap_or(text.trim());
        Err(DockerError::Status {
            status,
            message: message.chars().take(MESSAGE_LENGTH_MAX).collect(),
        })
    }
}
