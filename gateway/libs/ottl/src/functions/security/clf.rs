//! The Common Log Format, and the Combined Log Format, which adds the referrer and user agent.

use crate::Value;
use crate::error::EvalError;
use crate::value::OrderedMap;

pub(super) fn parse(text: &str, is_combined: bool) -> Result<Value<'static>, EvalError> {
    if text.is_empty() {
        return Err("cannot parse empty CLF message".into());
    }

    let format = if is_combined { "combined" } else { "clf" };
    let invalid = || format!("invalid CLF message: does not match expected {format:?} format");
    let mut rest = text.trim();
    let mut result = OrderedMap::default();
    for name in ["clf.remote_host", "clf.rfc931", "clf.auth_user"] {
        let value = take_word(&mut rest).ok_or_else(invalid)?;
        result.set(name, value.to_owned().into());
    }

    let time = rest
        .strip_prefix('[')
        .and_then(|rest| rest.split_once("] "));
    let (time, after) = time
        .filter(|(time, _)| !time.is_empty())
        .ok_or_else(invalid)?;
    rest = after;
    result.set("clf.timestamp", time.to_owned().into());

    let request = take_quoted(&mut rest).ok_or_else(invalid)?;
    let parts: Vec<&str> = request.splitn(3, ' ').collect();
    let parts = match &*parts {
        [method, uri, protocol] => vec![
            ("clf.method", (*method).to_owned()),
            ("clf.request_uri", (*uri).to_owned()),
            ("clf.protocol", (*protocol).to_owned()),
        ],
        _ => Vec::new(),
    };
    result.set("clf.request", request.into());
    for (name, value) in parts {
        result.set(name, value.into());
    }

    let status = take_word(&mut rest).ok_or_else(invalid)?;
    let number = status
        .parse()
        .map_err(|_| format!("invalid status code {status:?}"))?;
    result.set("clf.status", Value::Int(number));

    let bytes = if is_combined {
        take_word(&mut rest)
    } else {
        Some(std::mem::take(&mut rest))
    };
    let bytes = bytes.filter(|bytes| !bytes.is_empty() && !bytes.contains(' '));
    let bytes = bytes.ok_or_else(invalid)?;
    if bytes != "-" {
        let number = bytes
            .parse()
            .map_err(|_| format!("invalid bytes value {bytes:?}"))?;
        result.set("clf.bytes", Value::Int(number));
    }
    if is_combined {
        for name in ["clf.referer", "clf.user_agent"] {
            result.set(name, take_quoted(&mut rest).ok_or_else(invalid)?.into());
        }
    }

    if rest.is_empty() {
        Ok(result.into())
    } else {
        Err(invalid().into())
    }
}

/// Consumes the text up to the next space.
fn take_word<'t>(rest: &mut &'t str) -> Option<&'t str> {
    let (word, after) = rest.split_once(' ')?;
    *rest = after;
    (!word.is_empty()).then_some(word)
}

/// Consumes a quoted string and the space after it.
fn take_quoted(rest: &mut &str) -> Option<String> {
    let text = rest.strip_prefix('"')?;
    let mut out = Vec::new();
    let mut bytes = text.bytes().enumerate();

    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => {
                let after = &text[at + 1..];
                *rest = match after {
                    "" => after,
                    after => after.strip_prefix(' ')?,
                };
                return Some(String::from_utf8_lossy(&out).into_owned());
            }
            b'\\' => {
                let (at, byte) = bytes.next()?;
                let byte = match byte {
                    b'\\' | b'"' => byte,
                    b'n' => b'\n',
                    b't' => b'\t',
                    b'r' => b'\r',
                    b'b' => 8,
                    b'f' => 12,
                    b'v' => 11,
                    b'x' => {
                        let digits = text.as_bytes().get(at + 1..at + 3);
                        match digits.and_then(crate::lexer::unhex).as_deref() {
                            Some([byte]) => {
                                bytes.nth(1);
                                *byte
                            }
                            _ => {
                                out.push(b'\\');
                                b'x'
                            }
                        }
                    }
                    other => {
                        out.push(b'\\');
                        other
                    }
                };
                out.push(byte);
            }
            byte => out.push(byte),
        }
    }
    None
}
