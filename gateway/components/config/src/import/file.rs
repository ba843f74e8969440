//! Imports a module from a file or directory and reloads it when it changes.
//!
//! ```alloy
//! import.file "library" {
//!     filename = "/etc/corten/modules"
//! }
//! ```

use std::{path::Path, sync::Arc, time::Duration};

use engine::graph::{self, ComponentContext, ComponentError, ModuleContent};
use support::{
    ArgumentError,
    watch::{ChangeDetector, PathWatcher},
};
use tokio_util::sync::CancellationToken;

use super::ModuleSlot;

/// The file to import and how to detect changes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How to detect changes: `fsnotify` uses file system events in addition to polling; `poll`
    /// only polls.
    #[attr(default = ChangeDetector::FileSystem)]
    detector: ChangeDetector,
    /// Path of a file, or of a directory whose `*.alloy` files form one module.
    #[attr(file)]
    filename: String,
    /// How often to poll for changes.
    #[attr(default = "1m")]
    poll_frequency: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.poll_frequency.is_zero() {
            return Err(ArgumentError::new("poll_frequency", "must be above zero"));
        }
        Ok(())
    }

    fn module(&self) -> Result<ModuleContent, ComponentError> {
        module(Path::new(&self.filename))
    }
}

/// Reads a module from a file or directory.
///
/// # Errors
/// Fails if the path cannot be read.
pub fn module(path: &Path) -> Result<ModuleContent, ComponentError> {
    let files = super::read_sources(path, |path| path.display().to_string())?;
    let directory = if path.is_dir() {
        path
    } else {
        path.parent().unwrap_or(path)
    };
    let directory = if directory.as_os_str().is_empty() {
        Path::new(".")
    } else {
        directory
    };
    Ok(ModuleContent {
        files,
        path: Some(directory.display().to_string()),
        ..ModuleContent::default()
    })
}

/// Reloads the module when it changes.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    held: ModuleSlot,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ModuleContent;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let held = ModuleSlot::new(ctx);
        Ok(Self { arguments, held })
    }

    fn exports(&self) -> ModuleContent {
        self.held.module()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments {
            detector,
            poll_frequency,
            ..
        } = self.arguments;
        let path = Path::new(&self.arguments.filename);
        let mut watch = PathWatcher::new(self.held.ctx.id(), path, detector, poll_frequency);
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = watch.changed() => self.held.update(self.read().await),
            }
        }
    }
}

impl graph::ModuleSource for Component {
    fn read(arguments: &Arguments, _: &str) -> Option<Result<ModuleContent, ComponentError>> {
        Some(arguments.module())
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        self.held.replace(self.read().await?);
        Ok(())
    }
}

impl Component {
    async fn read(&self) -> Result<ModuleContent, ComponentError> {
        let arguments = self.arguments.clone();
        let read = engine::task::run_blocking(move || arguments.module()).await;
        read.unwrap_or_else(|error| Err(format!("reading the module failed: {error}").into()))
    }
}
