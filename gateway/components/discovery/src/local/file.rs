//! Exports the contents of a file and updates them when the file changes.
//!
//! ```alloy
//! local.file "token" {
//!     filename  = "/etc/corten/token"
//!     is_secret = true
//! }
//! ```

use std::{
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use engine::graph::{self, ComponentContext, ComponentError, Health};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
};
use support::{
    ArgumentError,
    watch::{ChangeDetector, PathWatcher},
};
use syntax::OptionalSecret;
use tokio_util::sync::CancellationToken;

/// Maximum file size. Every change is evaluated in memory, and secrets, target lists and
/// configurations are far smaller.
const CONTENT_BYTES_MAX: u64 = 8 << 20;

/// Arguments of `local.file`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How to detect changes: `fsnotify` uses file system notifications as well as polling, and
    /// `poll` only polls.
    #[attr(default = ChangeDetector::FileSystem)]
    detector: ChangeDetector,
    /// Path of the file.
    #[attr(file)]
    filename: String,
    /// Whether to export the contents as a secret, which is never displayed and can only be used
    /// where a secret is accepted.
    #[attr(default = false)]
    is_secret: bool,
    /// How often to poll the file for changes.
    #[attr(default = "1m")]
    poll_frequency: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.poll_frequency.is_zero() {
            return Err(ArgumentError::new(
                "poll_frequency",
                "must be greater than 0",
            ));
        }
        Ok(())
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The contents of the file at the last successful read.
    #[attr]
    content: OptionalSecret,
}

/// The `local.file` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
    content: Mutex<String>,
    accessed: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FileMetricLabels {
    component_id: String,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let content = Mutex::new(read_file(Path::new(&arguments.filename))?);
        let family: Family<FileMetricLabels, Gauge> = ctx.services().metrics().family(
            "local_file_timestamp_last_accessed_unix_seconds",
            "Unix time of the last successful read of the file",
        );
        let labels = FileMetricLabels {
            component_id: ctx.id().to_string(),
        };
        let accessed = family.get_or_create(&labels).clone();
        Ok(Self {
            arguments,
            ctx,
            content,
            accessed,
        })
    }

    fn exports(&self) -> Exports {
        let content = self.content.lock().clone();
        let is_secret = self.arguments.is_secret;
        let secret = if is_secret {
            OptionalSecret::secret
        } else {
            OptionalSecret::plain
        };
        Exports {
            content: secret(content),
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments {
            detector,
            poll_frequency,
            ..
        } = self.arguments;
        let path = Path::new(&self.arguments.filename);
        let mut watch = PathWatcher::new(self.ctx.id(), path, detector, poll_frequency);
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = watch.changed() => self.refresh().await,
            }
        }
    }
}

impl Component {
    async fn refresh(&self) {
        let path = PathBuf::from(&self.arguments.filename);
        let result = engine::task::run_blocking(move || read_file(&path)).await;
        match result.unwrap_or_else(|error| Err(format!("failed to read the file: {error}"))) {
            Ok(text) => {
                let now = SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .unwrap_or_default();
                self.accessed
                    .set(i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
                self.ctx.report(Health::healthy("read file"));
                if self.replace(text) {
                    self.ctx.publish(&graph::Component::exports(self));
                }
            }
            Err(message) => {
                tracing::error!(component = %self.ctx.id(), "{message}");
                self.ctx.report(Health::unhealthy(message));
            }
        }
    }

    /// Stores the contents and returns whether they changed.
    fn replace(&self, text: String) -> bool {
        let mut content = self.content.lock();
        let changed = *content != text;
        *content = text;
        changed
    }
}

fn read_file(path: &Path) -> Result<String, String> {
    let failed = |error| format!("failed to read {}: {error}", path.display());
    let file = std::fs::File::open(path).map_err(failed)?;
    let mut bytes = Vec::new();
    file.take(CONTENT_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(failed)?;
    if bytes.len() as u64 > CONTENT_BYTES_MAX {
        return Err(format!(
            "{} is larger than {CONTENT_BYTES_MAX} bytes",
            path.display()
        ));
    }
    String::from_utf8(bytes).map_err(|_| format!("{} is not UTF-8 text", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_binary_and_oversized_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        assert!(read_file(&path).unwrap_err().contains("failed to read"));
        std::fs::write(&path, "text\n").unwrap();
        assert_eq!(read_file(&path).as_deref(), Ok("text\n"));
        std::fs::write(&path, [0xff]).unwrap();
        assert!(read_file(&path).unwrap_err().contains("not UTF-8"));
        std::fs::File::create(&path)
            .unwrap()
            .set_len(CONTENT_BYTES_MAX + 1)
            .unwrap();
        assert!(read_file(&path).unwrap_err().contains("larger than"));
    }
}
