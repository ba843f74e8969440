//! Translates Go regular expressions, which configurations use, to the syntax of the `regex` crate.
//!
//! Both derive from RE2, but their differences would reject valid patterns or silently change
//! matches. In Go, a `{` that does not start a repetition is a literal; `\d`, `\w`, `\s` and `\b`
//! are ASCII-only; classes have no `&&`, `--` or `~~`; `\Q...\E` quotes; repetitions cannot be
//! nested; and group names may repeat. This module parses a pattern as Go's `regexp/syntax` does
//! and emits an equivalent one.

use std::fmt::{self, Write};

use regex::{Captures, Regex};
use regex_automata::util::interpolate;

/// Maximum product of nested repetition counts.
const COPIES_MAX: u64 = 1000;

/// The names of ASCII classes, as in `[[:word:]]`.
const CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// An invalid regular expression. The messages match Go's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PatternError {
    what: &'static str,
    part: String,
}

impl fmt::Display for PatternError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: `{}`", self.what, self.part)
    }
}

impl std::error::Error for PatternError {}

fn syntax_error<T>(problem: &'static str, part: &str) -> Result<T, PatternError> {
    let part = part.to_owned();
    Err(PatternError {
        what: problem,
        part,
    })
}

/// Translates a Go regular expression to the syntax of the `regex` crate.
///
/// # Errors
/// Fails if Go would reject the pattern.
pub fn translate(source: &str) -> Result<String, PatternError> {
    let mut translator = RegexTranslator {
        source,
        rest: source,
        out: String::with_capacity(source.len() + 16),
        groups: vec![GroupRepeatCount::default()],
        names: Vec::new(),
        repeated: None,
    };
    while !translator.rest.is_empty() {
        translator.step()?;
    }
    match translator.groups.len() {
        1 => Ok(translator.out),
        _ => syntax_error("missing closing )", source),
    }
}

/// Returns the name that a group of a translated pattern has in the original pattern.
///
/// Apply it to every name from `Regex::capture_names`. Several groups can have the same name.
pub fn group_name(translated: &str) -> &str {
    let renamed = translated.strip_suffix(']');
    renamed
        .and_then(|name| name.split_once('['))
        .map_or(translated, |(_, name)| name)
}

/// Expands `$name` and `${name}` in a template like `Captures::expand`. As in Go, a name that
/// several groups share refers to the first of them that took part in the match.
pub fn expand(regex: &Regex, captures: &Captures<'_>, template: &str, out: &mut String) {
    let index_of = |name: &str| {
        regex
            .capture_names()
            .enumerate()
            .position(|(index, other)| {
                other.is_some_and(|other| group_name(other) == name)
                    && captures.get(index).is_some()
            })
    };
    let append = |index, out: &mut String| {
        out.push_str(captures.get(index).map_or("", |group| group.as_str()));
    };
    interpolate::string(template, append, index_of, out);
}

/// Replaces each match with the text that `append_replacement` writes for it, or returns `None` if
/// there is no match. It is faster than `Regex::replace_all`, because it resolves no capture groups.
pub fn replace_matches(
    regex: &Regex,
    text: &str,
    mut append_replacement: impl FnMut(&str, &mut String),
) -> Option<String> {
    let mut current = regex.find(text)?;
    let mut out = String::with_capacity(text.len());
    let mut end = 0;

    loop {
        out.push_str(&text[end..current.start()]);
        append_replacement(current.as_str(), &mut out);
        end = current.end();

        // Unlike `find_iter`, `find_at` rejects input that is too short before it locks a cache.
        let mut next = regex.find_at(text, end);
        if next.is_some_and(|next| next.end() == end) {
            // An empty match directly after another match does not count.
            let skipped = text[end..].chars().next();
            next = skipped.and_then(|skipped| regex.find_at(text, end + skipped.len_utf8()));
        }
        match next {
            Some(next) => current = next,
            None => return Some(out + &text[end..]),
        }
    }
}

/// Escapes a string so that it matches literally, like Go's `QuoteMeta`.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if r"\.+*?()|[]{}^$".contains(character) {
            out.push('\\');
        }
        out.push(character);
    }
    out
}

struct RegexTranslator<'s> {
    source: &'s str,
    rest: &'s str,
    out: String,
    /// The open groups. The first represents the whole pattern.
    groups: Vec<GroupRepeatCount>,
    names: Vec<&'s str>,
    /// The input from the start of the repetition that was just parsed, if any.
    repeated: Option<&'s str>,
}

/// Tracks the product of the repetition counts inside a group.
#[derive(Default)]
struct GroupRepeatCount {
    copies: u64,
    /// The product for the last atom, if there is one that can be repeated.
    last: Option<u64>,
}

impl GroupRepeatCount {
    fn add(&mut self, copies: u64) {
        self.end();
        self.last = Some(copies);
    }

    /// Ends the current atom, so that it can no longer be repeated.
    fn end(&mut self) {
        self.copies = self.copies.max(self.last.take().unwrap_or(0));
    }
}

impl<'s> RegexTranslator<'s> {
    fn group(&mut self) -> &mut GroupRepeatCount {
        self.groups
            .last_mut()
            .expect("the outermost group is never popped")
    }

    fn atom(&mut self) {
        self.group().add(1);
    }

    fn literal(&mut self, character: char) {
        write_literal(character, &mut self.out);
        self.atom();
    }

    fn step(&mut self) -> Result<(), PatternError> {
        let before = self.rest;
        let repeated = self.repeated.take();
        let first = take_char(&mut self.rest);

        match first {
            '(' => return self.open(before),
            '|' => {
                self.out.push('|');
                self.group().end();
            }
            ')' => {
                let Some(mut group) = self.groups.pop().filter(|_| !self.groups.is_empty()) else {
                    return syntax_error("unexpected )", self.source);
                };
                group.end();
                self.out.push(')');
                self.group().add(group.copies);
            }
            '^' | '$' | '.' => {
                self.out.push(first);
                self.atom();
            }
            '[' => {
                self.rest = translate_class(before, &mut self.out)?;
                self.atom();
            }
            '*' | '+' | '?' => {
                self.out.push(first);
                return self.repeat(before, repeated, None);
            }
            '{' => match parse_counts(before) {
                None => self.literal('{'),
                Some((counts, after)) => {
                    let text = &before[..before.len() - after.len()];
                    let RepeatCounts { min, max } = counts;
                    let is_ordered = max.is_none_or(|max| min <= max);
                    if min.max(max.unwrap_or(0)) > COPIES_MAX || !is_ordered {
                        return syntax_error("invalid repeat count", text);
                    }
                    self.rest = after;
                    self.out.push_str(text);
                    return self.repeat(before, repeated, Some(counts));
                }
            },
            '\\' => return self.escape(before),
            character => self.literal(character),
        }
        Ok(())
    }

    /// Handles a repetition operator that starts at `before`.
    fn repeat(
        &mut self,
        before: &'s str,
        repeated: Option<&'s str>,
        counts: Option<RepeatCounts>,
    ) -> Result<(), PatternError> {
        if let Some(after) = self.rest.strip_prefix('?') {
            self.rest = after;
            self.out.push('?');
        }

        let text = |from: &'s str, rest: &str| &from[..from.len() - rest.len()];
        if let Some(first) = repeated {
            return syntax_error("invalid nested repetition operator", text(first, self.rest));
        }

        let rest = self.rest;
        let Some(copies) = &mut self.group().last else {
            return syntax_error(
                "missing argument to repetition operator",
                text(before, rest),
            );
        };
        if let Some(RepeatCounts { min, max }) = counts {
            *copies *= max.unwrap_or(min);
            if *copies > COPIES_MAX {
                return syntax_error("invalid repeat count", text(before, rest));
            }
        }
        self.repeated = Some(before);
        Ok(())
    }

    /// Handles the opening parenthesis at the start of `before`.
    fn open(&mut self, before: &'s str) -> Result<(), PatternError> {
        let Some(inner) = self.rest.strip_prefix('?') else {
            self.out.push('(');
            self.groups.push(GroupRepeatCount::default());
            return Ok(());
        };

        let named = inner.strip_prefix("P<").or_else(|| inner.strip_prefix('<'));
        if let Some(named) = named {
            let Some((name, after)) = named.split_once('>') else {
                return syntax_error("invalid named capture", before);
            };
            let is_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
            if name.is_empty() || !name.chars().all(is_name) {
                let text = &before[..before.len() - after.len()];
                return syntax_error("invalid named capture", text);
            }
            self.rest = after;

            // The `regex` crate requires unique names that do not start with a digit. Brackets
            // cannot occur in Go's names, so `group_name` can undo this.
            let is_plain = !self.names.contains(&name) && !name.as_bytes()[0].is_ascii_digit();
            let _ = if is_plain {
                write!(self.out, "(?P<{name}>")
            } else {
                write!(self.out, "(?P<_{}[{name}]>", self.names.len())
            };
            self.names.push(name);
            self.groups.push(GroupRepeatCount::default());
            return Ok(());
        }

        self.rest = inner;
        self.flags(before)
    }

    /// Parses the flags of `(?i)` or `(?i-s:`, after the question mark.
    fn flags(&mut self, before: &'s str) -> Result<(), PatternError> {
        let mut on = String::new();
        let mut off = String::new();
        let mut is_off = false;
        let mut is_bare = false;

        while !self.rest.is_empty() {
            match take_char(&mut self.rest) {
                flag @ ('i' | 'm' | 's' | 'U') => {
                    // The last occurrence of a flag wins.
                    let (to, from) = if is_off {
                        (&mut off, &mut on)
                    } else {
                        (&mut on, &mut off)
                    };
                    from.retain(|other| other != flag);
                    if !to.contains(flag) {
                        to.push(flag);
                    }
                    is_bare = false;
                }
                '-' if !is_off => {
                    is_off = true;
                    is_bare = true;
                }
                end @ (':' | ')') if !is_bare => {
                    let minus = if off.is_empty() { "" } else { "-" };
                    match end {
                        ':' => {
                            let _ = write!(self.out, "(?{on}{minus}{off}:");
                            self.groups.push(GroupRepeatCount::default());
                        }
                        _ if on.is_empty() && off.is_empty() => {}
                        _ => {
                            let _ = write!(self.out, "(?{on}{minus}{off})");
                            self.group().end();
                        }
                    }
                    return Ok(());
                }
                _ => break,
            }
        }

        let text = &before[..before.len() - self.rest.len()];
        syntax_error("invalid or unsupported Perl syntax", text)
    }

    /// Handles the escape sequence at the start of `before`.
    fn escape(&mut self, before: &'s str) -> Result<(), PatternError> {
        let anchored = match self.rest.chars().next() {
            Some('A') => r"\A",
            Some('b') => r"(?-u:\b)",
            Some('B') => r"(?-u:\B)",
            Some('z') => r"\z",
            Some('Q') => {
                let quoted = &self.rest[1..];
                let (quoted, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                quoted.chars().for_each(|character| self.literal(character));
                self.rest = after;
                return Ok(());
            }
            _ => "",
        };
        if !anchored.is_empty() {
            self.out.push_str(anchored);
            self.rest = &self.rest[1..];
        } else if let Some((class, after)) = short_class(before)? {
            let _ = write!(self.out, "[{class}]");
            self.rest = after;
        } else {
            let (character, after) = parse_escape(before)?;
            self.rest = after;
            write_code_point(character, &mut self.out);
        }
        self.atom();
        Ok(())
    }
}

/// Consumes the next character of a non-empty string.
fn take_char(rest: &mut &str) -> char {
    let mut characters = rest.chars();
    let first = characters.next().unwrap_or_default();
    *rest = characters.as_str();
    first
}

/// Writes a character so that it matches literally in any context.
fn write_literal(character: char, out: &mut String) {
    write_code_point(u32::from(character), out);
}

/// Writes a code point as a literal. A surrogate matches nothing.
fn write_code_point(code: u32, out: &mut String) {
    match char::from_u32(code) {
        Some(character) if character.is_ascii_alphanumeric() || !character.is_ascii() => {
            out.push(character)
        }
        Some(_) => {
            let _ = write!(out, r"\x{{{code:X}}}");
        }
        None => out.push_str(r"[^\x{0}-\x{10FFFF}]"),
    }
}

#[derive(Clone, Copy)]
struct RepeatCounts {
    min: u64,
    /// `None` if there is no upper bound.
    max: Option<u64>,
}

/// Parses `{2}`, `{2,}` or `{2,3}` and returns the remaining input. Returns `None` if the brace is
/// a literal.
fn parse_counts(text: &str) -> Option<(RepeatCounts, &str)> {
    let inner = text.strip_prefix('{')?;
    let end = inner.find(|character: char| !character.is_ascii_digit() && character != ',')?;
    let (inner, after) = (&inner[..end], inner[end..].strip_prefix('}')?);
    let number = |text: &str| {
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit()) && !text.is_empty();
        let is_plain = is_number && (text.len() == 1 || !text.starts_with('0'));
        // A number that overflows also exceeds the repetition limit.
        is_plain.then(|| text.parse().unwrap_or(u64::MAX))
    };
    let (min, max) = match inner.split_once(',') {
        None => (number(inner)?, Some(number(inner)?)),
        Some((min, "")) => (number(min)?, None),
        Some((min, max)) => (number(min)?, Some(number(max)?)),
    };
    Some((RepeatCounts { min, max }, after))
}

/// Translates a class escape such as `\d` for use inside brackets, and returns the remaining input.
fn short_class(text: &str) -> Result<Option<(String, &str)>, PatternError> {
    let mut rest = &text[1..];
    let class = match take_char(&mut rest) {
        'd' => "0-9",
        'D' => "[^0-9]",
        'w' => "0-9A-Za-z_",
        'W' => "[^0-9A-Za-z_]",
        's' => r"\t\n\f\r\x{20}",
        'S' => r"[^\t\n\f\r\x{20}]",
        kind @ ('p' | 'P') if !rest.is_empty() => {
            let character = take_char(&mut rest);
            let mut name = character.to_string();
            if character == '{' {
                let Some((inner, after)) = rest.split_once('}') else {
                    return syntax_error("invalid character class range", text);
                };
                name = inner.to_owned();
                rest = after;
            }

            let (name, is_negated) = match name.strip_prefix('^') {
                Some(name) => (name.to_owned(), true),
                None => (name, false),
            };
            let is_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
            if name.is_empty() || !name.chars().all(is_name) {
                let text = &text[..text.len() - rest.len()];
                return syntax_error("invalid character class range", text);
            }
            let kind = if (kind == 'P') == is_negated {
                'p'
            } else {
                'P'
            };
            return Ok(Some((format!(r"\{kind}{{{name}}}"), rest)));
        }
        _ => return Ok(None),
    };
    Ok(Some((class.to_owned(), rest)))
}

/// Parses an escaped character and returns its code point and the remaining input.
fn parse_escape(text: &str) -> Result<(u32, &str), PatternError> {
    let mut rest = &text[1..];
    if rest.is_empty() {
        return syntax_error("trailing backslash at end of expression", "");
    }

    let character = take_char(&mut rest);
    let found = match character {
        'a' => Some(7),
        'f' => Some(12),
        'n' => Some(10),
        'r' => Some(13),
        't' => Some(9),
        'v' => Some(11),
        'x' => match rest.strip_prefix('{') {
            Some(inner) => inner.split_once('}').and_then(|(digits, after)| {
                rest = after;
                parse_hex(digits)
            }),
            None => rest.get(..2).and_then(|digits| {
                rest = &rest[2..];
                parse_hex(digits)
            }),
        },
        // A single digit would be a backreference, which RE2 does not support.
        '0'..='7' if character == '0' || rest.starts_with(|next| matches!(next, '0'..='7')) => {
            let more = rest.bytes().take(2);
            let more = more.take_while(|byte| matches!(byte, b'0'..=b'7')).count();
            let digits = &text[1..2 + more];
            rest = &rest[more..];
            u32::from_str_radix(digits, 8).ok()
        }
        character if character.is_ascii() && !character.is_ascii_alphanumeric() => {
            Some(u32::from(character))
        }
        _ => None,
    };

    match found {
        Some(code) => Ok((code, rest)),
        None => syntax_error("invalid escape sequence", &text[..text.len() - rest.len()]),
    }
}

/// Parses hexadecimal digits as a code point.
fn parse_hex(digits: &str) -> Option<u32> {
    let is_hex = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let code = is_hex.then(|| u32::from_str_radix(digits, 16).ok())??;
    (code <= u32::from(char::MAX)).then_some(code)
}

/// Translates the bracketed class at the start of `text` and returns the remaining input.
fn translate_class<'t>(text: &'t str, out: &mut String) -> Result<&'t str, PatternError> {
    let unclosed = || syntax_error("missing closing ]", text);
    out.push('[');
    let mut rest = &text[1..];
    if let Some(after) = rest.strip_prefix('^') {
        out.push('^');
        rest = after;
    }

    let mut is_first = true;
    loop {
        if let Some(after) = rest.strip_prefix(']').filter(|_| !is_first) {
            out.push(']');
            return Ok(after);
        }
        is_first = false;

        if let Some((name, after)) = rest
            .strip_prefix("[:")
            .and_then(|name| name.split_once(":]"))
        {
            if !CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                return syntax_error("invalid character class range", &format!("[:{name}:]"));
            }
            let _ = write!(out, "[:{name}:]");
            rest = after;
            continue;
        }
        if rest.starts_with('\\')
            && let Some((class, after)) = short_class(rest)?
        {
            out.push_str(&class);
            rest = after;
            continue;
        }

        let range = rest;
        let Some((low, after)) = class_character(rest)? else {
            return unclosed();
        };
        rest = after;
        let end = rest.strip_prefix('-').filter(|end| !end.starts_with(']'));
        let Some(end) = end.filter(|end| !end.is_empty()) else {
            write_range(low, low, out);
            continue;
        };
        let Some((high, after)) = class_character(end)? else {
            return unclosed();
        };
        rest = after;
        if high < low {
            let range = &range[..range.len() - rest.len()];
            return syntax_error("invalid character class range", range);
        }
        write_range(low, high, out);
    }
}

/// Parses one character in a class. Returns its code point and the remaining input, or `None` at
/// the end.
fn class_character(text: &str) -> Result<Option<(u32, &str)>, PatternError> {
    if text.starts_with('\\') {
        return parse_escape(text).map(Some);
    }
    let mut characters = text.chars();
    let character = characters.next();
    Ok(character.map(|character| (u32::from(character), characters.as_str())))
}

/// The surrogate code points, which are not characters.
const SURROGATES: std::ops::RangeInclusive<u32> = 0xD800..=0xDFFF;

/// Writes a class range, moving surrogate endpoints inwards.
fn write_range(low: u32, high: u32, out: &mut String) {
    let low = if SURROGATES.contains(&low) {
        SURROGATES.end() + 1
    } else {
        low
    };
    let high = if SURROGATES.contains(&high) {
        SURROGATES.start() - 1
    } else {
        high
    };
    if low <= high {
        write_code_point(low, out);
        if low < high {
            out.push('-');
            write_code_point(high, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(source: &str) -> Regex {
        let translated = translate(source).unwrap_or_else(|error| panic!("{source}: {error}"));
        Regex::new(&translated).unwrap_or_else(|error| panic!("{source} as {translated}: {error}"))
    }

    proptest::proptest! {
        #[test]
        fn replace_matches_equals_replace_all(
            pattern in r"\^?([abé.][*+?]?\|?){0,3}\$?",
            text in "[abé\n]{0,8}",
        ) {
            let regex = Regex::new(&pattern).unwrap();
            let actual = replace_matches(&regex, &text, |part, out| out.extend(["<", part, ">"]));

            let replaced = regex.replace_all(&text, "<$0>").into_owned();
            proptest::prop_assert_eq!(actual, regex.is_match(&text).then_some(replaced));
        }
    }

    /// The expected spans are the results of Go's `FindStringIndex`.
    #[test]
    fn matches_like_go() {
        for (source, text, found) in [
            ("^{", "{\"a\":1}", Some((0, 1))),
            ("{(.+)}", "{a}", Some((0, 3))),
            ("a{,2}", "a{,2}", Some((0, 5))),
            ("a{2}", "aaa", Some((0, 2))),
            ("a{2,}?", "aaa", Some((0, 2))),
            ("a{01}", "a{01}", Some((0, 5))),
            ("}{", "}{", Some((0, 2))),
            (r"\d", "٣3", Some((2, 3))),
            (r"\w+", "éa_1", Some((2, 5))),
            (r"\bx", "éx", Some((2, 3))),
            (r"\Bx", "éx ax", Some((5, 6))),
            (r"[\d\-x]+", "1-x", Some((0, 3))),
            (r"[^\D]", "a1", Some((1, 2))),
            ("[a&&b]", "&", Some((0, 1))),
            ("[[]", "[", Some((0, 1))),
            ("[]a]+", "]a", Some((0, 2))),
            ("[^]a]", "]b", Some((1, 2))),
            ("[a-]+", "a-", Some((0, 2))),
            ("[-a]+", "a-", Some((0, 2))),
            ("[+--]+", "+,-", Some((0, 3))),
            ("[~~]", "~", Some((0, 1))),
            ("[[:word:]]+", "é_a", Some((2, 4))),
            ("[[:^digit:]]", "1a", Some((1, 2))),
            (r"\Qa.b*\E+", "a.b**", Some((0, 5))),
            (r"\Q{", "{", Some((0, 1))),
            (r"\pN", "a1", Some((1, 2))),
            (r"\PN", "1a", Some((1, 2))),
            (r"\p{^Greek}", "αa", Some((2, 3))),
            (r"[\p{Greek}x]+", "αx", Some((0, 3))),
            (r"(?U)a+", "aaa", Some((0, 1))),
            (r"(?U)a+?", "aaa", Some((0, 3))),
            ("(?i)abc", "ABC", Some((0, 3))),
            ("(?ii-s)a.", "A\nab", Some((2, 4))),
            ("(?s).", "\n", Some((0, 1))),
            (".", "\na", Some((1, 2))),
            ("[^a]", "\n", Some((0, 1))),
            ("(?m)^b$", "a\nb\n", Some((2, 3))),
            ("b$", "b\n", None),
            (r"b\z", "ab", Some((1, 2))),
            (r"\x41\x{42}\103", "ABC", Some((0, 3))),
            (r"\a\f\n\r\t\v", "\u{7}\u{c}\n\r\t\u{b}", Some((0, 6))),
            (r"\_\-\/\<", "_-/<", Some((0, 4))),
            ("(?<n>a)(?P<m>b)", "ab", Some((0, 2))),
            ("a||b", "b", Some((0, 0))),
            ("^*a", "a", Some((0, 1))),
            ("(?)a", "a", Some((0, 1))),
            ("a#b c", "a#b c", Some((0, 5))),
            (r"[\x{D800}a]", "a", Some((0, 1))),
            ("(a{10}){100}b", "b", None),
            ("", "a", Some((0, 0))),
        ] {
            let span = compile(source)
                .find(text)
                .map(|found| (found.start(), found.end()));
            assert_eq!(span, found, "{source} in {text:?}");
        }
    }

    #[test]
    fn rejects_invalid_patterns_with_go_messages() {
        for (source, message) in [
            ("a**", "invalid nested repetition operator: `**`"),
            ("a*+", "invalid nested repetition operator: `*+`"),
            ("a??*", "invalid nested repetition operator: `??*`"),
            ("a{2}{3}", "invalid nested repetition operator: `{2}{3}`"),
            ("a{1001}", "invalid repeat count: `{1001}`"),
            ("a{2,1}", "invalid repeat count: `{2,1}`"),
            (
                "a{99999999999999999999}",
                "invalid repeat count: `{99999999999999999999}`",
            ),
            ("((a{100}){10}){2}", "invalid repeat count: `{2}`"),
            ("*", "missing argument to repetition operator: `*`"),
            ("a|*", "missing argument to repetition operator: `*`"),
            ("(+)", "missing argument to repetition operator: `+`"),
            ("a(b", "missing closing ): `a(b`"),
            ("a)", "unexpected ): `a)`"),
            ("[a", "missing closing ]: `[a`"),
            ("[]", "missing closing ]: `[]`"),
            ("[a-", "missing closing ]: `[a-`"),
            ("[z-a]", "invalid character class range: `z-a`"),
            ("[[:wrod:]]", "invalid character class range: `[:wrod:]`"),
            (r"\C", r"invalid escape sequence: `\C`"),
            (r"a\Z", r"invalid escape sequence: `\Z`"),
            (r"(a)\1", r"invalid escape sequence: `\1`"),
            (r"[\b]", r"invalid escape sequence: `\b`"),
            (r"\x{110000}", r"invalid escape sequence: `\x{110000}`"),
            ("a\\", "trailing backslash at end of expression: ``"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            ("(?x)a", "invalid or unsupported Perl syntax: `(?x`"),
            ("(?i-)a", "invalid or unsupported Perl syntax: `(?i-)`"),
            ("(?P<a b>a)", "invalid named capture: `(?P<a b>`"),
        ] {
            match translate(source) {
                Ok(translated) => panic!("{source} was accepted as {translated}"),
                Err(error) => assert_eq!(error.to_string(), message, "{source}"),
            }
        }
    }

    #[test]
    fn group_names_may_repeat_or_start_with_a_digit() {
        let regex = compile("(?P<n>a)|(?P<n>b)(?P<2xx>c)|(?P<n>d)");
        let names: Vec<_> = regex.capture_names().flatten().map(group_name).collect();
        assert_eq!(names, ["n", "n", "2xx", "n"]);
        for (text, expected) in [("a", "a--a"), ("bc", "b-c-"), ("d", "d--")] {
            let mut expanded = String::new();
            let captures = regex.captures(text).unwrap();
            expand(&regex, &captures, "$n-${2xx}-$1", &mut expanded);
            assert_eq!(expanded, expected);
        }
    }

    #[test]
    fn quoted_string_matches_itself() {
        let text = r"a.b*c\d[e]{1}^$|(x)?+ #&-~é";
        assert_eq!(
            compile(&quote(text)).find(text).map(|found| found.len()),
            Some(text.len())
        );
        assert_eq!(quote("a-b.c"), r"a-b\.c");
    }
}
