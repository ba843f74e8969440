//! `stage.pattern`: extracts values with a LogQL pattern.

use super::{
    super::labels::is_name, line::PipelineLine, parse_failure::ParseFailureLog, stage::LineStage,
};
use engine::graph::ComponentError;
use support::ArgumentError;

/// Extracts values with a LogQL pattern.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct PatternStage {
    /// Whether to also set a label for each capture.
    #[attr(default = false)]
    labels_from_groups: bool,
    /// Pattern of literals and captures, such as `<ip> - <_> "<method> <path>"`.
    #[attr]
    pattern: String,
    /// Name of the extracted value to parse. Defaults to the line.
    #[attr]
    pub(super) source: Option<String>,
}

pub(super) struct PatternExtractor {
    failures: ParseFailureLog,
    parts: Vec<PatternPart>,
    labels_from_groups: bool,
    source: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PatternPart {
    Text(String),
    /// A capture. `None` is the unnamed capture `<_>`.
    Value(Option<String>),
}

impl PatternStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.source.as_deref() == Some("") {
            return Err(ArgumentError::new("source", "must not be empty"));
        }
        self.build(ParseFailureLog::default())
            .map(drop)
            .map_err(|error| ArgumentError::new("pattern", error))
    }

    /// # Errors
    /// Fails if the pattern is invalid.
    pub(super) fn build(
        &self,
        failures: ParseFailureLog,
    ) -> Result<PatternExtractor, ComponentError> {
        Ok(PatternExtractor {
            failures,
            parts: parse_pattern(&self.pattern)?,
            labels_from_groups: self.labels_from_groups,
            source: self.source.clone(),
        })
    }
}

fn parse_pattern(pattern: &str) -> Result<Vec<PatternPart>, ComponentError> {
    let mut parts: Vec<PatternPart> = Vec::new();
    let mut names: Vec<&str> = Vec::new();
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        let name = rest.strip_prefix('<').and_then(|inner| {
            let (name, _) = inner.split_once('>')?;
            is_name(name).then_some(name)
        });
        let Some(name) = name else {
            match parts.last_mut() {
                Some(PatternPart::Text(text)) => text.push(first),
                _ => parts.push(PatternPart::Text(first.to_string())),
            }
            rest = &rest[first.len_utf8()..];
            continue;
        };

        if matches!(parts.last(), Some(PatternPart::Value(_))) {
            return Err("has two consecutive captures without a literal between them".into());
        }
        let capture = Some(name).filter(|name| *name != "_");
        if let Some(name) = capture {
            if names.contains(&name) {
                return Err(format!("has <{name}> twice").into());
            }
            names.push(name);
        }
        parts.push(PatternPart::Value(capture.map(str::to_owned)));
        rest = &rest[name.len() + 2..];
    }

    if names.is_empty() {
        Err("must have at least one named capture, such as <name>".into())
    } else {
        Ok(parts)
    }
}

impl PatternExtractor {
    /// Returns the captures up to the first literal that does not match.
    fn values<'t>(&self, text: &'t str) -> Vec<(&str, &'t str)> {
        let mut values = Vec::new();
        let mut rest = text;
        let mut parts = self.parts.iter().peekable();
        if text.is_empty() {
            return values;
        }

        while let Some(part) = parts.next() {
            match part {
                PatternPart::Text(expected) => match rest.strip_prefix(expected.as_str()) {
                    Some(remainder) => rest = remainder,
                    None => {
                        self.failures
                            .log("stage.pattern", format_args!("expected {expected:?}"));
                        return values;
                    }
                },
                PatternPart::Value(name) => {
                    let (value, is_terminated) = match parts.peek() {
                        Some(PatternPart::Text(next)) => match rest.find(next.as_str()) {
                            Some(end) => (&rest[..end], true),
                            None => {
                                self.failures
                                    .log("stage.pattern", format_args!("expected {next:?}"));
                                (rest, false)
                            }
                        },
                        _ => (rest, true),
                    };
                    // If the next literal is missing, the capture extends to the end.
                    if let Some(name) = name {
                        values.push((name.as_str(), value));
                    }
                    rest = &rest[value.len()..];
                    if !is_terminated {
                        return values;
                    }
                }
            }
        }
        self.failures.succeeded();
        values
    }
}

impl LineStage for PatternExtractor {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        line.read(self.source.as_deref(), |line, text| {
            for (name, value) in self.values(text) {
                line.extracted.set_text(name, value);
                if self.labels_from_groups {
                    line.set_label(name, value);
                }
            }
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn captures_text_between_literals() {
        for (pattern, text, expected) in [
            (
                r#"<ip> - <_> "<method> <path>""#,
                r#"1.2.3.4 - frank "GET /x""#,
                &[("ip", "1.2.3.4"), ("method", "GET"), ("path", "/x")][..],
            ),
            (
                "level=<level> <msg>",
                "level=info hello you",
                &[("level", "info"), ("msg", "hello you")],
            ),
            ("level=<level> <msg>", "nothing", &[]),
            ("<a>;<b>", "one", &[("a", "one")]),
            ("<a>", "", &[]),
        ] {
            let parts = parse_pattern(pattern).unwrap();
            let stage = PatternExtractor {
                failures: ParseFailureLog::default(),
                parts,
                labels_from_groups: false,
                source: None,
            };
            assert_eq!(stage.values(text), expected, "{pattern} {text}");
        }

        for (pattern, words) in [
            ("<a><b>", "consecutive captures"),
            ("text", "at least one"),
            ("<_> x", "at least one"),
            ("<a> <a>", "twice"),
        ] {
            assert!(
                parse_pattern(pattern)
                    .unwrap_err()
                    .to_string()
                    .contains(words),
                "{pattern}"
            );
        }
    }
}
