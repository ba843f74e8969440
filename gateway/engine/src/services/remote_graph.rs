//! Runs a remote configuration alongside the local one, for as long as a component holds a handle
//! to it.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;

use crate::boxed;
use crate::error::{ComponentError, ErrorContext};

/// Replaces the remote configuration; an empty string stops all its components. On error nothing
/// changes, and the message lists every problem.
pub type LoadRemoteConfig = Arc<dyn Fn(String) -> Running + Send + Sync>;

/// The future that [`LoadRemoteConfig`] returns.
pub type Running = Pin<Box<dyn Future<Output = Result<(), ComponentError>> + Send>>;

/// Access to the remote configuration's graph. Cheap to clone.
#[derive(Clone, Default)]
pub struct RemoteGraph {
    shared: Arc<RemoteGraphState>,
}

#[derive(Default)]
struct RemoteGraphState {
    loader: Mutex<Option<LoadRemoteConfig>>,
    holders: AtomicUsize,
    /// Serialises changes.
    changing: tokio::sync::Mutex<()>,
}

impl RemoteGraph {
    /// Installs the function that loads a configuration.
    pub fn set_loader(&self, loader: LoadRemoteConfig) {
        *self.shared.loader.lock() = Some(loader);
    }

    /// Rejects further changes, and waits for one that is in progress.
    #[boxed]
    pub async fn close(&self) {
        *self.shared.loader.lock() = None;
        let _changing = self.shared.changing.lock().await;
    }

    /// Returns a handle. The remote configuration stops when the last handle is dropped.
    pub fn hold(&self) -> RemoteGraphHandle {
        self.shared.holders.fetch_add(1, Ordering::SeqCst);
        RemoteGraphHandle {
            shared: self.shared.clone(),
        }
    }

    /// Whether any handle exists.
    pub fn is_held(&self) -> bool {
        self.shared.is_held()
    }
}

impl RemoteGraphState {
    fn is_held(&self) -> bool {
        self.holders.load(Ordering::SeqCst) > 0
    }

    /// Loads a configuration. The caller must hold `changing`.
    async fn change(&self, text: String) -> Result<(), ComponentError> {
        let loader = self.loader.lock().clone();
        match loader {
            Some(load) => load(text).await,
            None => Err("a remote configuration cannot run during validation or shutdown".into()),
        }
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
    pub async fn run(&self, text: String) -> Result<(), ComponentError> {
        let shared = self.shared.clone();
        // In its own task, so that a cancelled caller does not leave the change half done.
        let changed = crate::task::spawn(async move {
            let _changing = shared.changing.lock().await;
            shared.change(text).await
        });
        changed.await.context("failed to run the configuration")?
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
        if was_last && self.shared.loader.lock().is_some() {
            let shared = self.shared.clone();
            runtime.spawn(async move {
                let _changing = shared.changing.lock().await;
                if !shared.is_held() {
                    // An empty configuration cannot be invalid.
                    let _ = shared.change(String::new()).await;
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

    #[tokio::test]
    async fn remote_configuration_stops_with_the_last_handle() {
        let graph = RemoteGraph::default();
        let runs: Arc<Mutex<Vec<String>>> = Arc::default();
        let seen = runs.clone();
        graph.set_loader(Arc::new(move |text| {
            let seen = seen.clone();
            Box::pin(async move {
                seen.lock().push(text);
                Ok(())
            })
        }));

        let first = graph.hold();
        first.run("a".to_owned()).await.unwrap();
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
        assert!(!graph.is_held());
        graph.close().await;
        assert!(graph.hold().run("b".to_owned()).await.is_err());
    }
}
