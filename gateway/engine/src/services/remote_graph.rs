//! Runs a remote configuration alongside the local one, for as long as a component holds a handle
//! to it.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::boxed;
use crate::error::{ComponentError, ErrorContext};

/// The engine that runs the remote configuration.
pub trait RemoteEngine: Send + Sync {
    /// Replaces the configuration; an empty string stops all its components. On error nothing
    /// changes, and the message lists every problem.
    fn load(&self, text: String, kind: RemoteLoad) -> BoxFuture<'_, Result<(), ComponentError>>;

    /// The components of the running configuration.
    fn components(&self) -> BoxFuture<'_, Vec<RemoteComponent>>;
}

/// Why a remote configuration is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteLoad {
    /// It is new, and fails if a listener cannot be bound.
    Change,
    /// It is the last good one. There is no fallback, so its listeners retry until they are bound.
    Restore,
}

/// A component of the remote configuration.
#[derive(Clone, Debug)]
pub struct RemoteComponent {
    /// The component ID.
    pub id: Arc<str>,
    /// Whether it forwards data to other components.
    pub forwards_data: bool,
    /// Whether it brings data into the graph.
    pub is_source: bool,
}

/// Access to the remote configuration's graph. Cheap to clone.
#[derive(Clone, Default)]
pub struct RemoteGraph {
    shared: Arc<RemoteGraphState>,
}

#[derive(Default)]
struct RemoteGraphState {
    engine: Mutex<Option<Arc<dyn RemoteEngine>>>,
    holders: AtomicUsize,
    is_loaded: AtomicBool,
    cache_scope: watch::Sender<String>,
    /// Serialises changes.
    changing: tokio::sync::Mutex<()>,
}

impl RemoteGraph {
    /// Installs the engine.
    pub fn set_engine(&self, engine: Arc<dyn RemoteEngine>) {
        *self.shared.engine.lock() = Some(engine);
    }

    /// Rejects further changes, and waits for one that is in progress.
    #[boxed]
    pub async fn close(&self) {
        *self.shared.engine.lock() = None;
        let _changing = self.shared.changing.lock().await;
    }

    /// Returns a handle. The remote configuration stops when the last handle is dropped.
    pub fn hold(&self) -> RemoteGraphHandle {
        self.shared.holders.fetch_add(1, Ordering::SeqCst);
        RemoteGraphHandle {
            shared: self.shared.clone(),
        }
    }

    /// Identifies the server and the ID for which the remote configuration's modules are cached.
    pub fn cache_scope(&self) -> &watch::Sender<String> {
        &self.shared.cache_scope
    }

    /// Whether a remote configuration is expected, and has not been loaded yet.
    pub fn is_awaited(&self) -> bool {
        self.shared.is_held() && !self.shared.is_loaded.load(Ordering::SeqCst)
    }
}

impl RemoteGraphState {
    fn is_held(&self) -> bool {
        self.holders.load(Ordering::SeqCst) > 0
    }

    /// Loads a configuration. The caller must hold `changing`.
    async fn change(&self, text: String, kind: RemoteLoad) -> Result<(), ComponentError> {
        let engine = self.engine.lock().clone();
        let engine =
            engine.ok_or("a remote configuration cannot run during validation or shutdown")?;
        let is_loaded = !text.is_empty();
        engine.load(text, kind).await?;
        self.is_loaded.store(is_loaded, Ordering::SeqCst);
        Ok(())
    }
}

impl fmt::Debug for RemoteGraph {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RemoteGraph")
    }
}

/// A handle that can replace the remote configuration.
pub struct RemoteGraphHandle {
    shared: Arc<RemoteGraphState>,
}

impl RemoteGraphHandle {
    /// Replaces the remote configuration.
    ///
    /// # Errors
    /// Every problem in the configuration. Nothing changes then.
    #[boxed]
    pub async fn run(&self, text: String, kind: RemoteLoad) -> Result<(), ComponentError> {
        let shared = self.shared.clone();
        // In its own task, so that a cancelled caller does not leave the change half done.
        let changed = crate::task::spawn(async move {
            let _changing = shared.changing.lock().await;
            shared.change(text, kind).await
        });
        changed.await.context("failed to run the configuration")?
    }

    /// The components of the running configuration, or `None` during shutdown.
    #[boxed]
    pub async fn components(&self) -> Option<Vec<RemoteComponent>> {
        let engine = self.shared.engine.lock().clone()?;
        let components = engine.components().await;
        Some(components)
    }

    /// Whether this is the only handle.
    pub fn is_last(&self) -> bool {
        self.shared.holders.load(Ordering::SeqCst) == 1
    }
}

impl Drop for RemoteGraphHandle {
    fn drop(&mut self) {
        let was_last = self.shared.holders.fetch_sub(1, Ordering::SeqCst) == 1;
        // Without a runtime, the process is exiting anyway.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        // During validation there is no remote graph to stop.
        if was_last && self.shared.engine.lock().is_some() {
            let shared = self.shared.clone();
            runtime.spawn(async move {
                let _changing = shared.changing.lock().await;
                if !shared.is_held() {
                    // An empty configuration cannot be invalid.
                    let _ = shared.change(String::new(), RemoteLoad::Change).await;
                }
            });
        }
    }
}

impl fmt::Debug for RemoteGraphHandle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RemoteGraphHandle")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl RemoteEngine for Mutex<Vec<String>> {
        fn load(&self, text: String, _: RemoteLoad) -> BoxFuture<'_, Result<(), ComponentError>> {
            self.lock().push(text);
            Box::pin(async { Ok(()) })
        }

        fn components(&self) -> BoxFuture<'_, Vec<RemoteComponent>> {
            Box::pin(async { Vec::new() })
        }
    }

    #[tokio::test]
    async fn remote_configuration_stops_with_the_last_handle() {
        let graph = RemoteGraph::default();
        let runs: Arc<Mutex<Vec<String>>> = Arc::default();
        graph.set_engine(runs.clone());

        let first = graph.hold();
        assert!(graph.is_awaited());
        first.run("a".to_owned(), RemoteLoad::Change).await.unwrap();
        assert!(!graph.is_awaited());
        let second = graph.hold();
        assert!(!second.is_last());
        drop(first);
        assert!(second.is_last());
        tokio::task::yield_now().await;
        assert_eq!(*runs.lock(), ["a"]);
        drop(second);
        while runs.lock().len() < 2 {
            tokio::task::yield_now().await;
        }
        assert_eq!(*runs.lock(), ["a", ""]);
        assert!(!graph.is_awaited());
        graph.close().await;
        assert!(
            graph
                .hold()
                .run("b".to_owned(), RemoteLoad::Change)
                .await
                .is_err()
        );
    }
}
