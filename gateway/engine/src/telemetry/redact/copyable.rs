//! Hides secrets in source text that an operator may copy into a configuration.
//!
//! The placeholder is outside the quotes, where it is an unknown identifier. A copy therefore fails
//! to load, instead of running with another value.

use syntax::{SourceFile, Span};

use super::{
    HIDDEN, LiteralRole, extract::hidden_parts, hide_literal, replace_literals, span_range, text,
    url, values,
};

/// Parts of regular expressions, templates and masks, as they are written in source text.
const PATTERN_MARKERS: [&str; 10] = ["[", "**", "\\S", "\\d", "\\w", ".*", ".+", "$1", "${", "{{"];

/// Hides credentials in valid configuration source, and the values of the arguments named in
/// `secrets`. Line numbers are preserved. `is_expression` selects the string literals that describe
/// telemetry, where a word such as `password` is not followed by a credential.
pub fn copyable_source(
    source: &str,
    secrets: &[&str],
    is_expression: impl Fn(Span) -> bool,
) -> String {
    replace_literals(source, secrets, |span, role| {
        let literal = &source[span_range(span)];
        let shown = if role != LiteralRole::Name && is_expression(span) {
            hide_in_expression(literal)
        } else {
            url(&hide_literal(literal, role)).into_owned()
        };
        if shown == literal || literal == "\"\"" {
            literal.to_owned()
        } else {
            unquote_placeholders(&shown)
        }
    })
}

/// Hides known secrets and the credentials of URLs, but not a pattern that matches such credentials.
fn hide_in_expression(literal: &str) -> String {
    let without_credentials = url(literal);
    let is_pattern = |part: &&str| PATTERN_MARKERS.iter().any(|marker| part.contains(marker));
    let parts = hidden_parts(literal, &without_credentials);
    let patterns = parts.into_iter().filter(is_pattern).count();
    let has_secret = patterns < without_credentials.matches(HIDDEN).count()
        || values(&without_credentials) != without_credentials;
    if has_secret {
        text(literal).into_owned()
    } else {
        literal.to_owned()
    }
}

/// Turns `"a(secret)b"` into `"a" + (secret) + "b"`.
fn unquote_placeholders(literal: &str) -> String {
    let quote = if literal.starts_with('`') { '`' } else { '"' };
    let sum = literal.replace(HIDDEN, &format!("{quote} + {HIDDEN} + {quote}"));
    let sum = sum
        .trim_start_matches(&format!("{quote}{quote} + "))
        .trim_end_matches(&format!(" + {quote}{quote}"));

    // Hiding a value can remove one half of an escape sequence.
    let (expression, diagnostics) = syntax::parse_expression(&SourceFile::new("", sum));
    if diagnostics.has_errors() || syntax::expression_references(&expression).is_empty() {
        HIDDEN.to_owned()
    } else {
        sum.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use transport::secrets::SecretLease;

    use super::*;

    #[test]
    fn placeholders_are_outside_of_strings() {
        for (source, expected) in [
            (r#"key = "k""#, "key = (secret)"),
            (r#"key = """#, r#"key = """#),
            (r#"key = sys.env("K")"#, r#"key = sys.env("K")"#),
            (
                r#"a = "http://me:pw@host""#,
                r#"a = "http://me:" + (secret) + "@host""#,
            ),
            (
                "a = `\npassword: x\nb: c`",
                "a = `\npassword: ` + (secret) + `\nb: c`",
            ),
            (r#"a = "\"password\":\\s*\"(.*)\"""#, "a = (secret)"),
        ] {
            assert_eq!(copyable_source(source, &["key"], |_| false), expected);
        }
    }

    #[test]
    fn expressions_lose_only_real_secrets() {
        let _lease = SecretLease::new(&["Lr62mWq9".to_owned()], &[]);
        for source in [
            r#"a = "password: (\\S+)""#,
            r#"a = "\"password\":\\s*\"([^\"]*)\"""#,
            r#"a = { token_type = "auth.token_type" }"#,
            "a = `https://[a-z]+:([^@]+)@`",
            "a = `https://***:***@`",
        ] {
            assert_eq!(copyable_source(source, &[], |_| true), source);
        }
        for (source, expected) in [
            (r#"a = "x Lr62mWq9""#, r#"a = "x " + (secret)"#),
            (
                "a = `http://me:pw@host`",
                "a = `http://me:` + (secret) + `@host`",
            ),
        ] {
            assert_eq!(copyable_source(source, &[], |_| true), expected);
        }
    }
}
