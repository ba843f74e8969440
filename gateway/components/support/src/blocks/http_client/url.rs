//! Parses and validates request URLs.

use engine::net::url::{has_valid_port, split_credentials};
use http::{Uri, uri::InvalidUri};

use super::{BasicAuth, HttpClientArguments};

/// An invalid request URL. The message reads on from the argument's name, and omits the URL, which
/// may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    /// It cannot be parsed.
    #[error("is not a valid URL: expected http://host:port/path")]
    Malformed(#[source] InvalidUri),
    /// The scheme is missing, or is neither HTTP nor HTTPS.
    #[error("must start with http:// or https://")]
    Scheme,
    /// The host is missing.
    #[error("has no host")]
    NoHost,
    /// The port is not a 16-bit number.
    #[error("has an invalid port: expected a number up to 65535")]
    InvalidPort,
    /// It contains credentials, which would appear in logs.
    #[error("must not contain a username; use basic_auth")]
    HasUsername,
}

/// Parses an HTTP or HTTPS URL without credentials.
///
/// # Errors
/// Fails if it is anything else.
pub fn url(text: &str) -> Result<Uri, UrlError> {
    let uri = parse_address(text)?;
    match split_credentials(&uri) {
        (_, Some(_)) => Err(UrlError::HasUsername),
        _ => Ok(uri),
    }
}

fn parse_address(text: &str) -> Result<Uri, UrlError> {
    let uri: Uri = text.parse().map_err(UrlError::Malformed)?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err(UrlError::Scheme);
    }
    match uri.host() {
        None | Some("") => Err(UrlError::NoHost),
        _ if !has_valid_port(&uri) => Err(UrlError::InvalidPort),
        _ => Ok(uri),
    }
}

impl HttpClientArguments {
    /// Parses a URL and moves its username and password into a copy of the arguments, so that they
    /// are never displayed with the URL. As in Go, they override all other credentials except
    /// `oauth2`.
    ///
    /// # Errors
    /// See [`url()`].
    pub fn at(&self, text: &str) -> Result<(Uri, Self), UrlError> {
        let (uri, account) = split_credentials(&parse_address(text)?);
        let mut arguments = self.clone();
        if let Some(account) = account.filter(|_| self.oauth2.is_none()) {
            arguments.authorization = None;
            arguments.bearer_token = None;
            arguments.bearer_token_file = String::new();
            arguments.basic_auth = Some(BasicAuth {
                password: Some(account.password),
                password_file: String::new(),
                username_file: String::new(),
                username: account.name,
            });
        }
        Ok((uri, arguments))
    }
}

#[cfg(test)]
mod tests {
    use syntax::Secret;

    use super::*;

    #[test]
    fn url_credentials_move_to_basic_auth() {
        let arguments = HttpClientArguments {
            bearer_token: Some(Secret::new("t")),
            ..HttpClientArguments::default()
        };
        let (uri, found) = arguments.at("https://me:p%40ss@host/x").unwrap();
        assert_eq!(
            (uri.to_string().as_str(), found.bearer_token),
            ("https://host/x", None)
        );
        let account = found.basic_auth.unwrap();
        assert_eq!(
            (&*account.username, account.password),
            ("me", Some(Secret::new("p@ss")))
        );
        assert_eq!(arguments.at("http://host").unwrap().1, arguments);
        assert!(url("http://me@host").is_err() && arguments.at("ftp://host").is_err());
    }
}
