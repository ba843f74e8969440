//! Hides likely secrets that the configuration does not declare as such: passwords in URLs, header
//! values, and parameters with credential-like names.

mod irregular_urls;
mod urls;

use std::{borrow::Cow, collections::HashMap, ops::Range};

use syntax::{Diagnostics, SourceFile, Span, Token, TokenKind, lex};

pub use self::urls::text;
pub(crate) use self::urls::{regular_urls, stable_url, without_credentials};

/// The placeholder, the same as for arguments of type secret.
pub const HIDDEN: &str = "(secret)";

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

/// Headers whose values are known not to be credentials. Vendors invent header names for their keys, so the values
/// of all other headers are hidden.
const HARMLESS_HEADERS: [&str; 14] = [
    "accept",
    "accept-charset",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "connection",
    "content-encoding",
    "content-language",
    "content-type",
    "host",
    "origin",
    "user-agent",
    "x-prometheus-remote-write-version",
    "x-scope-orgid",
];

/// Hides credentials in configuration source, and the values of the arguments named in `secrets`.
/// Line numbers are preserved.
pub fn source(text: &str, secrets: &[&str]) -> String {
    let is_secret = |name: &str| authenticates(name) || secrets.contains(&name);
    let file = SourceFile::new("", text);
    let (lexed, _) = lex(&file);

    let mut hidden: Vec<(Range<usize>, String)> = Vec::new();
    for (token, is_hidden) in redact_strings(&file, &lexed.tokens, is_secret) {
        let span = span_range(token);
        let literal = file.slice(token);
        if is_hidden {
            let lines = "\n".repeat(literal.matches('\n').count());
            hidden.push((span, format!("\"{HIDDEN}\"{lines}")));
        } else {
            // The string may itself be a configuration document.
            let inside = secret_ranges(literal, false, authenticates).into_iter();
            hidden
                .extend(inside.map(|secret| (shift_range(secret, span.start), HIDDEN.to_owned())));
        }
    }

    for comment in lexed.comments.iter().flat_map(|group| &group.comments) {
        let span = span_range(comment.span);
        let ranges = secret_ranges(file.slice(comment.span), true, is_secret).into_iter();
        hidden.extend(ranges.map(|secret| (shift_range(secret, span.start), HIDDEN.to_owned())));
    }

    hidden.sort_by_key(|(span, _)| span.start);
    let mut redacted = text.to_owned();
    for (span, replacement) in hidden.into_iter().rev() {
        redacted.replace_range(span, &replacement);
    }
    self::text(&redacted).into_owned()
}

fn span_range(span: Span) -> Range<usize> {
    span.start as usize..span.end as usize
}

fn shift_range(range: Range<usize>, offset: usize) -> Range<usize> {
    range.start + offset..range.end + offset
}

/// Returns the string literals in a configuration, and whether each is part of a secret's value.
/// Environment variable names and object keys are not.
fn redact_strings(
    file: &SourceFile,
    tokens: &[Token],
    is_secret: impl Fn(&str) -> bool,
) -> Vec<(Span, bool)> {
    let kind = |index: Option<usize>| {
        index
            .and_then(|index| tokens.get(index))
            .map(|token| token.kind)
    };
    let mut depth = 0_u32;
    let mut secret_depth = None;
    let mut strings = Vec::new();
    // The depth inside the object literal of an attribute such as `headers`.
    let mut header_map = None;

    for (index, token) in tokens.iter().enumerate() {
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
                let is_variable =
                    kind(before) == Some(TokenKind::LeftParen) && called == Some("env");
                let is_member = kind(before) == Some(TokenKind::LeftBracket)
                    && matches!(
                        kind(around),
                        Some(TokenKind::Ident | TokenKind::RightBracket | TokenKind::RightParen)
                    );
                let is_name = kind(Some(index + 1)) == Some(TokenKind::Assign);
                let is_value = !is_variable && !is_member && !is_name;
                let is_hidden = secret_depth.is_some()
                    || name_without_assignment(file, tokens, index).is_some_and(&is_secret);
                strings.push((token.span, is_hidden && is_value));
            }
            _ => {}
        }
    }
    strings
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

/// Whether the value of this header is known not to be a credential.
pub fn is_harmless_header(name: &str) -> bool {
    let mut harmless = HARMLESS_HEADERS.iter();
    harmless.any(|harmless| harmless.eq_ignore_ascii_case(name))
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

/// Like [`text`], and also hides the values of credentials if the string is a document.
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
        return text(string);
    }

    let mut redacted = string.to_owned();
    for secret in secret_ranges(string, false, authenticates)
        .into_iter()
        .rev()
    {
        redacted.replace_range(secret, HIDDEN);
    }
    Cow::Owned(text(&redacted).into_owned())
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
        let rendered = if line.trim_end() == file.line_text(number).trim_end() {
            Diagnostics::from(diagnostic.clone()).render()
        } else {
            diagnostic.render_with(line)
        };
        redacted.push(text(&rendered).into_owned());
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
        ] {
            assert_eq!(source(found, &["key"]), expected);
        }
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
