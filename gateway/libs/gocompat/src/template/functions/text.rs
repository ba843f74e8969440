//! String functions.

use rand::seq::SliceRandom;
use sha2::{Digest, Sha256};
use sha3::Sha3_256;

use super::{
    ANY, Args, CallResult, FunctionEntry, check_size, count, encodings, letters, patterns, text,
    words,
};
use crate::{
    go_text,
    template::value::{TemplateValue, hex},
};

/// Trims the characters in `letters` from the start, the end or both.
fn trim<'t>(from: &'t str, letters: &str, start: bool, end: bool) -> &'t str {
    let is_in = |letter: char| letters.contains(letter);
    let from = if start {
        from.trim_start_matches(is_in)
    } else {
        from
    };
    if end {
        from.trim_end_matches(is_in)
    } else {
        from
    }
}

fn replace(args: Args<'_>) -> CallResult {
    let (from, old, new) = (args[0].text()?, args[1].text()?, args[2].text()?);
    text(match usize::try_from(args[3].int()?) {
        Ok(times) => from.replacen(old, new, times),
        Err(_) => from.replace(old, new),
    })
}

fn without_start<'t>(from: &'t str, start: &str) -> &'t str {
    from.strip_prefix(start).unwrap_or(from)
}

fn without_end<'t>(from: &'t str, end: &str) -> &'t str {
    from.strip_suffix(end).unwrap_or(from)
}

/// Hashes a salt followed by a string.
fn salted<D: Digest>(args: Args<'_>) -> CallResult {
    let digest = D::new()
        .chain_update(args[0].text()?)
        .chain_update(args[1].text()?);
    text(hex(&digest.finalize()))
}

/// The functions that Alloy adds.
#[rustfmt::skip]
pub(super) const ALLOY: &[FunctionEntry] = &[
    ("ToLower", 1, 1, |args| letters(args, go_text::to_lower)),
    ("ToUpper", 1, 1, |args| letters(args, go_text::to_upper)),
    ("Replace", 4, 4, replace),
    ("Trim", 2, 2, |args| text(trim(args[0].text()?, args[1].text()?, true, true))),
    ("TrimLeft", 2, 2, |args| text(trim(args[0].text()?, args[1].text()?, true, false))),
    ("TrimRight", 2, 2, |args| text(trim(args[0].text()?, args[1].text()?, false, true))),
    ("TrimPrefix", 2, 2, |args| text(without_start(args[0].text()?, args[1].text()?))),
    ("TrimSuffix", 2, 2, |args| text(without_end(args[0].text()?, args[1].text()?))),
    ("TrimSpace", 1, 1, |args| letters(args, |from| from.trim().to_owned())),
    ("Hash", 2, 2, salted::<Sha3_256>),
    ("Sha2Hash", 2, 2, salted::<Sha256>),
    ("regexReplaceAll", 3, 3, |args| patterns::replace(args, false)),
    ("regexReplaceAllLiteral", 3, 3, |args| patterns::replace(args, true)),
];

/// Returns a substring by byte offsets, like Sprig, rounded down to character boundaries.
fn part(from: &str, start: usize, end: usize) -> &str {
    let (start, end) = (
        from.floor_char_boundary(start),
        from.floor_char_boundary(end),
    );
    from.get(start..end).unwrap_or_default()
}

fn trunc(args: Args<'_>) -> CallResult {
    let (length, from) = (args[0].int()?, args[1].text()?);
    let bytes = usize::try_from(length.unsigned_abs()).unwrap_or(usize::MAX);
    text(if length < 0 {
        part(from, from.len().saturating_sub(bytes), from.len())
    } else {
        part(from, 0, bytes)
    })
}

fn substr(args: Args<'_>) -> CallResult {
    let (start, end, from) = (args[0].int()?, args[1].int()?, args[2].text()?);
    let end = usize::try_from(end).unwrap_or(from.len()).min(from.len());
    text(part(from, usize::try_from(start).unwrap_or(0), end))
}

fn repeat(args: Args<'_>) -> CallResult {
    let (times, from) = (count(&args[0])?, args[1].text()?);
    check_size(times.saturating_mul(from.len()))?;
    text(from.repeat(times))
}

fn indent(args: Args<'_>, before: &str) -> CallResult {
    let (blanks, from) = (count(&args[0])?, args[1].text()?);
    let lines = from.bytes().filter(|byte| *byte == b'\n').count() + 1;
    check_size(blanks.saturating_mul(lines))?;
    let blanks = " ".repeat(blanks);
    text(format!(
        "{before}{blanks}{}",
        from.replace('\n', &format!("\n{blanks}"))
    ))
}

/// The ellipsis in abbreviated strings.
const DOTS: &str = "...";

/// Abbreviates to at most `width` bytes, starting near `start`.
fn abbreviate(from: &str, start: usize, width: usize) -> String {
    if width < 4 || (start > 0 && width < 7) || from.len() <= width {
        return from.to_owned();
    }
    let room = width - DOTS.len();
    let start = start.min(from.len().saturating_sub(room));
    if start <= 4 {
        return format!("{}{DOTS}", part(from, 0, room));
    }
    if start + room < from.len() {
        format!(
            "{DOTS}{}",
            abbreviate(part(from, start, from.len()), 0, room)
        )
    } else {
        format!("{DOTS}{}", part(from, from.len() - room, from.len()))
    }
}

/// Shuffles the characters.
fn shuffle(from: &str) -> String {
    let mut letters: Vec<char> = from.chars().collect();
    letters.shuffle(&mut rand::rng());
    letters.into_iter().collect()
}

/// Formats each value and joins them with spaces, skipping nil.
fn joined(args: Args<'_>, shown: impl Fn(&TemplateValue) -> String) -> CallResult {
    let args = args
        .iter()
        .filter(|value| !matches!(value, TemplateValue::Missing));
    text(args.map(shown).collect::<Vec<_>>().join(" "))
}

fn split(args: Args<'_>, parts_max: i64, from: &TemplateValue) -> CallResult {
    let parts = split_list(args[0].text()?, from.text()?, parts_max);
    let parts = parts.into_iter().enumerate();
    TemplateValue::map(
        parts.map(|(at, part)| (format!("_{at}"), TemplateValue::Text(part.to_owned()))),
    )
}

/// Splits into at most `parts_max` parts. A negative value means no limit.
fn split_list<'t>(between: &str, from: &'t str, parts_max: i64) -> Vec<&'t str> {
    let parts_max = usize::try_from(parts_max).unwrap_or(usize::MAX);
    if parts_max == 0 {
        return Vec::new();
    }
    if !between.is_empty() {
        return from.splitn(parts_max, between).collect();
    }
    // As in Go, an empty separator splits into characters.
    let mut parts: Vec<&str> = Vec::new();
    let mut rest = from;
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
    ("hello", 0, 0, |_| text("Hello!")),
    ("lower", 1, 1, |args| letters(args, go_text::to_lower)),
    ("upper", 1, 1, |args| letters(args, go_text::to_upper)),
    ("title", 1, 1, |args| letters(args, words::title)),
    ("untitle", 1, 1, |args| letters(args, words::untitle)),
    ("swapcase", 1, 1, |args| letters(args, words::swap_case)),
    ("snakecase", 1, 1, |args| letters(args, |from| words::connected(from, '_'))),
    ("kebabcase", 1, 1, |args| letters(args, |from| words::connected(from, '-'))),
    ("camelcase", 1, 1, |args| letters(args, words::camel_case)),
    ("initials", 1, 1, |args| letters(args, words::initials)),
    ("wrap", 2, 2, |args| text(words::wrap(args[1].text()?, count(&args[0])?, "\n", false)?)),
    ("wrapWith", 3, 3, |args| {
        text(words::wrap(args[2].text()?, count(&args[0])?, args[1].text()?, true)?)
    }),
    ("shuffle", 1, 1, |args| letters(args, shuffle)),
    ("trim", 1, 1, |args| letters(args, |from| from.trim().to_owned())),
    ("trimAll", 2, 2, |args| text(trim(args[1].text()?, args[0].text()?, true, true))),
    ("trimall", 2, 2, |args| text(trim(args[1].text()?, args[0].text()?, true, true))),
    ("trimPrefix", 2, 2, |args| text(without_start(args[1].text()?, args[0].text()?))),
    ("trimSuffix", 2, 2, |args| text(without_end(args[1].text()?, args[0].text()?))),
    ("nospace", 1, 1, |args| letters(args, |from| from.split_whitespace().collect())),
    ("replace", 3, 3, |args| {
        text(args[2].text()?.replace(args[0].text()?, args[1].text()?))
    }),
    ("contains", 2, 2, |args| Ok(TemplateValue::Bool(args[1].text()?.contains(args[0].text()?)))),
    ("hasPrefix", 2, 2, |args| Ok(TemplateValue::Bool(args[1].text()?.starts_with(args[0].text()?)))),
    ("hasSuffix", 2, 2, |args| Ok(TemplateValue::Bool(args[1].text()?.ends_with(args[0].text()?)))),
    ("repeat", 2, 2, repeat),
    ("trunc", 2, 2, trunc),
    ("substr", 3, 3, substr),
    ("abbrev", 2, 2, |args| text(abbreviate(args[1].text()?, 0, count(&args[0])?))),
    ("abbrevboth", 3, 3, |args| {
        text(abbreviate(args[2].text()?, count(&args[0])?, count(&args[1])?))
    }),
    ("indent", 2, 2, |args| indent(args, "")),
    ("nindent", 2, 2, |args| indent(args, "\n")),
    ("quote", 0, ANY, |args| joined(args, |value| encodings::quoted(&value.shown()))),
    ("squote", 0, ANY, |args| joined(args, |value| format!("'{value}'"))),
    ("cat", 0, ANY, |args| joined(args, TemplateValue::shown)),
    ("plural", 3, 3, |args| Ok(args[usize::from(args[2].int()? != 1)].clone())),
    ("split", 2, 2, |args| split(args, -1, &args[1])),
    ("splitn", 3, 3, |args| split(args, args[1].int()?, &args[2])),
    ("splitList", 2, 2, |args| {
        Ok(TemplateValue::string_list(split_list(args[0].text()?, args[1].text()?, -1)))
    }),
    ("toString", 1, 1, |args| text(args[0].shown())),
    ("fail", 1, 1, |args| Err(args[0].text()?.into())),
    ("env", 1, 1, |args| text(std::env::var(args[0].text()?).unwrap_or_default())),
    ("expandenv", 1, 1, |args| letters(args, words::with_variables)),
    ("base", 1, 1, |args| letters(args, words::base)),
    ("dir", 1, 1, |args| letters(args, words::folder)),
    ("clean", 1, 1, |args| letters(args, words::clean)),
    ("ext", 1, 1, |args| letters(args, words::extension)),
    ("isAbs", 1, 1, |args| Ok(TemplateValue::Bool(args[0].text()?.starts_with('/')))),
    ("osBase", 1, 1, |args| letters(args, words::base)),
    ("osDir", 1, 1, |args| letters(args, words::folder)),
    ("osClean", 1, 1, |args| letters(args, words::clean)),
    ("osExt", 1, 1, |args| letters(args, words::extension)),
    ("osIsAbs", 1, 1, |args| Ok(TemplateValue::Bool(args[0].text()?.starts_with('/')))),
];
