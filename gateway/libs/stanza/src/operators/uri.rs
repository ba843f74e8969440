//! Splits a URI into the fields of the Collector's `uri_parser`.

use crate::{EntryError, Map, Value};

/// Invalid query parameters are skipped, unless `text` is only a query.
///
/// # Errors
/// Fails unless `text` is an absolute URI, a path or a query.
pub(crate) fn parse(text: &str) -> Result<Value, EntryError> {
    let mut parts = Map::new();
    if let Some(query) = text.strip_prefix('?') {
        add_query(
            &mut parts,
            parse_query(query).collect::<Result<Vec<_>, _>>()?,
        );
        return Ok(parts.into());
    }

    let invalid = || EntryError::invalid(format!("parse {text:?}: invalid URI for request"));
    let (before, query) = text.split_once('?').unwrap_or((text, ""));
    let rest = match before.split_once("://") {
        Some((scheme, rest)) if is_scheme(scheme) => {
            parts.insert("scheme".to_owned(), scheme.to_ascii_lowercase().into());
            rest
        }
        _ if before.starts_with('/') || text == "*" => {
            parts.insert("path".to_owned(), escaped_path(before)?.into());
            add_query(&mut parts, parse_query(query).flatten());
            return Ok(parts.into());
        }
        // No authority, as in `mailto:a@example.com` or the `host:443` of a CONNECT request.
        _ => {
            let (scheme, rest) = before
                .split_once(':')
                .filter(|(scheme, _)| is_scheme(scheme))
                .ok_or_else(invalid)?;
            parts.insert("scheme".to_owned(), scheme.to_ascii_lowercase().into());
            if rest.starts_with('/') { rest } else { "" }
        }
    };

    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let user = user.split(':').next().unwrap_or_default();
    let (host, port) = match host.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port),
        _ => (host, ""),
    };
    if !port.bytes().all(|digit| digit.is_ascii_digit()) || host.contains(' ') {
        return Err(invalid());
    }
    let host = host.trim_start_matches('[').trim_end_matches(']');

    for (name, value) in [
        ("user", percent_decode(user, false)?),
        ("host", percent_decode(host, false)?),
        ("port", port.to_owned()),
        ("path", escaped_path(path)?),
    ] {
        if !value.is_empty() {
            parts.insert(name.to_owned(), value.into());
        }
    }
    add_query(&mut parts, parse_query(query).flatten());
    Ok(parts.into())
}

fn is_scheme(text: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && text.bytes().all(is_part)
}

/// Encodes a path like Go's `URL.EscapedPath`, which keeps it unchanged if it is validly encoded.
fn escaped_path(path: &str) -> Result<String, EntryError> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&byte);
    let plain = percent_decode(path, false)?;
    if path
        .bytes()
        .all(|byte| is_plain(byte) || b"!'()*[]%".contains(&byte))
    {
        return Ok(path.to_owned());
    }
    let mut escaped = String::new();
    for byte in plain.bytes() {
        if is_plain(byte) {
            escaped.push(byte.into());
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    Ok(escaped)
}

/// Decodes the names and values of a query.
fn parse_query(query: &str) -> impl Iterator<Item = Result<(String, String), EntryError>> {
    query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            if pair.contains(';') {
                return Err(EntryError::invalid("a query cannot contain a semicolon"));
            }
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((percent_decode(name, true)?, percent_decode(value, true)?))
        })
}

/// Adds each query parameter with the list of its values.
fn add_query(parts: &mut Map<String, Value>, pairs: impl IntoIterator<Item = (String, String)>) {
    let mut parameters = Map::new();
    for (name, value) in pairs {
        let values = parameters
            .entry(name)
            .or_insert_with(|| Value::Array(Vec::new()));
        if let Value::Array(values) = values {
            values.push(value.into());
        }
    }
    if !parameters.is_empty() {
        parts.insert("query".to_owned(), parameters.into());
    }
}

/// Decodes percent-encoding. In a query, `+` is a space.
fn percent_decode(text: &str, is_query: bool) -> Result<String, EntryError> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, behind @ ..] = rest {
        rest = behind;
        bytes.push(match first {
            b'%' => {
                let digits = behind
                    .get(..2)
                    .filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))
                    .and_then(|digits| str::from_utf8(digits).ok());
                let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
                rest = behind.get(2..).unwrap_or_default();
                byte.ok_or_else(|| EntryError::invalid(format!("invalid URL escape in {text:?}")))?
            }
            b'+' if is_query => b' ',
            byte => *byte,
        });
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn uris_are_split_into_fields() {
        for (text, expected) in [
            (
                "http://user:pw@dev.example.com:8080/a%20b?x=1&x=2&y=a+b",
                Some(json!({
                    "scheme": "http", "user": "user", "host": "dev.example.com", "port": "8080",
                    "path": "/a%20b", "query": {"x": ["1", "2"], "y": ["a b"]}
                })),
            ),
            (
                "/app?id=",
                Some(json!({"path": "/app", "query": {"id": [""]}})),
            ),
            ("?a=b", Some(json!({"query": {"a": ["b"]}}))),
            (
                "https://[::1]:4318",
                Some(json!({"scheme": "https", "host": "::1", "port": "4318"})),
            ),
            ("no address", None),
            ("http://host:port/", None),
            (
                "/x?a=100%&b=1;2&c=3",
                Some(json!({"path": "/x", "query": {"c": ["3"]}})),
            ),
            ("?a=%zz", None),
            ("?a=%+1", None),
            ("/100%", None),
            ("/ä (1)", Some(json!({"path": "/%C3%A4%20%281%29"}))),
            ("*", Some(json!({"path": "*"}))),
            ("example.com:443", Some(json!({"scheme": "example.com"}))),
        ] {
            assert_eq!(parse(text).ok(), expected, "{text}");
        }
    }
}
