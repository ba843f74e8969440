//! The `/intake` endpoint for an agent's host metadata, which only Datadog can use.

use std::time::Duration;

use bytes::Bytes;
use engine::net::{
    client::PooledClient,
    response::{HttpResponse, plain, refuse},
};
use http::{HeaderValue, Request, StatusCode, Uri, header, request::Parts};
use http_body_util::Full;
use hyper::body::Incoming;
use protos::Signal;
use support::{ArgumentError, blocks::http_client::HttpClientArguments};
use syntax::Secret;

use super::super::http::HttpIngest;

/// Timeout of a request to Datadog.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Configures the handling of host metadata.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct IntakeBlock {
    /// Whether to refuse host metadata (`disable`) or forward it to Datadog (`proxy`).
    #[attr]
    behavior: IntakeBehavior,
    /// Configures forwarding.
    #[block]
    proxy: Option<ProxyBlock>,
}

/// The handling of host metadata.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IntakeBehavior {
    /// Refuses it.
    #[keyword("disable")]
    Disable,
    /// Forwards it to Datadog.
    #[keyword("proxy")]
    Proxy,
}

/// Configures forwarding to Datadog.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct ProxyBlock {
    /// Configures the Datadog API.
    #[block]
    api: ApiBlock,
}

/// The Datadog API to forward to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct ApiBlock {
    /// The API key, which replaces the agent's.
    #[attr]
    key: Secret,
    /// The Datadog site of the account.
    #[attr(default = "datadoghq.com")]
    site: String,
    /// Whether to validate the API key at startup.
    #[attr(
        default = false,
        unused = "Datadog's response to an invalid key is passed on to the agent"
    )]
    fail_on_invalid_key: bool,
}

impl IntakeBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        match (self.behavior, &self.proxy) {
            (IntakeBehavior::Proxy, None) => {
                let reason = "is \"proxy\", so a proxy block with an api block is required to forward requests";
                Err(ArgumentError::new("behavior", reason))
            }
            (IntakeBehavior::Proxy, Some(proxy)) => {
                let known = proxy.api.request(Bytes::new()).map(drop);
                known.map_err(|error| {
                    ArgumentError::new("proxy", format!("cannot be used: {error}"))
                })
            }
            (IntakeBehavior::Disable, _) => Ok(()),
        }
    }

    /// Returns the forwarder, if `behavior` is `proxy`.
    pub(super) fn forwarding(&self) -> Option<IntakeForwarder> {
        let proxy = self.proxy.as_ref()?;
        (self.behavior == IntakeBehavior::Proxy).then(|| IntakeForwarder {
            api: proxy.api.clone(),
            client: HttpClientArguments::default()
                .plain_client()
                .map_err(|error| error.to_string()),
        })
    }
}

impl ApiBlock {
    fn request(&self, body: Bytes) -> Result<Request<Full<Bytes>>, String> {
        let uri = format!("https://api.{}/intake/", self.site);
        let uri: Uri = uri.parse().map_err(|error| format!("site: {error}"))?;
        let key = HeaderValue::try_from(self.key.expose());
        let mut key = key.map_err(|_| "key is not a valid header value".to_owned())?;
        key.set_sensitive(true);
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = uri;
        request.headers_mut().insert("dd-api-key", key);
        Ok(request)
    }
}

/// Forwards requests to Datadog.
pub(super) struct IntakeForwarder {
    api: ApiBlock,
    client: Result<PooledClient, String>,
}

impl IntakeForwarder {
    /// Forwards a request, and returns Datadog's response.
    pub(super) async fn forward(
        &self,
        ingest: &HttpIngest,
        head: &Parts,
        body: Incoming,
    ) -> HttpResponse {
        let codec = match ingest.codec(&head.headers) {
            Ok(codec) => codec,
            Err(response) => return *response,
        };
        let received = match ingest.receive(Signal::Metrics, codec, head, body).await {
            Ok(received) => received,
            Err(refusal) => return refuse(&refusal),
        };

        let sent = async {
            let mut request = self.api.request(received.body().clone())?;
            for name in [
                header::CONTENT_TYPE,
                header::CONTENT_ENCODING,
                header::USER_AGENT,
            ] {
                if let Some(value) = head.headers.get(&name) {
                    request.headers_mut().insert(name, value.clone());
                }
            }
            let client = self.client.as_ref().map_err(Clone::clone)?;
            let response = client.send(request, TIMEOUT).await;
            response.map_err(|error| error.to_string())
        };

        match sent.await {
            Ok(response) => plain(response.status, response.body),
            Err(reason) => {
                tracing::warn!("failed to forward host metadata to Datadog: {reason}");
                plain(StatusCode::BAD_GATEWAY, "Datadog did not respond\n")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn configured_key_replaces_the_agent_key() {
        let intake: IntakeBlock = decode(
            "behavior = \"proxy\"\nproxy { api { key = \"own\"\nsite = \"datadoghq.eu\" } }",
        )
        .unwrap();
        let request = intake.proxy.unwrap().api.request(Bytes::new()).unwrap();
        assert_eq!(request.uri(), "https://api.datadoghq.eu/intake/");
        assert_eq!(request.headers()["dd-api-key"], "own");
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for (arguments, expected) in [
            (
                "behavior = \"proxy\"",
                "a proxy block with an api block is required",
            ),
            ("behavior = \"bogus\"", "disable"),
            (
                "behavior = \"proxy\"\nproxy { api { key = \"a\\nb\" } }",
                "key is not a valid header value",
            ),
            (
                "behavior = \"proxy\"\nproxy { api { key = \"a\"\nsite = \"a b\" } }",
                "site: ",
            ),
        ] {
            let error = decode::<IntakeBlock>(arguments).unwrap_err();
            assert!(error.contains(expected), "{arguments}: {error}");
        }
        assert!(
            decode::<IntakeBlock>("behavior = \"disable\"")
                .unwrap()
                .forwarding()
                .is_none()
        );
    }
}
