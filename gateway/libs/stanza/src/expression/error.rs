//! Errors in the source of an expression.

/// An expression does not compile.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// The expression exceeds this length.
    #[error("longer than {0} bytes")]
    TooLong(usize),
    /// The expression exceeds this nesting depth.
    #[error("nested more than {0} levels deep")]
    TooDeep(usize),
    /// A block comment has no end.
    #[error("unclosed comment")]
    UnclosedComment,
    /// A string has no closing quote.
    #[error("missing closing quote: {0}")]
    UnclosedString(String),
    /// A character starts no token.
    #[error("unexpected character {0:?}")]
    Character(char),
    /// A number is malformed or out of range.
    #[error("{0:?} is not a number")]
    Number(String),
    /// A numeric escape is not a Unicode character.
    #[error("invalid character code \"\\{0}\"")]
    CharacterCode(String),
    /// An escape sequence is unknown.
    #[error("unknown escape sequence \"\\{0}\"")]
    Escape(String),
    /// A token is not allowed at its position.
    #[error("unexpected token {0}")]
    UnexpectedToken(String),
    /// An operator or keyword is missing.
    #[error("{0:?} is missing")]
    MissingToken(String),
    /// No name follows this token.
    #[error("expected a name after {0:?}")]
    MissingName(&'static str),
    /// Index brackets are empty.
    #[error("an index is missing between the brackets")]
    MissingIndex,
    /// No operand precedes this token.
    #[error("a value is missing before {0}")]
    MissingValue(String),
    /// The last operand is missing.
    #[error("a value is missing at the end of the expression")]
    Truncated,
    /// A variable is not defined.
    #[error(
        "unknown variable {0:?}: expected body, attributes, resource, timestamp, severity or severity_text"
    )]
    UnknownVariable(String),
    /// A function does not exist.
    #[error("unknown function {name}: expected one of {known}")]
    UnknownFunction {
        /// The function.
        name: String,
        /// The names of all functions.
        known: String,
    },
    /// No method has this name and number of arguments.
    #[error("unknown method {0} with {1} arguments")]
    UnknownMethod(String, usize),
    /// A call has too few or too many arguments.
    #[error("{name} takes {least} to {most} arguments, got {actual}")]
    ArgumentCount {
        /// The function.
        name: &'static str,
        /// The minimum number.
        least: usize,
        /// The maximum number.
        most: usize,
        /// The number in the call.
        actual: usize,
    },
    /// The pattern of `matches` is invalid. Holds the compiler's message.
    #[error("{0}")]
    Regex(String),
}
