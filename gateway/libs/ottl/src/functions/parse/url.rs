//! The `URL` converter, which splits a URL into semantic convention attributes.

use crate::functions::FunctionInputs;
use crate::value::OrderedMap;
use crate::{EvalError, Value};

pub(super) fn parse(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let text = inputs.text(0)?;
    if text.is_empty() {
        return Err(EvalError::new("url cannot be empty"));
    }
    let invalid = |error: &str| EvalError::new(format!("parse {text:?}: {error}"));
    if text.contains(|character: char| character.is_ascii_control()) {
        return Err(invalid("invalid control character in URL"));
    }

    let (before, fragment) = text.split_once('#').unwrap_or((&text, ""));
    let (before, query) = before.split_once('?').unwrap_or((before, ""));
    let is_scheme = |scheme: &&str| {
        scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            && scheme
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.'))
    };
    let (scheme, rest) = match before.split_once(':') {
        Some(("", _)) => return Err(invalid("missing protocol scheme")),
        Some((scheme, rest)) if is_scheme(&scheme) => (scheme, rest),
        _ => ("", before),
    };
    let first = rest.split('/').next().unwrap_or_default();
    if scheme.is_empty() && first.contains(':') {
        return Err(invalid("first path segment in URL cannot contain colon"));
    }

    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    let (user, host) = match authority.rsplit_once('@') {
        Some((user, host)) => (Some(user), host),
        None => (None, authority),
    };
    let (domain, port) = match host.rsplit_once(':') {
        Some((domain, port)) if !port.contains(']') => (domain, port),
        _ => (host, ""),
    };
    if let Some(character) = domain
        .chars()
        .find(|character| r" \^`{|}".contains(*character))
    {
        return Err(invalid(&format!(
            "invalid character {:?} in host name",
            character.to_string()
        )));
    }
    let domain = domain.trim_start_matches('[').trim_end_matches(']');
    let decode = |text: &str| percent_decode(text).ok_or_else(|| invalid("invalid URL escape"));
    let path = decode(path)?;

    let mut parts = OrderedMap::default();
    let mut set = |name: &'static str, value: String| parts.set(name, value.into());
    set("url.original", text.clone().into_owned());
    set("url.domain", decode(domain)?);
    set("url.scheme", scheme.to_ascii_lowercase());
    set("url.path", path.clone());

    if !fragment.is_empty() {
        set("url.fragment", decode(fragment)?);
    }
    if let Some(user) = user {
        set("url.user_info", user.to_owned());
        let (name, password) = match user.split_once(':') {
            Some((name, password)) => (name, Some(password)),
            None => (user, None),
        };
        if !name.is_empty() {
            set("url.username", decode(name)?);
        }
        if let Some(password) = password {
            set("url.password", decode(password)?);
        }
    }
    if !query.is_empty() {
        set("url.query", query.to_owned());
    }
    if let Some((_, extension)) = path.rsplit_once('.')
        && !extension.is_empty()
    {
        set("url.extension", extension.to_owned());
    }
    if !port.is_empty() {
        let number = port.parse::<i64>();
        let number =
            number.map_err(|_| invalid(&format!("invalid port \":{port}\" after host")))?;
        parts.set("url.port", Value::Int(number));
    }
    Ok(parts.into())
}

/// Decodes percent-encoding.
fn percent_decode(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, behind @ ..] = rest {
        rest = behind;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let digits = rest.get(..2)?;
        bytes.extend(crate::lexer::unhex(digits)?);
        rest = &rest[2..];
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
