//! A secret given inline or in a file that is read on every use.

use std::path::PathBuf;

use syntax::Secret;

use super::CredentialsError;
use crate::ArgumentError;

/// Maximum size of a secret file. Tokens are a few kilobytes at most, and every request reads the
/// file.
pub(super) const FILE_BYTES_MAX: u64 = 64 << 10;

/// The source of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CredentialSource {
    Text(Secret),
    File(PathBuf),
}

impl CredentialSource {
    /// Combines an inline argument and its `_file` variant. The secret is empty if neither is set.
    pub(super) fn new(text: Option<&Secret>, file: &str) -> Self {
        match (non_empty(text), file) {
            (None, file) if !file.is_empty() => Self::File(PathBuf::from(file)),
            (text, _) => Self::Text(text.cloned().unwrap_or_default()),
        }
    }

    /// Whether the secret is empty and cannot change.
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Text(secret) if secret.expose().is_empty())
    }

    /// Returns the current secret.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub(super) async fn read(&self) -> Result<Secret, CredentialsError> {
        let path = match self {
            Self::Text(secret) => return Ok(secret.clone()),
            Self::File(path) => path,
        };
        let failed = |source| CredentialsError::Read {
            path: path.clone(),
            source,
        };
        let length = tokio::fs::metadata(path).await.map_err(failed)?.len();
        if length > FILE_BYTES_MAX {
            return Err(CredentialsError::FileTooLarge { path: path.clone() });
        }
        let bytes = tokio::fs::read(path).await.map_err(failed)?;
        let text = engine::text::decode(&bytes).map_err(failed)?;
        Ok(Secret::new(text.trim()))
    }
}

/// Treats an empty secret as unset, because it usually comes from an unset environment variable.
pub(super) fn non_empty(text: Option<&Secret>) -> Option<&Secret> {
    text.filter(|text| !text.expose().is_empty())
}

/// Checks that an argument and its `_file` variant are not both set.
pub(super) fn check_exclusive(
    argument: &'static str,
    text: Option<&Secret>,
    file: &str,
) -> Result<(), ArgumentError> {
    if non_empty(text).is_some() && !file.is_empty() {
        let why = format!("and {argument}_file are mutually exclusive; set only one");
        Err(ArgumentError::new(argument, why))
    } else {
        Ok(())
    }
}
