//! Replaces the running configuration atomically.

use std::sync::Arc;

use futures::future::{BoxFuture, OptionFuture};
use syntax::{Diagnostic, Diagnostics, SourceFile, Span};

use super::{
    BindPolicy, Engine, EngineState, NodeKind, Nodes,
    data_files::acts_as_reload,
    listeners::ListenerChanges,
    readers::{ReaderChange, ReaderPause},
};
use crate::boxed;
use crate::graph::{
    Health, HealthReport, TestRole,
    builder::{FetchedById, GraphBuilder, PendingFetch, PreparedNode, Ready, RuntimeEnvironment},
    gate::GateRegistry,
    node::GraphNode,
    plan::BlockKind,
    revision::GenerationChange,
};
use crate::net::listener::ReservedSockets;

/// Maximum number of build passes. Each level of nested modules takes one, and fetches that depend
/// on changing values take more.
const PASSES_MAX: usize = 32;

/// The changes made by a load.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReloadSummary {
    /// Components that were added.
    pub started: Vec<Arc<str>>,
    /// Components that keep running with new arguments.
    pub updated: Vec<Arc<str>>,
    /// Components that were restarted with new arguments.
    pub replaced: Vec<Arc<str>>,
    /// Components that were removed.
    pub stopped: Vec<Arc<str>>,
    /// The number of unchanged components.
    pub unchanged: usize,
    /// Warnings about the configuration.
    pub warnings: Diagnostics,
}

impl Engine {
    /// Replaces the running configuration. Components with unchanged arguments are not restarted.
    ///
    /// # Errors
    ///
    /// If the configuration is invalid or, unless this is the first load, a listener cannot be
    /// bound. Nothing has changed in that case.
    #[boxed]
    pub async fn load(&self, files: &[SourceFile]) -> Result<ReloadSummary, Diagnostics> {
        let is_first = self.state.lock().await.files.is_empty();
        let policy = if is_first {
            BindPolicy::Retry
        } else {
            BindPolicy::RELOAD
        };
        self.load_with(files, policy).await
    }

    /// Like [`Engine::load`], with an explicit policy for listeners.
    ///
    /// # Errors
    ///
    /// As [`Engine::load`].
    pub fn load_with<'a>(
        &'a self,
        files: &'a [SourceFile],
        policy: BindPolicy<'a>,
    ) -> BoxFuture<'a, Result<ReloadSummary, Diagnostics>> {
        Box::pin(async move {
            let _changing = self.changing.lock().await;
            let summary = self.change(Some(files.into()), None, policy).await?;
            // A pending change that failed before may succeed now.
            self.changed.notify_one();
            Ok(summary)
        })
    }

    /// Loads `files`, or reloads the current files with the pending change of the node `waiting`.
    /// The caller must hold the `changing` lock.
    pub(super) async fn change(
        &self,
        files: Option<Arc<[SourceFile]>>,
        waiting: Option<&Arc<str>>,
        policy: BindPolicy<'_>,
    ) -> Result<ReloadSummary, Diagnostics> {
        // Under `corten test`, no component listens.
        let policy = if self.test_mode.is_some() {
            BindPolicy::Retry
        } else {
            policy
        };
        let mut bound = ListenerChanges::default();
        let mut sockets = ReservedSockets::default();
        let mut fetched = FetchedById::new();
        let mut ready = Ready::new();
        let mut is_reload = files.is_some();
        for _ in 0..PASSES_MAX {
            let mut state = self.state.lock().await;
            if waiting.is_some_and(|id| !state.nodes.get(id).is_some_and(GraphNode::waits)) {
                // The graph has stopped, or the pending change was reverted.
                return Ok(ReloadSummary::default());
            }

            let is_configuration = is_reload || changes_module(&state.nodes, waiting);
            let files = files.clone().unwrap_or_else(|| state.files.clone());
            let plan =
                self.prepare_graph(&state, &files, &fetched, ready, waiting, is_configuration)?;
            let (prepared, fetches, warnings) = plan;
            let listeners = ListenerChanges::new(&state.nodes, &prepared, policy);
            // A data file's change needs another pass, in which suppliers export their targets at once.
            let becomes_reload = !is_configuration
                && fetches.is_empty()
                && waiting.is_some_and(|id| acts_as_reload(&state.nodes, &prepared, id));
            is_reload |= becomes_reload;
            if fetches.is_empty() && listeners == bound && !becomes_reload {
                let revisions = self.prepare_revisions(&prepared, &state.nodes)?;
                let pause = is_configuration.then(|| ReaderPause::begin(&state, &prepared));
                let pause = OptionFuture::from(pause).await;
                if is_configuration {
                    self.services.cluster().record_reload();
                }
                sockets.commit();
                state.files = files;
                let generation = GenerationChange::begin(&state.nodes, &prepared, &revisions);
                self.install_revisions(revisions);
                let summary = self.swap_with_readers(&mut state, prepared, is_configuration);
                generation.finish(&state.nodes);
                let resumed = pause.map(|pause| pause.end(&state.nodes, &summary));
                drop(state);
                OptionFuture::from(resumed).await;
                if is_configuration || !summary.started.is_empty() {
                    self.finish_removed_components().await;
                }
                self.write_format().await;
                return Ok(ReloadSummary {
                    warnings,
                    ..summary
                });
            }

            drop(state);
            let new = prepared.into_iter().filter_map(PreparedNode::into_new);
            ready = new.map(|node| (node.planned.id.clone(), node)).collect();
            if fetches.is_empty() {
                // Binding can wait for DNS, so like a fetch it happens between two passes.
                drop(sockets);
                sockets = listeners.reserve(self.services.listeners(), &ready).await?;
                bound = listeners;
            }
            let fetches = fetches.into_iter().map(PendingFetch::fetch);
            fetched.extend(futures::future::join_all(fetches).await);
        }
        Err(self.unstable_imports_error(files))
    }

    /// Builds the graph alongside the running one, as far as its fetches have completed.
    fn prepare_graph(
        &self,
        state: &EngineState,
        files: &[SourceFile],
        fetched: &FetchedById,
        ready: Ready,
        waiting: Option<&Arc<str>>,
        is_configuration_change: bool,
    ) -> Result<(Vec<PreparedNode>, Vec<PendingFetch>, Diagnostics), Diagnostics> {
        let environment = RuntimeEnvironment {
            running: &state.nodes,
            services: &self.services,
            publisher: &self.publisher,
            metrics: &self.metrics,
            fetched,
            waiting,
            is_configuration_change,
            test_mode: self.test_mode.as_ref(),
        };

        // Continue after errors, so that all of them are reported at once.
        let _evaluating = self.metrics.evaluating();
        let mut builder = GraphBuilder::new(&self.settings, Some(environment));
        builder.ready = ready;
        builder.root(&self.prefix, files);
        if builder.pending_fetches.is_empty() && builder.diagnostics.has_errors() {
            return Err(builder.diagnostics);
        }
        Ok((
            builder.prepared,
            builder.pending_fetches,
            builder.diagnostics,
        ))
    }

    /// The error for imports that never settle.
    fn unstable_imports_error(&self, files: Option<Arc<[SourceFile]>>) -> Diagnostics {
        let file = files.and_then(|files| files.first().cloned());
        let file = file.unwrap_or_else(|| SourceFile::new("configuration", ""));
        let message = "the imports depend on values that keep changing; the configuration was not applied, try again";
        Diagnostic::error(&file, Span::default(), message).into()
    }

    /// Replaces the running graph and sets the gates of its log readers, in one step for them.
    fn swap_with_readers(
        &self,
        state: &mut EngineState,
        prepared: Vec<PreparedNode>,
        is_configuration: bool,
    ) -> ReloadSummary {
        let readers = ReaderChange::new(&state.nodes, is_configuration);
        let gates: Arc<GateRegistry> = self.services.shared_state();
        let _swap = gates.swap.write();
        let summary = self.swap(state, prepared);
        readers.apply(state, &summary, &gates);
        summary
    }

    /// Replaces the running graph. This cannot fail.
    fn swap(&self, state: &mut EngineState, prepared: Vec<PreparedNode>) -> ReloadSummary {
        let mut old = std::mem::take(&mut state.nodes);
        let mut summary = ReloadSummary::default();
        state.nodes.reserve(prepared.len());

        let ids = prepared.iter().map(|node| node.planned().id.clone());
        self.services
            .configured()
            .replace(&self.prefix, ids.collect());

        for prepared in &prepared {
            if let PreparedNode::New(node) = prepared
                && let Some(runtime) = &node.work
            {
                runtime.instance.install();
            }
        }

        for prepared in prepared {
            let mut node = match prepared {
                PreparedNode::Kept(planned, content) => {
                    let Some(mut node) = old.swap_remove(&planned.id) else {
                        continue;
                    };
                    node.planned = planned;
                    node.stale = false;
                    if let Some(content) = content {
                        if let Some(runtime) = &node.work {
                            runtime.instance.module_applied(&content);
                        }
                        node.exports = content;
                        node.candidate = None;
                        let health = Health::healthy("content updated");
                        node.health.evaluated(health);
                    }
                    summary.unchanged += 1;
                    node
                }
                PreparedNode::Updated(planned, arguments, update) => {
                    let Some(mut node) = old.swap_remove(&planned.id) else {
                        continue;
                    };
                    summary.updated.push(planned.id.clone());
                    node.planned = planned;
                    node.apply_update(arguments, update);
                    node
                }
                PreparedNode::New(mut node) => {
                    let id = node.planned.id.clone();
                    let mut predecessor = old.swap_remove(&id);
                    match predecessor {
                        Some(_) => summary.replaced.push(id.clone()),
                        None => summary.started.push(id.clone()),
                    }
                    // It may have been added again while it was still draining.
                    predecessor = predecessor.or_else(|| state.leaving.take_back(&id));
                    let predecessor = predecessor.and_then(|mut old| old.take_task());
                    match self.test_role(&node) {
                        TestRole::Runs => node.start(predecessor, self.stop_deadline),
                        role => node.install_without_running(role == TestRole::Serves),
                    }
                    *node
                }
                PreparedNode::Value(planned, exports) => {
                    // A component may have had this ID before.
                    let existing = old.swap_remove(&planned.id);
                    let health = existing.as_ref().map(|node| node.health.clone());
                    if let Some(existing) = existing.filter(|node| node.work.is_some()) {
                        summary.stopped.push(planned.id.clone());
                        self.leaving.spawn(existing.stop(self.stop_deadline));
                    }
                    let health = health.unwrap_or_else(HealthReport::new);
                    GraphNode::value(planned, exports, health)
                }
            };
            node.has_pending_arguments = node.planned.needs_pending_node(&state.nodes);
            state.nodes.insert(node.planned.id.clone(), node);
        }

        let removed = old.iter().filter(|(_, node)| node.work.is_some());
        summary.stopped.extend(removed.map(|(id, _)| id.clone()));
        let services = &self.services;
        let tasks = &self.leaving;
        state
            .leaving
            .dismiss(old, services, tasks, self.stop_deadline);
        self.announce_routes(&state.nodes);
        self.metrics.running(component_health(&state.nodes));
        self.metrics
            .retain_components(|id| services.configured().contains(id));
        summary
    }
}

/// Whether the pending change of `waiting` gives a module new content. An import with new arguments
/// is fetched in any change.
fn changes_module(nodes: &Nodes, waiting: Option<&Arc<str>>) -> bool {
    nodes.iter().any(|(id, node)| {
        matches!(node.planned.kind, BlockKind::Import(_)) && (node.stale || Some(id) == waiting)
    })
}

/// The health of all components, excluding configuration blocks, arguments and exports.
fn component_health(nodes: &Nodes) -> Vec<HealthReport> {
    let components = nodes.values().filter(|node| {
        let kind = super::view::node_kind(node);
        kind.is_some_and(|kind| kind != NodeKind::Block)
    });
    components.map(|node| node.health.clone()).collect()
}
