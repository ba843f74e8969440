//! Builds logfmt lines.

use std::fmt::{Display, Write};

/// A logfmt line under construction.
pub(super) struct LogfmtBuilder(String);

impl LogfmtBuilder {
    pub(super) fn new() -> Self {
        Self(r#"level="info""#.to_owned())
    }

    /// Appends a quoted pair.
    pub(super) fn pair(mut self, name: &str, value: impl Display) -> Self {
        let _ = write!(self.0, " {name}=\"");
        for character in value.to_string().chars() {
            match character {
                '"' | '\\' => self.0.extend(['\\', character]),
                '\n' => self.0.push_str("\\n"),
                '\r' => self.0.push_str("\\r"),
                '\t' => self.0.push_str("\\t"),
                character if character.is_control() => {
                    let _ = write!(self.0, "\\u{:04x}", u32::from(character));
                }
                character => self.0.push(character),
            }
        }
        self.0.push('"');
        self
    }

    /// Appends an unquoted pair. The value must not contain spaces.
    #[cfg(feature = "postgres")]
    pub(super) fn word(mut self, name: &str, value: &str) -> Self {
        let _ = write!(self.0, " {name}={value}");
        self
    }

    /// Appends a pair if the value is present.
    pub(super) fn optional_pair(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.pair(name, value),
            None => self,
        }
    }

    pub(super) fn finish(self) -> String {
        self.0
    }
}

/// Formats a duration as Go does: `1h2m3.5s`.
pub(super) fn format_duration(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let size = nanoseconds.unsigned_abs();
    let decimal = |unit: u64| {
        let digits = unit.ilog10() as usize;
        let text = format!("{}.{:0digits$}", size / unit, size % unit);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    match size {
        0 => "0s".to_owned(),
        1..1_000 => format!("{sign}{size}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", decimal(1_000)),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", decimal(1_000_000)),
        _ => {
            let minutes = size / 60_000_000_000;
            let rest = size % 60_000_000_000;
            let seconds = format!("{}.{:09}", rest / 1_000_000_000, rest % 1_000_000_000);
            let seconds = seconds.trim_end_matches('0').trim_end_matches('.');
            match minutes {
                0 => format!("{sign}{seconds}s"),
                1..60 => format!("{sign}{minutes}m{seconds}s"),
                _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_escaped() {
        let text = LogfmtBuilder::new()
            .pair("app", "a \"b\"\\\n\u{1}é")
            .optional_pair("none", None::<&str>)
            .pair("pid", 7)
            .finish();
        assert_eq!(text, r#"level="info" app="a \"b\"\\\n\u0001é" pid="7""#);
    }

    #[test]
    fn durations_are_formatted_like_go() {
        for (nanoseconds, text) in [
            (0, "0s"),
            (999, "999ns"),
            (1_500, "1.5µs"),
            (150_300_000, "150.3ms"),
            (-2_000_000_000, "-2s"),
            (62_500_000_000, "1m2.5s"),
            (3_600_000_000_000, "1h0m0s"),
            (10_000_000_001, "10.000000001s"),
        ] {
            assert_eq!(format_duration(nanoseconds), text);
        }
    }
}
