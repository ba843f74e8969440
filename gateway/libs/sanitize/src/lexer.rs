//! A SQL lexer, just precise enough to find table names and sensitive literals. It accepts invalid
//! and truncated statements.

/// The quoting rules of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SqlDialect {
    /// A backslash in a string escapes the next character.
    #[default]
    Other,
    /// Strings may also use double quotes, and `#` starts a comment.
    MySql,
    /// A backslash is literal, except in strings prefixed with `E`.
    PostgreSql,
    /// A backslash is literal.
    Standard,
    /// A backslash is literal, and identifiers may be quoted with brackets.
    SqlServer,
}

impl SqlDialect {
    /// Looks up a database by its name in the semantic conventions or in instrumentation libraries.
    /// Returns `None` if it does not use SQL.
    pub fn for_system(system: &str) -> Option<Self> {
        Some(match system {
            "mysql" | "mariadb" => Self::MySql,
            "postgresql" | "cockroachdb" | "redshift" | "aws.redshift" => Self::PostgreSql,
            "sqlite" | "oracle" | "oracle.db" | "db2" | "ibm.db2" => Self::Standard,
            "mssql" | "microsoft.sql_server" => Self::SqlServer,
            "other_sql" | "clickhouse" | "snowflake" | "trino" | "hive" => Self::Other,
            _ => return None,
        })
    }
}

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// Whitespace.
    Space,
    /// A comment, including its delimiters.
    Comment,
    /// A keyword or identifier.
    Word,
    /// A quoted identifier.
    Quoted,
    /// A string literal.
    Text,
    /// A number without its sign.
    Number,
    /// A placeholder: `$1`, `?` or `@name`.
    Parameter,
    /// An operator or punctuation.
    Sign,
    /// An unterminated comment.
    Rest,
}

/// A token. Concatenating all tokens reproduces the statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SqlToken<'s> {
    /// The token's type.
    pub kind: TokenKind,
    /// The source text.
    pub text: &'s str,
}

impl SqlToken<'_> {
    /// Whether the token is this keyword or operator.
    pub fn is(&self, text: &str) -> bool {
        matches!(self.kind, TokenKind::Word | TokenKind::Sign)
            && self.text.eq_ignore_ascii_case(text)
    }

    /// Whether the token can be an identifier.
    pub fn is_name(&self) -> bool {
        matches!(self.kind, TokenKind::Word | TokenKind::Quoted)
    }
}

/// Multi-character operators, longest first.
const SIGNS: [&str; 18] = [
    "<=>", "->>", "#>>", "<=", ">=", "<>", "!=", "||", "&&", ":=", "::", "->", "#>", "@>", "<@",
    "<<", ">>", "=>",
];

/// Splits a statement into tokens.
pub fn tokens(statement: &str, dialect: SqlDialect) -> impl Iterator<Item = SqlToken<'_>> {
    let mut rest = statement;
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let (kind, length) = scan_token(rest, first, dialect);
        let (text, after) = rest.split_at(length);
        rest = after;
        Some(SqlToken { kind, text })
    })
}

/// Returns the type and byte length of the first token, which has at least one character.
fn scan_token(text: &str, first: char, dialect: SqlDialect) -> (TokenKind, usize) {
    let second = text[first.len_utf8()..].chars().next();
    let is_mysql = dialect == SqlDialect::MySql;
    let escapes = matches!(dialect, SqlDialect::Other | SqlDialect::MySql);

    match (first, second) {
        _ if first.is_whitespace() => (TokenKind::Space, scan_while(text, char::is_whitespace)),
        ('-', Some('-')) => (
            TokenKind::Comment,
            scan_while(text, |character| character != '\n'),
        ),
        ('#', _) if is_mysql => (
            TokenKind::Comment,
            scan_while(text, |character| character != '\n'),
        ),
        ('/', Some('*')) => match text[2..].find("*/") {
            Some(end) => (TokenKind::Comment, end + 4),
            None => (TokenKind::Rest, text.len()),
        },
        ('\'', _) => (TokenKind::Text, scan_quoted(text, '\'', escapes)),
        // PostgreSQL recognizes backslash escapes only in such strings.
        ('e' | 'E', Some('\'')) if dialect == SqlDialect::PostgreSql => {
            (TokenKind::Text, 1 + scan_quoted(&text[1..], '\'', true))
        }
        ('"', _) if is_mysql => (TokenKind::Text, scan_quoted(text, '"', true)),
        ('"', _) => (TokenKind::Quoted, scan_quoted(text, '"', false)),
        ('`', _) => (TokenKind::Quoted, scan_quoted(text, '`', false)),
        ('[', _) if dialect == SqlDialect::SqlServer => {
            (TokenKind::Quoted, scan_quoted(text, ']', false))
        }
        ('$', Some('0'..='9')) => (TokenKind::Parameter, 1 + scan_while(&text[1..], is_digit)),
        ('$', _) if !is_mysql => scan_dollar_quoted(text),
        ('?', _) => (TokenKind::Parameter, 1),
        ('@', Some(character)) if is_word(character) || character == '@' => {
            let marks = scan_while(text, |character| character == '@');
            (
                TokenKind::Parameter,
                marks + scan_while(&text[marks..], is_word),
            )
        }
        ('0'..='9', _) | ('.', Some('0'..='9')) => (TokenKind::Number, scan_number(text)),
        _ if is_word(first) => (TokenKind::Word, scan_while(text, is_word)),
        _ => {
            let sign = SIGNS.iter().find(|sign| text.starts_with(**sign));
            (
                TokenKind::Sign,
                sign.map_or(first.len_utf8(), |sign| sign.len()),
            )
        }
    }
}

fn is_digit(character: char) -> bool {
    character.is_ascii_digit()
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$')
}

/// Byte length of the prefix whose characters satisfy the predicate.
fn scan_while(text: &str, predicate: impl Fn(char) -> bool) -> usize {
    text.find(|character| !predicate(character))
        .unwrap_or(text.len())
}

/// Byte length up to the closing quote or the end of the input. A doubled quote is a literal one.
fn scan_quoted(text: &str, quote: char, escapes: bool) -> usize {
    let mut characters = text.char_indices().skip(1).peekable();
    while let Some((at, character)) = characters.next() {
        if character == '\\' && escapes {
            characters.next();
        } else if character == quote && characters.next_if(|(_, next)| *next == quote).is_none() {
            return at + 1;
        }
    }
    text.len()
}

/// A dollar-quoted string, delimited by `$$` or `$tag$`.
fn scan_dollar_quoted(text: &str) -> (TokenKind, usize) {
    let tag = 1 + scan_while(&text[1..], |character| {
        is_word(character) && character != '$'
    });
    if !text[tag..].starts_with('$') {
        return (TokenKind::Sign, 1);
    }
    let tag = &text[..=tag];
    let end = text[tag.len()..].find(tag);
    let length = end.map_or(text.len(), |end| end + 2 * tag.len());
    (TokenKind::Text, length)
}

/// Byte length of a number such as `0x1f`, `1e-5` or `1_000`.
fn scan_number(text: &str) -> usize {
    let length = scan_while(text, |character| {
        character.is_ascii_alphanumeric() || matches!(character, '.' | '_')
    });
    let (found, rest) = text.split_at(length);
    let is_exponent = found.ends_with(['e', 'E']) && !found.starts_with("0x");
    match rest.strip_prefix(['+', '-']) {
        Some(digits) if is_exponent => length + 1 + scan_while(digits, is_digit),
        _ => length,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn describe_tokens(statement: &str, dialect: SqlDialect) -> Vec<String> {
        let tokens = tokens(statement, dialect).filter(|token| token.kind != TokenKind::Space);
        tokens
            .map(|token| format!("{:?} {}", token.kind, token.text))
            .collect()
    }

    #[test]
    fn statements_are_tokenized() {
        assert_eq!(
            describe_tokens(
                r#"a."B c"<=-1.5e-3 E'it''s \' me' 'C:\' $1 $x$ ' $x$ /* * */ b--c"#,
                SqlDialect::PostgreSql
            ),
            [
                "Word a",
                "Sign .",
                "Quoted \"B c\"",
                "Sign <=",
                "Sign -",
                "Number 1.5e-3",
                r"Text E'it''s \' me'",
                r"Text 'C:\'",
                "Parameter $1",
                "Text $x$ ' $x$",
                "Comment /* * */",
                "Word b",
                "Comment --c",
            ]
        );
        assert_eq!(
            describe_tokens("`a``b`=\"x\" @@c #d\n/* e", SqlDialect::MySql),
            [
                "Quoted `a``b`",
                "Sign =",
                "Text \"x\"",
                "Parameter @@c",
                "Comment #d",
                "Rest /* e"
            ]
        );
    }

    proptest! {
        #[test]
        fn tokens_cover_the_input(statement in any::<String>(), mixed in "[-a1'\"`$/*#@?. é;(]{0,40}") {
            for text in [&statement, &mixed] {
                for dialect in [SqlDialect::MySql, SqlDialect::PostgreSql, SqlDialect::SqlServer] {
                    let parts: Vec<&str> = tokens(text, dialect).map(|token| token.text).collect();
                    prop_assert!(parts.iter().all(|part| !part.is_empty()));
                    prop_assert_eq!(&parts.concat(), text);
                }
            }
        }
    }
}
