//! Container credentials with a token file that ends in a newline.
//!
//! The SDK rejects such a file, and cannot be given the token in any other way.

use std::net::IpAddr;

use aws_config::ecs::EcsCredentialsProvider;
use aws_credential_types::{
    Credentials,
    provider::{self, ProvideCredentials, error::CredentialsError, future},
};
use aws_smithy_runtime_api::box_error::BoxError;
use http::{HeaderMap, Uri, header::AUTHORIZATION};
use serde::Deserialize;
use support::blocks::http_client::{HttpClient, HttpClientArguments};

use super::{connector::LOCAL_TIMEOUT, source::Variable};

/// The addresses of the ECS agent and the EKS Pod Identity agent.
const ECS_AGENT: &str = "169.254.170.2";
const AGENTS: [&str; 3] = [ECS_AGENT, "169.254.170.23", "fd00:ec2::23"];

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A credentials endpoint that requires the token in a file.
#[derive(Clone, Debug)]
pub(super) struct TokenEndpoint {
    url: Uri,
    token_file: String,
}

/// Uses the SDK's provider, unless that would reject the token file.
#[derive(Debug)]
pub(super) struct ContainerProvider {
    pub(super) sdk: EcsCredentialsProvider,
    pub(super) endpoint: Option<TokenEndpoint>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CredentialsResponse {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<String>,
}

impl TokenEndpoint {
    pub(super) fn from_environment(variable: Variable<'_>) -> Option<Self> {
        let url = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("http://{ECS_AGENT}{path}"))
            .or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))?;
        Some(Self {
            url: url.parse().ok()?,
            token_file: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?,
        })
    }

    async fn fetch_credentials(&self, token: &str) -> Result<Credentials, BoxError> {
        // As in the SDK, the token leaves the host only over TLS.
        let is_local: fn(IpAddr) -> bool =
            |address| address.is_loopback() || AGENTS.contains(&&*address.to_string());
        let filter = (self.url.scheme_str() != Some("https")).then_some(is_local);
        let client = HttpClient::with_address_filter(&HttpClientArguments::default(), filter)?;

        let headers = HeaderMap::from_iter([(AUTHORIZATION, token.parse()?)]);
        let response = client
            .get_whole(&self.url, &headers, LOCAL_TIMEOUT, RESPONSE_BYTES_MAX)
            .await?;
        if !response.status().is_success() {
            return Err(format!("{} responded with {}", self.url, response.status()).into());
        }

        parse_credentials(response.body(), "container")
    }
}

/// Parses the format that container endpoints and the instance metadata service share.
pub(super) fn parse_credentials(
    body: &[u8],
    provider: &'static str,
) -> Result<Credentials, BoxError> {
    let body: CredentialsResponse = serde_json::from_slice(body)?;
    let expiry = body
        .expiration
        .map(|time| time.parse::<jiff::Timestamp>())
        .transpose()?;
    Ok(Credentials::new(
        body.access_key_id,
        body.secret_access_key,
        body.token,
        expiry.map(Into::into),
        provider,
    ))
}

impl ContainerProvider {
    async fn load_credentials(&self) -> provider::Result {
        if let Some(endpoint) = &self.endpoint
            && let Ok(token) = tokio::fs::read_to_string(&endpoint.token_file).await
            && token.trim() != token
        {
            return endpoint
                .fetch_credentials(token.trim())
                .await
                .map_err(CredentialsError::provider_error);
        }
        self.sdk.provide_credentials().await
    }
}

impl ProvideCredentials for ContainerProvider {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(self.load_credentials())
    }
}
