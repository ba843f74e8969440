//! Selects the proxy for a connection, from an argument or the environment.
//!
//! The rules are Go's, which all Alloy components follow. An explicit proxy without exceptions is
//! used for every request. A proxy from the environment, or one with exceptions, is not used for
//! loopback.

use std::net::IpAddr;

use http::{
    HeaderValue, Uri,
    uri::{Authority, Scheme},
};
use ipnet::IpNet;

use super::url::{
    UrlCredentials, has_valid_port, host_and_port, split_credentials, strip_brackets, with_port,
};

/// A proxy configuration.
#[derive(Debug, Default)]
pub struct ProxyConfig {
    http: Option<ProxyServer>,
    https: Option<ProxyServer>,
    /// None if every destination goes through the proxy.
    exceptions: Option<NoProxyList>,
}

/// One proxy server.
#[derive(Clone, Debug)]
pub struct ProxyServer {
    /// The proxy's URL, without credentials.
    pub address: Uri,
    /// The credentials for the proxy.
    account: Option<UrlCredentials>,
}

/// An invalid `proxy_url`. The message omits the URL, which may contain a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyUrlError {
    /// It cannot be parsed.
    #[error("proxy_url is not a URL: use http://host:port")]
    Malformed,
    /// It is a relative URL.
    #[error("proxy_url lacks the scheme or the host: use http://host:port")]
    Incomplete,
    /// The port is not a 16-bit number.
    #[error("proxy_url has an invalid port: expected a number up to 65535")]
    InvalidPort,
    /// The scheme is neither HTTP, HTTPS nor SOCKS 5.
    #[error(
        "proxy_url has the unsupported scheme {0:?}: use http://host:port or socks5://host:port"
    )]
    UnsupportedScheme(String),
}

impl ProxyConfig {
    /// No proxy for any destination.
    pub fn none() -> Self {
        Self::default()
    }

    /// The proxies of `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` (or in lower case), never for
    /// loopback addresses.
    pub fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Like [`from_environment`](Self::from_environment), with a lookup for the variables.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let value = |name: &str| {
            let candidates = [name.to_owned(), name.to_ascii_lowercase()];
            let mut candidates = candidates.iter().filter_map(|name| variable(name));
            candidates
                .find(|value| !value.is_empty())
                .unwrap_or_default()
        };
        let route = |name| ProxyServer::parse(&value(name)).ok();
        Self {
            http: route("HTTP_PROXY"),
            https: route("HTTPS_PROXY"),
            exceptions: Some(NoProxyList::parse(&value("NO_PROXY"))),
        }
    }

    /// Uses one proxy for every destination: `http://user:password@host:port`, where the scheme is
    /// optional, or `socks5://host:port`.
    ///
    /// # Errors
    /// If the URL is invalid or has an unsupported scheme. The message omits the URL, which may
    /// contain a password.
    pub fn explicit(address: &str) -> Result<Self, ProxyUrlError> {
        let route = ProxyServer::parse(address)?;
        if !has_valid_port(&route.address) {
            return Err(ProxyUrlError::InvalidPort);
        }
        if !matches!(
            route.address.scheme_str(),
            Some("http" | "https" | "socks5" | "socks5h")
        ) {
            let scheme = route.address.scheme_str().unwrap_or_default();
            return Err(ProxyUrlError::UnsupportedScheme(scheme.to_owned()));
        }

        Ok(Self {
            http: Some(route.clone()),
            https: Some(route),
            exceptions: None,
        })
    }

    /// Like [`explicit`](Self::explicit), except for loopback and for `except`, a comma-separated
    /// list of addresses, networks and domains with optional ports.
    ///
    /// # Errors
    /// As [`explicit`](Self::explicit).
    pub fn explicit_except(address: &str, except: &str) -> Result<Self, ProxyUrlError> {
        let mut proxy = Self::explicit(address)?;
        if !except.is_empty() {
            proxy.exceptions = Some(NoProxyList::parse(except));
        }
        Ok(proxy)
    }

    /// The proxy for this destination, if there is one.
    pub fn route(&self, destination: &Uri) -> Option<ProxyServer> {
        let route = match destination.scheme_str() {
            Some("https") => &self.https,
            _ => &self.http,
        };
        let exceptions = self.exceptions.as_ref();
        let is_excepted = exceptions.is_some_and(|exceptions| exceptions.include(destination));
        route.clone().filter(|_| !is_excepted)
    }

    /// Returns the proxy for a tunnel to this destination. As in other gRPC clients, this is the
    /// `https` proxy even without TLS, because the proxy sees a tunnel either way.
    pub fn tunnel(&self, destination: &Uri) -> Option<ProxyServer> {
        // Keep the original port, for exceptions that specify one.
        let mut parts = with_port(destination)?.into_parts();
        parts.scheme = Some(Scheme::HTTPS);
        self.route(&Uri::from_parts(parts).ok()?)
    }
}

impl ProxyServer {
    /// Parses a proxy URL. The default scheme is `http`.
    fn parse(text: &str) -> Result<Self, ProxyUrlError> {
        if !text.is_empty() && !text.contains("://") {
            return Self::parse(&format!("http://{text}"));
        }
        let uri: Uri = text.parse().map_err(|_| ProxyUrlError::Malformed)?;
        let (Some(scheme), Some(_)) = (uri.scheme(), uri.host().filter(|host| !host.is_empty()))
        else {
            return Err(ProxyUrlError::Incomplete);
        };

        let scheme = scheme.clone();
        let (plain, account) = split_credentials(&uri);
        let authority = plain.authority().map_or("", Authority::as_str);
        let address = Uri::builder().scheme(scheme).authority(authority);
        let address = address.path_and_query("/").build();
        Ok(Self {
            address: address.map_err(|_| ProxyUrlError::Malformed)?,
            account,
        })
    }

    /// Whether requests are forwarded by the proxy instead of tunnelled.
    ///
    /// Plain HTTP is forwarded, because many proxies only allow `CONNECT` to port 443.
    pub fn forwards(&self, destination: &Uri) -> bool {
        destination.scheme() == Some(&Scheme::HTTP) && !self.is_socks()
    }

    /// Whether this is a SOCKS proxy.
    pub fn is_socks(&self) -> bool {
        matches!(self.address.scheme_str(), Some("socks5" | "socks5h"))
    }

    /// The credentials for the proxy, if any.
    pub fn account(&self) -> Option<&UrlCredentials> {
        self.account.as_ref()
    }

    /// The `Proxy-Authorization` value, marked as sensitive.
    pub fn authorization(&self) -> Option<HeaderValue> {
        self.account.as_ref().map(UrlCredentials::basic)
    }
}

/// The destinations that bypass the proxy, in addition to loopback.
#[derive(Debug, Default)]
struct NoProxyList(Vec<NoProxyRule>);

#[derive(Debug, PartialEq, Eq)]
enum NoProxyRule {
    Everything,
    /// A network, as an address and a prefix length.
    Network(IpNet),
    Address(IpAddr, Option<u16>),
    /// A domain suffix such as `.example.com`, and whether `example.com` itself matches too.
    Domain(String, bool, Option<u16>),
}

impl NoProxyList {
    fn parse(text: &str) -> Self {
        let entries = text
            .split(',')
            .map(|entry| entry.trim().to_ascii_lowercase());
        Self(
            entries
                .filter_map(|entry| NoProxyRule::parse(&entry))
                .collect(),
        )
    }

    fn include(&self, destination: &Uri) -> bool {
        let Some((host, port)) = host_and_port(destination) else {
            return false;
        };

        let host = strip_brackets(host).to_ascii_lowercase();
        let address = host
            .parse::<IpAddr>()
            .ok()
            .map(|parsed| parsed.to_canonical());
        host == "localhost"
            || address.is_some_and(|address| address.is_loopback())
            || self.0.iter().any(|rule| rule.matches(&host, address, port))
    }
}

impl NoProxyRule {
    fn parse(entry: &str) -> Option<Self> {
        if entry == "*" {
            return Some(Self::Everything);
        }
        if entry.contains('/') {
            return entry.parse().ok().map(Self::Network);
        }
        if let Ok(address) = strip_brackets(entry).parse::<IpAddr>() {
            return Some(Self::Address(address.to_canonical(), None));
        }

        let (host, port) = match entry.rsplit_once(':') {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (entry, None),
        };
        if let Ok(address) = strip_brackets(host).parse::<IpAddr>() {
            return Some(Self::Address(address.to_canonical(), port));
        }

        let host = host
            .strip_prefix('*')
            .filter(|rest| rest.starts_with('.'))
            .unwrap_or(host);
        match host {
            "" | "." => None,
            _ if host.starts_with('.') => Some(Self::Domain(host.to_owned(), false, port)),
            _ => Some(Self::Domain(format!(".{host}"), true, port)),
        }
    }

    fn matches(&self, host: &str, address: Option<IpAddr>, port: u16) -> bool {
        let port_matches =
            |rule_port: &Option<u16>| rule_port.is_none_or(|rule_port| rule_port == port);
        match (self, address) {
            (Self::Everything, _) => true,
            (Self::Network(network), Some(address)) => network.contains(&address),
            (Self::Address(expected, rule_port), Some(address)) => {
                *expected == address && port_matches(rule_port)
            }
            (Self::Domain(domain, includes_apex, rule_port), None) => {
                (host.ends_with(domain) || (*includes_apex && host == &domain[1..]))
                    && port_matches(rule_port)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uri(text: &str) -> Uri {
        text.parse().unwrap()
    }

    #[test]
    fn explicit_proxy_applies_everywhere_and_hides_its_password() {
        let proxy = ProxyConfig::explicit("http://me:p%40ss@proxy:3128").unwrap();
        for destination in [
            "http://localhost:1/",
            "https://[::1]/",
            "https://tempo.example",
        ] {
            let route = proxy.route(&uri(destination)).unwrap();
            assert_eq!(route.address, "http://proxy:3128/");
            assert_eq!(route.authorization().unwrap(), "Basic bWU6cEBzcw==");
            let debug_output = format!("{route:?} {:?}", route.authorization());
            assert!(
                !debug_output.contains("p@ss") && !debug_output.contains("bWU6"),
                "{debug_output}"
            );
        }
        assert!(ProxyConfig::none().route(&uri("https://tempo")).is_none());
    }

    #[test]
    fn invalid_proxy_urls_are_rejected() {
        let plain = ProxyConfig::explicit("user:key@proxy:3128").unwrap();
        let route = plain.route(&uri("http://a")).unwrap();
        assert_eq!(route.address, "http://proxy:3128/");
        assert!(route.account().is_some());
        for address in ["ftp://proxy", "http://", ""] {
            let error = ProxyConfig::explicit(address).unwrap_err().to_string();
            assert!(error.contains("http://host:port"), "{address}: {error}");
        }
        let socks = ProxyConfig::explicit("socks5://proxy").unwrap();
        let route = socks.route(&uri("http://a")).unwrap();
        assert!(route.is_socks() && !route.forwards(&uri("http://a")));
    }

    #[test]
    fn only_the_variables_that_go_reads_apply() {
        let variables = [
            ("ALL_PROXY", "socks5://elsewhere:1"),
            ("http_proxy", "plain:1"),
            ("HTTPS_PROXY", "http://secure:1"),
            ("NO_PROXY", "inside.example"),
        ];
        let configure = |names: &[&str]| {
            ProxyConfig::from_variables(|wanted| {
                let mut parsed = variables.iter().filter(|(name, _)| names.contains(name));
                let parsed = parsed.find(|(name, _)| *name == wanted);
                parsed.map(|(_, value)| (*value).to_owned())
            })
        };
        let all = configure(&["ALL_PROXY", "http_proxy", "HTTPS_PROXY", "NO_PROXY"]);
        let address = |route: Option<ProxyServer>| route.unwrap().address.to_string();
        assert_eq!(address(all.route(&uri("http://a"))), "http://plain:1/");
        assert_eq!(address(all.route(&uri("https://a"))), "http://secure:1/");
        assert_eq!(
            address(all.tunnel(&uri("http://a:4317/"))),
            "http://secure:1/"
        );
        assert!(all.route(&uri("http://x.inside.example")).is_none());
        assert!(configure(&["ALL_PROXY"]).route(&uri("http://a")).is_none());
    }

    #[test]
    fn no_proxy_is_parsed_as_in_go() {
        let table = [
            ("example.com", "example.com a.example.com", "notexample.com"),
            (".example.com", "a.example.com", "example.com"),
            ("*.example.com", "a.example.com", "example.com"),
            ("example.com:8080", "example.com:8080", "example.com"),
            ("10.0.0.0/8, ::1/128", "10.1.2.3", "11.0.0.1 name"),
            ("fd00::/8", "[fd12::1]:80", "[fe80::1]"),
            ("192.168.1.1", "192.168.1.1:99", "192.168.1.2"),
            ("192.168.1.1:80", "192.168.1.1", "192.168.1.1:81"),
            ("[fd00::1]:80", "[fd00::1]", "[fd00::1]:81"),
            ("*", "anything 8.8.8.8", ""),
            ("EXAMPLE.com , ,", "Example.COM", "other"),
            (
                ":80,/8,10.0.0.0/99",
                "localhost 127.0.0.9 [::1]:1",
                "10.0.0.1",
            ),
        ];
        for (except, direct, proxied) in table {
            let proxy = ProxyConfig::explicit_except("http://proxy:1", except).unwrap();
            for (hosts, expected) in [(direct, false), (proxied, true)] {
                for host in hosts.split_whitespace() {
                    let parsed = proxy.route(&uri(&format!("http://{host}/")));
                    assert_eq!(parsed.is_some(), expected, "{except}: {host}");
                }
            }
        }
    }
}
