//! Computes a fingerprint of a statement that ignores literals, whitespace, comments and case. It
//! matches statements in the server log, which have literals, with those in `pg_stat_statements`,
//! which have placeholders.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::lexer::{SqlDialect, SqlToken, TokenKind, tokens};

/// Replaces a literal or placeholder.
const VALUE: &str = "?";

/// Keywords after which a minus sign is part of a number. After an identifier, it is a subtraction.
const BEFORE_VALUES: [&str; 24] = [
    "ALL",
    "AND",
    "BETWEEN",
    "BY",
    "CASE",
    "DEFAULT",
    "DISTINCT",
    "ELSE",
    "FROM",
    "HAVING",
    "ILIKE",
    "IN",
    "LIKE",
    "LIMIT",
    "NOT",
    "OFFSET",
    "ON",
    "OR",
    "RETURNING",
    "SELECT",
    "THEN",
    "TO",
    "WHEN",
    "WHERE",
];

/// Returns the fingerprint as 16 hexadecimal digits, or `None` for an empty statement.
pub(super) fn fingerprint(statement: &str) -> Option<String> {
    let parts = normalize_tokens(statement);
    if parts.is_empty() {
        return None;
    }
    let digest = Sha256::digest(parts.join(" "));
    Some(HEXLOWER.encode(&digest[..8]))
}

/// Returns the lowercase tokens of a statement, with each list of values collapsed to one.
fn normalize_tokens(statement: &str) -> Vec<String> {
    let is_significant =
        |token: &SqlToken<'_>| !matches!(token.kind, TokenKind::Comment | TokenKind::Rest);
    let tokens: Vec<SqlToken<'_>> = tokens(statement, SqlDialect::PostgreSql)
        .filter(is_significant)
        .collect();

    let mut parts: Vec<String> = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        // `B'01'`, `X'1F'` and `N'text'` are one value.
        let is_before_text = tokens
            .get(at + 1)
            .is_some_and(|next| next.kind == TokenKind::Text && next.text.starts_with('\''));
        let is_prefix =
            token.text.len() == 1 && token.text.contains(['b', 'B', 'n', 'N', 'x', 'X']);
        match token.kind {
            TokenKind::Space => {}
            TokenKind::Word if is_prefix && is_before_text => {}
            TokenKind::Text | TokenKind::Number | TokenKind::Parameter => push_value(&mut parts),
            TokenKind::Word if is_constant(token, &parts) => push_value(&mut parts),
            TokenKind::Quoted => parts.push(token.text.to_owned()),
            _ => {
                parts.push(token.text.to_lowercase());
                collapse_rows(&mut parts);
            }
        }
    }

    while parts.last().is_some_and(|last| last == ";") {
        parts.pop();
    }
    parts
}

/// Whether a keyword is a literal, as in `a = NULL`, and not part of a test, as in `a IS NOT NULL`.
fn is_constant(word: &SqlToken<'_>, before: &[String]) -> bool {
    let is_one = ["FALSE", "NULL", "TRUE"].iter().any(|name| word.is(name));
    let is_test = match before {
        [.., is, not] if not == "not" => is == "is",
        [.., is] => is == "is",
        [] => false,
    };
    is_one && !is_test
}

fn push_value(parts: &mut Vec<String>) {
    if let [before @ .., minus] = &parts[..]
        && minus == "-"
        && before.last().is_none_or(|last| begins_value(last))
    {
        parts.pop();
    }
    match &parts[..] {
        // Collapse a list of values.
        [.., value, comma] if value == VALUE && comma == "," => parts.truncate(parts.len() - 1),
        _ => parts.push(VALUE.to_owned()),
    }
}

/// Whether an operand is expected after this token.
fn begins_value(part: &str) -> bool {
    let is_sign = !part.starts_with(|character: char| {
        character.is_alphanumeric() || character == '_' || character == '"'
    });
    let is_end = [")", "]", VALUE].contains(&part);
    is_sign && !is_end
        || BEFORE_VALUES
            .iter()
            .any(|word| part.eq_ignore_ascii_case(word))
}

/// Collapses repeated rows, as in `VALUES (?), (?)`.
fn collapse_rows(parts: &mut Vec<String>) {
    const ROW: [&str; 7] = ["(", VALUE, ")", ",", "(", VALUE, ")"];
    let before = parts.len().checked_sub(ROW.len());
    if before.is_some_and(|before| parts[before..] == ROW) {
        parts.truncate(parts.len() - 4);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_and_placeholders_have_same_fingerprint() {
        for (logged, counted) in [
            (
                "SELECT * FROM orders WHERE id = 5 AND name = 'it''s' -- why",
                "select *  from Orders where id = $1 and name = $2",
            ),
            (
                "SELECT a FROM t WHERE a IN (1, -2, 3);",
                "SELECT a FROM t WHERE a IN ($1, $2)",
            ),
            (
                "SELECT a FROM t WHERE a IN (1, 2)",
                "SELECT a FROM t WHERE a IN ($1 /*, ... */)",
            ),
            (
                "SELECT a - 1, a -1 FROM t LIMIT -1",
                "SELECT a - $1, a -$2 FROM t LIMIT $3",
            ),
            (
                "INSERT INTO t VALUES (1, NULL, true), (2, E'a\\'b', X'1F')",
                "INSERT INTO t VALUES ($1, $2, $3), ($4, $5, $6)",
            ),
            (
                "SELECT '1 day'::interval, DATE '2026-12-20', $$x$$",
                "SELECT $1::interval, DATE $2, $3",
            ),
        ] {
            assert_eq!(
                normalize_tokens(logged),
                normalize_tokens(counted),
                "{logged}"
            );
            assert_eq!(fingerprint(logged), fingerprint(counted));
        }
        assert_eq!(fingerprint("SELECT 1").map(|text| text.len()), Some(16));
        assert_eq!(fingerprint(" /* nothing */ ;"), None);
    }

    #[test]
    fn different_statements_have_different_fingerprints() {
        let statements = [
            "SELECT a FROM t WHERE b IS NULL",
            "SELECT a FROM t WHERE b IS NOT NULL",
            "SELECT a FROM t WHERE b = NULL",
            "SELECT a FROM t WHERE b = -c",
            "SELECT a FROM \"T\" WHERE b = 1",
            "SELECT a FROM t WHERE b = 1 OR c = 1",
        ];
        let found: std::collections::BTreeSet<_> = statements.map(fingerprint).into();
        assert_eq!(found.len(), statements.len());
    }
}
