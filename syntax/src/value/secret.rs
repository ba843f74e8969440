//! Secret strings.

use std::fmt;

/// A string that is never displayed by `Debug`, in messages or on the status page. It does not
/// implement `Display`, so it cannot end up in a format string.
#[derive(Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Secret(String);

/// A string that may be a secret, such as the content of a file.
#[derive(Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OptionalSecret {
    text: String,
    /// Whether the string must be redacted.
    pub is_secret: bool,
}

impl Secret {
    /// Wraps a string as a secret.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the secret's contents. Call this only where they are actually used.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl OptionalSecret {
    /// Creates a non-secret value.
    pub fn plain(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            is_secret: false,
        }
    }

    /// Creates a secret value.
    pub fn secret(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            is_secret: true,
        }
    }

    /// Returns the contents, even if they are secret.
    pub fn expose(&self) -> &str {
        &self.text
    }
}

impl fmt::Debug for OptionalSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_secret {
            f.write_str("(secret)")
        } else {
            write!(f, "{:?}", self.text)
        }
    }
}

impl From<&str> for OptionalSecret {
    fn from(text: &str) -> Self {
        Self::plain(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted() {
        let values = [
            format!("{:?}", Secret::new("s3cret")),
            format!("{:?}", OptionalSecret::secret("s3cret")),
            format!("{:?}", crate::Value::Secret(Secret::new("s3cret"))),
            format!(
                "{}",
                crate::Value::OptionalSecret(OptionalSecret::secret("s3cret"))
            ),
        ];
        assert!(values.iter().all(|shown| shown == "(secret)"), "{values:?}");
        assert_eq!(format!("{:?}", OptionalSecret::plain("x")), "\"x\"");
    }
}
