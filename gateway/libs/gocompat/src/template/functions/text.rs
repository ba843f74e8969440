//! String functions.

use rand::seq::SliceRandom;
use sha2::{Digest, Sha256};
use sha3::Sha3_256;

use super::{
    ANY, Args, CallResult, FunctionEntry, check_size, encodings, map_text, patterns, text_result,
    to_count, words,
};
use crate::{
    go_text,
    template::value::{TemplateValue, encode_hex},
};

/// Trims the characters in `letters` from the start, the end or both.
fn trim_characters<'t>(input: &'t str, letters: &str, start: bool, end: bool) -> &'t str {
    let is_in = |letter: char| letters.contains(letter);
    let input = if start {
        input.trim_start_matches(is_in)
    } else {
        input
    };
    if end {
        input.trim_end_matches(is_in)
    } else {
        input
    }
}

fn replace(args: Args<'_>) -> CallResult {
    let input = args[0].text()?;
    let old = args[1].text()?;
    let new = args[2].text()?;
    text_result(match usize::try_from(args[3].int()?) {
        Ok(times) => input.replacen(old, new, times),
        Err(_) => input.replace(old, new),
    })
}

fn without_start<'t>(input: &'t str, start: &str) -> &'t str {
    input.strip_prefix(start).unwrap_or(input)
}

fn without_end<'t>(input: &'t str, end: &str) -> &'t str {
    input.strip_suffix(end).unwrap_or(input)
}

/// Hashes a salt followed by a string.
fn salted_hash<D: Digest>(args: Args<'_>) -> CallResult {
    let digest = D::new()
        .chain_update(args[0].text()?)
        .chain_update(args[1].text()?);
    text_result(encode_hex(&digest.finalize()))
}

/// The functions that Alloy adds.
#[rustfmt::skip]
pub(super) const ALLOY: &[FunctionEntry] = &[
    ("ToLower", 1, 1, |args| map_text(args, go_text::to_lower)),
    ("ToUpper", 1, 1, |args| map_text(args, go_text::to_upper)),
    ("Replace", 4, 4, replace),
    ("Trim", 2, 2, |args| text_result(trim_characters(args[0].text()?, args[1].text()?, true, true))),
    ("TrimLeft", 2, 2, |args| text_result(trim_characters(args[0].text()?, args[1].text()?, true, false))),
    ("TrimRight", 2, 2, |args| text_result(trim_characters(args[0].text()?, args[1].text()?, false, true))),
    ("TrimPrefix", 2, 2, |args| text_result(without_start(args[0].text()?, args[1].text()?))),
    ("TrimSuffix", 2, 2, |args| text_result(without_end(args[0].text()?, args[1].text()?))),
    ("TrimSpace", 1, 1, |args| map_text(args, |input| input.trim().to_owned())),
    ("Hash", 2, 2, salted_hash::<Sha3_256>),
    ("Sha2Hash", 2, 2, salted_hash::<Sha256>),
    ("regexReplaceAll", 3, 3, |args| patterns::replace(args, false)),
    ("regexReplaceAllLiteral", 3, 3, |args| patterns::replace(args, true)),
];

/// Returns a substring by byte offsets, like Sprig, rounded down to character boundaries.
fn byte_substring(input: &str, start: usize, end: usize) -> &str {
    let start = input.floor_char_boundary(start);
    let end = input.floor_char_boundary(end);
    input.get(start..end).unwrap_or_default()
}

fn trunc(args: Args<'_>) -> CallResult {
    let length = args[0].int()?;
    let input = args[1].text()?;
    let bytes = usize::try_from(length.unsigned_abs()).unwrap_or(usize::MAX);
    text_result(if length < 0 {
        byte_substring(input, input.len().saturating_sub(bytes), input.len())
    } else {
        byte_substring(input, 0, bytes)
    })
}

fn substr(args: Args<'_>) -> CallResult {
    let start = args[0].int()?;
    let end = args[1].int()?;
    let input = args[2].text()?;
    let end = usize::try_from(end).unwrap_or(input.len()).min(input.len());
    text_result(byte_substring(
        input,
        usize::try_from(start).unwrap_or(0),
        end,
    ))
}

fn repeat(args: Args<'_>) -> CallResult {
    let times = to_count(&args[0])?;
    let input = args[1].text()?;
    check_size(times.saturating_mul(input.len()))?;
    text_result(input.repeat(times))
}

fn indent(args: Args<'_>, before: &str) -> CallResult {
    let spaces = to_count(&args[0])?;
    let input = args[1].text()?;
    let lines = input.bytes().filter(|byte| *byte == b'\n').count() + 1;
    check_size(spaces.saturating_mul(lines))?;
    let spaces = " ".repeat(spaces);
    text_result(format!(
        "{before}{spaces}{}",
        input.replace('\n', &format!("\n{spaces}"))
    ))
}

/// The ellipsis in abbreviated strings.
const DOTS: &str = "...";

/// Abbreviates to at most `width` bytes, starting near `start`.
fn abbreviate(input: &str, start: usize, width: usize) -> String {
    if width < 4 || (start > 0 && width < 7) || input.len() <= width {
        return input.to_owned();
    }
    let room = width - DOTS.len();
    let start = start.min(input.len().saturating_sub(room));
    if start <= 4 {
        return format!("{}{DOTS}", byte_substring(input, 0, room));
    }
    if start + room < input.len() {
        format!(
            "{DOTS}{}",
            abbreviate(byte_substring(input, start, input.len()), 0, room)
        )
    } else {
        format!(
            "{DOTS}{}",
            byte_substring(input, input.len() - room, input.len())
        )
    }
}

/// Shuffles the characters.
fn shuffle(input: &str) -> String {
    let mut letters: Vec<char> = input.chars().collect();
    letters.shuffle(&mut rand::rng());
    letters.into_iter().collect()
}

/// Formats each value and joins them with spaces, skipping nil.
fn join_formatted(args: Args<'_>, shown: impl Fn(&TemplateValue) -> String) -> CallResult {
    let args = args
        .iter()
        .filter(|value| !matches!(value, TemplateValue::Missing));
    text_result(args.map(shown).collect::<Vec<_>>().join(" "))
}

fn split(args: Args<'_>, parts_max: i64, input: &TemplateValue) -> CallResult {
    let parts = split_list(args[0].text()?, input.text()?, parts_max);
    let parts = parts.into_iter().enumerate();
    TemplateValue::map(
        parts.map(|(at, part)| (format!("_{at}"), TemplateValue::Text(part.to_owned()))),
    )
}

/// Splits into at most `parts_max` parts. A negative value means no limit.
fn split_list<'t>(between: &str, input: &'t str, parts_max: i64) -> Vec<&'t str> {
    let parts_max = usize::try_from(parts_max).unwrap_or(usize::MAX);
    if parts_max == 0 {
        return Vec::new();
    }
    if !between.is_empty() {
        return input.splitn(parts_max, between).collect();
    }
    // As in Go, an empty separator splits into characters.
    let mut parts: Vec<&str> = Vec::new();
    let mut rest = input;
    while let Some(letter) = rest.chars().next() {
        let length = if parts.len() + 1 == parts_max {
            rest.len()
        } else {
            letter.len_utf8()
        };
        parts.push(&rest[..length]);
        rest = &rest[length..];
    }
    parts
}

#[rustfmt::skip]
pub(super) const TABLE: &[FunctionEntry] = &[
    ("hello", 0, 0, |_| text_result("Hello!")),
    ("lower", 1, 1, |args| map_text(args, go_text::to_lower)),
    ("upper", 1, 1, |args| map_text(args, go_text::to_upper)),
    ("title", 1, 1, |args| map_text(args, words::title)),
    ("untitle", 1, 1, |args| map_text(args, words::untitle)),
    ("swapcase", 1, 1, |args| map_text(args, words::swap_case)),
    ("snakecase", 1, 1, |args| map_text(args, |input| words::join_words(input, '_'))),
    ("kebabcase", 1, 1, |args| map_text(args, |input| words::join_words(input, '-'))),
    ("camelcase", 1, 1, |args| map_text(args, words::camel_case)),
    ("initials", 1, 1, |args| map_text(args, words::initials)),
    ("wrap", 2, 2, |args| text_result(words::wrap(args[1].text()?, to_count(&args[0])?, "\n", false)?)),
    ("wrapWith", 3, 3, |args| {
        text_result(words::wrap(args[2].text()?, to_count(&args[0])?, args[1].text()?, true)?)
    }),
    ("shuffle", 1, 1, |args| map_text(args, shuffle)),
    ("trim", 1, 1, |args| map_text(args, |input| input.trim().to_owned())),
    ("trimAll", 2, 2, |args| text_result(trim_characters(args[1].text()?, args[0].text()?, true, true))),
    ("trimall", 2, 2, |args| text_result(trim_characters(args[1].text()?, args[0].text()?, true, true))),
    ("trimPrefix", 2, 2, |args| text_result(without_start(args[1].text()?, args[0].text()?))),
    ("trimSuffix", 2, 2, |args| text_result(without_end(args[1].text()?, args[0].text()?))),
    ("nospace", 1, 1, |args| map_text(args, |input| input.split_whitespace().collect())),
    ("replace", 3, 3, |args| {
        text_result(args[2].text()?.replace(args[0].text()?, args[1].text()?))
    }),
    ("contains", 2, 2, |args| Ok(TemplateValue::Bool(args[1].text()?.contains(args[0].text()?)))),
    ("hasPrefix", 2, 2, |args| Ok(TemplateValue::Bool(args[1].text()?.starts_with(args[0].text()?)))),
    ("hasSuffix", 2, 2, |args| Ok(TemplateValue::Bool(args[1].text()?.ends_with(args[0].text()?)))),
    ("repeat", 2, 2, repeat),
    ("trunc", 2, 2, trunc),
    ("substr", 3, 3, substr),
    ("abbrev", 2, 2, |args| text_result(abbreviate(args[1].text()?, 0, to_count(&args[0])?))),
    ("abbrevboth", 3, 3, |args| {
        text_result(abbreviate(args[2].text()?, to_count(&args[0])?, to_count(&args[1])?))
    }),
    ("indent", 2, 2, |args| indent(args, "")),
    ("nindent", 2, 2, |args| indent(args, "\n")),
    ("quote", 0, ANY, |args| join_formatted(args, |value| encodings::quote_text(&value.shown()))),
    ("squote", 0, ANY, |args| join_formatted(args, |value| format!("'{value}'"))),
    ("cat", 0, ANY, |args| join_formatted(args, TemplateValue::shown)),
    ("plural", 3, 3, |args| Ok(args[usize::from(args[2].int()? != 1)].clone())),
    ("split", 2, 2, |args| split(args, -1, &args[1])),
    ("splitn", 3, 3, |args| split(args, args[1].int()?, &args[2])),
    ("splitList", 2, 2, |args| {
        Ok(TemplateValue::string_list(split_list(args[0].text()?, args[1].text()?, -1)))
    }),
    ("toString", 1, 1, |args| text_result(args[0].shown())),
    ("fail", 1, 1, |args| Err(args[0].text()?.into())),
    ("env", 1, 1, |args| text_result(std::env::var(args[0].text()?).unwrap_or_default())),
    ("expandenv", 1, 1, |args| map_text(args, words::with_variables)),
    ("base", 1, 1, |args| map_text(args, words::base)),
    ("dir", 1, 1, |args| map_text(args, words::parent_directory)),
    ("clean", 1, 1, |args| map_text(args, words::clean)),
    ("ext", 1, 1, |args| map_text(args, words::extension)),
    ("isAbs", 1, 1, |args| Ok(TemplateValue::Bool(args[0].text()?.starts_with('/')))),
    ("osBase", 1, 1, |args| map_text(args, words::base)),
    ("osDir", 1, 1, |args| map_text(args, words::parent_directory)),
    ("osClean", 1, 1, |args| map_text(args, words::clean)),
    ("osExt", 1, 1, |args| map_text(args, words::extension)),
    ("osIsAbs", 1, 1, |args| Ok(TemplateValue::Bool(args[0].text()?.starts_with('/')))),
];
