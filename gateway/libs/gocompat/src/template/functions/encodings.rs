//! Encoding and decoding functions.

use base64::{Engine, prelude::BASE64_STANDARD};
use data_encoding::BASE32;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use protos::large_integers::{fits_double, quote_beyond_int64};
use rand::Rng;
use serde_json::Value as Json;
use sha1::Sha1;
use sha2::{Digest, Sha256, Sha512};

use super::{Args, CallResult, FunctionEntry, check_size, text_result, to_count};
use crate::{
    go_json,
    template::{
        TemplateError,
        value::{TemplateMap, TemplateValue, encode_hex},
    },
};

/// Quotes a string like Go's `%q`.
pub(super) fn quote_text(from: &str) -> String {
    let quoted = syntax::go::sprintf(
        "%q",
        vec![syntax::go::Argument::Text(from.to_owned())],
        usize::MAX,
    );
    quoted.unwrap_or_default()
}

/// Characters to percent-encode in a query string. Spaces become `+` afterwards.
const IN_QUERIES: AsciiSet = NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b' ');

/// Escapes a string for a URL query.
pub(super) fn escape_query(from: &str) -> String {
    utf8_percent_encode(from, &IN_QUERIES)
        .to_string()
        .replace(' ', "+")
}

/// Converts decoded bytes to a string. As in Sprig, an error message becomes the result.
fn decoded_text(bytes: Result<Vec<u8>, String>) -> CallResult {
    text_result(bytes.map_or_else(
        |error| error,
        |bytes| String::from_utf8_lossy(&bytes).into_owned(),
    ))
}

fn hex_digest<D: Digest>(args: Args<'_>) -> CallResult {
    text_result(encode_hex(&D::digest(args[0].text()?)))
}

fn adler32(args: Args<'_>) -> CallResult {
    text_result(adler2::adler32_slice(args[0].text()?.as_bytes()).to_string())
}

// === JSON ===

fn to_json(value: &TemplateValue) -> Json {
    match value {
        TemplateValue::Missing => Json::Null,
        TemplateValue::Bool(is_true) => Json::Bool(*is_true),
        TemplateValue::Int(number) | TemplateValue::Long(number) => Json::from(*number),
        TemplateValue::Float(number) => Json::from(*number),
        TemplateValue::Text(text) => Json::String(text.clone()),
        TemplateValue::List(_) => value.items().into_iter().flatten().map(to_json).collect(),
        TemplateValue::Map(map) => {
            let members = map.all().into_iter();
            members
                .map(|(name, value)| (name, to_json(&value)))
                .collect()
        }
        TemplateValue::Time(time) => {
            let layout = crate::time::TimeLayout::new("2006-01-02T15:04:05.999999999Z07:00");
            Json::String(layout.format(time))
        }
        TemplateValue::Version(version) => Json::String(version.to_string()),
    }
}

fn from_json(json: Json) -> CallResult {
    Ok(match json {
        Json::Null => TemplateValue::Missing,
        Json::Bool(is_true) => TemplateValue::Bool(is_true),
        Json::Number(number) => match number.as_i64() {
            Some(integer) if !fits_double(integer) => TemplateValue::Long(integer),
            _ => TemplateValue::Float(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => TemplateValue::Text(text),
        Json::Array(items) => {
            let items: Result<Vec<_>, _> = items.into_iter().map(from_json).collect();
            TemplateValue::list(items?)?
        }
        Json::Object(members) => {
            let members = members.into_iter();
            let members: Result<Vec<_>, TemplateError> = members
                .map(|(name, json)| Ok((name, from_json(json)?)))
                .collect();
            TemplateValue::map(members?)?
        }
    })
}

fn read_json(args: Args<'_>) -> CallResult {
    const TREE_BYTES_MAX: usize = 32 << 20;
    let text = protos::lenient::replace_lone_surrogates(args[0].text()?);
    if protos::json_tree_size(text.as_bytes()) > TREE_BYTES_MAX {
        return Err(TemplateError::execute(format!(
            "parsing the JSON needs more than {TREE_BYTES_MAX} bytes of memory"
        )));
    }
    let json = serde_json::from_str(&quote_beyond_int64(&text)).map_err(TemplateError::execute)?;
    from_json(json)
}

/// Encodes JSON like Go, without HTML escaping.
fn raw_json(value: &TemplateValue) -> String {
    let written = go_json::write(&to_json(value));
    let signs = [("\\u003c", "<"), ("\\u003e", ">"), ("\\u0026", "&")];
    signs
        .iter()
        .fold(written, |text, (escaped, sign)| text.replace(escaped, sign))
}

/// Indents compact JSON.
fn indent_json(compact: &str) -> String {
    let mut out = String::with_capacity(compact.len() * 2);
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut is_escaped = false;
    let mut characters = compact.chars().peekable();
    let line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.push_str(&"  ".repeat(depth));
    };

    while let Some(character) = characters.next() {
        if in_string {
            in_string = is_escaped || character != '"';
            is_escaped = character == '\\' && !is_escaped;
            out.push(character);
            continue;
        }

        match character {
            '{' | '[' => {
                out.push(character);
                match characters.next_if(|next| matches!(next, '}' | ']')) {
                    Some(end) => out.push(end),
                    None => {
                        depth += 1;
                        line(&mut out, depth);
                    }
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                line(&mut out, depth);
                out.push(character);
            }
            ',' => {
                out.push(',');
                line(&mut out, depth);
            }
            ':' => out.push_str(": "),
            character => {
                in_string = character == '"';
                out.push(character);
            }
        }
    }
    out
}

// === URLs ===

fn url_parse(args: Args<'_>) -> CallResult {
    let whole = args[0].text()?;
    let (rest, fragment) = whole.split_once('#').unwrap_or((whole, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let is_scheme = |text: &str| {
        let is_part =
            |character: char| character.is_ascii_alphanumeric() || "+-.".contains(character);
        text.starts_with(|first: char| first.is_ascii_alphabetic()) && text.chars().all(is_part)
    };
    let (scheme, rest) = match rest.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => (scheme.to_ascii_lowercase(), rest),
        Some(("", _)) => return Err("missing protocol scheme".into()),
        _ => (String::new(), rest),
    };

    let mut authority = "";
    let mut path = rest;
    let mut opaque = "";
    if let Some(rest) = rest.strip_prefix("//") {
        (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    } else if !scheme.is_empty() && !rest.starts_with('/') {
        path = "";
        opaque = rest;
    }
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let name = match host
        .strip_prefix('[')
        .and_then(|inner| inner.split_once(']'))
    {
        Some((name, _)) => name,
        None => host.split(':').next().unwrap_or(host),
    };

    let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let members = [
        ("scheme", scheme),
        ("host", host.to_owned()),
        ("hostname", name.to_owned()),
        ("path", plain(path)),
        ("query", query.to_owned()),
        ("opaque", opaque.to_owned()),
        ("fragment", plain(fragment)),
        ("userinfo", user.to_owned()),
    ];
    TemplateValue::map(members.map(|(name, text)| (name.to_owned(), TemplateValue::Text(text))))
}

/// Characters to percent-encode in a URL path.
const IN_PATHS: AsciiSet = NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

fn url_join(args: Args<'_>) -> CallResult {
    fn part(map: &TemplateMap, name: &str) -> Result<String, TemplateError> {
        let found = map.get(name).unwrap_or(TemplateValue::Text(String::new()));
        let text = found
            .text()
            .map_err(|why| format!("unable to parse {name} key: {why}"))?;
        Ok(text.to_owned())
    }
    let map = args[0].members()?;
    let scheme = part(map, "scheme")?;
    let host = part(map, "host")?;
    let user = part(map, "userinfo")?;
    let opaque = part(map, "opaque")?;
    let path = part(map, "path")?;

    let mut url = String::new();
    if !scheme.is_empty() {
        url = format!("{scheme}:");
    }
    if opaque.is_empty() {
        if !host.is_empty() || !user.is_empty() {
            url.push_str("//");
            if !user.is_empty() {
                url.push_str(&format!("{user}@"));
            }
            url.push_str(&host);
            if !path.is_empty() && !path.starts_with('/') {
                url.push('/');
            }
        }
        url.push_str(&utf8_percent_encode(&path, &IN_PATHS).to_string());
    } else {
        url.push_str(&opaque);
    }

    for (sign, part) in [('?', part(map, "query")?), ('#', part(map, "fragment")?)] {
        if !part.is_empty() {
            url.push(sign);
            url.push_str(&part);
        }
    }
    text_result(url)
}

// === Random values ===

const DIGITS: &str = "0123456789";
const LETTERS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Generates a random string from the characters of `from`.
fn random_text(args: Args<'_>, from: &str) -> CallResult {
    let count = to_count(&args[0])?;
    check_size(count)?;
    let mut chance = rand::rng();
    let characters =
        (0..count).map(|_| char::from(from.as_bytes()[chance.random_range(0..from.len())]));
    text_result(characters.collect::<String>())
}

fn random_bytes(args: Args<'_>) -> CallResult {
    let count = to_count(&args[0])?;
    check_size(count)?;
    let mut bytes = vec![0; count];
    rand::rng().fill(bytes.as_mut_slice());
    text_result(BASE64_STANDARD.encode(bytes))
}

#[rustfmt::skip]
pub(super) const TABLE: &[FunctionEntry] = &[
    ("b64enc", 1, 1, |args| text_result(BASE64_STANDARD.encode(args[0].text()?))),
    ("b64dec", 1, 1, |args| {
        decoded_text(BASE64_STANDARD.decode(args[0].text()?).map_err(|error| error.to_string()))
    }),
    ("b32enc", 1, 1, |args| text_result(BASE32.encode(args[0].text()?.as_bytes()))),
    ("b32dec", 1, 1, |args| {
        decoded_text(BASE32.decode(args[0].text()?.as_bytes()).map_err(|error| error.to_string()))
    }),
    ("sha1sum", 1, 1, hex_digest::<Sha1>),
    ("sha256sum", 1, 1, hex_digest::<Sha256>),
    ("sha512sum", 1, 1, hex_digest::<Sha512>),
    ("adler32sum", 1, 1, adler32),
    ("fromJson", 1, 1, |args| Ok(read_json(args).unwrap_or(TemplateValue::Missing))),
    ("mustFromJson", 1, 1, read_json),
    ("toJson", 1, 1, |args| text_result(go_json::write(&to_json(&args[0])))),
    ("mustToJson", 1, 1, |args| text_result(go_json::write(&to_json(&args[0])))),
    ("toRawJson", 1, 1, |args| text_result(raw_json(&args[0]))),
    ("mustToRawJson", 1, 1, |args| text_result(raw_json(&args[0]))),
    ("toPrettyJson", 1, 1, |args| text_result(indent_json(&go_json::write(&to_json(&args[0]))))),
    ("mustToPrettyJson", 1, 1, |args| text_result(indent_json(&go_json::write(&to_json(&args[0]))))),
    ("urlParse", 1, 1, url_parse),
    ("urlJoin", 1, 1, url_join),
    ("randAlphaNum", 1, 1, |args| random_text(args, &format!("{LETTERS}{DIGITS}"))),
    ("randAlpha", 1, 1, |args| random_text(args, LETTERS)),
    ("randNumeric", 1, 1, |args| random_text(args, DIGITS)),
    ("randAscii", 1, 1, |args| random_text(args, &(' '..='~').collect::<String>())),
    ("randBytes", 1, 1, random_bytes),
];
