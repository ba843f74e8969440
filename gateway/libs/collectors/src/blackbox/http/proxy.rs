//! Selects the proxy for an HTTP probe.

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use transport::proxy::{ProxyConfig, ProxyServer, ProxyUrlError};
use url::Url;

use super::settings::Secrets;
use crate::blackbox::settings::SettingsError;

/// The proxy settings cannot be applied to a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    #[error("invalid request URL")]
    RequestUrl,
    #[error(transparent)]
    ProxyUrl(#[from] ProxyUrlError),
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
        let invalid = |rule| Err(SettingsError::Constraint(rule));
        let has_url = !self.url.is_empty();
        if !self.headers.is_empty() && !self.from_environment && !has_url {
            return invalid(
                "if proxy_connect_header is configured, proxy_url or proxy_from_environment must \
                 also be configured",
            );
        }
        if self.from_environment && has_url {
            return invalid(
                "if proxy_from_environment is configured, proxy_url must not be configured",
            );
        }
        if self.from_environment && !self.except.is_empty() {
            return invalid(
                "if proxy_from_environment is configured, no_proxy must not be configured",
            );
        }
        if !has_url && !self.except.is_empty() {
            return invalid("if no_proxy is configured, proxy_url must also be configured");
        }
        Ok(())
    }

    /// Returns the proxy for a URL, if any.
    ///
    /// # Errors
    /// Fails if either URL is invalid.
    pub(super) fn route(&self, url: &Url) -> Result<Option<ProxyServer>, ProxyError> {
        self.route_by(url, |name| std::env::var(name).ok())
    }

    fn route_by(
        &self,
        url: &Url,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<ProxyServer>, ProxyError> {
        let config = match self.url {
            _ if self.from_environment => ProxyConfig::from_variables(variable),
            "" => return Ok(None),
            proxy_url => ProxyConfig::explicit_except(proxy_url, self.except)?,
        };

        let destination: Uri = url.as_str().parse().map_err(|_| ProxyError::RequestUrl)?;
        Ok(config.route(&destination))
    }

    pub(super) fn headers(&self) -> Result<HeaderMap, ProxyError> {
        let mut headers = HeaderMap::new();
        for (name, values) in self.headers {
            let invalid = || ProxyError::Header(name.to_owned());
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
            for value in values {
                let value = HeaderValue::from_str(value.0.expose()).map_err(|_| invalid())?;
                headers.append(name.clone(), value);
            }
        }
        Ok(headers)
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
            ("http://p:1", "*.a.example", "http://b.a.example/", ""),
            (
                "http://p:1",
                ".a.example",
                "http://a.example/",
                "http://p:1/",
            ),
            ("http://p:1", "*", "http://10.1.1.1/", ""),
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
            let found = found.map(|found| found.address.to_string());
            assert_eq!(
                found.unwrap_or_default(),
                expected,
                "{proxy} {except} {url}"
            );
        }
    }
}
