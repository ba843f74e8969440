//! Requests URLs and reports their status and latency, every minute by default.
//!
//! A target that is down produces `httpcheck.error`, and does not make the component unhealthy.
//!
//! ```alloy
//! otelcol.receiver.httpcheck "default" {
//!     target {
//!         endpoints = ["http://shop:8080/health"]
//!     }
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::time::Duration;

use bytes::Bytes;
use engine::graph::{ComponentError, ErrorContext};
use futures::future::join_all;
use http::{HeaderMap, Method, Request};
use http_body_util::BodyExt;
use support::{ArgumentError, blocks::http_client::HttpClientArguments, sharding::ClusteringBlock};
use tokio::time::{Instant, timeout};

use crate::polling::{
    endpoint::HttpEndpoint,
    otlp::{int_attribute, string_attribute},
    ownership::Ownership,
    scrape::{Scrape, ScrapedResource},
    scraper::{MetricsScraper, PodScraper, ScrapeArguments},
};

/// The share of the scrape timeout that a check may use, so that a hung target is still reported.
const TIMEOUT_SHARE: f64 = 0.9;

/// Arguments of `otelcol.receiver.httpcheck`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    #[squash]
    scrape: ScrapeArguments,
    /// URLs to check.
    #[block(name = "target", min = 1)]
    targets: Vec<TargetBlock>,
    /// Runs the receiver on only one node of a Corten cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
}

/// URLs that are checked with the same request.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct TargetBlock {
    /// The URLs.
    #[attr]
    endpoints: Vec<String>,
    /// The HTTP method.
    #[attr(default = "GET")]
    method: String,
    /// The request body.
    #[attr(default)]
    body: String,
    /// Timeout of each request. The default and the maximum is 90% of the scrape timeout.
    #[attr]
    timeout: Option<Duration>,
    #[squash]
    client: HttpClientArguments,
}

#[derive(Debug, thiserror::Error)]
#[error("request timed out after {0:?}")]
struct CheckTimeoutError(Duration);

struct HttpCheck {
    endpoint: HttpEndpoint,
    /// The URL and client arguments from which `endpoint` was built.
    configured: (String, HttpClientArguments),
    /// The value of `http.url`.
    label: String,
    method: Method,
    body: Bytes,
    timeout: Duration,
}

/// The status code and the size of the body.
type CheckResult = Result<(u16, usize), ComponentError>;

pub(crate) struct HttpChecker(Vec<HttpCheck>);

impl PodScraper for HttpChecker {
    fn for_pod(mut arguments: Arguments) -> Result<Self, ComponentError> {
        for target in &mut arguments.targets {
            target.client.follow_redirects = false;
        }
        Self::new(arguments)
    }
}

impl MetricsScraper for HttpChecker {
    type Arguments = Arguments;
    type State = ();

    const CATALOG: &'static str = include_str!("../../catalog/httpcheck.txt");
    const SCOPE: &'static str = "httpcheckreceiver";
    const MONITORS_SERVICE: bool = true;
    const INTERVAL: Duration = Duration::from_secs(60);

    fn scrape_arguments(arguments: &Arguments) -> &ScrapeArguments {
        &arguments.scrape
    }

    fn scrape_arguments_mut(arguments: &mut Arguments) -> &mut ScrapeArguments {
        &mut arguments.scrape
    }

    fn ownership(arguments: &Arguments) -> Ownership {
        Ownership::from_clustering(arguments.clustering.as_ref())
    }

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        Self(Vec::new()).with_arguments(arguments)
    }

    fn with_arguments(&self, arguments: Arguments) -> Result<Self, ComponentError> {
        let mut checks = Vec::new();
        for target in &arguments.targets {
            if target.endpoints.is_empty() {
                return Err(ArgumentError::new("endpoints", "must not be empty").into());
            }
            for url in &target.endpoints {
                let configured = (url.clone(), target.client.clone());
                let endpoint = match self.0.iter().find(|check| check.configured == configured) {
                    Some(unchanged) => unchanged.endpoint.clone(),
                    None => HttpEndpoint::new(url, &target.client)?,
                };
                checks.push(HttpCheck {
                    // Credentials must not end up in an attribute.
                    label: if url.contains('@') {
                        endpoint.url.to_string()
                    } else {
                        url.clone()
                    },
                    endpoint,
                    configured,
                    method: target.method.parse::<Method>().context("method")?,
                    body: target.body.clone().into(),
                    timeout: target
                        .timeout
                        .filter(|limit| !limit.is_zero())
                        .unwrap_or(Duration::MAX),
                });
            }
        }
        Ok(Self(checks))
    }

    async fn scrape(&self, _: &mut (), scrape: &mut Scrape) -> Result<(), ComponentError> {
        let limit = scrape.timeout.mul_f64(TIMEOUT_SHARE);
        let resource = scrape.resource(&[]);
        let reads_body = resource.is_enabled("httpcheck.response.size");
        let checks: Vec<_> = self
            .0
            .iter()
            .map(|check| check.run(limit, reads_body))
            .collect();
        let results = join_all(checks).await;
        for (check, (result, duration)) in self.0.iter().zip(results) {
            check.record(result, duration, resource);
        }
        Ok(())
    }
}

impl HttpCheck {
    async fn run(&self, limit: Duration, reads_body: bool) -> (CheckResult, Duration) {
        let started = Instant::now();
        let limit = limit.min(self.timeout);
        let result = timeout(limit, self.request(reads_body)).await;
        (
            result.unwrap_or_else(|_| Err(CheckTimeoutError(limit).into())),
            started.elapsed(),
        )
    }

    async fn request(&self, reads_body: bool) -> CheckResult {
        let request = Request::builder()
            .method(self.method.clone())
            .uri(self.endpoint.url.clone())
            .body(self.body.clone())?;
        let response = self
            .endpoint
            .client
            .send(request, &HeaderMap::new())
            .await?;
        let status = response.status().as_u16();
        let mut size = 0;
        let mut body = Box::pin(response.into_body());
        while reads_body && let Some(frame) = body.frame().await {
            size += frame?.data_ref().map_or(0, Bytes::len);
        }
        Ok((status, size))
    }

    fn record(&self, result: CheckResult, duration: Duration, resource: &mut ScrapedResource) {
        let url = ("http.url", self.label.as_str());
        resource.record("httpcheck.duration", duration.as_millis() as u64, &[url]);
        let status = match result {
            Ok((status, size)) => {
                resource.record("httpcheck.response.size", size, &[url]);
                i64::from(status)
            }
            Err(error) => {
                resource.record(
                    "httpcheck.error",
                    1_i64,
                    &[url, ("error.message", error.to_string().as_str())],
                );
                0
            }
        };

        for class in 1..=5 {
            let attributes = vec![
                string_attribute(url.0, url.1),
                int_attribute("http.status_code", status),
                string_attribute("http.method", self.method.as_str()),
                string_attribute("http.status_class", &format!("{class}xx")),
            ];
            resource.record_typed(
                "httpcheck.status",
                i64::from(status / 100 == class).into(),
                attributes,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::polling::testing::{assert_lines, scrape_once};

    #[tokio::test]
    async fn responses_and_timeouts_are_reported_without_credentials() {
        let failing = support::testing::mock_server(vec![(503, "busy".to_owned())]).await;
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let hung = listener.local_addr().unwrap();
        let body = format!(
            r#"metrics = {{"httpcheck.response.size" = true}}
            target {{ endpoints = ["http://user:sesame@{failing}/a"] }}
            target {{
                endpoints = ["http://{hung}"]
                timeout = "10ms"
            }}"#
        );
        let printed = scrape_once::<HttpChecker>(&body).await.unwrap();
        assert_lines(
            &printed,
            &[
                "IntValue(503),http.method=GET,http.status_class=5xx} 1",
                "IntValue(0),http.method=GET,http.status_class=2xx} 0",
                "/a} 4",
                "error.message=request timed out after 10ms} 1",
            ],
        );
        assert!(!printed.contains("sesame"));
    }
}
