//! Selects the proxy for an HTTP probe.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use url::{Host, Url};

use super::settings::Secrets;
use crate::blackbox::settings::SettingsError;

/// The proxy settings cannot be applied to a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    #[error("invalid request URL")]
    RequestUrl,
    #[error("invalid proxy_url: expected http://host:port")]
    ProxyUrl,
    #[error("invalid header {0:?} in proxy_connect_header")]
    Header(String),
}

/// The proxy settings of a module.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProxySettings<'a> {
    pub(super) url: &'a str,
    /// Comma-separated hosts that bypass the proxy.
    pub(super) except: &'a str,
    pub(super) from_environment: bool,
    /// Headers for CONNECT requests.
    pub(super) headers: &'a Secrets,
}

impl ProxySettings<'_> {
    /// Rejects conflicting settings, with the messages of blackbox_exporter.
    pub(super) fn check(&self) -> Result<(), SettingsError> {
        let wrong = |rule| Err(SettingsError::Constraint(rule));
        let has_url = !self.url.is_empty();
        if !self.headers.is_empty() && !self.from_environment && !has_url {
            return wrong(
                "if proxy_connect_header is configured, proxy_url or proxy_from_environment must \
                 also be configured",
            );
        }
        if self.from_environment && has_url {
            return wrong(
                "if proxy_from_environment is configured, proxy_url must not be configured",
            );
        }
        if self.from_environment && !self.except.is_empty() {
            return wrong(
                "if proxy_from_environment is configured, no_proxy must not be configured",
            );
        }
        if !has_url && !self.except.is_empty() {
            return wrong("if no_proxy is configured, proxy_url must also be configured");
        }
        Ok(())
    }

    /// Returns the proxy for a URL, if any.
    ///
    /// # Errors
    /// Fails if either URL is invalid.
    pub(super) fn route(&self, url: &Url) -> Result<Option<Intercept>, ProxyError> {
        self.route_by(url, |name| std::env::var(name).ok())
    }

    fn route_by(
        &self,
        url: &Url,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Intercept>, ProxyError> {
        let variable = |name: &str| {
            let given = variable(name).filter(|value| !value.is_empty());
            given.or_else(|| variable(&name.to_lowercase()))
        };
        let except = if self.from_environment {
            variable("NO_PROXY").unwrap_or_default()
        } else {
            self.except.to_owned()
        };
        let builder = Matcher::builder().no(excepted_at(&except, url));
        let matcher = if self.from_environment {
            let (http, https) = (variable("HTTP_PROXY"), variable("HTTPS_PROXY"));
            builder
                .http(http.unwrap_or_default())
                .https(https.unwrap_or_default())
                .build()
        } else if self.url.is_empty() {
            return Ok(None);
        } else {
            builder.all(self.url.to_owned()).build()
        };
        // As in Go, localhost bypasses the proxy unless only `proxy_url` is set.
        let has_exceptions = self.from_environment || !except.is_empty();
        if has_exceptions && is_loopback_host(url) {
            return Ok(None);
        }
        let uri: Uri = url.as_str().parse().map_err(|_| ProxyError::RequestUrl)?;
        let found = matcher.intercept(&uri);
        if found.is_none() && !self.from_environment && !has_exceptions {
            return Err(ProxyError::ProxyUrl);
        }
        Ok(found)
    }

    pub(super) fn headers(&self) -> Result<HeaderMap, ProxyError> {
        let mut headers = HeaderMap::new();
        for (name, values) in self.headers {
            let wrong = || ProxyError::Header(name.to_owned());
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| wrong())?;
            for value in values {
                let value = HeaderValue::from_str(value.0.expose()).map_err(|_| wrong())?;
                headers.append(name.clone(), value);
            }
        }
        Ok(headers)
    }
}

/// Returns the `no_proxy` entries that apply to the URL's port, with their ports removed.
fn excepted_at(except: &str, url: &Url) -> String {
    let port = url.port_or_known_default().map(|port| port.to_string());
    let here = except.split(',').map(str::trim).filter_map(|word| {
        let is_address = word.parse::<IpAddr>().is_ok() || word.contains('/');
        match word.rsplit_once(':') {
            Some((host, wanted)) if !is_address => {
                let host = host.trim_start_matches('[').trim_end_matches(']');
                (Some(wanted) == port.as_deref()).then_some(host)
            }
            _ => Some(word),
        }
    });
    here.collect::<Vec<_>>().join(",")
}

fn is_loopback_host(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_bypasses_the_proxy() {
        let headers = Secrets::new();
        let variables = [
            ("http_proxy", "http://plain:1"),
            ("NO_PROXY", "inside.example"),
        ];
        let table = [
            ("http://p:1", "", "http://localhost/", "http://p:1/"),
            ("http://p:1", "a.example", "http://localhost/", ""),
            ("http://p:1", "a.example", "https://b.a.example/", ""),
            (
                "http://p:1",
                "a.example:8080",
                "http://a.example/",
                "http://p:1/",
            ),
            ("http://p:1", "a.example:8080", "http://a.example:8080/", ""),
            ("http://p:1", "10.0.0.0/8, ::1", "http://10.1.1.1/", ""),
            ("", "", "http://a.example/", ""),
            ("environment", "", "http://a.example/", "http://plain:1/"),
            ("environment", "", "https://a.example/", ""),
            ("environment", "", "http://x.inside.example/", ""),
        ];
        for (proxy, except, url, expected) in table {
            let from_environment = proxy == "environment";
            let settings = ProxySettings {
                url: if from_environment { "" } else { proxy },
                except,
                from_environment,
                headers: &headers,
            };
            let variable = |wanted: &str| {
                let mut found = variables.iter().filter(|(name, _)| *name == wanted);
                found.next().map(|(_, value)| (*value).to_owned())
            };
            let found = settings.route_by(&url.parse().unwrap(), variable).unwrap();
            let found = found.map(|found| found.uri().to_string());
            assert_eq!(
                found.unwrap_or_default(),
                expected,
                "{proxy} {except} {url}"
            );
        }
    }
}
