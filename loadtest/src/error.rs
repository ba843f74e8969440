//! The crate's error type. It is only displayed, so it has no variants.

use std::fmt;

/// An error message with the operation, its object and the cause, in lower case and without a full
/// stop.
#[derive(Debug)]
pub struct Error {
    message: String,
}

impl Error {
    /// Creates an error with this message.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// Adds the failed operation to an error.
pub(crate) trait ErrorContext<T> {
    /// The error becomes `"{doing}: {cause}"`.
    fn context(self, operation: impl FnOnce() -> String) -> Result<T, Error>;
}

impl<T, E: fmt::Display> ErrorContext<T> for Result<T, E> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T, Error> {
        self.map_err(|cause| Error::new(format!("{}: {cause}", operation())))
    }
}
