//! Discovers targets by polling an HTTP endpoint.
//!
//! ```alloy
//! discovery.http "inventory" {
//!     url              = "http://inventory/targets"
//!     refresh_interval = "1m"
//! }
//! ```

use std::time::Duration;

use engine::{
    discovery::{SOURCE_BYTES_MAX, SourceLabel, Target, parse_json},
    graph::ComponentError,
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
    response_memory,
};

use super::source::{PollingDiscovery, TargetSource};

/// The header with which Prometheus announces its refresh interval.
const INTERVAL_HEADER: HeaderName =
    HeaderName::from_static("x-prometheus-refresh-interval-seconds");

/// Arguments of `discovery.http`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    #[squash]
    client: HttpClientArguments,
    /// How often to refresh the targets.
    #[attr(default = "60s")]
    refresh_interval: Duration,
    /// URL that returns a JSON list of target groups.
    #[attr]
    url: String,
}

impl Arguments {
    /// Creates validated arguments.
    ///
    /// # Errors
    /// Fails if the URL or the interval is invalid.
    pub fn new(
        url: String,
        refresh_interval: Duration,
        client: HttpClientArguments,
    ) -> Result<Self, ArgumentError> {
        let arguments = Self {
            client,
            refresh_interval,
            url,
        };
        arguments.check().and(arguments.endpoint().map(drop))?;
        Ok(arguments)
    }

    fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ))
        } else {
            Ok(())
        }
    }

    /// An invalid URL is only a warning, so that an unset environment variable does not break the
    /// rest of the configuration.
    fn warnings(&self) -> Option<(&'static str, String)> {
        let ArgumentError { argument, message } = self.endpoint().err()?;
        Some((
            argument,
            format!("{message}; no targets are discovered until the URL is fixed"),
        ))
    }

    fn endpoint(&self) -> Result<(Uri, HttpClientArguments), ArgumentError> {
        self.client
            .at(&self.url)
            .map_err(|why| ArgumentError::new("url", why))
    }
}

/// A client for an HTTP discovery endpoint.
#[derive(Debug)]
pub struct HttpDiscovery {
    arguments: Arguments,
    url: Result<Uri, ArgumentError>,
    client: HttpClient,
}

/// The `discovery.http` component.
pub type Component = PollingDiscovery<HttpDiscovery>;

impl TargetSource for HttpDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_http_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let (url, client) = match arguments.endpoint() {
            Ok((url, client)) => (Ok(url), client),
            Err(error) => (Err(error), arguments.client.clone()),
        };
        Ok(Self {
            client: HttpClient::new(&client)?,
            arguments,
            url,
        })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
        let seconds = self.arguments.refresh_interval.as_secs_f64().to_string();
        if let Ok(value) = HeaderValue::from_str(&seconds) {
            headers.insert(INTERVAL_HEADER, value);
        }

        let url = self.url.as_ref().map_err(Clone::clone)?;
        let response = self
            .client
            .get_whole(url, &headers, Duration::MAX, SOURCE_BYTES_MAX);
        let response = response.await?;
        if response.status() != StatusCode::OK {
            return Err(format!("{url} returned {}", response.status()).into());
        }

        let content_type = response.headers().get(header::CONTENT_TYPE);
        let content_type = content_type
            .and_then(|content_type| content_type.to_str().ok())
            .unwrap_or_default();
        if !is_json(content_type) {
            return Err(format!(
                "{url} returned the content type {content_type:?}, expected application/json"
            )
            .into());
        }

        // Use the URL as configured, unless it may contain a password.
        let label = if self.arguments.url.contains('@') {
            url.to_string()
        } else {
            self.arguments.url.clone()
        };
        let source = SourceLabel {
            label: "__meta_url",
            value: &label,
        };
        Ok(
            parse_json(response.body(), source, response_memory::bytes_max())
                .map_err(|error| format!("invalid response from {url}: {error}"))?,
        )
    }
}

/// Whether a content type is JSON with no charset or with UTF-8.
fn is_json(kind: &str) -> bool {
    let mut parts = kind.split(';').map(|part| part.trim().to_ascii_lowercase());
    parts.next().as_deref() == Some("application/json")
        && parts.all(|part| matches!(part.as_str(), "" | "charset=utf-8" | "charset=\"utf-8\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_url_warns_and_yields_no_targets() {
        for (url, why) in [
            ("", "is not a valid URL"),
            ("ftp://h", "must start with http"),
        ] {
            let text = format!("url = {url:?}");
            let warnings = support::testing::warnings::<Arguments>(&text);
            assert!(warnings[0].contains(why), "{warnings:?}");
            let server = HttpDiscovery::new(support::testing::decode(&text).unwrap()).unwrap();
            assert!(server.url.unwrap_err().to_string().contains(why));
        }
    }

    #[test]
    fn only_json_content_type_is_accepted() {
        for kind in [
            "application/json",
            "application/JSON; charset=UTF-8",
            "application/json;",
        ] {
            assert!(is_json(kind), "{kind}");
        }
        for kind in [
            "",
            "text/html",
            "application/json; charset=latin1",
            "application/jsonp",
        ] {
            assert!(!is_json(kind), "{kind}");
        }
    }
}
