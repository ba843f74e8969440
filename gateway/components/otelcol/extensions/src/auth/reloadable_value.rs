//! Credentials that can be rotated without a reload.

use std::{path::PathBuf, time::Duration};

use otelcol_shared::handler::ClientAuthError;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the content of a credentials file is cached. It is short enough for rotation, and long
/// enough to make the reads negligible.
const FILE_AGE: Duration = Duration::from_secs(5);

/// A configured value, or the content of a file that may change.
pub(super) enum ReloadableValue {
    Given(String),
    File(PathBuf, Mutex<Option<(Instant, String)>>),
}

impl ReloadableValue {
    pub(super) fn new(file: Option<&String>, text: Option<&str>) -> Option<Self> {
        let file = file.filter(|path| !path.is_empty());
        match file {
            Some(path) => Some(Self::File(path.into(), Mutex::default())),
            None => text
                .filter(|text| !text.is_empty())
                .map(|text| Self::Given(text.to_owned())),
        }
    }

    pub(super) fn get(&self) -> Result<String, ClientAuthError> {
        let (path, cell) = match self {
            Self::Given(text) => return Ok(text.clone()),
            Self::File(path, cell) => (path, cell),
        };
        let mut known = cell.lock();
        if let Some((read, text)) = &*known
            && read.elapsed() < FILE_AGE
        {
            return Ok(text.clone());
        }
        match std::fs::read_to_string(path) {
            Ok(text) => {
                let text = super::trim_credential(&text).to_owned();
                *known = Some((Instant::now(), text.clone()));
                Ok(text)
            }
            // Use the previous content while the file is being replaced.
            Err(source) => {
                known
                    .as_ref()
                    .map(|(_, text)| text.clone())
                    .ok_or_else(|| ClientAuthError::File {
                        path: path.clone(),
                        source,
                    })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credential_files_are_read_on_demand() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        let text = ReloadableValue::new(Some(&path.display().to_string()), Some("given")).unwrap();
        assert!(text.get().unwrap_err().to_string().contains("cannot read"));
        std::fs::write(&path, "first\n").unwrap();
        assert_eq!(text.get().unwrap(), "first");
        if let ReloadableValue::File(_, cell) = &text {
            let old = Instant::now() - FILE_AGE;
            *cell.lock() = Some((old, "first".to_owned()));
        }
        std::fs::write(&path, "\u{feff}second\r\n").unwrap();
        assert_eq!(text.get().unwrap(), "second");
    }
}
