//! SASL credentials.

use std::{fmt, pin::Pin, sync::Arc, time::SystemTime};

use crate::BoxError;

/// A SASL mechanism and its credentials.
#[derive(Clone)]
pub enum SaslMechanism {
    /// A mechanism that uses a password.
    Password {
        /// `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
        mechanism: &'static str,
        /// The username.
        user: String,
        /// The password.
        password: String,
    },
    /// `OAUTHBEARER`.
    Token(TokenProvider),
}

impl SaslMechanism {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Password { mechanism, .. } => mechanism,
            Self::Token(_) => "OAUTHBEARER",
        }
    }
}

impl fmt::Debug for SaslMechanism {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// Resolves to a token and its expiry time.
pub type TokenFuture = Pin<Box<dyn Future<Output = Result<(String, SystemTime), BoxError>> + Send>>;

/// Provides a token at start, and again before each token expires.
#[derive(Clone)]
pub struct TokenProvider(pub(crate) Arc<dyn Fn() -> TokenFuture + Send + Sync>);

impl TokenProvider {
    /// Wraps a function that provides tokens.
    pub fn new(fetch: impl Fn() -> TokenFuture + Send + Sync + 'static) -> Self {
        Self(Arc::new(fetch))
    }
}
