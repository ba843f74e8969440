//! Analyzes SQL statements: extracts table names, checks that a statement is read-only, and redacts
//! literals.

use std::collections::BTreeSet;

use super::lexer::{SqlDialect, SqlToken, TokenKind, tokens};

/// Replaces a literal.
const PLACEHOLDER: &str = "?";

/// The suffix that servers add to truncated text.
const CUT: &str = "...";

/// Keywords that prevent explaining a statement. Most of them write.
const WRITING: [&str; 49] = [
    "ALTER",
    "ANALYZE",
    "BEGIN",
    "CALL",
    "CLOSE",
    "CLUSTER",
    "COMMIT",
    "COPY",
    "CREATE",
    "DATABASE",
    "DEALLOCATE",
    "DECLARE",
    "DELAYED",
    "DELETE",
    "DISCARD",
    "DO",
    "DROP",
    "EXECUTE",
    "EXPLAIN",
    "GRANT",
    "HIGH_PRIORITY",
    "IGNORE",
    "INSERT",
    "KILL",
    "LISTEN",
    "LOAD",
    "LOW_PRIORITY",
    "MERGE",
    "NOTIFY",
    "OPTIMIZE",
    "PREPARE",
    "QUICK",
    "REINDEX",
    "RENAME",
    "REPLACE",
    "RESET",
    "REVOKE",
    "ROLLBACK",
    "SAVEPOINT",
    "SCHEMA",
    "SET",
    "SHOW",
    "TRANSACTION",
    "TRUNCATE",
    "UNLISTEN",
    "UPDATE",
    "UPSERT",
    "USE",
    "VACUUM",
];

/// Keywords from that list that are functions when followed by a parenthesis.
const FUNCTIONS: [&str; 5] = ["DATABASE", "INSERT", "REPLACE", "SCHEMA", "TRUNCATE"];

/// Keywords that precede a table name.
const BEFORE_TABLES: [&str; 8] = [
    "EXISTS",
    "FROM",
    "INTO",
    "JOIN",
    "ONLY",
    "STRAIGHT_JOIN",
    "TABLE",
    "UPDATE",
];

/// Keywords that can precede a list of tables.
const LISTS: [&str; 4] = ["FROM", "JOIN", "STRAIGHT_JOIN", "UPDATE"];

/// Keywords that can appear where a table name is expected.
const NO_TABLES: [&str; 15] = [
    "AS",
    "EXISTS",
    "IF",
    "IGNORE",
    "INTO",
    "LATERAL",
    "LOW_PRIORITY",
    "NOT",
    "NOWAIT",
    "OF",
    "ONLY",
    "SELECT",
    "SET",
    "SKIP",
    "TABLE",
];

/// Keywords that end a list of tables.
const AFTER_TABLES: [&str; 17] = [
    "CROSS", "FOR", "GROUP", "HAVING", "INNER", "JOIN", "LEFT", "LIMIT", "NATURAL", "ON", "ORDER",
    "RIGHT", "SELECT", "SET", "UNION", "USING", "WHERE",
];

/// Tokenizes a statement, without whitespace and comments.
fn significant_tokens(statement: &str, dialect: SqlDialect) -> Vec<SqlToken<'_>> {
    let is_part =
        |token: &SqlToken<'_>| !matches!(token.kind, TokenKind::Space | TokenKind::Comment);
    tokens(statement, dialect).filter(is_part).collect()
}

/// Whether the server truncated the statement.
pub(super) fn is_cut(statement: &str) -> bool {
    statement.ends_with(CUT)
}

/// Replaces all literals with a placeholder.
pub(super) fn redact_literals(statement: &str, dialect: SqlDialect) -> String {
    let render = |token: SqlToken<'_>| match token.kind {
        TokenKind::Text | TokenKind::Number | TokenKind::Rest => PLACEHOLDER.to_owned(),
        _ => token.text.to_owned(),
    };
    tokens(statement, dialect).map(render).collect::<String>()
}

/// Removes comments and replaces string literals, because servers do not normalize passwords.
pub(super) fn strip_secrets(statement: &str, dialect: SqlDialect) -> String {
    let render = |token: SqlToken<'_>| match token.kind {
        TokenKind::Comment | TokenKind::Rest => String::new(),
        TokenKind::Text => PLACEHOLDER.to_owned(),
        _ => token.text.to_owned(),
    };
    let text: String = tokens(statement, dialect).map(render).collect();
    text.trim().to_owned()
}

/// Normalizes a condition from a MySQL plan: lowercase, space-separated and redacted.
pub(super) fn normalize_condition(text: &str) -> String {
    let mut normalized: Vec<String> = Vec::new();
    let parts = significant_tokens(text, SqlDialect::MySql);
    for (at, part) in parts.iter().enumerate() {
        let is_value = matches!(
            part.kind,
            TokenKind::Text | TokenKind::Number | TokenKind::Parameter
        ) || part.is("null")
            || (part.is("*") && normalized.last().is_some_and(|last| last == "("));
        let is_charset = part.kind == TokenKind::Word
            && part.text.starts_with('_')
            && parts
                .get(at + 1)
                .is_some_and(|next| next.kind == TokenKind::Text);
        match (&mut normalized[..], is_value) {
            // Collapse a list of values.
            ([.., value, comma], true)
                if comma == "," && (value == PLACEHOLDER || value == CUT) =>
            {
                CUT.clone_into(value);
                normalized.pop();
            }
            (_, true) => normalized.push(PLACEHOLDER.to_owned()),
            _ if is_charset => normalized.push("(_charset)".to_owned()),
            _ => normalized.push(part.text.to_lowercase()),
        }
    }
    normalized.join(" ")
}

/// Whether the text is a single read-only statement, and so is safe to explain.
pub(super) fn is_reading(statement: &str, dialect: SqlDialect) -> bool {
    let parts = significant_tokens(statement, dialect);
    let mut locks = 0;
    let mut is_over = false;
    for (at, part) in parts.iter().enumerate() {
        if is_over || part.kind == TokenKind::Rest {
            return false;
        }
        is_over = part.is(";");
        // `FOR UPDATE` and `FOR NO KEY UPDATE` do not write.
        locks = if part.is("FOR") {
            4
        } else {
            locks - i32::from(locks > 0)
        };
        let is_called = parts.get(at + 1).is_some_and(|next| next.is("("));
        let writes = part.kind == TokenKind::Word
            && WRITING.iter().any(|word| part.is(word))
            && !(part.is("UPDATE") && locks > 0)
            && !(is_called && FUNCTIONS.iter().any(|word| part.is(word)));
        if writes {
            return false;
        }
    }
    true
}

/// A table reference.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TableName {
    pub(super) schema: Option<String>,
    pub(super) table: String,
}

impl std::fmt::Display for TableName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(schema) = &self.schema {
            write!(formatter, "{schema}.")?;
        }
        formatter.write_str(&self.table)
    }
}

/// Returns the normalized names of the tables that a statement references.
pub(super) fn find_tables(statement: &str, dialect: SqlDialect) -> BTreeSet<TableName> {
    let parts = significant_tokens(statement.trim_end_matches(CUT), dialect);
    let common = find_cte_names(&parts, dialect);
    let mut tables = BTreeSet::new();
    let mut here = NestingLevel::default();
    let mut above = Vec::new();
    let mut is_next = false;
    let mut at = 0;

    while let Some(part) = parts.get(at) {
        let before = at.checked_sub(1).map(|before| &parts[before]);
        let is_table = is_next
            && part.is_name()
            && (part.kind == TokenKind::Quoted || !NO_TABLES.iter().any(|word| part.is(word)));
        if is_table {
            let (name, end) = parse_name(&parts, at, dialect);
            let is_filled = before.is_some_and(|before| before.is("INTO"));
            let is_called = parts.get(end).is_some_and(|next| next.is("("));
            let is_common = name.schema.is_none() && common.contains(&name.table);
            if !is_common && (is_filled || !is_called) {
                tables.insert(name);
            }
            is_next = false;
            at = end;
            continue;
        }
        is_next = here.is_list && part.is(",");
        if part.is("(") {
            let is_call =
                before.is_some_and(|before| before.kind == TokenKind::Word && !is_keyword(before));
            above.push(std::mem::replace(
                &mut here,
                NestingLevel {
                    is_call,
                    is_list: false,
                },
            ));
        } else if part.is(")") {
            here = above.pop().unwrap_or_default();
        } else if part.kind == TokenKind::Word {
            is_next =
                BEFORE_TABLES.iter().any(|word| part.is(word)) && !is_other(before, part, here);
            here.is_call &= !part.is("SELECT");
            here.is_list &= !AFTER_TABLES.iter().any(|word| part.is(word));
            here.is_list |= is_next && LISTS.iter().any(|word| part.is(word));
        }
        at += 1;
    }
    tables
}

/// Parser state for one level of parentheses.
#[derive(Clone, Copy, Default)]
struct NestingLevel {
    /// Whether this is a function call, where `FROM` has another meaning.
    is_call: bool,
    /// Whether a comma introduces another table.
    is_list: bool,
}

/// Whether a keyword that usually precedes a table has another meaning here.
fn is_other(before: Option<&SqlToken<'_>>, word: &SqlToken<'_>, here: NestingLevel) -> bool {
    let follows =
        |words: &[&str]| before.is_some_and(|part| words.iter().any(|word| part.is(word)));
    match word.text.to_ascii_uppercase().as_str() {
        "FROM" => follows(&["DISTINCT"]) || here.is_call,
        "UPDATE" => follows(&["DO", "FOR", "KEY", "ON"]),
        _ => false,
    }
}

/// Whether a word is a keyword, so that a following parenthesis is not a function call.
fn is_keyword(word: &SqlToken<'_>) -> bool {
    const WORDS: [&str; 14] = [
        "ALL", "AND", "ANY", "AS", "BY", "EXISTS", "FROM", "IN", "JOIN", "LATERAL", "NOT", "ON",
        "OR", "WHERE",
    ];
    WORDS.iter().any(|known| word.is(known))
}

/// Parses a qualified name at `at`. Returns it and the index of the next token.
fn parse_name(parts: &[SqlToken<'_>], mut at: usize, dialect: SqlDialect) -> (TableName, usize) {
    let mut steps = vec![normalize_identifier(&parts[at], dialect)];
    at += 1;
    while let [dot, next, ..] = &parts[at..]
        && dot.is(".")
        && next.is_name()
    {
        steps.push(normalize_identifier(next, dialect));
        at += 2;
    }
    let table = steps.pop().unwrap_or_default();
    let schema = steps.pop();
    (TableName { schema, table }, at)
}

/// Unquotes an identifier, or folds its case as the server does.
fn normalize_identifier(part: &SqlToken<'_>, dialect: SqlDialect) -> String {
    match (part.kind, dialect) {
        (TokenKind::Quoted, _) => {
            let quote = &part.text[..1];
            let text = part.text[1..].strip_suffix(quote);
            text.unwrap_or(&part.text[1..])
                .replace(&quote.repeat(2), quote)
        }
        (_, SqlDialect::PostgreSql) => part.text.to_lowercase(),
        _ => part.text.to_owned(),
    }
}

/// The names of common table expressions, which look like tables: `WITH name (...) AS (`.
fn find_cte_names(parts: &[SqlToken<'_>], dialect: SqlDialect) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if !parts.iter().any(|part| part.is("WITH")) {
        return names;
    }
    for (at, _) in parts.iter().enumerate().filter(|(_, part)| part.is("AS")) {
        let mut following = parts[at + 1..].iter();
        let is_body = following.find(|part| !part.is("NOT") && !part.is("MATERIALIZED"));
        if !is_body.is_some_and(|part| part.is("(")) {
            continue;
        }
        let mut before = parts[..at].iter().rev();
        let mut last = before.next();
        if last.is_some_and(|part| part.is(")")) {
            last = before.find(|part| part.is("(")).and(before.next());
        }
        names.extend(
            last.filter(|part| part.is_name())
                .map(|part| normalize_identifier(part, dialect)),
        );
    }
    names
}

/// Extracts the trace context from a trailing SQLCommenter comment: `/*traceparent='00-...'*/`.
pub(super) fn find_traceparent(statement: &str) -> Option<&str> {
    let (_, comment) = statement.rsplit_once("/*")?;
    let (comment, _) = comment.split_once("*/")?;
    let value = comment.split(',').find_map(|pair| {
        let (name, value) = pair.split_once('=')?;
        name.trim()
            .eq_ignore_ascii_case("traceparent")
            .then_some(value)
    })?;
    let value = value.trim().trim_matches(['\'', '"']).trim();
    (!value.is_empty()).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::{SqlDialect::*, *};

    #[test]
    fn redacts_literals() {
        for (statement, expected) in [
            (
                "SELECT * FROM users WHERE id = 123 AND name = 'john'",
                "SELECT * FROM users WHERE id = ? AND name = ?",
            ),
            (
                "((status)::text = ANY ('{a,b}'::text[])) AND t1.x2 > $1 AND price/2 < 0.5e3",
                "((status)::text = ANY (?::text[])) AND t1.x2 > $1 AND price/? < ?",
            ),
            ("SELECT $x$secret$x$, 'cut", "SELECT ?, ?"),
        ] {
            assert_eq!(redact_literals(statement, PostgreSql), expected);
        }
        assert_eq!(
            strip_secrets(" /*a*/ ALTER ROLE x PASSWORD 'hunter2' -- why", PostgreSql),
            "ALTER ROLE x PASSWORD ?"
        );
        assert_eq!(
            strip_secrets("SELECT $1::numeric(10,2)", PostgreSql),
            "SELECT $1::numeric(10,2)"
        );
    }

    #[test]
    fn conditions_match_alloy() {
        for (text, expected) in [
            (
                "(`employees`.`de`.`to_date` = DATE'9999-01-01')",
                "( `employees` . `de` . `to_date` = date ? )",
            ),
            (
                "((month(`e`.`d`) = <cache>(month(curdate()))) and (`s`.`salary` > 100000))",
                "( ( month ( `e` . `d` ) = < cache > ( month ( curdate ( ) ) ) ) and ( `s` . `salary` > ? ) )",
            ),
            (
                "(`a` in (1,'x',3) and count(*) * 1.5 >= NULL or `b` = _utf8mb4'y')",
                "( `a` in ( ... ) and count ( ? ) * ? >= ? or `b` = (_charset) ? )",
            ),
        ] {
            assert_eq!(normalize_condition(text), expected);
        }
    }

    #[test]
    fn only_read_only_statements_are_explained() {
        for statement in [
            "SELECT replace(a, 'x', 'y') FROM t WHERE note = 'DROP it' /* UPDATE */;",
            "SELECT * FROM t FOR UPDATE",
            "SELECT * FROM t WHERE a = $1 FOR NO KEY UPDATE",
            "WITH a AS (SELECT 1) SELECT * FROM a",
            "SELECT \"set\" FROM t",
        ] {
            assert!(is_reading(statement, PostgreSql), "{statement}");
        }
        for statement in [
            "UPDATE t SET a = 1",
            "WITH a AS (DELETE FROM t RETURNING *) SELECT * FROM a",
            "SELECT 1; SELECT 2",
            "select 1 for share; update t",
            "INSERT INTO t VALUES (1)",
            "SELECT 1 /* cut",
            "truncate t",
        ] {
            assert!(!is_reading(statement, PostgreSql), "{statement}");
        }
    }

    #[test]
    fn extracts_table_names() {
        let found = |statement: &str, dialect| {
            let names = find_tables(statement, dialect).into_iter();
            names
                .map(|name| name.to_string())
                .collect::<Vec<_>>()
                .join(" ")
        };
        for (statement, expected) in [
            (
                "SELECT * FROM a x, \"B\" AS y, s.c WHERE d IN (SELECT e FROM f)",
                "B a f s.c",
            ),
            (
                "SELECT extract(epoch FROM now()), trim(BOTH $1 FROM x) FROM T",
                "t",
            ),
            (
                "SELECT array(SELECT x FROM a) FROM b LEFT JOIN c USING (id, d)",
                "a b c",
            ),
            (
                "WITH RECURSIVE r(n) AS (SELECT 1 FROM a), q AS MATERIALIZED (SELECT 2) SELECT * FROM r, q, s",
                "a s",
            ),
            (
                "INSERT INTO s.users(name) VALUES ($1) ON CONFLICT DO UPDATE SET x = $2",
                "s.users",
            ),
            (
                "UPDATE ONLY a SET b = $1, c = $2 FROM d WHERE a.x IS DISTINCT FROM d.x",
                "a d",
            ),
            ("SELECT * FROM a, b FOR UPDATE OF a SKIP LOCKED", "a b"),
            ("DELETE FROM a USING b", "a"),
            (
                "SELECT * FROM generate_series($1, $2) x, LATERAL (SELECT 1) y, t",
                "t",
            ),
            ("DROP TABLE IF EXISTS a", "a"),
            ("SELECT a, b FROM t ORDER BY c, d", "t"),
            ("SELECT * FROM t WHERE x...", "t"),
        ] {
            assert_eq!(found(statement, PostgreSql), expected, "{statement}");
        }
        for (statement, expected) in [
            (
                "SELECT * FROM `Shop` . `Orders` AS `o` JOIN `items` ON ...",
                "items Shop.Orders",
            ),
            (
                "INSERT INTO `t` ( `a` , `b` ) VALUES (...) ON DUPLICATE KEY UPDATE `a` = ?",
                "t",
            ),
        ] {
            assert_eq!(found(statement, MySql), expected, "{statement}");
        }
    }

    #[test]
    fn extracts_traceparent_from_trailing_comment() {
        for (statement, expected) in [
            (
                "SELECT 1 /*traceparent='00-ab-cd-01'*/",
                Some("00-ab-cd-01"),
            ),
            (
                "SELECT 1 /* app='x', TraceParent=\"00-ab\" */",
                Some("00-ab"),
            ),
            ("/*traceparent='a'*/ SELECT 1 /*b*/", None),
            ("SELECT 1 /*traceparent='00-a...", None),
        ] {
            assert_eq!(find_traceparent(statement), expected);
        }
    }
}
