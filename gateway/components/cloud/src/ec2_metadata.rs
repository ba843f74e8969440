//! The client of the EC2 instance metadata service (IMDS).
//!
//! The Rust SDK's client requires a session token (IMDSv2). Like the Go SDK, this one continues
//! without: some metadata proxies have no tokens, and with a hop limit of 1 the response to the token
//! request never reaches a container.

use std::time::Duration;

use bytes::Bytes;
use engine::boxed;
use http::{Request, StatusCode, request::Builder};
use parking_lot::Mutex;
use support::blocks::http_client::{HttpClient, RequestError};

const IPV4_ENDPOINT: &str = "http://169.254.169.254";
const IPV6_ENDPOINT: &str = "http://[fd00:ec2::254]";

const TOKEN_HEADER: &str = "x-aws-ec2-metadata-token";
const TOKEN_TTL_HEADER: &str = "x-aws-ec2-metadata-token-ttl-seconds";
const TOKEN_TTL_SECONDS: &str = "300";

/// How long to wait for a token before trying without one.
const OPTIONAL_TOKEN_TIMEOUT: Duration = Duration::from_secs(1);

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Where the service is, and how it may be used.
#[derive(Clone, Debug)]
pub struct Ec2MetadataSettings {
    /// The URL, without `/latest`.
    pub endpoint: String,
    pub is_disabled: bool,
    /// Whether IMDSv1 is forbidden.
    pub requires_token: bool,
}

impl Ec2MetadataSettings {
    /// Reads the environment variables of the AWS SDKs through `variable`.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let is = |name: &str, wanted: &str| {
            variable(name).is_some_and(|value| value.eq_ignore_ascii_case(wanted))
        };
        let default = if is("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6") {
            IPV6_ENDPOINT
        } else {
            IPV4_ENDPOINT
        };
        Self {
            endpoint: variable("AWS_EC2_METADATA_SERVICE_ENDPOINT")
                .unwrap_or_else(|| default.to_owned()),
            is_disabled: is("AWS_EC2_METADATA_DISABLED", "true"),
            requires_token: is("AWS_EC2_METADATA_V1_DISABLED", "true"),
        }
    }
}

/// Why instance metadata is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum Ec2MetadataError {
    #[error("AWS_EC2_METADATA_DISABLED is set")]
    Disabled,
    #[error("invalid request to the instance metadata service at {endpoint:?}: {source}")]
    InvalidRequest {
        endpoint: String,
        source: http::Error,
    },
    #[error("failed to query the instance metadata service: {0}")]
    Request(#[from] Box<RequestError>),
    #[error("{url} returned {status}")]
    Status { url: String, status: StatusCode },
    #[error(
        "failed to get the required IMDSv2 token; in a container, the instance needs a metadata hop \
         limit of at least 2: {0}"
    )]
    Token(Box<Self>),
}

/// A session with the service.
pub struct Ec2MetadataClient {
    client: HttpClient,
    settings: Ec2MetadataSettings,
    timeout: Duration,
    token: Mutex<Option<String>>,
}

impl Ec2MetadataClient {
    /// Starts a session. `client` must not use a proxy, and `timeout` applies to each request.
    ///
    /// # Errors
    /// Fails if the service is disabled.
    #[boxed]
    pub async fn open(
        client: HttpClient,
        settings: Ec2MetadataSettings,
        timeout: Duration,
    ) -> Result<Self, Ec2MetadataError> {
        if settings.is_disabled {
            return Err(Ec2MetadataError::Disabled);
        }
        let session = Self {
            client,
            settings,
            timeout,
            token: Mutex::default(),
        };
        // A detector has `timeout` for all of its requests together.
        let token_timeout = OPTIONAL_TOKEN_TIMEOUT.min(timeout / 2);
        if let Err(error) = session.renew_token(token_timeout).await {
            tracing::debug!("continuing without an IMDSv2 token: {error}");
        }
        Ok(session)
    }

    /// Returns the value at a path below `/latest/`.
    ///
    /// # Errors
    /// Fails if the request fails, or a required token is unavailable.
    #[boxed]
    pub async fn get(&self, path: &str) -> Result<String, Ec2MetadataError> {
        let has_token = self.token.lock().is_some();
        if has_token || !self.settings.requires_token {
            match self.send(self.build_get(path), self.timeout).await {
                Err(Ec2MetadataError::Status {
                    status: StatusCode::UNAUTHORIZED,
                    ..
                }) => {}
                result => return result,
            }
        }
        self.renew_token(self.timeout)
            .await
            .map_err(|error| Ec2MetadataError::Token(Box::new(error)))?;
        self.send(self.build_get(path), self.timeout).await
    }

    fn url(&self, path: &str) -> String {
        format!(
            "{}/latest/{path}",
            self.settings.endpoint.trim_end_matches('/')
        )
    }

    fn build_get(&self, path: &str) -> Builder {
        let request = Request::get(self.url(path));
        match self.token.lock().as_deref() {
            Some(token) => request.header(TOKEN_HEADER, token),
            None => request,
        }
    }

    async fn renew_token(&self, timeout: Duration) -> Result<(), Ec2MetadataError> {
        let request =
            Request::put(self.url("api/token")).header(TOKEN_TTL_HEADER, TOKEN_TTL_SECONDS);
        let token = self.send(request, timeout).await?;
        *self.token.lock() = Some(token).filter(|token| !token.is_empty());
        Ok(())
    }

    async fn send(&self, request: Builder, timeout: Duration) -> Result<String, Ec2MetadataError> {
        let invalid = |source| Ec2MetadataError::InvalidRequest {
            endpoint: self.settings.endpoint.clone(),
            source,
        };
        let request = request.body(Bytes::new()).map_err(invalid)?;
        let url = request.uri().to_string();
        let response = self.client.send_whole(request, timeout, RESPONSE_BYTES_MAX);
        let response = response.await.map_err(Box::new)?;
        let status = response.status();
        if !status.is_success() {
            return Err(Ec2MetadataError::Status { url, status });
        }
        Ok(String::from_utf8_lossy(response.body()).trim().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::{
        Router,
        routing::{get, put},
    };
    use support::testing::mock_server;

    use super::*;
    use crate::api_request::token_client;

    /// Queries a mock, with the variable `enabled` set to true.
    async fn fetch_id(mock: SocketAddr, enabled: &str) -> Result<String, Ec2MetadataError> {
        let settings = Ec2MetadataSettings::from_variables(|name| match name {
            "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(format!("http://{mock}/")),
            name => (name == enabled).then(|| "true".to_owned()),
        });
        let client = token_client(false).unwrap();
        let session = Ec2MetadataClient::open(client, settings, Duration::from_secs(60)).await?;
        session.get("meta-data/instance-id").await
    }

    #[tokio::test]
    async fn continues_if_the_token_never_arrives() {
        let routes = Router::new()
            .route("/latest/api/token", put(std::future::pending::<()>))
            .route("/latest/meta-data/instance-id", get(async || "i-1"));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, routes).await });
        assert_eq!(fetch_id(address, "").await.unwrap(), "i-1");
    }

    #[tokio::test]
    async fn token_is_optional_unless_the_service_or_a_variable_requires_it() {
        for (statuses, variable, expected) in [
            (vec![405, 200], "", "i-1"),
            (vec![503, 401, 200, 200], "", "i-1"),
            (vec![503, 401, 503], "", "hop limit"),
            (vec![405, 405], "AWS_EC2_METADATA_V1_DISABLED", "IMDSv2"),
            (vec![200, 200], "AWS_EC2_METADATA_DISABLED", "is set"),
        ] {
            let responses = statuses.iter().map(|status| (*status, "i-1".to_owned()));
            let result = fetch_id(mock_server(responses.collect()).await, variable).await;
            let text = result.unwrap_or_else(|error| error.to_string());
            assert!(text.contains(expected), "{statuses:?}: {text}");
        }
    }
}
