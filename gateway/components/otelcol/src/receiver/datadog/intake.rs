//! What an agent says of its host: only Datadog can do something with it.

use std::time::Duration;

use bytes::Bytes;
use common::blocks::http_client::HttpClientArguments;
use engine::net::{
    answer::{Answer, plain, refuse},
    client::Client,
};
use http::{HeaderValue, Request, StatusCode, Uri, header, request::Parts};
use http_body_util::Full;
use hyper::body::Incoming;
use protos::Signal;
use syntax::Secret;

use super::super::http::HttpIngest;

/// How long Datadog may take to answer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What becomes of it.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct Intake {
    /// Whether it is refused (`disable`) or goes on to Datadog (`proxy`).
    #[attr]
    behavior: Behavior,
    /// Where it goes on to.
    #[block]
    proxy: Option<Proxy>,
}

/// What becomes of it.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behavior {
    /// It is refused.
    #[keyword("disable")]
    Disable,
    /// It goes on to Datadog.
    #[keyword("proxy")]
    Proxy,
}

/// Where it goes on to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct Proxy {
    /// Datadog's API.
    #[block]
    api: Api,
}

/// Datadog's API.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct Api {
    /// The key that stands in the place of the agent's.
    #[attr]
    key: Secret,
    /// The site of the account.
    #[attr(default = "datadoghq.com")]
    site: String,
    /// Whether a wrong key is found at the start.
    #[attr(
        default = false,
        unused = "agents hear from Datadog that the key is wrong"
    )]
    fail_on_invalid_key: bool,
}

impl Intake {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match (self.behavior, &self.proxy) {
            (Behavior::Proxy, None) => {
                let reason = "a proxy block with an api block is required to forward requests";
                Err(("behavior", reason.to_owned()))
            }
            (Behavior::Proxy, Some(proxy)) => {
                let known = proxy.api.request(Bytes::new()).map(drop);
                known.map_err(|error| ("proxy", format!("cannot be used: {error}")))
            }
            (Behavior::Disable, _) => Ok(()),
        }
    }

    /// The way to Datadog, if requests go there.
    pub(super) fn forwarding(&self) -> Option<Forwarding> {
        let proxy = self.proxy.as_ref()?;
        (self.behavior == Behavior::Proxy).then(|| Forwarding {
            api: proxy.api.clone(),
            client: HttpClientArguments::default().plain_client(),
        })
    }
}

impl Api {
    fn request(&self, body: Bytes) -> Result<Request<Full<Bytes>>, String> {
        let uri = format!("https://api.{}/intake/", self.site);
        let uri: Uri = uri.parse().map_err(|error| format!("site: {error}"))?;
        let key = HeaderValue::try_from(self.key.expose());
        let mut key = key.map_err(|_| "key cannot stand in a header".to_owned())?;
        key.set_sensitive(true);
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = uri;
        request.headers_mut().insert("dd-api-key", key);
        Ok(request)
    }
}

/// Hands requests on.
pub(super) struct Forwarding {
    api: Api,
    client: Result<Client, String>,
}

impl Forwarding {
    /// What Datadog answers to a request, as it says it.
    pub(super) async fn forward(&self, door: &HttpIngest, head: &Parts, body: Incoming) -> Answer {
        let codec = match door.codec(&head.headers) {
            Ok(codec) => codec,
            Err(answer) => return *answer,
        };
        let received = match door.receive(Signal::Metrics, codec, head, body).await {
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
            let answer = client.send(request, TIMEOUT).await;
            answer.map_err(|error| error.to_string())
        };
        match sent.await {
            Ok(answer) => plain(answer.status, answer.body),
            Err(reason) => {
                tracing::warn!("what an agent says of its host did not reach Datadog: {reason}");
                plain(StatusCode::BAD_GATEWAY, "Datadog did not answer\n")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use common::testing::decode;

    use super::*;

    #[test]
    fn the_key_of_the_gateway_stands_in_the_place_of_the_agent_s() {
        let intake: Intake = decode(
            "behavior = \"proxy\"\nproxy { api { key = \"own\"\nsite = \"datadoghq.eu\" } }",
        )
        .unwrap();
        let request = intake.proxy.unwrap().api.request(Bytes::new()).unwrap();
        assert_eq!(request.uri(), "https://api.datadoghq.eu/intake/");
        assert_eq!(request.headers()["dd-api-key"], "own");
    }

    #[test]
    fn wrong_arguments_are_explained() {
        for (arguments, expected) in [
            (
                "behavior = \"proxy\"",
                "a proxy block with an api block is required",
            ),
            ("behavior = \"bogus\"", "disable"),
            (
                "behavior = \"proxy\"\nproxy { api { key = \"a\\nb\" } }",
                "key cannot stand in a header",
            ),
            (
                "behavior = \"proxy\"\nproxy { api { key = \"a\"\nsite = \"a b\" } }",
                "site: ",
            ),
        ] {
            let wrong = decode::<Intake>(arguments).unwrap_err();
            assert!(wrong.contains(expected), "{arguments}: {wrong}");
        }
        assert!(
            decode::<Intake>("behavior = \"disable\"")
                .unwrap()
                .forwarding()
                .is_none()
        );
    }
}
