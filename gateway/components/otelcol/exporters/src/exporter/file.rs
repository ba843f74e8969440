//! Writes telemetry to files as OTLP, with optional rotation.
//!
//! Uncompressed JSON has one request per line. Otherwise, each request follows its length as a
//! big-endian 32-bit integer, and is compressed on its own.
//!
//! Data leaves the queue only after the file is fsynced. Unlike in Alloy, a restart does not
//! truncate the file. If a crash leaves an incomplete request, it moves to `PATH.partial` and is
//! written again from the queue.
//!
//! ```alloy
//! otelcol.exporter.file "default" {
//!     path = "archive/telemetry.jsonl"
//!
//!     rotation {
//!         max_megabytes = 100
//!         max_backups   = 10
//!     }
//! }
//! ```

mod rotation;
pub(super) mod writer;

use std::{io::ErrorKind, path::Path, sync::Arc, time::Duration};

use engine::{
    batch::{Codec, MemoryBudget},
    delivery::{DeliveryVerdict, Destination, ExportRequest, SendFuture},
    graph::{ComponentContext, ComponentError},
};
use otelcol_shared::blocks::Compression;
use protos::Resource;
use support::ArgumentError;
use tokio::{sync::Mutex, task::spawn_blocking};

use self::{
    rotation::RotationBlock,
    writer::{FileFraming, FileWriter},
};
use crate::{
    exporter::otlphttp::CompressionParams,
    item::working_memory,
    outcomes::{AttemptOutcomes, busy, deferred},
    partition::{by_resource, otlp_json, string_attribute},
    queued::{DeliveryBlocks, ExporterArguments},
};

/// The default level of zstd.
const ZSTD_LEVEL: i64 = 3;

/// Errors that an attribute value in the path can cause.
const NAME_ERRORS: [ErrorKind; 5] = [
    ErrorKind::AlreadyExists,
    ErrorKind::InvalidFilename,
    ErrorKind::InvalidInput,
    ErrorKind::IsADirectory,
    ErrorKind::NotADirectory,
];

/// Arguments of `otelcol.exporter.file`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct Arguments {
    /// The file to write. Missing directories are created.
    #[attr]
    path: String,
    /// Whether to keep the existing content of the file.
    #[attr(
        default = true,
        unused = "truncating the file would discard delivered data"
    )]
    append: bool,
    /// Compression of each request: `zstd`, or empty for none.
    #[attr(default = "")]
    compression: FileCompression,
    /// Time between flushes.
    #[attr(default = "1s", unused = "every write is fsynced")]
    flush_interval: Duration,
    /// Encoding of requests: `json` or `proto`.
    #[attr(default = "json")]
    format: FileFormat,
    /// The compression level.
    #[block]
    compression_params: Option<CompressionParams>,
    /// Writes a file for each value of a resource attribute.
    #[block(default)]
    group_by: GroupByBlock,
    /// Rotates files by size. Without it, they grow indefinitely.
    #[block]
    rotation: Option<RotationBlock>,
    #[squash]
    delivery: DeliveryBlocks,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum FileCompression {
    #[keyword("")]
    None,
    Zstd,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum FileFormat {
    Json,
    Proto,
}

/// Writes a file for each value of a resource attribute.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct GroupByBlock {
    /// Whether the attribute's value replaces the `*` in `path`.
    #[attr(default = false)]
    enabled: bool,
    /// Maximum number of open files.
    #[attr(default = 100, unused = "files are closed after each write")]
    max_open_files: u64,
    /// The resource attribute. Data becomes a dead letter if the value is missing, or has `.` or
    /// `..` as a path segment.
    #[attr(default = "fileexporter.path_segment")]
    resource_attribute: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.path.is_empty() || self.path.ends_with('/') {
            return Err(ArgumentError::new("path", "must name a file"));
        }
        if self.group_by.enabled
            && (self.path.matches('*').count() != 1 || self.path.starts_with('*'))
        {
            return Err(ArgumentError::new(
                "path",
                "must contain exactly one * with group_by, and not start with it",
            ));
        }
        if self.compression_params.is_some() && self.compression == FileCompression::None {
            return Err(ArgumentError::new(
                "compression_params",
                "requires compression = \"zstd\"",
            ));
        }
        Ok(())
    }

    /// The file for a resource. Clients choose the attribute, so it must not leave the directory.
    fn path_of(&self, resource: Resource<'_>) -> Option<String> {
        if !self.group_by.enabled {
            return Some(self.path.clone());
        }
        let value = string_attribute(resource, &self.group_by.resource_attribute)?;
        let is_safe = value
            .split('/')
            .all(|segment| !matches!(segment, "." | ".."));
        is_safe.then(|| self.path.replace('*', value.trim_matches('/')))
    }
}

impl ExporterArguments for Arguments {
    type Backend = FileBackend;

    const COLLECTOR_TYPE: &'static str = "file";

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn backend(&self, ctx: &ComponentContext) -> Result<FileBackend, ComponentError> {
        let framing = match (self.format, self.compression) {
            (FileFormat::Json, FileCompression::None) => FileFraming::Lines,
            _ => FileFraming::LengthPrefix,
        };
        let level = self
            .compression_params
            .as_ref()
            .map_or(ZSTD_LEVEL, |params| params.level);
        Ok(FileBackend(Arc::new(Mutex::new(FileStore {
            arguments: self.clone(),
            level: Compression::Zstd.check_level(level)?,
            writer: FileWriter::new(framing, self.rotation.clone()),
            budget: ctx.services().memory().clone(),
        }))))
    }
}

/// Writes one request at a time, so that a stuck disk blocks only one thread.
pub(crate) struct FileBackend(Arc<Mutex<FileStore>>);

impl Destination for FileBackend {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            let mut store = self.0.clone().lock_owned().await;
            let write = move || store.write(&request).unwrap_or_else(|verdict| verdict);
            spawn_blocking(write).await.unwrap_or_else(busy)
        })
    }
}

struct FileStore {
    arguments: Arguments,
    level: i32,
    writer: FileWriter,
    budget: MemoryBudget,
}

impl FileStore {
    fn write(&mut self, request: &ExportRequest) -> Result<DeliveryVerdict, DeliveryVerdict> {
        let signal = request.otlp()?;
        let arguments = &self.arguments;
        let mut memory = working_memory(&self.budget, request);
        let mut outcomes = AttemptOutcomes::default();

        for (path, group) in by_resource(signal, &request.frame.bytes, &mut memory, |resource| {
            arguments.path_of(resource)
        })? {
            let Some(path) = path else {
                let key = &arguments.group_by.resource_attribute;
                let message =
                    format!("resource attribute {key:?} is missing or is not a valid path");
                for item in group.items {
                    outcomes.reject(item, "invalid", Some(&message));
                }
                continue;
            };

            let mut message = match arguments.format {
                FileFormat::Json => otlp_json(signal, &group.body)?,
                FileFormat::Proto => group.body,
            };
            if arguments.compression == FileCompression::Zstd {
                message = Codec::Zstd.compress_at(&message, self.level).into();
            }
            if let Err(error) = self.writer.append(Path::new(&path), &message) {
                let shared_prefix = arguments
                    .path
                    .split('*')
                    .next()
                    .filter(|_| arguments.group_by.enabled);
                record_write_error(&path, shared_prefix, &error, group.items, &mut outcomes);
            }
        }
        Ok(outcomes.into_verdict(request.items))
    }
}

/// Records a failed write. `shared_prefix` is the configured start of a path that the data selects.
pub(super) fn record_write_error(
    path: &str,
    shared_prefix: Option<&str>,
    error: &std::io::Error,
    items: Vec<u64>,
    outcomes: &mut AttemptOutcomes,
) {
    let message = format!("failed to write to {path:?}: {error}");
    let is_name_error = NAME_ERRORS.contains(&error.kind());
    let has_directory = |prefix: &str| {
        prefix
            .rfind('/')
            .is_none_or(|end| Path::new(&prefix[..=end]).is_dir())
    };

    match shared_prefix {
        Some(prefix) if is_name_error && has_directory(prefix) => {
            for item in items {
                outcomes.reject(item, "invalid", Some(&message));
            }
        }
        Some(_) if is_name_error || error.kind() == ErrorKind::PermissionDenied => {
            outcomes.fail(items, deferred(message))
        }
        _ => outcomes.fail(items, DeliveryVerdict::unready(message)),
    }
}
