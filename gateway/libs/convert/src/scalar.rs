//! Converts source scalars to expressions.

use crate::body::quote;

/// A source format's syntax for environment variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VariableSyntax {
    /// No variable expansion.
    None,
    /// `${NAME}` and `${NAME:default}`, as in Promtail and Grafana Agent.
    Braces,
    /// `${NAME}`, `${env:NAME}` and `${env:NAME:-default}`, with `$$` for `$`, as in the Collector.
    Collector,
    /// `${NAME}` and `$NAME`, with `$$` for `$`, as in Prometheus's external labels.
    Shell,
    /// Like `Shell`, plus `${NAME:-default}`, as in Vector.
    Vector,
}

enum ScalarPart {
    Text(String),
    Variable { name: String, default: String },
}

impl VariableSyntax {
    /// Converts a string to an expression that reads its variables when the configuration loads.
    pub(crate) fn expression(self, text: &str) -> String {
        let parts = self.parts(text);
        if parts.is_empty() {
            quote("")
        } else {
            parts
                .iter()
                .map(ScalarPart::expression)
                .collect::<Vec<_>>()
                .join(" + ")
        }
    }

    /// Whether substitution changes a string, through a variable or an escaped `$`.
    pub(crate) fn affect(self, text: &str) -> bool {
        self.expression(text) != quote(text)
    }

    /// Whether a string refers to variables, so that its value is not known during conversion.
    pub(crate) fn are_in(self, text: &str) -> bool {
        let parts = self.parts(text);
        parts
            .iter()
            .any(|part| matches!(part, ScalarPart::Variable { .. }))
    }

    fn parts(self, text: &str) -> Vec<ScalarPart> {
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut rest = text;
        while let Some(at) = rest.find('$').filter(|_| self != Self::None) {
            plain.push_str(&rest[..at]);
            rest = &rest[at..];
            let escapes = matches!(self, Self::Collector | Self::Shell | Self::Vector);
            if let Some(after) = rest.strip_prefix("$$").filter(|_| escapes) {
                plain.push('$');
                rest = after;
            } else if let Some((variable, after)) = self.variable(rest) {
                if !plain.is_empty() {
                    parts.push(ScalarPart::Text(std::mem::take(&mut plain)));
                }
                parts.push(variable);
                rest = after;
            } else {
                plain.push('$');
                rest = &rest[1..];
            }
        }
        plain.push_str(rest);
        if !plain.is_empty() {
            parts.push(ScalarPart::Text(plain));
        }
        parts
    }

    /// Parses the variable at the start of a string and returns the remaining input.
    fn variable(self, text: &str) -> Option<(ScalarPart, &str)> {
        let Some(inner) = text.strip_prefix("${") else {
            let inner = text
                .strip_prefix('$')
                .filter(|_| matches!(self, Self::Shell | Self::Vector))?;
            let (name, after) = parse_name(inner)?;
            let default = String::new();
            return Some((ScalarPart::Variable { name, default }, after));
        };

        let inner = match self {
            Self::Collector => inner.strip_prefix("env:").unwrap_or(inner),
            _ => inner,
        };
        let (name, after) = parse_name(inner)?;
        let (default, after) = up_to_brace(after)?;

        let default = match (default.strip_prefix(':'), self) {
            _ if default.is_empty() => default,
            (Some(default), Self::Braces) => {
                // The default is substituted before YAML parsing, which removes its quotes.
                let default = default.strip_prefix(['-', '=']).unwrap_or(default);
                let quoted = |quote| default.strip_prefix(quote)?.strip_suffix(quote);
                quoted('\'').or(quoted('"')).unwrap_or(default)
            }
            (Some(default), Self::Collector) => default.strip_prefix('-')?,
            // The message in `${NAME:?message}` is not a default value.
            (_, Self::Vector) => {
                let default = default.strip_prefix(':').unwrap_or(default);
                default.strip_prefix('-').unwrap_or_default()
            }
            _ => return None,
        };

        let default = default.to_owned();
        Some((ScalarPart::Variable { name, default }, after))
    }
}

/// Splits at the brace that closes a variable. A default may contain nested braces.
fn up_to_brace(text: &str) -> Option<(&str, &str)> {
    let mut depth = 0;
    for (at, character) in text.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => return Some((&text[..at], &text[at + 1..])),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Parses a variable name and returns the remaining input.
fn parse_name(text: &str) -> Option<(String, &str)> {
    let end = text.find(|character: char| !(character.is_ascii_alphanumeric() || character == '_'));
    let (name, after) = text.split_at(end.unwrap_or(text.len()));
    // `${1}` is a capture group reference.
    let fits = name.starts_with(|first: char| !first.is_ascii_digit());
    fits.then(|| (name.to_owned(), after))
}

impl ScalarPart {
    fn expression(&self) -> String {
        match self {
            Self::Text(text) => quote(text),
            Self::Variable { name, default } if default.is_empty() => {
                format!("sys.env({})", quote(name))
            }
            Self::Variable { name, default } => {
                format!("coalesce(sys.env({}), {})", quote(name), quote(default))
            }
        }
    }
}

/// Normalises a duration. Accepts Prometheus's day, week and year units, and bare numbers, which
/// all these programs read as nanoseconds.
pub(crate) fn normalize_duration(text: &str) -> Option<String> {
    if text.parse::<u64>().is_ok() {
        return normalize_duration(&format!("{text}ns"));
    }
    let mut hours = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(|character: char| character.is_ascii_alphabetic()) {
        let (number, tail) = rest.split_at(at);
        let end = tail.find(|character: char| !character.is_alphabetic());
        let (unit, tail) = tail.split_at(end.unwrap_or(tail.len()));
        let days = match unit {
            "d" => 1,
            "w" => 7,
            "y" => 365,
            _ => 0,
        };
        hours += &match days {
            0 => format!("{number}{unit}"),
            days => format!("{}h", number.parse::<u64>().ok()?.checked_mul(days * 24)?),
        };
        rest = tail;
    }
    hours.push_str(rest);
    syntax::parse_duration(&hours)
        .ok()
        .map(syntax::format_duration)
}

/// Normalises a number.
pub(crate) fn normalize_number(text: &str) -> Option<String> {
    if let Ok(whole) = text.parse::<i64>() {
        return Some(whole.to_string());
    }
    let hexadecimal = text
        .strip_prefix("0x")
        .map(|digits| u64::from_str_radix(digits, 16));
    if let Some(Ok(whole)) = hexadecimal {
        return Some(whole.to_string());
    }
    let number = text
        .parse::<f64>()
        .ok()
        .filter(|number| number.is_finite())?;
    Some(number.to_string())
}

/// Parses a YAML 1.1 or 1.2 boolean.
pub(crate) fn parse_boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" => Some(true),
        "false" | "no" | "off" | "n" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_become_sys_env_calls() {
        for (variables, text, expected) in [
            (VariableSyntax::None, "${A}", r#""${A}""#),
            (VariableSyntax::Braces, "", r#""""#),
            (VariableSyntax::Braces, "${A}", r#"sys.env("A")"#),
            (
                VariableSyntax::Braces,
                "http://${A:x:3100}/push",
                r#""http://" + coalesce(sys.env("A"), "x:3100") + "/push""#,
            ),
            (
                VariableSyntax::Braces,
                "${A:='b'}",
                r#"coalesce(sys.env("A"), "b")"#,
            ),
            (
                VariableSyntax::Braces,
                "${1} $x $$ ${",
                r#""${1} $x $$ ${""#,
            ),
            (
                VariableSyntax::Collector,
                "a${env:A:-b}",
                r#""a" + coalesce(sys.env("A"), "b")"#,
            ),
            (
                VariableSyntax::Collector,
                "${A:-{b}}}",
                r#"coalesce(sys.env("A"), "{b}") + "}""#,
            ),
            (VariableSyntax::Collector, "$$${A}", r#""$" + sys.env("A")"#),
            (VariableSyntax::Collector, "${file:/x}", r#""${file:/x}""#),
            (
                VariableSyntax::Vector,
                "$A${B:-c}${D:?none}",
                r#"sys.env("A") + coalesce(sys.env("B"), "c") + sys.env("D")"#,
            ),
            (VariableSyntax::Shell, "$A-$$", r#"sys.env("A") + "-$""#),
        ] {
            assert_eq!(variables.expression(text), expected);
        }
    }

    #[test]
    fn durations_and_numbers_are_normalised() {
        for (text, expected) in [
            ("90s", Some("1m30s")),
            ("1d", Some("24h0m0s")),
            ("1w2d", Some("216h0m0s")),
            ("0", Some("0s")),
            ("5000000000", Some("5s")),
            ("soon", None),
            ("5 minutes", None),
        ] {
            assert_eq!(normalize_duration(text).as_deref(), expected, "{text}");
        }
        for (text, expected) in [
            ("+7", Some("7")),
            ("1.50", Some("1.5")),
            ("1e3", Some("1000")),
            ("x", None),
        ] {
            assert_eq!(normalize_number(text).as_deref(), expected, "{text}");
        }
    }
}
