//! Discovers files by glob patterns and exports them as targets.
//!
//! ```alloy
//! local.file_match "logs" {
//!     path_targets = [{__path__ = "/var/log/shop/**/*.log", job = "shop"}]
//! }
//! ```

use std::{sync::Arc, time::Duration};

use engine::{
    discovery::Target,
    graph::{self, ComponentContext, ComponentError},
};
use parking_lot::Mutex;
use support::{
    ArgumentError,
    files::{GlobSearch, LabeledPattern},
    targets::report_unusable,
};
use tokio_util::sync::CancellationToken;

/// Arguments of `local.file_match`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Ignores files that were last modified longer ago than this. `"0s"` disables the check.
    #[attr(default = "0s")]
    ignore_older_than: Duration,
    /// Targets to expand. `__path__` is a glob pattern of files to include, and `__path_exclude__`
    /// a pattern of files to skip. Other labels are copied to each file's target.
    #[attr]
    path_targets: Vec<Target>,
    /// How often to search for files.
    #[attr(default = "10s")]
    sync_period: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.sync_period.is_zero() {
            return Err(ArgumentError::new("sync_period", "must be greater than 0"));
        }
        let patterns = LabeledPattern::all(&self.path_targets);
        patterns
            .map(drop)
            .map_err(|error| ArgumentError::new("path_targets", error))
    }

    fn warnings(&self) -> Option<(&'static str, &'static str)> {
        let mut targets = self.path_targets.iter();
        let why = "has a target without __path__, which matches nothing; to exclude files, set \
             __path_exclude__ on the target that has the __path__";
        targets
            .any(|target| LabeledPattern::path(target).is_none())
            .then_some(("path_targets", why))
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// One target for each matching file.
    #[attr]
    targets: Vec<Target>,
}

/// The `local.file_match` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
    targets: Mutex<Vec<Target>>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let patterns = LabeledPattern::all(&arguments.path_targets)?;
        let targets = LabeledPattern::find(&patterns, arguments.ignore_older_than);
        Ok(Self {
            arguments,
            ctx,
            targets: Mutex::new(targets),
        })
    }

    fn exports(&self) -> Exports {
        let targets = self.targets.lock();
        Exports {
            targets: targets.clone(),
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let arguments = &self.arguments;
        report_unusable(&self.ctx, &arguments.path_targets, "__path__");
        let mut search = GlobSearch::new(
            &arguments.path_targets,
            arguments.ignore_older_than,
            arguments.sync_period,
        )?;
        search.is_whole_work = true;
        loop {
            let Some(found) = stop.run_until_cancelled(search.find(&self.ctx)).await else {
                return Ok(());
            };
            let found = found?;
            let changed = {
                let mut targets = self.targets.lock();
                let changed = *targets != found;
                *targets = found;
                changed
            };
            if changed {
                self.ctx.publish(&graph::Component::exports(&*self));
            }
        }
    }
}
