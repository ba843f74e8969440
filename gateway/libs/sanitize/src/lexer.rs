//! SQL as words, texts, numbers and signs: as much as it takes to find the names of tables and what nobody else is to
//! read. A statement need not be right, or whole.

/// What differs between databases in how a text is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// A backslash in a text belongs to what follows it.
    #[default]
    Other,
    /// Texts can have double quotes, too, and `#` begins a comment.
    MySql,
    /// A backslash is one like any other, unless an `E` stands before the text.
    PostgreSql,
    /// A backslash is one like any other.
    Standard,
    /// So it is here, and names stand in brackets.
    SqlServer,
}

impl Dialect {
    /// That of a database, by the name that OpenTelemetry's conventions or a library give it; none if it has no SQL.
    pub fn of(system: &str) -> Option<Self> {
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

/// What a part of a statement is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Spaces and line feeds.
    Space,
    /// A comment with its marks.
    Comment,
    /// A keyword or a name.
    Word,
    /// A name in quotes.
    Quoted,
    /// A literal that is a text.
    Text,
    /// A number without its sign.
    Number,
    /// A place for a value: `$1`, `?`, `@name`.
    Parameter,
    /// Anything else: an operator, a bracket.
    Sign,
    /// A comment that does not end.
    Rest,
}

/// A part of a statement. All parts together are the statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token<'s> {
    /// What it is.
    pub kind: Kind,
    /// What is written.
    pub text: &'s str,
}

impl Token<'_> {
    /// Whether it is this keyword or sign.
    pub fn is(&self, text: &str) -> bool {
        matches!(self.kind, Kind::Word | Kind::Sign) && self.text.eq_ignore_ascii_case(text)
    }

    /// Whether it can be a name.
    pub fn is_name(&self) -> bool {
        matches!(self.kind, Kind::Word | Kind::Quoted)
    }
}

/// Signs of several letters, the longest first.
const SIGNS: [&str; 18] = [
    "<=>", "->>", "#>>", "<=", ">=", "<>", "!=", "||", "&&", ":=", "::", "->", "#>", "@>", "<@",
    "<<", ">>", "=>",
];

/// Takes a statement apart.
pub fn tokens(statement: &str, dialect: Dialect) -> impl Iterator<Item = Token<'_>> {
    let mut rest = statement;
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let (kind, length) = next(rest, first, dialect);
        let (text, after) = rest.split_at(length);
        rest = after;
        Some(Token { kind, text })
    })
}

/// What a text begins with, and how many bytes that is: always one letter at least.
fn next(text: &str, first: char, dialect: Dialect) -> (Kind, usize) {
    let second = text[first.len_utf8()..].chars().next();
    let is_mysql = dialect == Dialect::MySql;
    let escapes = matches!(dialect, Dialect::Other | Dialect::MySql);
    match (first, second) {
        _ if first.is_whitespace() => (Kind::Space, span(text, char::is_whitespace)),
        ('-', Some('-')) => (Kind::Comment, span(text, |letter| letter != '\n')),
        ('#', _) if is_mysql => (Kind::Comment, span(text, |letter| letter != '\n')),
        ('/', Some('*')) => match text[2..].find("*/") {
            Some(end) => (Kind::Comment, end + 4),
            None => (Kind::Rest, text.len()),
        },
        ('\'', _) => (Kind::Text, quoted(text, '\'', escapes)),
        // Only such a text has letters there that mean others.
        ('e' | 'E', Some('\'')) if dialect == Dialect::PostgreSql => {
            (Kind::Text, 1 + quoted(&text[1..], '\'', true))
        }
        ('"', _) if is_mysql => (Kind::Text, quoted(text, '"', true)),
        ('"', _) => (Kind::Quoted, quoted(text, '"', false)),
        ('`', _) => (Kind::Quoted, quoted(text, '`', false)),
        ('[', _) if dialect == Dialect::SqlServer => (Kind::Quoted, quoted(text, ']', false)),
        ('$', Some('0'..='9')) => (Kind::Parameter, 1 + span(&text[1..], is_digit)),
        ('$', _) if !is_mysql => dollars(text),
        ('?', _) => (Kind::Parameter, 1),
        ('@', Some(letter)) if is_word(letter) || letter == '@' => {
            let marks = span(text, |letter| letter == '@');
            (Kind::Parameter, marks + span(&text[marks..], is_word))
        }
        ('0'..='9', _) | ('.', Some('0'..='9')) => (Kind::Number, number(text)),
        _ if is_word(first) => (Kind::Word, span(text, is_word)),
        _ => {
            let sign = SIGNS.iter().find(|sign| text.starts_with(**sign));
            (Kind::Sign, sign.map_or(first.len_utf8(), |sign| sign.len()))
        }
    }
}

fn is_digit(letter: char) -> bool {
    letter.is_ascii_digit()
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '_' | '$')
}

/// Bytes at the beginning that are all so.
fn span(text: &str, is_so: impl Fn(char) -> bool) -> usize {
    text.find(|letter| !is_so(letter)).unwrap_or(text.len())
}

/// Bytes up to the closing quote, or all. Two quotes are one that is meant.
fn quoted(text: &str, quote: char, escapes: bool) -> usize {
    let mut letters = text.char_indices().skip(1).peekable();
    while let Some((at, letter)) = letters.next() {
        if letter == '\\' && escapes {
            letters.next();
        } else if letter == quote && letters.next_if(|(_, next)| *next == quote).is_none() {
            return at + 1;
        }
    }
    text.len()
}

/// A text between `$$`, or between `$tag$`.
fn dollars(text: &str) -> (Kind, usize) {
    let tag = 1 + span(&text[1..], |letter| is_word(letter) && letter != '$');
    if !text[tag..].starts_with('$') {
        return (Kind::Sign, 1);
    }
    let tag = &text[..=tag];
    let end = text[tag.len()..].find(tag);
    let length = end.map_or(text.len(), |end| end + 2 * tag.len());
    (Kind::Text, length)
}

/// Digits, letters as in `0x1f`, `1e5` and `1_000`, and the sign of an exponent.
fn number(text: &str) -> usize {
    let length = span(text, |letter| {
        letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_')
    });
    let (found, rest) = text.split_at(length);
    let is_exponent = found.ends_with(['e', 'E']) && !found.starts_with("0x");
    match rest.strip_prefix(['+', '-']) {
        Some(digits) if is_exponent => length + 1 + span(digits, is_digit),
        _ => length,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shown(statement: &str, dialect: Dialect) -> Vec<String> {
        let tokens = tokens(statement, dialect).filter(|token| token.kind != Kind::Space);
        tokens
            .map(|token| format!("{:?} {}", token.kind, token.text))
            .collect()
    }

    #[test]
    fn a_statement_is_taken_apart() {
        assert_eq!(
            shown(
                r#"a."B c"<=-1.5e-3 E'it''s \' me' 'C:\' $1 $x$ ' $x$ /* * */ b--c"#,
                Dialect::PostgreSql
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
            shown("`a``b`=\"x\" @@c #d\n/* e", Dialect::MySql),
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
        fn nothing_is_lost(statement in any::<String>(), mixed in "[-a1'\"`$/*#@?. é;(]{0,40}") {
            for text in [&statement, &mixed] {
                for dialect in [Dialect::MySql, Dialect::PostgreSql, Dialect::SqlServer] {
                    let parts: Vec<&str> = tokens(text, dialect).map(|token| token.text).collect();
                    prop_assert!(parts.iter().all(|part| !part.is_empty()));
                    prop_assert_eq!(&parts.concat(), text);
                }
            }
        }
    }
}
