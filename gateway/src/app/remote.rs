//! Connects the `remotecfg` block to the engine of the remote configuration.

use std::sync::{Arc, Once};

use futures::future::BoxFuture;
use syntax::SourceFile;

use super::{App, REMOTE, log_reload, summarize_diagnostics};
use crate::{
    alloy,
    graph::{BindPolicy, ComponentError, Engine, NodeView, restart_on_panic},
    services::{RemoteComponent, RemoteEngine, RemoteLoad, Services},
};

/// Makes remote configurations run in `engine`.
pub(super) fn install(engine: &Arc<Engine>, services: &Services) {
    services.remote_graph().set_engine(Arc::new(RemoteRunner {
        engine: engine.clone(),
        follower: Once::new(),
    }));
}

struct RemoteRunner {
    engine: Arc<Engine>,
    /// Starts the task that propagates changed exports.
    follower: Once,
}

impl RemoteEngine for RemoteRunner {
    fn load(&self, text: String, kind: RemoteLoad) -> BoxFuture<'_, Result<(), ComponentError>> {
        self.follower.call_once(|| {
            engine::task::spawn(restart_on_panic(
                "remote graph updates",
                self.engine.clone(),
                |engine| async move { engine.follow().await },
            ));
        });
        let files = if text.is_empty() {
            Vec::new()
        } else {
            vec![SourceFile::new(REMOTE, text)]
        };
        let policy = match kind {
            RemoteLoad::Change => BindPolicy::RELOAD,
            RemoteLoad::Restore => BindPolicy::Retry,
        };

        Box::pin(async move {
            match self.engine.load_with(&files, policy).await {
                Ok(loaded) => {
                    log_reload(&loaded, "remote configuration loaded");
                    Ok(())
                }
                Err(diagnostics) => {
                    let mut diagnostics = alloy::annotate(&files, diagnostics);
                    diagnostics.sort();
                    Err(summarize_diagnostics(&diagnostics).into())
                }
            }
        })
    }

    fn components(&self) -> BoxFuture<'_, Vec<RemoteComponent>> {
        Box::pin(async { self.engine.view().await.into_iter().map(describe).collect() })
    }
}

fn describe(view: NodeView) -> RemoteComponent {
    let is_source = App::definition(&view.name).is_some_and(|definition| definition.is_source());
    RemoteComponent {
        id: view.id,
        forwards_data: view.forwards_data,
        // Discovery is a source of targets only.
        is_source: is_source && view.forwards_data,
    }
}
