//! Credentials in a URL. Like Go's HTTP client, Corten sends them as basic authentication. It also
//! strips them from the URL, which appears in logs and metrics.

use base64::{Engine, prelude::BASE64_STANDARD};
use http::HeaderValue;
use percent_encoding::percent_decode_str;
use syntax::Secret;

use super::http_client::BasicAuth;

/// Splits a URL into the URL without credentials and the credentials.
pub fn split(url: &str) -> (String, Option<BasicAuth>) {
    let whole = || (url.to_owned(), None);
    let Some((scheme, rest)) = url.split_once("://") else {
        return whole();
    };
    let authority = rest.find(['/', '?', '#']).map_or(rest, |end| &rest[..end]);
    let Some((user, _)) = authority.rsplit_once('@') else {
        return whole();
    };
    let (username, password) = user.split_once(':').unwrap_or((user, ""));
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let account = BasicAuth {
        username: decoded(username),
        password: Some(Secret::new(decoded(password))),
        password_file: String::new(),
        username_file: String::new(),
    };
    let url = format!("{scheme}://{}", &rest[user.len() + 1..]);
    (url, Some(account))
}

/// Returns the `Authorization` header for the credentials in a URL, if any.
pub fn authorization(url: &str) -> Option<HeaderValue> {
    let account = split(url).1?;
    let password = account.password.as_ref().map_or("", Secret::expose);
    let encoded = BASE64_STANDARD.encode(format!("{}:{password}", account.username));
    let mut value = HeaderValue::from_str(&format!("Basic {encoded}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_credentials_from_url() {
        for (url, expected, user) in [
            (
                "http://mimir:9009/a@b?c@d",
                "http://mimir:9009/a@b?c@d",
                None,
            ),
            (
                "https://1:k%40y@mimir/push",
                "https://mimir/push",
                Some(("1", "k@y")),
            ),
            ("http://user@mimir", "http://mimir", Some(("user", ""))),
            ("http://a:b@c@mimir", "http://mimir", Some(("a", "b@c"))),
            ("mimir", "mimir", None),
        ] {
            let (found, account) = split(url);
            assert_eq!(found, expected);
            let account = account.map(|account| {
                let password = account.password.map(|secret| secret.expose().to_owned());
                (account.username, password.unwrap_or_default())
            });
            let user = user.map(|(name, password)| (name.to_owned(), password.to_owned()));
            assert_eq!(account, user, "{url}");
        }
    }
}
