//! Gives each queue its revision when the graph changes, and loads stored ones.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use syntax::Diagnostics;
use tokio::sync::Mutex;

use super::{Engine, EngineState, Nodes};
use crate::{
    batch::Revision,
    boxed,
    graph::{
        RevisionError,
        builder::PreparedNode,
        export::ExportPublisher,
        plan::PlanSettings,
        revision::{CapturedRevision, FormatFlag, GraphView, RevisionBuilder},
    },
    services::Services,
};

/// Loads stored revisions alongside a running graph.
pub(in crate::graph) struct RevisionLoader {
    state: Weak<Mutex<EngineState>>,
    settings: PlanSettings,
    services: Services,
    publisher: ExportPublisher,
    stop_deadline: Duration,
}

impl RevisionLoader {
    pub(in crate::graph) fn stopping() -> RevisionError {
        RevisionError::Unavailable("the configuration is no longer running".to_owned())
    }

    #[boxed]
    pub(in crate::graph) async fn load(&self, revision: &Revision) -> Result<(), RevisionError> {
        let state = self.state.upgrade().ok_or_else(Self::stopping)?;
        let state = state.lock().await;
        // The worker of another tenant may have loaded it in the meantime.
        if revision.is_loaded() {
            return Ok(());
        }
        if state.files.is_empty() {
            return Err(Self::stopping());
        }

        let builder = RevisionBuilder {
            running: &state.nodes,
            files: &state.files,
            settings: &self.settings,
            services: &self.services,
            publisher: &self.publisher,
            stop_deadline: self.stop_deadline,
        };
        let hops = builder.build(revision);
        revision.set_hops(hops.map_err(|error| RevisionError::Unloadable(error.to_string()))?);
        Ok(())
    }
}

impl Engine {
    /// Captures the revisions of a prepared graph, without side effects.
    ///
    /// # Errors
    /// If a component would have too many.
    pub(super) fn prepare_revisions(
        &self,
        prepared: &[PreparedNode],
        running: &Nodes,
    ) -> Result<Vec<CapturedRevision>, Diagnostics> {
        let graph = GraphView::of_prepared(prepared, running);
        let captured = self.capture_revisions(&graph);
        graph.check_limit(&captured)?;
        Ok(captured)
    }

    /// Gives the queues new revisions after components were replaced in the running graph.
    pub(super) fn refresh_revisions(&self, nodes: &Nodes) {
        self.install_revisions(self.capture_revisions(&GraphView::of_running(nodes)));
    }

    fn capture_revisions(&self, graph: &GraphView<'_>) -> Vec<CapturedRevision> {
        // A test never reloads, and its mocks must receive the data of the components they replace.
        match self.test_mode {
            Some(_) => Vec::new(),
            None => graph.capture(&self.services),
        }
    }

    pub(super) fn install_revisions(&self, captured: Vec<CapturedRevision>) {
        let loader = self.revision_loader();
        for revision in captured {
            revision.install(&loader);
        }
    }

    pub(super) fn revision_loader(&self) -> Arc<RevisionLoader> {
        Arc::new(RevisionLoader {
            state: Arc::downgrade(&self.state),
            settings: self.settings.clone(),
            services: self.services.unmeasured(),
            publisher: self.publisher.clone(),
            stop_deadline: self.stop_deadline,
        })
    }

    /// Updates the WAL's format after a load, which may have removed the last earlier revision.
    pub(super) async fn write_format(&self) {
        let flag = self.services.shared_state::<FormatFlag>();
        flag.write(&self.services).await;
    }
}

/// Whether replacing a processor could exceed the number of revisions that a queue may have.
pub(super) fn has_full_revisions(nodes: &Nodes) -> bool {
    let ports = nodes.values().filter_map(|node| node.work.as_ref());
    let mut tables = ports.filter_map(|runtime| runtime.port.existing_revisions());
    tables.any(|table| table.is_full())
}
