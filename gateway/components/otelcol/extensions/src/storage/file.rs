//! Provides a storage handler for compatibility with Alloy. Corten's queues are durable without it.
//!
//! The Collector keeps each queue in its own file. Corten keeps all queues in one write-ahead log
//! (WAL) under `--storage.path`, so most of these arguments have no effect. Exporters that refer to
//! this component import, once, any data that a Collector or Alloy left unsent in its directory.
//!
//! ```alloy
//! otelcol.storage.file "default" { }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//!
//!     sending_queue {
//!         storage = otelcol.storage.file.default.handler
//!     }
//! }
//! ```

use std::{path::PathBuf, time::Duration};

use engine::graph::{self, ComponentContext, ComponentError};
use otelcol_shared::{
    DebugMetrics,
    handler::{AuthHandler, HandlerExports},
};
use support::ArgumentError;

/// Arguments of `otelcol.storage.file`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether to create the directory if it is missing.
    #[attr(default = true, unused = "the WAL creates its own directory")]
    create_directory: bool,
    /// The directory to import a Collector's unsent data from. Defaults to the directory that Alloy
    /// uses under `--storage.path`. Corten does not modify the Collector's files.
    #[attr]
    directory: Option<String>,
    /// Permissions of a newly created directory.
    #[attr(
        default = "0750",
        unused = "the WAL's directory is only accessible to its owner"
    )]
    directory_permissions: String,
    /// Whether to call `fsync` after each write.
    #[attr(
        default = false,
        unused = "the WAL always syncs data before acknowledging it"
    )]
    fsync: bool,
    /// How long to wait for the file lock.
    #[attr(default = "1s", unused = "queues do not have their own files to lock")]
    timeout: Duration,
    /// File compaction settings.
    #[block(unused = "the WAL reclaims space automatically")]
    compaction: Option<CompactionBlock>,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// File compaction settings. The WAL reclaims space automatically.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct CompactionBlock {
    /// How often to check whether online compaction is needed.
    #[attr(default = "5s")]
    check_interval: Duration,
    /// Whether to delete leftover compaction files at startup.
    #[attr(default = false)]
    cleanup_on_start: bool,
    /// The directory for temporary compaction files.
    #[attr]
    directory: Option<String>,
    /// Maximum number of items per compaction transaction.
    #[attr(default = 65536)]
    max_transaction_size: i64,
    /// Whether to compact while running.
    #[attr(default = false)]
    on_rebound: bool,
    /// Whether to compact at startup.
    #[attr(default = false)]
    on_start: bool,
    /// File size above which compaction is needed, in MiB.
    #[attr(default = 100)]
    rebound_needed_threshold_mib: i64,
    /// Used size below which a needed compaction starts, in MiB.
    #[attr(default = 10)]
    rebound_trigger_threshold_mib: i64,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let permissions = u32::from_str_radix(&self.directory_permissions, 8).ok();
        if permissions.is_some_and(|bits| bits <= 0o777) {
            Ok(())
        } else {
            Err(ArgumentError::new(
                "directory_permissions",
                "must be an octal number such as \"0750\"",
            ))
        }
    }
}

impl CompactionBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.max_transaction_size < 0 {
            return Err(ArgumentError::new(
                "max_transaction_size",
                "must not be negative",
            ));
        }
        if self.on_rebound && self.check_interval.is_zero() {
            return Err(ArgumentError::new(
                "check_interval",
                "must be greater than 0 if on_rebound is set",
            ));
        }
        Ok(())
    }
}

/// The `otelcol.storage.file` component.
#[derive(Debug)]
pub struct Component {
    handler: AuthHandler,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let directory = arguments
            .directory
            .filter(|directory| !directory.is_empty());
        let usual = || Some(ctx.services().storage()?.join(&**ctx.id()));
        let folder = directory.map(PathBuf::from).or_else(usual);
        Ok(Self {
            handler: AuthHandler::of_storage(ctx.id(), folder),
        })
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use support::testing::{decode, warnings};

    use super::*;

    #[test]
    fn warns_about_ignored_arguments() {
        let text = "directory = \"/queue\"\ncreate_directory = true\nfsync = true\ncompaction { }";
        let found = warnings::<Arguments>(text);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].starts_with("fsync has no effect: the WAL always syncs"));
        for permissions in ["9", "7777", ""] {
            let text = format!("directory_permissions = \"{permissions}\"");
            let error = decode::<Arguments>(&text).unwrap_err();
            assert!(error.contains("octal"), "{error}");
        }
    }
}
