//! Asks a web server for targets, again and again.
//!
//! ```alloy
//! discovery.http "inventory" {
//!     url              = "http://inventory/targets"
//!     refresh_interval = "1m"
//! }
//! ```

use std::time::Duration;

use engine::discovery::{SOURCE_BYTES_MAX, Source, Target, parse_json};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};

use super::source::{Looking, TargetSource};
use crate::blocks::http_client::{HttpClient, HttpClientArguments};

/// Tells the server how often it will be asked, as Prometheus does.
const INTERVAL_HEADER: HeaderName =
    HeaderName::from_static("x-prometheus-refresh-interval-seconds");

/// Where targets are listed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    #[squash]
    client: HttpClientArguments,
    /// How often the server is asked.
    #[attr(default = "60s")]
    refresh_interval: Duration,
    /// Where it is asked; the answer is a list of target groups in JSON.
    #[attr]
    url: String,
}

impl Arguments {
    /// A list at a URL that is asked for with this client.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn new(
        url: String,
        refresh_interval: Duration,
        client: HttpClientArguments,
    ) -> Result<Self, String> {
        let arguments = Self {
            client,
            refresh_interval,
            url,
        };
        let checked = arguments.check().and(arguments.place().map(drop));
        checked.map_err(|(argument, why)| format!("{argument} {why}"))?;
        Ok(arguments)
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.refresh_interval.is_zero() {
            true => Err(("refresh_interval", "must be above zero".to_owned())),
            false => Ok(()),
        }
    }

    /// A variable that is not set must not keep everything else from working.
    fn warnings(&self) -> Option<(&'static str, String)> {
        let (argument, why) = self.place().err()?;
        Some((argument, format!("{why}; there are no targets without it")))
    }

    fn place(&self) -> Result<(Uri, HttpClientArguments), (&'static str, String)> {
        self.client.at(&self.url).map_err(|why| ("url", why))
    }
}

/// A web server.
#[derive(Debug)]
pub struct Http {
    arguments: Arguments,
    url: Result<Uri, String>,
    client: HttpClient,
}

/// The component.
pub type Component = Looking<Http>;

impl TargetSource for Http {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_http_failures";

    fn new(arguments: Arguments) -> Result<Self, String> {
        let (url, client) = match arguments.place() {
            Ok((url, client)) => (Ok(url), client),
            Err((argument, why)) => (Err(format!("{argument} {why}")), arguments.client.clone()),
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

    async fn targets(&self) -> Result<Vec<Target>, String> {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
        let seconds = self.arguments.refresh_interval.as_secs_f64().to_string();
        if let Ok(value) = HeaderValue::from_str(&seconds) {
            headers.insert(INTERVAL_HEADER, value);
        }
        let url = self.url.as_ref().map_err(String::clone)?;
        let answer = self
            .client
            .get_whole(url, &headers, Duration::MAX, SOURCE_BYTES_MAX);
        let answer = answer.await?;
        if answer.status() != StatusCode::OK {
            return Err(format!("{url} answered {}", answer.status()));
        }
        let kind = answer.headers().get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        if !is_json(kind) {
            return Err(format!(
                "{url} answered with {kind:?} and not with application/json"
            ));
        }
        // As it is written, but for a password in it.
        let label = match self.arguments.url.contains('@') {
            true => url.to_string(),
            false => self.arguments.url.clone(),
        };
        let source = Source {
            label: "__meta_url",
            value: &label,
        };
        parse_json(answer.body(), source).map_err(|error| format!("the answer of {url}: {error}"))
    }
}

/// Whether a content type is JSON, in UTF-8 if it says so.
fn is_json(kind: &str) -> bool {
    let mut parts = kind.split(';').map(|part| part.trim().to_ascii_lowercase());
    parts.next().as_deref() == Some("application/json")
        && parts.all(|part| matches!(part.as_str(), "" | "charset=utf-8" | "charset=\"utf-8\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_url_there_are_no_targets() {
        for (url, why) in [("", "is no URL"), ("ftp://h", "must begin with http")] {
            let text = format!("url = {url:?}");
            let said = crate::testing::warnings::<Arguments>(&text);
            assert!(said[0].contains(why), "{said:?}");
            let server = Http::new(crate::testing::decode(&text).unwrap()).unwrap();
            assert!(server.url.unwrap_err().contains(why));
        }
    }

    #[test]
    fn only_json_is_read() {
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
