//! Loads metrics files on each scrape. If a file becomes invalid, its last valid contents stay in
//! use.

use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use parking_lot::Mutex;

use super::metric::{self, FileError, MetricQuery};
use crate::log_once::LogOnce;

type Metrics = Vec<Arc<MetricQuery>>;

static STANDARD: LazyLock<Metrics> = LazyLock::new(|| {
    let metrics = metric::from_toml(include_str!("standard.toml"));
    metrics.expect("a test checks that the default metrics parse")
});

/// The default and custom metrics files.
#[derive(Debug)]
pub(super) struct MetricsFiles {
    default: Option<MetricsFile>,
    custom: Vec<MetricsFile>,
}

#[derive(Debug)]
struct MetricsFile {
    path: PathBuf,
    /// The last valid contents.
    last: Mutex<Option<(Vec<u8>, Metrics)>>,
    error_log: LogOnce,
}

impl MetricsFiles {
    pub(super) fn new(default: Option<PathBuf>, custom: Vec<PathBuf>) -> Self {
        let file = |path| MetricsFile {
            path,
            last: Mutex::default(),
            error_log: LogOnce::default(),
        };
        Self {
            default: default.map(file),
            custom: custom.into_iter().map(file).collect(),
        }
    }

    /// Returns the current metrics. A metric replaces an earlier one with the same context and
    /// value columns.
    pub(super) async fn metrics(&self) -> Metrics {
        let default = match &self.default {
            Some(file) => file.metrics().await,
            None => None,
        };
        let mut all = default.unwrap_or_else(|| STANDARD.clone());
        for file in &self.custom {
            all.extend(file.metrics().await.unwrap_or_default());
        }
        let mut seen = HashSet::new();
        all.reverse();
        all.retain(|metric| seen.insert(metric.id()));
        all.reverse();
        all
    }
}

impl MetricsFile {
    async fn metrics(&self) -> Option<Metrics> {
        let read = tokio::fs::read(&self.path).await;
        let mut last = self.last.lock();
        let result = read.map_err(FileError::Read).and_then(|bytes| {
            if last.as_ref().is_none_or(|(known, _)| *known != bytes) {
                let metrics = parse_file(&self.path, &bytes)?;
                *last = Some((bytes, metrics));
            }
            Ok(())
        });
        let name = self.path.display().to_string();
        self.error_log.failed(&name, result.as_ref().err());
        last.as_ref().map(|(_, metrics)| metrics.clone())
    }
}

fn parse_file(path: &Path, bytes: &[u8]) -> Result<Metrics, FileError> {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    if path.to_string_lossy().to_lowercase().ends_with("toml") {
        metric::from_toml(&text)
    } else {
        metric::from_yaml(&text)
    }
}
