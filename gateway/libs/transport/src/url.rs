//! URL helpers for default ports, credentials and query strings.

use std::fmt;

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderValue, Uri, uri::Authority};
use percent_encoding::percent_decode_str;
use syntax::Secret;

/// The credentials in a URL.
#[derive(Clone, PartialEq, Eq)]
pub struct UrlCredentials {
    /// The user name.
    pub name: String,
    /// The password; empty if there is none.
    pub password: Secret,
}

impl UrlCredentials {
    /// The `Authorization` value for basic auth, marked as sensitive.
    pub fn basic(&self) -> HeaderValue {
        let text = STANDARD.encode(format!("{}:{}", self.name, self.password.expose()));
        let value = HeaderValue::from_str(&format!("Basic {text}"));
        let mut value = value.expect("base64 is a valid header value");
        value.set_sensitive(true);
        value
    }
}

impl fmt::Debug for UrlCredentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "UrlCredentials({})", self.name)
    }
}

/// Decodes the parameters of a query string, in order.
pub fn query_pairs(query: &str) -> impl Iterator<Item = (String, String)> {
    let text = |part: &str| {
        let spaced = part.replace('+', " ");
        percent_decode_str(&spaced).decode_utf8_lossy().into_owned()
    };
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(move |pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (text(name), text(value))
    })
}

/// Splits a URL into the URL without credentials, and the credentials.
pub fn split_credentials(uri: &Uri) -> (Uri, Option<UrlCredentials>) {
    let authority = uri.authority().map_or("", Authority::as_str);
    let Some((credentials, host_and_port)) = authority.rsplit_once('@') else {
        return (uri.clone(), None);
    };

    let text = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (name, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let credentials = UrlCredentials {
        name: text(name),
        password: Secret::new(text(password)),
    };

    let mut parts = uri.clone().into_parts();
    parts.authority = host_and_port.parse().ok();
    let plain = Uri::from_parts(parts).unwrap_or_default();
    (plain, Some(credentials))
}

/// Whether the URL's port is a 16-bit number, empty or absent.
///
/// `Uri` accepts any text as a port, and reports an invalid one as absent. A connection would then
/// go to the scheme's default port, where another service may listen.
pub fn has_valid_port(uri: &Uri) -> bool {
    uri.authority().is_none_or(|authority| {
        let address = authority.as_str().rsplit('@').next().unwrap_or_default();
        let after_host = address.strip_prefix(authority.host());
        authority.port_u16().is_some() || matches!(after_host, Some("" | ":"))
    })
}

/// Omits an invalid port, which in `me:ab/cd@host` is the start of a password.
pub(super) fn printable_authority(uri: &Uri) -> &str {
    match uri.authority() {
        Some(authority) if has_valid_port(uri) => authority.as_str(),
        _ => uri.host().unwrap_or_default(),
    }
}

/// Returns the URL with an explicit port.
pub(super) fn with_port(uri: &Uri) -> Option<Uri> {
    let (host, port) = host_and_port(uri)?;
    let mut parts = uri.clone().into_parts();
    parts.authority = format!("{host}:{port}").parse().ok();
    Uri::from_parts(parts).ok()
}

/// Returns the host as it is written, and the explicit or default port.
pub(super) fn host_and_port(uri: &Uri) -> Option<(&str, u16)> {
    let port = uri.port_u16().unwrap_or_else(|| default_port(uri));
    Some((uri.host()?, port))
}

/// Removes the brackets around an IPv6 address.
pub(super) fn strip_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Returns the URL without its port, if that is the scheme's default.
pub fn without_default_port(uri: &Uri) -> Uri {
    let is_default = uri.port_u16().is_some_and(|port| port == default_port(uri));
    let (true, Some(host)) = (is_default, uri.host()) else {
        return uri.clone();
    };
    let mut parts = uri.clone().into_parts();
    parts.authority = host.parse().ok();
    Uri::from_parts(parts).unwrap_or_else(|_| uri.clone())
}

fn default_port(uri: &Uri) -> u16 {
    match uri.scheme_str() {
        Some("https") => 443,
        Some("socks5" | "socks5h") => 1080,
        _ => 80,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uri(text: &str) -> Uri {
        text.parse().unwrap()
    }

    #[test]
    fn credentials_are_removed_from_the_url() {
        let (plain, credentials) = split_credentials(&uri("https://me%40x:a:b@host:1/p?q"));
        let credentials = credentials.unwrap();
        assert_eq!(plain, "https://host:1/p?q");
        assert_eq!(
            (&*credentials.name, credentials.password.expose()),
            ("me@x", "a:b")
        );
        assert_eq!(
            split_credentials(&uri("http://host/")),
            (uri("http://host/"), None)
        );
    }

    #[test]
    fn port_is_a_16_bit_number_or_omitted() {
        for valid in ["a", "a:", "a:65535", "me:x@a", "[::1]", "[::1]:1"] {
            assert!(has_valid_port(&uri(&format!("http://{valid}/"))), "{valid}");
        }
        for invalid in ["a:65536", "a:43l8", "a:-1", "me:1@a:x", "[::1]:x"] {
            let url = uri(&format!("http://{invalid}/"));
            assert!(!has_valid_port(&url), "{invalid}");
        }
    }

    #[test]
    fn default_ports_are_added_and_removed() {
        for (with, without) in [
            ("https://a:443/b?c", "https://a/b?c"),
            ("http://[::1]:80/", "http://[::1]/"),
            ("http://a:443/", "http://a:443/"),
        ] {
            assert_eq!(without_default_port(&uri(with)), without);
            assert_eq!(with_port(&uri(without)), Some(uri(with)));
        }
    }
}
