//! The error that components return to the engine.

use std::{error::Error, fmt, ops::Deref, sync::Arc};

/// Why a component could not be built, or could not continue.
///
/// The engine only reports these errors, so one type serves all components. `?` converts any error
/// or message into it, and [`ErrorContext`] adds what was being attempted. `Display` prints the
/// whole message, including the cause.
///
/// Like `anyhow::Error`, it dereferences to [`Error`] instead of implementing it, which would
/// conflict with the conversion from every error type.
#[derive(Clone)]
pub struct ComponentError(Arc<dyn Error + Send + Sync>);

impl ComponentError {
    /// Wraps the error in one that reads `{context}: {self}` and has `self` as its source.
    #[must_use]
    pub fn context(self, context: impl fmt::Display) -> Self {
        Self(Arc::new(ContextError {
            context: context.to_string(),
            source: self,
        }))
    }

    /// Converts the error for a library that expects a boxed one. The message and source are kept.
    pub fn into_boxed(self) -> Box<dyn Error + Send + Sync> {
        Box::new(self.0)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for ComponentError {
    fn from(error: E) -> Self {
        Self(Arc::from(error.into()))
    }
}

impl Deref for ComponentError {
    type Target = dyn Error + Send + Sync;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl fmt::Display for ComponentError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, formatter)
    }
}

impl fmt::Debug for ComponentError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, formatter)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{context}: {source}")]
struct ContextError {
    context: String,
    source: ComponentError,
}

/// Adds to an error what was being attempted, or which argument is invalid.
pub trait ErrorContext<T> {
    /// Prefixes the error's message with `{context}: `.
    ///
    /// # Errors
    ///
    /// If `self` is an error.
    fn context(self, context: impl fmt::Display) -> Result<T, ComponentError>;

    /// Like [`context`](Self::context), but computes the context only on failure.
    ///
    /// # Errors
    ///
    /// If `self` is an error.
    fn with_context<C: fmt::Display>(
        self,
        context: impl FnOnce() -> C,
    ) -> Result<T, ComponentError>;
}

impl<T, E: Into<ComponentError>> ErrorContext<T> for Result<T, E> {
    fn context(self, context: impl fmt::Display) -> Result<T, ComponentError> {
        self.map_err(|error| error.into().context(context))
    }

    fn with_context<C: fmt::Display>(
        self,
        context: impl FnOnce() -> C,
    ) -> Result<T, ComponentError> {
        self.map_err(|error| error.into().context(context()))
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn message_is_printed_unchanged() {
        let error = ComponentError::from("url must not be empty");
        assert_eq!(error.to_string(), "url must not be empty");
        assert!(error.source().is_none());
    }

    #[test]
    fn context_prefixes_the_message_and_keeps_the_source() {
        let read: io::Result<()> = Err(io::Error::new(io::ErrorKind::NotFound, "no such file"));
        let error = read.context("ca_file").context("tls").unwrap_err();
        assert_eq!(error.to_string(), "tls: ca_file: no such file");
        let cause = error.source().and_then(Error::source).unwrap();
        let cause = cause.downcast_ref::<io::Error>().unwrap();
        assert_eq!(cause.kind(), io::ErrorKind::NotFound);
    }
}
