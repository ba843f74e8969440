//! Combines a URL and the connection flags into a server's address, TLS settings and login.

use std::env;

use engine::net::url::has_valid_port;
use http::Uri;
use percent_encoding::percent_decode_str;
use support::blocks::http_client::{self, BasicAuth, HttpClient, HttpClientArguments, TlsConfig};
use syntax::Secret;

use super::{CommandError, collector_sources::read_value_file};
use crate::cli::ConnectionOptions;

/// How to connect to a server.
#[derive(Debug)]
pub(super) struct ServerConnection {
    /// The URL without credentials. Print that of a backend with [`printable_url`].
    pub(super) url: Uri,
    pub(super) tls: TlsConfig,
    pub(super) username: Option<String>,
    pub(super) password: Option<Secret>,
}

impl ServerConnection {
    /// Everything before the URL's last `@` counts as credentials. A URL parser would end them at an
    /// unescaped `/` or `#`, and print part of the password as the host.
    pub(super) fn new(url: &str, options: &ConnectionOptions) -> Result<Self, CommandError> {
        let (scheme, rest) = split_scheme(url);
        let (credentials, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        Self::from_parts(scheme, credentials, address, options)
    }

    /// Like [`ServerConnection::new`], but a valid URL may have an `@` in its path or query.
    fn of_backend(url: &str, options: &ConnectionOptions) -> Result<Self, CommandError> {
        let (scheme, rest) = split_scheme(url);
        let uri = url
            .parse::<Uri>()
            .ok()
            .filter(|uri| has_valid_port(uri) && !has_empty_port(uri) && !url.contains('#'));
        let Some(authority) = uri.as_ref().and_then(Uri::authority) else {
            return Self::new(url, options);
        };
        match authority.as_str().rfind('@') {
            Some(at) => Self::from_parts(scheme, &rest[..at], &rest[at + 1..], options),
            None => Self::from_parts(scheme, "", rest, options),
        }
    }

    fn from_parts(
        scheme: Option<&str>,
        credentials: &str,
        address: &str,
        options: &ConnectionOptions,
    ) -> Result<Self, CommandError> {
        let scheme = scheme.unwrap_or(if options.has_tls() { "https" } else { "http" });
        // The text is not quoted, because a mistyped URL may still contain the password.
        let url = http_client::url(&format!("{scheme}://{address}"))
            .map_err(|error| format!("the server's address {error}"))?;
        if has_empty_port(&url) {
            return Err("the server's address has an invalid port".into());
        }
        if options.has_tls() && url.scheme_str() != Some("https") {
            let url = printable_url(&url);
            return Err(format!("the TLS flags have no effect on {url}; use https://").into());
        }
        if options.cert_file.is_some() != options.key_file.is_some() {
            return Err("a client certificate needs both --cert-file and --key-file".into());
        }

        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (url_username, url_password) = match credentials.split_once(':') {
            Some((name, password)) => (Some(decode(name)), Some(Secret::new(decode(password)))),
            None => ((!credentials.is_empty()).then(|| decode(credentials)), None),
        };
        Ok(Self {
            url,
            tls: TlsConfig {
                ca_file: options.ca_file.clone().unwrap_or_default(),
                cert_file: options.cert_file.clone().unwrap_or_default(),
                key_file: options.key_file.clone().unwrap_or_default(),
                server_name: options.server_name.clone().unwrap_or_default(),
                ..TlsConfig::default()
            },
            username: options.username.clone().or(url_username),
            password: read_password(options)?.or(url_password),
        })
    }
}

/// Returns a backend's URL without credentials, and a client for it.
pub(super) fn backend_client(
    url: &str,
    options: &ConnectionOptions,
) -> Result<(Uri, HttpClient), CommandError> {
    let connection = ServerConnection::of_backend(url, options)?;
    if connection.password.is_some() && connection.username.is_none() {
        let url = printable_url(&connection.url);
        return Err(format!("the password for {url} needs --username").into());
    }
    let client = HttpClient::new(&HttpClientArguments {
        basic_auth: connection.username.map(|username| BasicAuth {
            password: connection.password,
            password_file: String::new(),
            username,
            username_file: String::new(),
        }),
        proxy_from_environment: true,
        tls_config: Some(connection.tls),
        ..HttpClientArguments::default()
    })?;
    Ok((connection.url, client))
}

/// Hides the text before an `@`, because `me:123/x@host` is a valid URL that may hold a password.
pub(super) fn printable_url(url: &Uri) -> String {
    let text = url.to_string();
    match text.rsplit_once('@') {
        Some((_, rest)) => format!("{}://***@{rest}", url.scheme_str().unwrap_or_default()),
        None => text,
    }
}

/// Splits a URL into its scheme, if it has one, and the rest.
pub(super) fn split_scheme(url: &str) -> (Option<&str>, &str) {
    match url.split_once("://") {
        Some((scheme, rest)) if !scheme.contains(':') => (Some(scheme), rest),
        _ => (None, url),
    }
}

/// In `me:/x@host`, the colon precedes a password.
fn has_empty_port(url: &Uri) -> bool {
    url.authority()
        .is_some_and(|authority| authority.as_str().ends_with(':'))
}

fn read_password(options: &ConnectionOptions) -> Result<Option<Secret>, CommandError> {
    let text = match (&options.password_file, &options.password_env) {
        (Some(path), _) => read_password_file(path)?,
        // The name is not quoted, because a stray `$` makes it the password.
        (None, Some(name)) => env::var(name)
            .map_err(|_| "the variable that --password-env names is not set, or is not UTF-8")?,
        (None, None) => return Ok(None),
    };
    let password = parse_password(&text).ok_or("the password's file or variable is empty")?;
    Ok(Some(password))
}

pub(super) fn read_password_file(path: &str) -> Result<String, String> {
    read_value_file(path).map_err(|error| format!("cannot read the password file {path}: {error}"))
}

/// Removes the line end, as the server does. Returns `None` for an empty password.
pub(super) fn parse_password(text: &str) -> Option<Secret> {
    let password = text.trim_end_matches(['\r', '\n']);
    (!password.is_empty()).then(|| Secret::new(password))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unescaped_passwords_are_separated_from_the_url() {
        for parse in [ServerConnection::new, ServerConnection::of_backend] {
            for password in [
                "plain", "a/b", "/b", "1#b", "a?b", "a@b", "a:b", "a b", "a://b",
            ] {
                let url = format!("http://me:{password}@host:1/ui");
                let connection = parse(&url, &ConnectionOptions::default()).unwrap();
                assert_eq!(connection.url, "http://host:1/ui");
                assert_eq!(connection.username.unwrap(), "me");
                assert_eq!(connection.password.unwrap().expose(), password);
            }
        }
    }

    #[test]
    fn password_that_forms_a_valid_url_is_not_printed() {
        for password in ["123/sesame", "123?sesame", "123/x?a=sesame", "a@sesame/b"] {
            let url = format!("http://me:{password}@host/write");
            let connection = ServerConnection::of_backend(&url, &ConnectionOptions::default());
            assert_eq!(
                printable_url(&connection.unwrap().url),
                "http://***@host/write"
            );
        }
    }

    #[test]
    fn backend_path_may_contain_an_at_sign() {
        let url = "http://me:a%2Fb@host:1/write?db=a@b";
        let connection = ServerConnection::of_backend(url, &ConnectionOptions::default()).unwrap();
        assert_eq!(connection.url, "http://host:1/write?db=a@b");
        assert_eq!(connection.password.unwrap().expose(), "a/b");
    }

    #[test]
    fn tls_flags_never_connect_without_tls() {
        let options = ConnectionOptions {
            ca_file: Some("ca.crt".to_owned()),
            ..ConnectionOptions::default()
        };
        let connection = ServerConnection::new("host:1", &options).unwrap();
        assert_eq!(connection.url, "https://host:1/");
        let error = ServerConnection::new("http://host:1", &options).unwrap_err();
        assert!(error.to_string().contains("use https://"), "{error}");
    }
}
