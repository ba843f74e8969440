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

use super::value::Datum;

/// A template function.
#[derive(Clone, Copy, Debug)]
pub(super) struct Function(&'static Row);

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.0.0 == other.0.0
    }
}

type Given<'d> = &'d [Datum];
type Made = Result<Datum, String>;

/// Name, minimum and maximum argument count, and implementation.
type Row = (&'static str, usize, usize, fn(Given<'_>) -> Made);

/// An unlimited argument count.
const ANY: usize = usize::MAX;

/// Maximum output size of functions that expand their input, since templates run for every line.
const MADE_BYTES_MAX: usize = 1 << 20;

/// The function tables in lookup order.
const TABLES: [&[Row]; 8] = [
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
const REFUSED: [&str; 14] = [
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
pub(super) fn function(name: &str) -> Result<Function, String> {
    let mut rows = TABLES.iter().flat_map(|table| table.iter());
    if let Some(row) = rows.find(|(known, ..)| *known == name) {
        return Ok(Function(row));
    }
    Err(match REFUSED.contains(&name) {
        true => format!(
            "function {name:?} is not supported: cryptographic and network functions are too \
             slow to run for every line"
        ),
        false => format!("function {name:?} not defined"),
    })
}

impl Function {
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
    pub(super) fn call(self, given: Given<'_>) -> Made {
        let (name, least, most, call) = *self.0;
        if given.len() < least || given.len() > most {
            let count = given.len();
            return Err(format!("wrong number of args for {name}: got {count}"));
        }
        call(given).map_err(|error| format!("{name}: {error}"))
    }
}

fn text(text: impl Into<String>) -> Made {
    Ok(Datum::Text(text.into()))
}

/// Applies a string transformation to the first argument.
fn letters(given: Given<'_>, change: impl FnOnce(&str) -> String) -> Made {
    text(change(given[0].text()?))
}

/// Checks an output size against the limit.
fn within(bytes: usize) -> Result<(), String> {
    match bytes > MADE_BYTES_MAX {
        true => Err(format!("the result would exceed {MADE_BYTES_MAX} bytes")),
        false => Ok(()),
    }
}

/// Converts to a count, clamping negative values to 0.
fn count(datum: &Datum) -> Result<usize, String> {
    datum.int().map(|count| usize::try_from(count).unwrap_or(0))
}

fn compare(given: Given<'_>, wanted: fn(Ordering) -> bool) -> Made {
    let order = given[0].compare(&given[1])?;
    Ok(Datum::Bool(wanted(order)))
}

fn equal(given: Given<'_>) -> Made {
    let one = &given[0];
    for other in &given[1..] {
        let is_nothing = |value: &Datum| matches!(value, Datum::Missing);
        let is_same = match is_nothing(one) || is_nothing(other) {
            true => one == other,
            false => one.compare(other)?.is_eq(),
        };
        if is_same {
            return Ok(Datum::Bool(true));
        }
    }
    Ok(Datum::Bool(false))
}

fn index(given: Given<'_>) -> Made {
    let mut value = given[0].clone();
    for place in &given[1..] {
        let out = || format!("index out of range: {place}");
        let at = || usize::try_from(place.int()?).map_err(|_| out());
        value = match &value {
            Datum::Map(members) => members.get(place.text()?).unwrap_or(Datum::Missing),
            Datum::List(_) => value.items()?.get(at()?).cloned().ok_or_else(out)?,
            Datum::Text(text) => {
                let byte = text.as_bytes().get(at()?).copied();
                Datum::Int(byte.ok_or_else(out)?.into())
            }
            Datum::Missing => return Err("index of untyped nil".to_owned()),
            other => return Err(format!("can't index item of type {}", other.type_name())),
        };
    }
    Ok(value)
}

fn length(given: Given<'_>) -> Made {
    let length = match &given[0] {
        Datum::Text(text) => text.len(),
        Datum::Map(members) => members.len(),
        other => match other.items() {
            Ok(items) => items.len(),
            Err(_) => return Err(format!("len of type {}", other.type_name())),
        },
    };
    Ok(Datum::Int(i64::try_from(length).unwrap_or(i64::MAX)))
}

/// Concatenates values like `fmt.Sprint`, with a space between two non-strings.
fn print(given: Given<'_>) -> String {
    let mut out = String::new();
    for (at, value) in given.iter().enumerate() {
        let is_text = |value: &Datum| matches!(value, Datum::Text(_));
        if at > 0 && !is_text(value) && !is_text(&given[at - 1]) {
            out.push(' ');
        }
        out.push_str(&value.shown());
    }
    out
}

fn println(given: Given<'_>) -> Made {
    let shown: Vec<String> = given.iter().map(Datum::shown).collect();
    text(shown.join(" ") + "\n")
}

fn printf(given: Given<'_>) -> Made {
    let arguments = given[1..].iter().map(Datum::argument).collect();
    text(go::sprintf(given[0].text()?, arguments, MADE_BYTES_MAX)?)
}

fn escape(from: &str, signs: &[(char, &str)]) -> String {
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

fn javascript(from: &str) -> String {
    let escaped = escape(from, &JAVASCRIPT);
    let letters = escaped.chars().map(|letter| match letter.is_control() {
        true => format!("\\u{:04X}", u32::from(letter)),
        false => letter.to_string(),
    });
    letters.collect()
}

#[rustfmt::skip]
const BUILT_IN: &[Row] = &[
    ("and", 1, ANY, |given| Ok(given[given.len() - 1].clone())),
    ("or", 1, ANY, |given| Ok(given[given.len() - 1].clone())),
    ("not", 1, 1, |given| Ok(Datum::Bool(!given[0].is_true()))),
    ("eq", 2, ANY, equal),
    ("ne", 2, 2, |given| equal(given).map(|same| Datum::Bool(!same.is_true()))),
    ("lt", 2, 2, |given| compare(given, Ordering::is_lt)),
    ("le", 2, 2, |given| compare(given, Ordering::is_le)),
    ("gt", 2, 2, |given| compare(given, Ordering::is_gt)),
    ("ge", 2, 2, |given| compare(given, Ordering::is_ge)),
    ("index", 1, ANY, index),
    ("len", 1, 1, length),
    ("print", 0, ANY, |given| text(print(given))),
    ("println", 0, ANY, println),
    ("printf", 1, ANY, printf),
    ("html", 0, ANY, |given| text(escape(&print(given), &HTML))),
    ("js", 0, ANY, |given| text(javascript(&print(given)))),
    ("urlquery", 0, ANY, |given| text(encodings::query(&print(given)))),
    ("call", 1, ANY, |_| Err("function values are not supported".to_owned())),
];
