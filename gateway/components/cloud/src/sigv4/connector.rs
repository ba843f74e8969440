//! Sends the AWS SDK's requests through Corten's HTTP client.

use std::{fmt, time::Duration};

use aws_smithy_runtime_api::{
    box_error::BoxError,
    client::{
        http::{
            HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector,
            http_client_fn,
        },
        orchestrator::{HttpRequest, HttpResponse},
        result::ConnectorError,
    },
};
use aws_smithy_types::body::SdkBody;
use engine::net::client::PooledClient;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use support::blocks::http_client::{HttpClientArguments, HttpClientError};

/// Timeout for the instance metadata service and container credential endpoints.
pub(super) const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for STS and SSO requests.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns a client for container endpoints, which a proxy cannot reach.
pub(super) fn local_client() -> Result<SharedHttpClient, HttpClientError> {
    build_client(false, LOCAL_TIMEOUT)
}

/// Returns a client for STS and SSO.
pub(super) fn remote_client() -> Result<SharedHttpClient, HttpClientError> {
    build_client(true, REMOTE_TIMEOUT)
}

fn build_client(
    proxy_from_environment: bool,
    timeout: Duration,
) -> Result<SharedHttpClient, HttpClientError> {
    let arguments = HttpClientArguments {
        proxy_from_environment,
        ..HttpClientArguments::default()
    };
    let client = arguments.plain_client()?;
    let connector = SharedHttpConnector::new(SdkConnector { client, timeout });
    Ok(http_client_fn(move |_, _| connector.clone()))
}

#[derive(Clone)]
struct SdkConnector {
    client: PooledClient,
    timeout: Duration,
}

impl fmt::Debug for SdkConnector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SdkConnector")
    }
}

impl HttpConnector for SdkConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let connector = self.clone();
        HttpConnectorFuture::new(async move {
            connector.send(request).await.map_err(ConnectorError::io)
        })
    }
}

impl SdkConnector {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, BoxError> {
        let (head, body) = request.try_into_http1x()?.into_parts();
        let body = Full::new(body.collect().await?.to_bytes());
        let request = Request::from_parts(head, body);
        let received = self.client.send(request, self.timeout).await?;
        let mut response = Response::new(SdkBody::from(received.body));
        *response.status_mut() = received.status;
        *response.headers_mut() = received.headers;
        Ok(response.try_into()?)
    }
}
