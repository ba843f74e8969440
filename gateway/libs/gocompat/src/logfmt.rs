//! A logfmt parser compatible with Go's `go-logfmt`.

use std::borrow::Cow;

use protos::lenient;

/// Returns all pairs, or `None` unless the whole text is valid logfmt.
pub fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let mut pairs = LogfmtPairs::new(text);
    let found = pairs
        .by_ref()
        .map(|(key, value)| (key.to_owned(), value.into_owned()));
    let found = found.collect();
    (!pairs.has_syntax_error).then_some(found)
}

/// An iterator over pairs that stops at the first syntax error.
pub struct LogfmtPairs<'t> {
    rest: &'t str,
    has_syntax_error: bool,
}

impl<'t> LogfmtPairs<'t> {
    /// Starts parsing `text`.
    pub fn new(text: &'t str) -> Self {
        Self {
            rest: text,
            has_syntax_error: false,
        }
    }

    /// Whether a syntax error ended the iteration.
    pub fn has_syntax_error(&self) -> bool {
        self.has_syntax_error
    }

    fn stop_parsing(&mut self) {
        self.rest = "";
        self.has_syntax_error = true;
    }
}

impl<'t> Iterator for LogfmtPairs<'t> {
    type Item = (&'t str, Cow<'t, str>);

    fn next(&mut self) -> Option<Self::Item> {
        let start = self.rest.bytes().position(|byte| byte > b' ');
        let text = start.map_or("", |start| &self.rest[start..]);
        let (key, rest) = split_word(text);
        if text.is_empty() {
            self.rest = "";
            return None;
        }
        if key.is_empty() || rest.starts_with('"') {
            self.stop_parsing();
            return None;
        }

        let Some(value) = rest.strip_prefix('=') else {
            self.rest = rest;
            return Some((key, Cow::default()));
        };
        let Some(quoted) = value.strip_prefix('"') else {
            let (value, rest) = split_word(value);
            if rest.starts_with(['=', '"']) {
                self.stop_parsing();
                return None;
            }
            self.rest = rest;
            return Some((key, value.into()));
        };

        let mut escaped = false;
        let end = quoted.bytes().position(|byte| {
            let ends = byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            ends
        });
        let Some(end) = end else {
            self.stop_parsing();
            return None;
        };

        self.rest = &quoted[end + 1..];
        let inner = &quoted[..end];
        if !inner.contains('\\') {
            return Some((key, inner.into()));
        }
        // logfmt uses JSON's escapes.
        match serde_json::from_str(&lenient::replace_lone_surrogates(&value[..end + 2])) {
            Ok(text) => Some((key, Cow::Owned(text))),
            Err(_) => {
                self.stop_parsing();
                None
            }
        }
    }
}

/// Splits at the first character that ends a key or a value.
fn split_word(text: &str) -> (&str, &str) {
    let ends = |byte: u8| byte <= b' ' || byte == b'=' || byte == b'"';
    text.split_at(text.bytes().position(ends).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_like_go_logfmt() {
        for (text, expected) in [
            (
                r#"time=2020 app=loki level=WARN msg="a \"b\" c" empty= alone"#,
                &[
                    ("time", "2020"),
                    ("app", "loki"),
                    ("level", "WARN"),
                    ("msg", "a \"b\" c"),
                    ("empty", ""),
                    ("alone", ""),
                ][..],
            ),
            ("", &[]),
            (r#"a=1 b"c d=2"#, &[("a", "1")]),
            (r#"a=1 b=x=y c=2"#, &[("a", "1")]),
            (r#"a="never ends"#, &[]),
            (r#"a="x\ty" b=ä"#, &[("a", "x\ty"), ("b", "ä")]),
            (r#"a="\ud83d x" b=1"#, &[("a", "\u{fffd} x"), ("b", "1")]),
            ("=1 a=2", &[]),
        ] {
            let pairs: Vec<_> = LogfmtPairs::new(text).collect();
            let pairs: Vec<_> = pairs.iter().map(|(k, v)| (*k, &**v)).collect();
            assert_eq!(pairs, expected, "{text}");
        }
    }
}
