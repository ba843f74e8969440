//! Template functions: Go's built-ins, Alloy's additions and Sprig.

mod dates;
mod encodings;
mod lists;
mod numbers;
mod patterns;
mod text;
mod words;

use std::cmp::Ordering;

use syntax::go;

use super::TemplateError;
use super::value::TemplateValue;

/// A template function.
#[derive(Clone, Copy, Debug)]
pub(super) struct TemplateFunction(&'static FunctionEntry);

impl PartialEq for TemplateFunction {
    fn eq(&self, other: &Self) -> bool {
        self.0.0 == other.0.0
    }
}

type Args<'d> = &'d [TemplateValue];
type CallResult = Result<TemplateValue, TemplateError>;

/// Name, minimum and maximum argument count, and implementation.
type FunctionEntry = (&'static str, usize, usize, fn(Args<'_>) -> CallResult);

/// An unlimited argument count.
const ANY: usize = usize::MAX;

/// Maximum output size of functions that expand their input, since templates run for every line.
const RESULT_BYTES_MAX: usize = 1 << 20;

/// The function tables in lookup order.
const TABLES: [&[FunctionEntry]; 8] = [
    text::ALLOY,
    BUILT_IN,
    text::TABLE,
    lists::TABLE,
    numbers::TABLE,
    dates::TABLE,
    encodings::TABLE,
    patterns::TABLE,
];

/// Sprig functions that are unsupported because they are too slow to run per line.
const UNSUPPORTED: [&str; 14] = [
    "bcrypt",
    "buildCustomCert",
    "decryptAES",
    "derivePassword",
    "encryptAES",
    "genCA",
    "genCAWithKey",
    "genPrivateKey",
    "genSelfSignedCert",
    "genSelfSignedCertWithKey",
    "genSignedCert",
    "genSignedCertWithKey",
    "getHostByName",
    "htpasswd",
];

/// Looks up a function by name.
///
/// # Errors
/// Fails if it is unknown or unsupported.
pub(super) fn find_function(name: &str) -> Result<TemplateFunction, TemplateError> {
    let mut rows = TABLES.iter().flat_map(|table| table.iter());
    if let Some(row) = rows.find(|(known, ..)| *known == name) {
        return Ok(TemplateFunction(row));
    }
    Err(TemplateError::Parse(if UNSUPPORTED.contains(&name) {
        format!(
            "function {name:?} is not supported: cryptographic and network functions are too \
             slow to run for every line"
        )
    } else {
        format!("function {name:?} not defined")
    }))
}

impl TemplateFunction {
    /// For `and` and `or`, returns the truth value that short-circuits evaluation.
    pub(super) fn ends_at(self) -> Option<bool> {
        match self.0.0 {
            "and" => Some(false),
            "or" => Some(true),
            _ => None,
        }
    }

    /// Calls the function.
    ///
    /// # Errors
    /// Fails on invalid arguments.
    pub(super) fn call(self, args: Args<'_>) -> CallResult {
        let (name, least, most, call) = *self.0;
        if args.len() < least || args.len() > most {
            let count = args.len();
            return Err(format!("wrong number of args for {name}: got {count}").into());
        }
        call(args).map_err(|error| format!("{name}: {error}").into())
    }
}

fn text_result(text: impl Into<String>) -> CallResult {
    Ok(TemplateValue::Text(text.into()))
}

/// Applies a string transformation to the first argument.
fn map_text(args: Args<'_>, change: impl FnOnce(&str) -> String) -> CallResult {
    text_result(change(args[0].text()?))
}

/// Checks an output size against the limit.
fn check_size(bytes: usize) -> Result<(), TemplateError> {
    if bytes > RESULT_BYTES_MAX {
        Err(format!("the function's result would exceed {RESULT_BYTES_MAX} bytes").into())
    } else {
        Ok(())
    }
}

/// Converts to a count, clamping negative values to 0.
fn to_count(datum: &TemplateValue) -> Result<usize, TemplateError> {
    datum.int().map(|count| usize::try_from(count).unwrap_or(0))
}

fn compare_with(args: Args<'_>, wanted: fn(Ordering) -> bool) -> CallResult {
    let order = args[0].compare(&args[1])?;
    Ok(TemplateValue::Bool(wanted(order)))
}

fn equal(args: Args<'_>) -> CallResult {
    let one = &args[0];
    for other in &args[1..] {
        let is_nothing = |value: &TemplateValue| matches!(value, TemplateValue::Missing);
        let is_same = if is_nothing(one) || is_nothing(other) {
            one == other
        } else {
            one.compare(other)?.is_eq()
        };
        if is_same {
            return Ok(TemplateValue::Bool(true));
        }
    }
    Ok(TemplateValue::Bool(false))
}

fn index(args: Args<'_>) -> CallResult {
    let mut value = args[0].clone();
    for key in &args[1..] {
        let out = || TemplateError::Execute(format!("index out of range: {key}"));
        let at = || usize::try_from(key.int()?).map_err(|_| out());
        value = match &value {
            TemplateValue::Map(members) => {
                members.get(key.text()?).unwrap_or(TemplateValue::Missing)
            }
            TemplateValue::List(_) => value.items()?.get(at()?).cloned().ok_or_else(out)?,
            TemplateValue::Text(text) => {
                let byte = text.as_bytes().get(at()?).copied();
                TemplateValue::Int(byte.ok_or_else(out)?.into())
            }
            TemplateValue::Missing => return Err("index of untyped nil".into()),
            other => return Err(format!("can't index item of type {}", other.type_name()).into()),
        };
    }
    Ok(value)
}

fn length(args: Args<'_>) -> CallResult {
    let length = match &args[0] {
        TemplateValue::Text(text) => text.len(),
        TemplateValue::Map(members) => members.len(),
        other => match other.items() {
            Ok(items) => items.len(),
            Err(_) => return Err(format!("len of type {}", other.type_name()).into()),
        },
    };
    Ok(TemplateValue::Int(
        i64::try_from(length).unwrap_or(i64::MAX),
    ))
}

/// Concatenates values like `fmt.Sprint`, with a space between two non-strings.
fn print(args: Args<'_>) -> String {
    let mut out = String::new();
    for (at, value) in args.iter().enumerate() {
        let is_text = |value: &TemplateValue| matches!(value, TemplateValue::Text(_));
        if at > 0 && !is_text(value) && !is_text(&args[at - 1]) {
            out.push(' ');
        }
        out.push_str(&value.shown());
    }
    out
}

fn println(args: Args<'_>) -> CallResult {
    let shown: Vec<String> = args.iter().map(TemplateValue::shown).collect();
    text_result(shown.join(" ") + "\n")
}

fn printf(args: Args<'_>) -> CallResult {
    let arguments = args[1..].iter().map(TemplateValue::argument).collect();
    text_result(go::sprintf(args[0].text()?, arguments, RESULT_BYTES_MAX)?)
}

fn escape_characters(from: &str, signs: &[(char, &str)]) -> String {
    let mut out = String::with_capacity(from.len());
    for letter in from.chars() {
        match signs.iter().find(|(sign, _)| *sign == letter) {
            Some((_, escaped)) => out.push_str(escaped),
            None => out.push(letter),
        }
    }
    out
}

const HTML: [(char, &str); 6] = [
    ('&', "&amp;"),
    ('<', "&lt;"),
    ('>', "&gt;"),
    ('"', "&#34;"),
    ('\'', "&#39;"),
    ('\0', "\u{fffd}"),
];

/// Escapes for JavaScript strings. Control characters are escaped as well.
const JAVASCRIPT: [(char, &str); 7] = [
    ('\\', "\\\\"),
    ('\'', "\\'"),
    ('"', "\\\""),
    ('<', "\\u003C"),
    ('>', "\\u003E"),
    ('&', "\\u0026"),
    ('=', "\\u003D"),
];

fn escape_javascript(from: &str) -> String {
    let escaped = escape_characters(from, &JAVASCRIPT);
    let letters = escaped.chars().map(|letter| {
        if letter.is_control() {
            format!("\\u{:04X}", u32::from(letter))
        } else {
            letter.to_string()
        }
    });
    letters.collect()
}

#[rustfmt::skip]
const BUILT_IN: &[FunctionEntry] = &[
    ("and", 1, ANY, |args| Ok(args[args.len() - 1].clone())),
    ("or", 1, ANY, |args| Ok(args[args.len() - 1].clone())),
    ("not", 1, 1, |args| Ok(TemplateValue::Bool(!args[0].is_true()))),
    ("eq", 2, ANY, equal),
    ("ne", 2, 2, |args| equal(args).map(|same| TemplateValue::Bool(!same.is_true()))),
    ("lt", 2, 2, |args| compare_with(args, Ordering::is_lt)),
    ("le", 2, 2, |args| compare_with(args, Ordering::is_le)),
    ("gt", 2, 2, |args| compare_with(args, Ordering::is_gt)),
    ("ge", 2, 2, |args| compare_with(args, Ordering::is_ge)),
    ("index", 1, ANY, index),
    ("len", 1, 1, length),
    ("print", 0, ANY, |args| text_result(print(args))),
    ("println", 0, ANY, println),
    ("printf", 1, ANY, printf),
    ("html", 0, ANY, |args| text_result(escape_characters(&print(args), &HTML))),
    ("js", 0, ANY, |args| text_result(escape_javascript(&print(args)))),
    ("urlquery", 0, ANY, |args| text_result(encodings::escape_query(&print(args)))),
    ("call", 1, ANY, |_| Err("function values are not supported".into())),
];
