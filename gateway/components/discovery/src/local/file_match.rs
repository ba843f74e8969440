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
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, UpdateResult,
    },
};
use parking_lot::Mutex;
use support::{
    ArgumentError,
    files::{FileTargets, GlobSearch, LabeledPattern, ListOrigin},
    targets::TargetFeed,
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
    ignore_older_than: Duration,
    sync_period: Duration,
    path_targets: TargetFeed<()>,
    ctx: ComponentContext,
    exported: Arc<Mutex<ExportedFiles>>,
}

#[derive(Debug)]
struct ExportedFiles {
    targets: Vec<Target>,
    /// Whether they were found with pending targets.
    is_pending: bool,
    /// The number of configuration changes. A search for earlier patterns must not be exported.
    generation: u64,
    /// Whether the engine may not have `is_pending` yet.
    must_publish: bool,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let patterns = LabeledPattern::all(&arguments.path_targets)?;
        let targets = LabeledPattern::find(&patterns, arguments.ignore_older_than);
        let is_pending = ctx.was_discovery_pending();
        Ok(Self {
            ignore_older_than: arguments.ignore_older_than,
            sync_period: arguments.sync_period,
            path_targets: TargetFeed::new((), arguments.path_targets, &ctx),
            ctx,
            exported: Arc::new(Mutex::new(ExportedFiles {
                targets,
                is_pending,
                generation: 0,
                must_publish: false,
            })),
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        let update = self.path_targets.prepare_update(
            &change,
            |arguments| &mut arguments.path_targets,
            |_| Ok(None),
        )?;
        let path_targets = change.new.path_targets.clone();
        let ignore_older_than = self.ignore_older_than;
        let is_pending = change.is_discovery_pending;
        let exported = self.exported.clone();
        let ctx = self.ctx.clone();
        let export_at_once = move |update: ComponentUpdate| {
            // The arguments have been validated.
            let patterns = LabeledPattern::all(&path_targets).unwrap_or_default();
            let targets = LabeledPattern::find(&patterns, ignore_older_than);
            let exports = Exports {
                targets: targets.clone(),
            };
            let apply = move || {
                let mut exported = exported.lock();
                *exported = ExportedFiles {
                    targets,
                    is_pending,
                    generation: exported.generation + 1,
                    must_publish: true,
                };
                ctx.withdraw_exports();
                update.apply();
            };
            ComponentUpdate::new(apply)
                .with_exports(&exports)
                .pending_if(is_pending)
        };
        Ok(update.map(|update| update.on_configuration_change(export_at_once)))
    }

    fn exports(&self) -> Exports {
        Exports {
            targets: self.exported.lock().targets.clone(),
        }
    }

    fn has_pending_exports(&self) -> bool {
        self.exported.lock().is_pending
    }

    fn targets_of_paths(&self, paths: &[String], _: &[Target]) -> Vec<Target> {
        LabeledPattern::targets_of_paths(&self.path_targets.listed(), &[], paths)
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        while let Some(result) = stop.run_until_cancelled(self.search()).await {
            result?;
        }
        Ok(())
    }
}

impl Component {
    /// Searches until the configuration changes the patterns. Nothing of the previous ones is kept.
    async fn search(&self) -> Result<(), ComponentError> {
        let mut search = GlobSearch::new(&[], self.ignore_older_than, self.sync_period);
        search.is_whole_work = true;
        let states = self.ctx.states().publisher();
        let (generation, mut changes) = {
            let exported = self.exported.lock();
            (exported.generation, self.path_targets.subscribe())
        };
        while self.exported.lock().generation == generation {
            tokio::select! {
                targets = changes.next_list() => search.set_targets(FileTargets::accept(&targets, &states)),
                found = search.find(&self.ctx) => self.export(found?, generation),
            }
        }
        Ok(())
    }

    /// Publishes the result of a search if it has changed.
    fn export(&self, found: FileTargets, generation: u64) {
        let is_pending = found.origin == ListOrigin::PendingTargets;
        let mut exported = self.exported.lock();
        let is_known = exported.targets == found.list && exported.is_pending == is_pending;
        if exported.generation != generation || is_known && !exported.must_publish {
            return;
        }
        *exported = ExportedFiles {
            targets: found.list.clone(),
            is_pending,
            generation,
            must_publish: false,
        };
        let exports = Exports {
            targets: found.list,
        };
        if is_pending {
            self.ctx.publish_pending(&exports);
        } else {
            self.ctx.publish(&exports);
        }
    }
}
