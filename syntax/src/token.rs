//! Tokens.

use std::fmt;

use crate::source::Span;

/// A token. Its text is the source text of its span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token {
    /// The kind of token.
    pub kind: TokenKind,
    /// The source span.
    pub span: Span,
}

/// The kinds of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenKind {
    /// Invalid input, which the lexer has reported.
    Illegal,
    /// The end of the input.
    End,
    /// A line break that ends a statement.
    Terminator,
    /// An identifier.
    Ident,
    /// An integer.
    Number,
    /// A number with a fraction or an exponent.
    Float,
    /// A string in double quotes or backticks, including the quotes.
    String,
    /// `true` or `false`.
    Bool,
    /// `null`.
    Null,
    /// `||`
    Or,
    /// `&&`
    And,
    /// `!`
    Not,
    /// `=`
    Assign,
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterEqual,
    /// `+`
    Add,
    /// `-`
    Sub,
    /// `*`
    Mul,
    /// `/`
    Div,
    /// `%`
    Mod,
    /// `^`
    Pow,
    /// `{`
    LeftCurly,
    /// `}`
    RightCurly,
    /// `(`
    LeftParen,
    /// `)`
    RightParen,
    /// `[`
    LeftBracket,
    /// `]`
    RightBracket,
    /// `,`
    Comma,
    /// `.`
    Dot,
}

impl TokenKind {
    /// Returns the token's text, if it is fixed.
    pub fn text(self) -> Option<&'static str> {
        Some(match self {
            Self::Or => "||",
            Self::And => "&&",
            Self::Not => "!",
            Self::Assign => "=",
            Self::Equal => "==",
            Self::NotEqual => "!=",
            Self::Less => "<",
            Self::LessEqual => "<=",
            Self::Greater => ">",
            Self::GreaterEqual => ">=",
            Self::Add => "+",
            Self::Sub => "-",
            Self::Mul => "*",
            Self::Div => "/",
            Self::Mod => "%",
            Self::Pow => "^",
            Self::LeftCurly => "{",
            Self::RightCurly => "}",
            Self::LeftParen => "(",
            Self::RightParen => ")",
            Self::LeftBracket => "[",
            Self::RightBracket => "]",
            Self::Comma => ",",
            Self::Dot => ".",
            _ => return None,
        })
    }

    /// Whether a line break after this token ends the statement.
    pub(crate) fn ends_statement(self) -> bool {
        matches!(
            self,
            Self::Ident
                | Self::Number
                | Self::Float
                | Self::String
                | Self::Bool
                | Self::Null
                | Self::RightCurly
                | Self::RightParen
                | Self::RightBracket
        )
    }

    /// Returns the precedence of a binary operator, or `None` for other tokens.
    pub(crate) fn precedence(self) -> Option<u8> {
        Some(match self {
            Self::Or => 1,
            Self::And => 2,
            Self::Equal
            | Self::NotEqual
            | Self::Less
            | Self::LessEqual
            | Self::Greater
            | Self::GreaterEqual => 3,
            Self::Add | Self::Sub => 4,
            Self::Mul | Self::Div | Self::Mod => 5,
            Self::Pow => 6,
            _ => return None,
        })
    }
}

impl fmt::Display for TokenKind {
    /// Formats the token kind for an error message.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Illegal => "an illegal character",
            Self::End => "the end of the file",
            Self::Terminator => "the end of the line",
            Self::Ident => "a name",
            Self::Number | Self::Float => "a number",
            Self::String => "a string",
            Self::Bool => "a boolean",
            Self::Null => "null",
            _ => return write!(f, "`{}`", self.text().unwrap_or_default()),
        };
        f.write_str(name)
    }
}
