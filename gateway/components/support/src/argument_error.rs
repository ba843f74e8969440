//! Errors and warnings from validating a component's arguments.

use std::fmt;

use syntax::decode::Invalid;

/// An invalid argument, such as `poll_timeout must be greater than 0`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{argument} {message}")]
pub struct ArgumentError {
    /// The name of the argument or block, which locates the diagnostic in the configuration.
    pub argument: &'static str,
    /// The problem and how to fix it. It reads on from the name.
    pub message: String,
}

impl ArgumentError {
    /// Creates an error from a message, or from another error, that reads on from `argument`.
    pub fn new(argument: &'static str, message: impl fmt::Display) -> Self {
        Self {
            argument,
            message: message.to_string(),
        }
    }
}

impl From<ArgumentError> for Invalid {
    fn from(error: ArgumentError) -> Self {
        (error.argument, error.message).into()
    }
}

/// A value that is accepted but not honoured: the argument's name, and a message that reads on from
/// it.
pub type ArgumentWarning = (&'static str, String);
