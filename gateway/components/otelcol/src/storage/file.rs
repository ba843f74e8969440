//! Makes the queues of exporters durable, which in Corten they are with and without it.
//!
//! The Collector keeps a queue in a file of its own for each storage. Corten has one log for all, at the path of
//! `--storage.path`, so that most of what is said about files has no effect. What a Collector or Alloy has not sent is
//! taken from its files once, by the exporters that name this component.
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

use engine::graph::{self, ComponentContext};

use super::super::{
    DebugMetrics,
    handler::{Handler, HandlerExports},
};

/// How the Collector would keep its files.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether a missing directory is made.
    #[attr(default = true, unused = "the WAL makes its own folder")]
    create_directory: bool,
    /// The directory in which a Collector may have left what it has not sent; if it is not set, the one that Alloy would
    /// have below `--storage.path`. Corten keeps nothing there.
    #[attr]
    directory: Option<String>,
    /// Permissions of a directory that is made.
    #[attr(
        default = "0750",
        unused = "the WAL's folder is open to its owner only"
    )]
    directory_permissions: String,
    /// Whether each write is synced before it counts.
    #[attr(default = false, unused = "the WAL always syncs what it acknowledges")]
    fsync: bool,
    /// How long to wait for the file's lock.
    #[attr(default = "1s", unused = "queues have no files that could be locked")]
    timeout: Duration,
    /// How space is given back.
    #[block(unused = "the WAL gives space back by itself")]
    compaction: Option<Compaction>,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// How space of sent data is given back, which the log does by itself.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Compaction {
    /// How often to look whether there is something to give back.
    #[attr(default = "5s")]
    check_interval: Duration,
    /// Whether leftovers of a compaction are removed at the start.
    #[attr(default = false)]
    cleanup_on_start: bool,
    /// The directory of temporary files.
    #[attr]
    directory: Option<String>,
    /// Items that are moved in one step.
    #[attr(default = 65536)]
    max_transaction_size: i64,
    /// Whether space is given back while running.
    #[attr(default = false)]
    on_rebound: bool,
    /// Whether space is given back at the start.
    #[attr(default = false)]
    on_start: bool,
    /// Size from which on it is worth the trouble, in MiB.
    #[attr(default = 100)]
    rebound_needed_threshold_mib: i64,
    /// Size below which it begins, in MiB.
    #[attr(default = 10)]
    rebound_trigger_threshold_mib: i64,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let permissions = u32::from_str_radix(&self.directory_permissions, 8).ok();
        match permissions.is_some_and(|bits| bits <= 0o777) {
            true => Ok(()),
            false => Err((
                "directory_permissions",
                "is not an octal number such as \"0750\"".to_owned(),
            )),
        }
    }
}

impl Compaction {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.max_transaction_size < 0 {
            return Err(("max_transaction_size", "must not be below 0".to_owned()));
        }
        if self.on_rebound && self.check_interval.is_zero() {
            return Err((
                "check_interval",
                "must be above zero with on_rebound".to_owned(),
            ));
        }
        Ok(())
    }
}

/// Holds the handler.
#[derive(Debug)]
pub struct Component {
    handler: Handler,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let directory = arguments
            .directory
            .filter(|directory| !directory.is_empty());
        let usual = || Some(ctx.services().storage()?.join(&**ctx.id()));
        let folder = directory.map(PathBuf::from).or_else(usual);
        Ok(Self {
            handler: Handler::of_storage(ctx.id(), folder),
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
    use common::testing::{decode, warnings};

    use super::*;

    #[test]
    fn what_is_said_about_files_has_no_effect() {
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
