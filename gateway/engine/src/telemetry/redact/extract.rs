//! Finds the credentials inside a URL, a connection string or a document. A backend receives and
//! quotes them without the text around them.

use percent_encoding::percent_decode_str;

use super::{HIDDEN, SECRETS, is_secret_parameter, secret_ranges, url, urls::is_word_end};

/// Whether a name is that of a credential, and not merely related to one as `token_url` is.
pub(crate) fn names_credential(name: &str) -> bool {
    let name = name.to_lowercase().replace(['-', '_'], "");
    let name = name.trim_end_matches('s');
    name == "pwd" || SECRETS.iter().any(|secret| name.ends_with(secret))
}

/// Returns the credentials of the URLs in a string. `is_address` is whether the string is a single
/// address even if it has no scheme.
pub(crate) fn in_urls(text: &str, is_address: bool) -> Vec<String> {
    let scheme = text.split_once("://").map(|(scheme, _)| scheme);
    if scheme.is_none() && !is_address && !text.contains('@') {
        return Vec::new();
    }
    let mut found = hidden_parts(text, &url(text));
    if scheme.map_or(is_address, |scheme| !scheme.contains(char::is_whitespace)) {
        found.extend(login_password(text));
        found.extend(parameter_values(text));
    }
    // In a message, the patterns hide a credential up to its first space, which leaves the rest.
    let rests = found
        .iter()
        .copied()
        .filter_map(|part| part.split_once(is_word_end));
    let rests = Vec::from_iter(rests.map(|(_, rest)| rest));
    found.extend(rests);
    with_decoded(found)
}

/// Returns the credentials inside a secret, which may be a connection string or a document.
pub(crate) fn in_secret(text: &str) -> Vec<String> {
    let mut found = in_document(text);
    found.extend(in_urls(text, true));
    if !text.trim().contains('\n') {
        let pairs = text.split([' ', ';', '?', '&']);
        let pairs = pairs.filter_map(|pair| pair.split_once('='));
        let values = pairs.filter(|(name, _)| names_credential(name));
        found.extend(with_decoded(values.map(|(_, value)| value).collect()));
    }
    found
}

/// Returns the values that follow the name of a credential in a document of any language.
pub(crate) fn in_document(text: &str) -> Vec<String> {
    let ranges = secret_ranges(text, false, names_credential).into_iter();
    ranges.map(|range| text[range].to_owned()).collect()
}

/// Returns the parts of `text` that have a placeholder in `redacted`.
pub(super) fn hidden_parts<'a>(text: &'a str, redacted: &str) -> Vec<&'a str> {
    let mut kept = redacted.split(HIDDEN).peekable();
    let mut rest = kept.next().and_then(|start| text.strip_prefix(start));
    let mut parts = Vec::new();
    while let Some((remaining, next)) = rest.zip(kept.next()) {
        let split = match kept.peek() {
            Some(_) => remaining.split_once(next),
            None => remaining.strip_suffix(next).map(|part| (part, "")),
        };
        parts.extend(split.map(|(part, _)| part));
        rest = split.map(|(_, after)| after);
    }
    parts
}

/// Returns the password in `user:password@location`. The address is known to end with the string,
/// so unlike in a message the password may contain spaces and quotes.
fn login_password(address: &str) -> Option<&str> {
    let address = address.trim();
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let (login, location) = address.rsplit_once('@')?;
    let (user, password) = login.split_once(':')?;
    let after_colon = password.split_once(['/', '?', '#']);
    let is_port = after_colon.is_some_and(|(port, _)| port.parse::<u16>().is_ok());
    let is_login = !is_port
        && !user.contains([' ', '/', '['])
        && !location.contains(' ')
        && !address.contains('\n');
    is_login.then_some(password)
}

/// Returns the credentials in the query of an address, which may be invalid or lack a scheme.
fn parameter_values(address: &str) -> impl Iterator<Item = &str> {
    let query = address.split_once('?').map_or("", |(_, query)| query);
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let secrets = pairs.filter(|(name, _)| is_secret_parameter(name));
    secrets.map(|(_, value)| value)
}

fn with_decoded(parts: Vec<&str>) -> Vec<String> {
    let both = |part: &str| {
        let decoded = percent_decode_str(part).decode_utf8_lossy();
        [part.to_owned(), decoded.into_owned()]
    };
    let mut all = Vec::from_iter(parts.into_iter().flat_map(both));
    all.sort_unstable();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_credentials_are_extracted() {
        for (text, expected) in [
            ("http://me:p%40ss@host/x", &["p%40ss", "p@ss"][..]),
            ("https://host/token/abc?a=b&key=k1&c", &["abc", "k1"]),
            ("http://me:my word@host", &["my word", "word"]),
            ("http://host?token=a b", &["a", "a b", "b"]),
            ("see http://a:b@c and redis://:d@e", &["b", "d"]),
            ("http://host:9090/users/me@example.com", &[]),
            ("registry/image:v1.2.3-alpine@sha256:00", &[]),
        ] {
            assert_eq!(in_urls(text, false), expected, "{text}");
        }
        assert_eq!(in_urls("host:1/x?a=b&token=c", true), ["c"]);
    }

    #[test]
    fn passwords_inside_secrets_are_extracted() {
        for text in [
            "postgresql://me:s3same@host/db?sslmode=disable",
            "host=a user=me password=s3same sslmode=disable",
            "host=a password='s3same'",
            "me:s3same@tcp(host:3306)/",
            "Server=a;Pwd=s3same;Database=b",
            "basic_auth:\n  password: s3same\n  token_url: http://host\n",
        ] {
            let found = in_secret(text);
            assert!(found.contains(&"s3same".to_owned()), "{text}: {found:?}");
            assert!(found.iter().all(|it| it.contains("s3same")), "{found:?}");
        }
    }
}
