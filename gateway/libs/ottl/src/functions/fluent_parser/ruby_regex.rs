//! Runs the Ruby regular expressions that need backtracking, such as those with lookarounds.

use fancy_regex::{Regex, RegexBuilder};

use super::FluentAgent;
use crate::value::OrderedMap;

/// A line that needs more steps does not match.
const BACKTRACKS_MAX: usize = 1_000_000;

/// In Ruby, these classes have only ASCII characters, whereas `\b` and POSIX classes follow Unicode.
const ESCAPED_CLASSES: [(char, &str); 4] = [
    ('d', "0-9"),
    ('h', "0-9A-Fa-f"),
    ('s', r"\x09-\x0D\x20"),
    ('w', "0-9A-Za-z_"),
];

const POSIX_CLASSES: [(&str, &str); 7] = [
    ("alnum", r"\p{Alphabetic}\p{Nd}"),
    ("alpha", r"\p{Alphabetic}"),
    ("digit", r"\p{Nd}"),
    ("lower", r"\p{Lowercase}"),
    ("space", r"\p{White_Space}"),
    ("upper", r"\p{Uppercase}"),
    ("xdigit", "0-9A-Fa-f"),
];

/// The `ruby_pattern` of `FluentParse`.
#[derive(Debug)]
pub struct RubyRegex {
    regex: Regex,
    /// The name of each group. Unlike in Rust, a name can repeat and can have any characters.
    names: Vec<String>,
}

impl RubyRegex {
    /// Returns `None` if the pattern is invalid, or has unsupported syntax such as a backreference.
    #[must_use]
    pub fn new(pattern: &str) -> Option<Self> {
        let mut names = Vec::new();
        let translated = translate_pattern(pattern, &mut names)?;
        let regex = RegexBuilder::new(&translated)
            .backtrack_limit(BACKTRACKS_MAX)
            .build()
            .ok()?;
        Some(Self { regex, names })
    }

    pub(super) fn capture_fields(
        &self,
        text: &str,
        agent: FluentAgent,
        skips_empty: bool,
    ) -> Option<OrderedMap<'static>> {
        let groups = self.regex.captures(text).ok()??;

        let mut record = OrderedMap::default();
        for (index, name) in self.names.iter().enumerate() {
            let value = match groups.get(index + 1) {
                Some(group) => group.as_str(),
                None if agent == FluentAgent::Fluentd => continue,
                None => "",
            };
            if !(skips_empty && value.is_empty()) {
                record.set(name.clone(), value.to_owned().into());
            }
        }
        Some(record)
    }
}

fn take_character(rest: &mut &str) -> Option<char> {
    let character = rest.chars().next()?;
    *rest = &rest[character.len_utf8()..];
    Some(character)
}

fn translate_pattern(mut rest: &str, names: &mut Vec<String>) -> Option<String> {
    let mut translated = "(?m)".to_owned();
    let mut class_depth = 0;
    while let Some(character) = take_character(&mut rest) {
        let in_class = class_depth > 0;
        match character {
            '\\' if in_class && rest.starts_with("--") => return None,
            '\\' => translated += &translate_escape(take_character(&mut rest)?, in_class)?,
            '[' if in_class && rest.starts_with(':') => {
                let (name, after) = rest[1..].split_once(":]")?;
                translated += POSIX_CLASSES.iter().find(|(known, _)| *known == name)?.1;
                rest = after;
            }
            '[' if rest.starts_with(']') || rest.starts_with("^]") => return None,
            '[' => {
                class_depth += 1;
                translated.push('[');
            }
            ']' if in_class => {
                class_depth -= 1;
                translated.push(']');
            }
            // Rust reads these as set operations.
            '-' | '~' if in_class && rest.starts_with(character) => return None,
            _ if in_class => translated.push(character),
            '(' => translated += &translate_group(&mut rest, names)?,
            '{' if repeats_interval(rest) => return None,
            // Ruby sees no empty line after a final line break.
            '^' => translated += r"(?:\A|^(?!\z))",
            _ => translated.push(character),
        }
    }
    Some(translated)
}

/// In Ruby, `{2}?` is optional instead of lazy, and `{2,3}+` is repeated instead of possessive.
fn repeats_interval(rest: &str) -> bool {
    let after_minimum = rest.trim_start_matches(|character: char| character.is_ascii_digit());
    let after_maximum = after_minimum
        .trim_start_matches(|character: char| character == ',' || character.is_ascii_digit());
    after_minimum.starts_with("}?") || after_maximum.starts_with("}+")
}

fn translate_escape(character: char, in_class: bool) -> Option<String> {
    let class = ESCAPED_CLASSES
        .iter()
        .find(|(letter, _)| letter.eq_ignore_ascii_case(&character));
    if let Some((_, members)) = class {
        let negation = if character.is_ascii_uppercase() {
            "^"
        } else {
            ""
        };
        return Some(format!("[{negation}{members}]"));
    }

    Some(match character {
        'n' | 'r' | 't' | 'f' | 'e' | 'x' | 'u' => format!(r"\{character}"),
        'A' | 'z' | 'b' | 'B' if !in_class => format!(r"\{character}"),
        'Z' if !in_class => r"(?=\n?\z)".to_owned(),
        // fancy-regex drops the backslash, which would turn these into operators.
        '-' | '&' | '~' if in_class => format!("[{character}]"),
        _ if character.is_ascii_alphanumeric() => return None,
        _ => regex::escape(&character.to_string()),
    })
}

/// Translates the start of a group. Only named groups capture.
fn translate_group(rest: &mut &str, names: &mut Vec<String>) -> Option<String> {
    let Some(options) = rest.strip_prefix('?') else {
        return Some("(?:".to_owned());
    };
    if options.starts_with(['=', '!', '>'])
        || options.starts_with("<=")
        || options.starts_with("<!")
    {
        return Some("(".to_owned());
    }
    if let Some(named) = options.strip_prefix('<') {
        let (name, after) = named.split_once('>')?;
        names.push(name.to_owned());
        *rest = after;
        return Some("(".to_owned());
    }

    // Flags without a colon would bind differently to a later `|`.
    let (flags, after) = options.split_once(':')?;
    *rest = after;
    flags
        .chars()
        .all(|flag| "im-".contains(flag))
        .then(|| format!("(?{}:", flags.replace('m', "s")))
}
