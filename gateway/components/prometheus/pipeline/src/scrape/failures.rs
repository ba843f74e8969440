//! Logs failed scrapes to a file as JSON lines.

use std::time::SystemTime;

use tokio::{fs::File, io::AsyncWriteExt, sync::Mutex};

/// The scrape failure log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("failed to open scrape failure log {path}: {source}")]
pub(super) struct OpenError {
    path: String,
    source: std::io::Error,
}

/// The `scrape_failure_log_file` of a component.
#[derive(Debug)]
pub(super) struct FailureLog {
    file: Mutex<File>,
    job: String,
}

impl FailureLog {
    /// Opens the file for appending.
    ///
    /// # Errors
    /// Fails if the file is not writable.
    pub(super) async fn open(path: &str, job: &str) -> Result<Self, OpenError> {
        let file = File::options().append(true).create(true).open(path).await;
        let file = file.map_err(|source| OpenError {
            path: path.to_owned(),
            source,
        })?;
        Ok(Self {
            file: Mutex::new(file),
            job: job.to_owned(),
        })
    }

    /// Logs a failed scrape. A write error causes only a warning, because the failure is also in
    /// the process log.
    pub(super) async fn write(&self, target: &str, message: &str) {
        let line = serde_json::json!({
            "time": humantime::format_rfc3339_millis(SystemTime::now()).to_string(),
            "level": "ERROR",
            "msg": message,
            "job_name": self.job,
            "target": target,
        });
        let mut file = self.file.lock().await;
        let written = file.write_all(format!("{line}\n").as_bytes()).await;
        let written = match written {
            Ok(()) => file.flush().await,
            failed => failed,
        };
        if let Err(error) = written {
            tracing::warn!("failed to write to the scrape failure log: {error}");
        }
    }
}
