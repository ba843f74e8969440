//! Hides secrets in the logs, pages and errors that operators see.
//!
//! Known secrets are hidden by value. Patterns hide those that are too short for that, or that no
//! valid configuration declares: passwords in URLs, header values, and values with credential-like
//! names.

mod copyable;
pub(crate) mod extract;
mod irregular_urls;
mod urls;

use std::{borrow::Cow, collections::HashMap, ops::Range};

use syntax::{Diagnostic, Diagnostics, SourceFile, Span, Token, TokenKind, Value, lex};
use transport::secrets::equals_secret;
pub use transport::secrets::{
    HIDDEN, hide as values, hide_and_truncate, is_harmless_header, remember,
};

pub use self::copyable::copyable_source;
pub use self::urls::{is_secret_parameter, url, without_credentials};
pub(crate) use self::urls::{regular_urls, stable_url};

/// Substrings of names that indicate credentials. Names that end in `_file` are paths, and are
/// exempt.
const SECRETS: [&str; 13] = [
    "apikey",
    "authorization",
    "bearertoken",
    "community",
    "cookie",
    "credential",
    "honeycombteam",
    "ingestionkey",
    "licensekey",
    "passwd",
    "password",
    "secret",
    "token",
];

/// Quotes that word processors and chat programs put in place of straight ones.
const TYPOGRAPHIC_QUOTES: [char; 5] = ['“', '”', '„', '‘', '’'];

/// Hides known secrets and the credentials of URLs in a message. The result depends on the
/// configuration, so use [`url`] for names, metric labels and telemetry.
pub fn text(text: &str) -> Cow<'_, str> {
    // Patterns come first, because a secret may be a word that a pattern needs.
    match url(text) {
        Cow::Borrowed(text) => values(text),
        Cow::Owned(text) => Cow::Owned(values(&text).into_owned()),
    }
}

/// Hides each export that equals a secret, however short. Lists of targets are skipped, because
/// their labels often equal a short value by chance.
pub fn exports(value: &Value) -> Value {
    let is_text = |item: &Value| matches!(item, Value::String(_) | Value::OptionalSecret(_));
    match value {
        Value::String(text) if equals_secret(text) => HIDDEN.into(),
        Value::OptionalSecret(text) if equals_secret(text.expose()) => Value::Secret("".into()),
        Value::Array(items) if items.iter().any(is_text) => Value::array(items.iter().map(exports)),
        Value::Object(fields) => {
            let fields = fields.iter();
            Value::object(fields.map(|(name, value)| (name.as_str(), exports(value))))
        }
        _ => value.clone(),
    }
}

/// The role of a string literal in a configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LiteralRole {
    /// A label, an object key or the name of an environment variable.
    Name,
    Value,
    /// A part of a secret's value.
    Secret,
}

/// Hides credentials in configuration source, and the values of the arguments named in `secrets`.
/// Line numbers are preserved. The result is only for reading; see [`copyable_source`].
pub fn source(text: &str, secrets: &[&str]) -> String {
    let hide = |span, role| hide_literal(&text[span_range(span)], role);
    url(&replace_literals(text, secrets, hide)).into_owned()
}

/// Hides the credentials in the source text of a string literal.
fn hide_literal(literal: &str, role: LiteralRole) -> String {
    // The string may itself be a configuration document.
    let shown = || without_named_values(literal, false, authenticates);
    match role {
        LiteralRole::Name => shown(),
        LiteralRole::Value => text(&shown()).into_owned(),
        LiteralRole::Secret => format!("\"{HIDDEN}\""),
    }
}

/// Replaces the string literals of a configuration, and hides the credentials in its comments.
fn replace_literals(
    text: &str,
    secrets: &[&str],
    replace: impl Fn(Span, LiteralRole) -> String,
) -> String {
    let is_secret = |name: &str| authenticates(name) || secrets.contains(&name);
    let file = SourceFile::new("", text);
    let (lexed, _) = lex(&file);

    let mut replacements: Vec<(Span, String)> = Vec::new();
    for (span, role) in classify_strings(&file, &lexed.tokens, is_secret) {
        replacements.push((span, replace(span, role)));
    }
    for comment in lexed.comments.iter().flat_map(|group| &group.comments) {
        let shown = without_named_values(file.slice(comment.span), true, is_secret);
        replacements.push((comment.span, self::text(&shown).into_owned()));
    }

    replacements.sort_by_key(|(span, _)| span.start);
    let mut redacted = String::new();
    let mut copied = 0;
    for (span, replacement) in replacements {
        let span = span_range(span);
        // The lexer can find a comment between typographic quotes.
        if span.start < copied {
            continue;
        }
        let lines = text[span.clone()].matches('\n').count();
        let padding = "\n".repeat(lines.saturating_sub(replacement.matches('\n').count()));
        redacted.extend([&text[copied..span.start], &*replacement, &*padding]);
        copied = span.end;
    }
    redacted + &text[copied..]
}

/// Hides the ranges that [`secret_ranges`] finds.
fn without_named_values(text: &str, is_comment: bool, is_secret: impl Fn(&str) -> bool) -> String {
    let mut redacted = text.to_owned();
    for secret in secret_ranges(text, is_comment, is_secret).into_iter().rev() {
        redacted.replace_range(secret, HIDDEN);
    }
    redacted
}

fn span_range(span: Span) -> Range<usize> {
    span.start as usize..span.end as usize
}

/// Returns the string literals in a configuration with their roles.
fn classify_strings(
    file: &SourceFile,
    tokens: &[Token],
    is_secret: impl Fn(&str) -> bool,
) -> Vec<(Span, LiteralRole)> {
    let kind = |index: Option<usize>| {
        index
            .and_then(|index| tokens.get(index))
            .map(|token| token.kind)
    };
    let mut depth = 0_u32;
    let mut secret_depth = None;
    let mut strings: Vec<(Span, LiteralRole)> = Vec::new();
    // The depth inside the object literal of an attribute such as `headers`.
    let mut header_map = None;

    for (index, token) in tokens.iter().enumerate() {
        // The words between typographic quotes are tokens of their own.
        if strings
            .last()
            .is_some_and(|(span, _)| token.span.start < span.end)
        {
            continue;
        }
        let before = index.checked_sub(1);
        match token.kind {
            TokenKind::Assign if secret_depth.is_none() => {
                let name = before.map(|before| file.slice(tokens[before].span));
                let name = name.unwrap_or_default().trim_matches('"');
                let value = kind(Some(index + 1));
                let is_hidden = is_secret(name)
                    || header_map == Some(depth) && !is_harmless_header(name)
                    // A function call or a reference can build the map from any string.
                    || holds_headers(name) && value == Some(TokenKind::Ident)
                    || name == "value" && has_secret_key(file, tokens, index);
                secret_depth = is_hidden.then_some(depth);
                if holds_headers(name) && value == Some(TokenKind::LeftCurly) {
                    header_map = header_map.or(Some(depth + 1));
                }
                // A map in a list is a type error, whose excerpt would show the values.
                if holds_headers(name)
                    && value == Some(TokenKind::LeftBracket)
                    && kind(Some(index + 2)) == Some(TokenKind::LeftCurly)
                {
                    secret_depth = Some(depth);
                }
            }
            TokenKind::LeftCurly | TokenKind::LeftBracket | TokenKind::LeftParen => depth += 1,
            TokenKind::RightCurly | TokenKind::RightBracket | TokenKind::RightParen => {
                depth = depth.saturating_sub(1);
                secret_depth = secret_depth.filter(|start_depth| depth >= *start_depth);
                header_map = header_map.filter(|inside| depth >= *inside);
            }
            TokenKind::Terminator | TokenKind::Comma => {
                secret_depth = secret_depth.filter(|start_depth| depth > *start_depth);
            }
            // An unterminated string is lexed as an illegal token.
            TokenKind::String | TokenKind::Illegal => {
                let around = index.checked_sub(2);
                let called = around.map(|index| file.slice(tokens[index].span));
                let name = file.slice(token.span).trim_matches('"');
                let is_variable = kind(before) == Some(TokenKind::LeftParen)
                    && called == Some("env")
                    && syntax::printable_variable(name) == name;
                let is_member = kind(before) == Some(TokenKind::LeftBracket)
                    && matches!(
                        kind(around),
                        Some(TokenKind::Ident | TokenKind::RightBracket | TokenKind::RightParen)
                    );
                let is_name = kind(Some(index + 1)) == Some(TokenKind::Assign);
                let is_value = !is_variable && !is_member && !is_name;
                let is_hidden = secret_depth.is_some()
                    || name_without_assignment(file, tokens, index).is_some_and(&is_secret);
                let is_label = kind(Some(index + 1)) == Some(TokenKind::LeftCurly);
                strings.push(if is_hidden && is_value {
                    (with_typographic_string(file, token), LiteralRole::Secret)
                } else if is_value && !is_label {
                    (token.span, LiteralRole::Value)
                } else {
                    (token.span, LiteralRole::Name)
                });
            }
            _ => {}
        }
    }
    strings
}

/// Returns a token's span. That of a typographic quote extends to the next one, or else to the end of
/// the line.
fn with_typographic_string(file: &SourceFile, token: &Token) -> Span {
    if !file.slice(token.span).starts_with(TYPOGRAPHIC_QUOTES) {
        return token.span;
    }
    let rest = &file.text()[token.span.end as usize..];
    let line = rest.lines().next().unwrap_or_default();
    let inside = line.split_inclusive(TYPOGRAPHIC_QUOTES).next();
    Span {
        start: token.span.start,
        end: token.span.end + inside.map_or(0, str::len) as u32,
    }
}

/// Returns the name before a string in the typos `name "value"` and `name: "value"`.
fn name_without_assignment<'a>(
    file: &'a SourceFile,
    tokens: &[Token],
    index: usize,
) -> Option<&'a str> {
    let next = tokens.get(index + 1).map(|token| token.kind);
    // A string before a brace is a block's label.
    if tokens[index].kind != TokenKind::String || next == Some(TokenKind::LeftCurly) {
        return None;
    }
    let name = tokens[..index]
        .iter()
        .rfind(|token| file.slice(token.span) != ":")?;
    Some(file.slice(name.span).trim_matches('"'))
}

/// Whether the enclosing block has a `key` that makes its `value` a secret, as in a `header` block.
fn has_secret_key(file: &SourceFile, tokens: &[Token], index: usize) -> bool {
    let is_border =
        |token: &Token| matches!(token.kind, TokenKind::LeftCurly | TokenKind::RightCurly);
    let start = tokens[..index]
        .iter()
        .rposition(is_border)
        .unwrap_or_default();
    let length = tokens[index..]
        .iter()
        .position(is_border)
        .unwrap_or(tokens.len() - index);

    let mut statements = tokens[start..index + length].windows(3);
    let key = statements.find(|words| file.slice(words[0].span) == "key");
    let key = key.map_or("", |words| file.slice(words[2].span).trim_matches('"'));
    let block = start
        .checked_sub(1)
        .map(|name| file.slice(tokens[name].span));
    authenticates(key) || block.is_some_and(holds_headers) && !is_harmless_header(key)
}

/// Whether an attribute or block of this name can hold HTTP headers or gRPC metadata.
pub fn holds_headers(name: &str) -> bool {
    name.trim_end_matches('s').ends_with("header")
}

/// Whether a target's label sets a query parameter that holds a credential.
pub fn is_secret_label(name: &str) -> bool {
    name.strip_prefix("__param_")
        .is_some_and(is_secret_parameter)
}

/// Characters that end an unquoted value.
const ENDS: [char; 6] = ['\n', '\r', '"', '`', ',', '}'];

/// Finds the values after secret names in a comment or in a document of any language. In a
/// document, an unquoted value after `=` may be an expression, and is kept.
fn secret_ranges(
    text: &str,
    is_comment: bool,
    is_secret: impl Fn(&str) -> bool,
) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut offset = 0;
    while let Some(separator) = text[offset..]
        .find(['=', ':'])
        .map(|separator| offset + separator)
    {
        offset = separator + 1;
        if !is_secret(last_name(&text[..separator])) {
            continue;
        }

        let value = text[offset..].trim_start_matches([' ', '\t']);
        let quotes = ["\\\"", "\"", "'", "`"].into_iter();
        let quote = quotes.clone().find(|quote| value.starts_with(quote));
        let (inside, length) = match quote {
            Some(quote) => {
                let inside = &value[quote.len()..];
                (inside, quoted_length(inside, quote))
            }
            None if is_comment || text[separator..].starts_with(':') => {
                let ends = [value.find(ENDS), value.find("\\n"), value.find("*/")];
                let end = ends.into_iter().flatten().min();
                (value, end.unwrap_or(value.len()))
            }
            None => continue,
        };

        let start = text.len() - inside.len();
        let length = inside[..length].trim_end().len();
        if length > 0 {
            ranges.push(start..start + length);
        }
        offset = start + length;
    }
    ranges
}

/// Returns the length of a quoted string up to its closing quote.
fn quoted_length(text: &str, quote: &str) -> usize {
    let ends = text.match_indices(quote).map(|(end, _)| end);
    let is_escaped = |end: &usize| {
        let before = &text[..*end];
        let slashes = before.len() - before.trim_end_matches('\\').len();
        quote == "\"" && slashes % 2 == 1
    };
    let mut ends = ends.filter(|end| !is_escaped(end));
    ends.next().unwrap_or(text.len())
}

/// Returns the name at the end of `text`, with or without quotes.
fn last_name(text: &str) -> &str {
    let text = text.trim_end_matches([' ', '\t', '"', '\'', '\\']);
    let is_part = |character: char| character.is_alphanumeric() || "_-".contains(character);
    &text[text.trim_end_matches(is_part).len()..]
}

/// Like [`url`], and also hides the values of credentials if the string is a document.
pub fn document(string: &str) -> Cow<'_, str> {
    // URLs and the values in documents both need one of these, and most labels have neither.
    if !string.bytes().any(|byte| matches!(byte, b':' | b'=')) {
        return Cow::Borrowed(string);
    }
    // Only documents are searched, because a message can mention a token without containing one.
    // Some documents are shown quoted.
    let is_document = string.contains('\n')
        || string.contains("\\n")
        || string.trim_start_matches([' ', '"']).starts_with('{');
    if !is_document {
        return url(string);
    }

    let redacted = without_named_values(string, false, authenticates);
    Cow::Owned(url(&redacted).into_owned())
}

/// Hides secrets in the message and the notes of a diagnostic.
pub fn diagnostic(mut diagnostic: Diagnostic) -> Diagnostic {
    for message in diagnostic.notes.iter_mut().chain([&mut diagnostic.message]) {
        *message = text(message).into_owned();
    }
    diagnostic
}

/// Renders diagnostics with secrets hidden in their source excerpts. `secrets` returns the secret
/// argument names for a file.
pub fn diagnostics(all: &Diagnostics, secrets: impl Fn(&str) -> Vec<&'static str>) -> String {
    let mut files: HashMap<&str, Vec<String>> = HashMap::new();
    let mut redacted = Vec::new();
    for diagnostic in all {
        let file = &diagnostic.file;
        let number = diagnostic.file.line_of(diagnostic.span.start);
        let lines = files.entry(file.name()).or_insert_with(|| {
            let hidden = source(file.text(), &secrets(file.text()));
            hidden.lines().map(str::to_owned).collect()
        });
        let line = lines.get(number as usize - 1).map_or("", String::as_str);
        let diagnostic = self::diagnostic(diagnostic.clone());
        let rendered = if line.trim_end() == file.line_text(number).trim_end() {
            Diagnostics::from(diagnostic).render()
        } else {
            diagnostic.render_with(line)
        };
        redacted.push(url(&rendered).into_owned());
    }
    redacted.join("\n")
}

/// Whether a name indicates a credential.
pub fn authenticates(name: &str) -> bool {
    let name: String = name.to_lowercase().replace(['-', '_'], "");
    !name.ends_with("file") && SECRETS.iter().any(|secret| name.contains(secret))
}

#[cfg(test)]
mod tests {
    use transport::secrets::SecretLease;

    use super::*;

    #[test]
    fn url_passwords_are_hidden() {
        for (found, expected) in [
            (
                "http://me:pa:ss@host:1/x?y",
                "http://me:(secret)@host:1/x?y",
            ),
            (
                "cannot ask \"postgres://a:b@c/d\" or redis://:e@f",
                "cannot ask \"postgres://a:(secret)@c/d\" or redis://:(secret)@f",
            ),
            ("http://host:1/a@b:c", "http://host:1/a@b:c"),
            ("ssh://me@host", "ssh://me@host"),
            (
                "Get \"http://me:pw@host/a?x=1&api_key=k&y\": refused, ask http://b?token=t",
                "Get \"http://me:(secret)@host/a?x=1&api_key=(secret)&y\": refused, ask http://b?token=(secret)",
            ),
            ("a://", "a://"),
        ] {
            assert_eq!(text(found), expected);
        }
    }

    #[test]
    fn secrets_in_source_are_hidden() {
        for (found, expected) in [
            ("a = \"b\"\nkey=\"k\"", "a = \"b\"\nkey=\"(secret)\""),
            ("token: \"x\"", "token: \"(secret)\""),
            ("token \"x\"", "token \"(secret)\""),
            ("remote.secret \"x\" { }", "remote.secret \"x\" { }"),
            ("password = \"x\\\"y\"", "password = \"(secret)\""),
            (
                "// token = `z`, old\na = 1 /* the password: x */",
                "// token = `(secret)`, old\na = 1 /* the password: (secret) */",
            ),
            (
                "headers = { \"X-Api-Key\" = \"k\", Accept = \"v\" }",
                "headers = { \"X-Api-Key\" = \"(secret)\", Accept = \"v\" }",
            ),
            (
                "url = \"http://me:pw@host\" == 1",
                "url = \"http://me:(secret)@host\" == 1",
            ),
            ("password = sys.env(\"P\")", "password = sys.env(\"P\")"),
            (
                "password = a.b.data[\"p\"] + \"pepper\"",
                "password = a.b.data[\"p\"] + \"(secret)\"",
            ),
            (
                "key = string.format(\"%s\",\n\t\"k\")\na = \"b\"",
                "key = string.format(\"(secret)\",\n\t\"(secret)\")\na = \"b\"",
            ),
            (
                "credentials = { \"user\" = \"k\" }\na = \"b\"",
                "credentials = { \"user\" = \"(secret)\" }\na = \"b\"",
            ),
            ("key = `a\nb`\nc = 1", "key = \"(secret)\"\n\nc = 1"),
            (
                "content = `{\"password\": \"x\", \"a\": \"b\"}`",
                "content = `{\"password\": \"(secret)\", \"a\": \"b\"}`",
            ),
            (
                "content = \"{\\\"token\\\": \\\"x\\\"}\"\nconfig = `\npassword: x y\nsecret = a.b\n`",
                "content = \"{\\\"token\\\": \\\"(secret)\\\"}\"\nconfig = `\npassword: (secret)\nsecret = a.b\n`",
            ),
            ("secret = \"open", "secret = \"(secret)\""),
            ("key = “a b//c” // d", "key = \"(secret)\" // d"),
            ("key = env(\"Zq7xW4pL\")", "key = env(\"(secret)\")"),
            ("key = env(\"s3AccessKey\")", "key = env(\"s3AccessKey\")"),
            ("key = ‘a\nb = 1", "key = \"(secret)\"\nb = 1"),
            (
                "headers = [{ \"X-Id\" = \"k\" }]\na = \"b\"",
                "headers = [{ \"X-Id\" = \"(secret)\" }]\na = \"b\"",
            ),
        ] {
            assert_eq!(source(found, &["key"]), expected);
        }
    }

    #[test]
    fn known_values_are_hidden_in_source_except_in_names() {
        let _lease = SecretLease::new(&["Wd83kPz1".to_owned(), "Wd83\nkPz2".to_owned()], &[]);
        assert_eq!(
            source(
                "a \"Wd83kPz1\" {\nb = { \"Wd83kPz1\" = \"x Wd83kPz1\" }\nc = `Wd83\nkPz2`\n}",
                &[]
            ),
            "a \"Wd83kPz1\" {\nb = { \"Wd83kPz1\" = \"x (secret)\" }\nc = `(secret)`\n\n}"
        );
    }

    #[test]
    fn known_value_does_not_disable_a_pattern() {
        let _lease = SecretLease::new(&["http://Wd83kPz3".to_owned()], &[]);
        assert_eq!(text("http://Wd83kPz3?token=abc"), "(secret)?token=(secret)");
    }

    #[test]
    fn short_exports_are_hidden_but_not_targets() {
        let _lease = SecretLease::new(&["w7".to_owned()], &[]);
        let all = |text: &str| {
            let targets = Value::array([Value::object([("shard", "w7".into())])]);
            let data = Value::object([("key", text.into()), ("other", "w78".into())]);
            Value::object([("value", text.into()), ("data", data), ("targets", targets)])
        };
        assert_eq!(exports(&all("w7\n")), all(HIDDEN));
    }

    #[test]
    fn secrets_are_hidden_in_documents_but_not_in_messages() {
        for (found, expected) in [
            (
                "a:\n  password: x\n  b: c",
                "a:\n  password: (secret)\n  b: c",
            ),
            ("{password: x, b: \"c\"}", "{password: (secret), b: \"c\"}"),
            ("invalid token: no colon", "invalid token: no colon"),
            (
                "\"a: {password: x}\\nb: c\"",
                "\"a: {password: (secret)}\\nb: c\"",
            ),
        ] {
            assert_eq!(document(found), expected);
        }
    }

    #[test]
    fn header_block_values_are_hidden() {
        for (key, redacted) in [("Authorization", HIDDEN), ("Accept", "x")] {
            let block = |value: &str| {
                format!("header {{\nvalue = {value:?}\nkey = {key:?}\n}}\nb {{ value = \"y\" }}")
            };
            assert_eq!(source(&block("x"), &[]), block(redacted));
        }
    }

    #[test]
    fn excerpts_hide_secrets_and_keep_positions() {
        let file = SourceFile::new("f", "a {\n\tdsn = \"x\",\n\tb = c\n}\n");
        let found = [(14, "comma"), (21, "unknown")];
        let found = found
            .map(|(at, message)| syntax::Diagnostic::error(&file, Span::new(at, at + 1), message));
        let redacted = diagnostics(&found.into_iter().collect(), |_| vec!["dsn"]);
        let expected = "error: comma\n --> f:2:11\n  |\n2 |     dsn = \"(secret)\",\n\n\
                        error: unknown\n --> f:3:6\n  |\n3 |     b = c\n  |         ^\n";
        assert_eq!(redacted, expected);
    }

    #[test]
    fn unknown_headers_are_hidden_in_source() {
        for source_with in [
            "headers = { \"vendor-id\" = \"@\", \"X-Scope-OrgID\" = \"a\" }\nb = { c = \"d\" }",
            "proxy_connect_header = { é = [\"@\"] }",
            "headers = encoding.from_json(\"@\")\nallowed_headers = [\"a\"]\nheader = \"b\"",
            "header {\nkey = \"vendor-id\"\nvalue = \"@\"\n}\naction {\nkey = \"a\"\nvalue = \"b\"\n}",
        ] {
            assert_eq!(source(source_with, &[]), source_with.replace('@', HIDDEN));
        }
    }
}
