//! Collects request, worker, connection and load balancer metrics from Apache HTTP Server.
//! Compatible with `apache_exporter`.
//!
//! ```alloy
//! prometheus.exporter.apache "web" {
//!     scrape_uri = "http://localhost/server-status?auto"
//! }
//!
//! prometheus.scrape "web" {
//!     targets    = prometheus.exporter.apache.web.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! The server needs `mod_status`, and `ExtendedStatus On` for request counts. `apache_up` is 0
//! while the server does not respond.

use std::time::Duration;

use collectors::apache;
use engine::{
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header::HOST};
use parking_lot::Mutex;
use protos::prometheus::{MetricKind, exposition::Exposition};
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments, TlsConfig},
};

use super::MetricsSource;

/// Shorter than the default scrape timeout, so that the scrape can still report `apache_up 0`.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Maximum response size. The status page has one character per worker and a few lines per balancer
/// member.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Arguments of `prometheus.exporter.apache`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Overrides the `Host` header of the request.
    #[attr(default)]
    host_override: String,
    /// Disables verification of the server certificate. This allows man-in-the-middle attacks.
    #[attr(default)]
    insecure: bool,
    /// URL of the `mod_status` page, including `?auto` for the machine-readable format.
    #[attr(default = "http://localhost/server-status?auto")]
    scrape_uri: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let endpoint = self.client().at(&self.scrape_uri);
        endpoint.map_err(|why| ArgumentError::new("scrape_uri", why))?;
        let host = HeaderValue::from_str(&self.host_override);
        let invalid = |_| ArgumentError::new("host_override", "is not a valid HTTP header value");
        host.map(drop).map_err(invalid)
    }

    fn client(&self) -> HttpClientArguments {
        HttpClientArguments {
            tls_config: self.insecure.then(|| TlsConfig {
                insecure_skip_verify: true,
                ..TlsConfig::default()
            }),
            ..HttpClientArguments::default()
        }
    }
}

/// Collects metrics from one Apache server.
#[derive(Debug)]
pub struct ApacheSource {
    url: Uri,
    headers: HeaderMap,
    client: HttpClient,
    failure_state: Mutex<FailureState>,
}

/// The number of failed requests, and the last error that was logged.
#[derive(Debug, Default)]
struct FailureState {
    failures: f64,
    last_error: Option<String>,
}

impl MetricsSource for ApacheSource {
    type Arguments = Arguments;

    const JOB: &'static str = "apache";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let (url, client) = arguments.client().at(&arguments.scrape_uri)?;
        let mut headers = HeaderMap::new();
        if !arguments.host_override.is_empty() {
            let host = HeaderValue::from_str(&arguments.host_override);
            headers.insert(HOST, host.map_err(|error| error.to_string())?);
        }
        Ok(Self {
            url,
            headers,
            client: HttpClient::new(&client)?,
            failure_state: Mutex::default(),
        })
    }

    fn instance(&self) -> String {
        let authority = self.url.authority();
        authority.map_or_else(String::new, |authority| authority.as_str().to_owned())
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        let status = self.fetch_status().await;
        apache::write(status.as_deref().ok(), page);
        let failures = self.record_failure(status.err().map(|error| error.to_string()));
        let help = "Number of failed requests for the status page.";
        page.family(
            "apache_exporter_scrape_failures_total",
            help,
            MetricKind::Counter,
        )
        .sample("", &[], failures);
        Ok(())
    }
}

impl ApacheSource {
    async fn fetch_status(&self) -> Result<String, ComponentError> {
        let client = &self.client;
        let url = &self.url;
        let response = client
            .get_whole(url, &self.headers, TIMEOUT, MAX_RESPONSE_BYTES)
            .await?;
        match response.status() {
            StatusCode::OK => Ok(String::from_utf8_lossy(response.body()).into_owned()),
            status => Err(format!("{url} returned HTTP status {status}").into()),
        }
    }

    /// Counts a failure, and logs it unless it repeats the previous one. Returns the total.
    fn record_failure(&self, why: Option<String>) -> f64 {
        let mut state = self.failure_state.lock();
        if let Some(why) = &why {
            state.failures += 1.0;
            collectors::partial_errors::record(why);
            if state.last_error.as_ref() != Some(why) {
                tracing::warn!("failed to collect Apache metrics: {why}");
            }
        }
        state.last_error = why;
        state.failures
    }
}
