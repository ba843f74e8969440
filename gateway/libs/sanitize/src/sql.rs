//! Sanitizes SQL statements.

use crate::lexer::{SqlDialect, SqlToken, TokenKind, tokens};

/// Replaces each literal, and each run of digits in an identifier, with `?`. Comments are kept.
pub fn sql(statement: &str, dialect: SqlDialect) -> String {
    let mut sanitized = String::with_capacity(statement.len());
    let mut parts = tokens(statement, dialect).peekable();
    let mut before: Option<SqlToken<'_>> = None;

    while let Some(part) = parts.next() {
        let is_in_name = before.is_some_and(|before| before.text == ".");
        match part.kind {
            TokenKind::Space | TokenKind::Comment | TokenKind::Rest => {
                sanitized.push_str(part.text)
            }
            TokenKind::Text => {
                // Keep a type prefix such as `N` or `E`.
                let mark = part.text.chars().next().filter(char::is_ascii_alphabetic);
                sanitized.extend(mark);
                sanitized.push('?');
            }
            // A table name can start with a digit.
            TokenKind::Number
                if part.text.starts_with('.') && before.is_some_and(|it| it.is_name()) =>
            {
                add_name(part.text, &mut sanitized);
            }
            TokenKind::Parameter if part.text.starts_with('@') => sanitized.push_str(part.text),
            TokenKind::Number | TokenKind::Parameter => sanitized.push('?'),
            TokenKind::Word if !is_in_name && is_value(part.text) => sanitized.push('?'),
            TokenKind::Word | TokenKind::Quoted => add_name(part.text, &mut sanitized),
            // The sign is part of the number.
            TokenKind::Sign if matches!(part.text, "+" | "-") => {
                let next = parts.next_if(|next| next.kind == TokenKind::Number);
                sanitized.push_str(next.map_or(part.text, |_| "?"));
            }
            TokenKind::Sign => sanitized.push_str(part.text),
        }
        before = Some(part);
    }
    sanitized.trim().to_owned()
}

fn is_value(word: &str) -> bool {
    let values = ["null", "true", "false"];
    values.iter().any(|value| word.eq_ignore_ascii_case(value))
}

/// Appends an identifier with its digits masked, because table names can contain a date or customer
/// ID.
fn add_name(name: &str, out: &mut String) {
    let mut is_digit = false;
    for char in name.chars() {
        let was_digit = std::mem::replace(&mut is_digit, char.is_ascii_digit());
        match (is_digit, was_digit) {
            (false, _) => out.push(char),
            (true, false) => out.push('?'),
            (true, true) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn literals_are_masked() {
        for (before, after) in [
            (
                "SELECT * FROM users WHERE id = 1",
                "SELECT * FROM users WHERE id = ?",
            ),
            (
                "select 0x124af, 0617, -.018, 1e-1, +01",
                "select ?, ?, ?, ?, ?",
            ),
            (
                "where id = 'j\\'s' and a = 'it''s'",
                "where id = ? and a = ?",
            ),
            (
                "SELECT * FROM \"users table\" where id is NULL and b = TRUE",
                "SELECT * FROM \"users table\" where id is ? and b = ?",
            ),
            (
                "SELECT * FROM users1 where id = ?",
                "SELECT * FROM users? where id = ?",
            ),
            (
                "a = 1 -- it's 5\n and b = '2'",
                "a = ? -- it's 5\n and b = ?",
            ),
            ("/*!hint 1*/ 1 = 1", "/*!hint 1*/ ? = ?"),
            (
                "id = $1 and b = @id2 and c = :name",
                "id = ? and b = @id2 and c = :name",
            ),
            ("select $tag$it's a $ secret$tag$, 1", "select ?, ?"),
            ("'{\"a\": 1}'::jsonb ->> 'a'", "?::jsonb ->> ?"),
            ("where id = 'never closed", "where id = ?"),
            ("SET user:123 john", "SET user:? john"),
            (
                "select \u{4e16}\u{754c} from t where a='\u{1f30a}'",
                "select \u{4e16}\u{754c} from t where a=?",
            ),
            ("SELECT", "SELECT"),
        ] {
            assert_eq!(sql(before, SqlDialect::Other), after, "{before}");
        }
    }

    #[test]
    fn string_boundaries_follow_the_dialect() {
        let statement = "a = 'x\\' and b = 'y' and c = \"z\"";
        for (system, expected) in [
            ("mysql", "a = ?y?"),
            ("postgresql", "a = ? and b = ? and c = \"z\""),
            ("mssql", "a = ? and b = ? and c = \"z\""),
        ] {
            assert_eq!(
                sql(statement, SqlDialect::for_system(system).unwrap()),
                expected,
                "{system}"
            );
        }
        assert_eq!(
            sql("a = E'x\\' b' # 1", SqlDialect::PostgreSql),
            "a = E? # ?"
        );
        assert_eq!(sql("a = \"x\" # 1", SqlDialect::MySql), "a = ? # 1");
        assert_eq!(
            sql("[t 1].[b] = N'x'", SqlDialect::SqlServer),
            "[t ?].[b] = N?"
        );
        // The last letter of a keyword is not a string prefix.
        assert_eq!(
            sql("a LIKE'x\\' and b = 'y'", SqlDialect::PostgreSql),
            "a LIKE? and b = ?"
        );
        assert_eq!(SqlDialect::for_system("redis"), None);
    }

    proptest! {
        #[test]
        fn string_contents_never_leak(before in "[a-z =(]{0,9}", text in "[^'\\\\]{0,20}", statement: String) {
            let shown = sql(&format!("{before}= '\u{1}{text}'"), SqlDialect::Other);
            prop_assert!(!shown.contains('\u{1}'), "{shown}");
            for dialect in [SqlDialect::Other, SqlDialect::MySql, SqlDialect::SqlServer] {
                sql(&statement, dialect);
            }
        }
    }
}
