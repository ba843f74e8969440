//! Replaces IDs in URL paths with `*`.

use crate::words::is_word;

/// Maximum number of path segments. The rest are removed.
const PARTS_MAX: usize = 10;

/// Removes the query and replaces each path segment that is not a word with `*`. A prefix such as
/// the method in a span name is kept.
pub fn url(url: &str) -> String {
    let end = url.find(['?', '&', '#']).unwrap_or(url.len());
    let (origin, path) = split_origin(&url[..end]);
    let mut sanitized = origin;
    for (index, part) in path.split('/').take(PARTS_MAX).enumerate() {
        if index > 0 {
            sanitized.push('/');
        }
        if part.is_empty() || is_name(part) {
            sanitized.push_str(part)
        } else {
            sanitized.push('*')
        }
    }
    sanitized
}

/// Splits a URL into its origin, without credentials, and its path.
fn split_origin(url: &str) -> (String, &str) {
    let is_scheme = |scheme: &str| {
        !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let Some((scheme, rest)) = url
        .split_once("://")
        .filter(|(scheme, _)| is_scheme(scheme))
    else {
        return (String::new(), url);
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
    (format!("{scheme}://{host}"), path)
}

/// Whether a path segment is a name. Its second character may be a digit, as in `v1` or `k6-runs`.
fn is_name(part: &str) -> bool {
    let is_name_byte = |byte: u8| byte.is_ascii_alphabetic() || b"-_. ".contains(&byte);
    let mut bytes = part.bytes().enumerate();
    bytes.all(|(index, byte)| index == 1 || is_name_byte(byte)) && is_word(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_masked() {
        for (before, after) in [
            ("", ""),
            ("/users/fdklsd/j4elk/23993/job/2", "/users/*/j4elk/*/job/*"),
            ("123", "*"),
            ("/123", "/*"),
            ("123/", "*/"),
            ("123/ljgdflgjf", "*/*"),
            ("/**", "/*"),
            ("/v1/products/22j", "/v1/products/*"),
            ("/products//org/3", "/products//org/*"),
            ("/v1/k6-test-runs/1", "/v1/k6-test-runs/*"),
            ("/usuarios/fdklsd/trabajo/2", "/usuarios/*/trabajo/*"),
            ("/utilisateurs/23993/tache/2", "/utilisateurs/*/tache/*"),
            (
                "/api.backup/hello.world.again",
                "/api.backup/hello.world.again",
            ),
            ("GET /user_space/", "GET /user_space/"),
            (
                "GET /api/cart?sessionId=55f4e5ea&currencyCode=USD",
                "GET /api/cart",
            ),
            ("/attach#section-1", "/attach"),
            ("HTTP GET", "HTTP GET"),
            ("?", ""),
            ("attach12?", "*"),
            ("/a/b/c/d/e/f/g/h/i/j", "/a/b/c/d/e/f/g/h/i"),
            (
                "/api/users/123e4567-e89b-12d3-a456-426614174000",
                "/api/users/*",
            ),
            (
                "https://shop.example:8443/users/12?a=b",
                "https://shop.example:8443/users/*",
            ),
            ("http://me:secret@shop.example", "http://shop.example"),
        ] {
            assert_eq!(url(before), after, "{before}");
        }
    }
}
