//! A second configuration that runs beside the one from the files, for as long as somebody holds it.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

use crate::boxed;

/// Runs a text in place of the second configuration; an empty one ends all that runs. An error says
/// all that is wrong with the text, and then nothing has changed.
pub type RunBeside = Arc<dyn Fn(String) -> Running + Send + Sync>;

/// What [`RunBeside`] returns.
pub type Running = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// The way to the second configuration. Cheap to clone.
#[derive(Clone, Default)]
pub struct Beside {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    run: Mutex<Option<RunBeside>>,
    holders: AtomicUsize,
    /// One change at a time.
    changing: tokio::sync::Mutex<()>,
}

impl Beside {
    /// Says how it is run.
    pub fn run_by(&self, run: RunBeside) {
        *self.shared.run() = Some(run);
    }

    /// Lets nobody change it any more, and returns when a change that is under way is done.
    #[boxed]
    pub async fn close(&self) {
        *self.shared.run() = None;
        let _changing = self.shared.changing.lock().await;
    }

    /// Takes hold of it. When the last holder goes, it ends.
    pub fn hold(&self) -> BesideHold {
        self.shared.holders.fetch_add(1, Ordering::SeqCst);
        BesideHold {
            shared: self.shared.clone(),
        }
    }

    /// Whether somebody holds it.
    pub fn is_held(&self) -> bool {
        self.shared.is_held()
    }
}

impl Shared {
    fn is_held(&self) -> bool {
        self.holders.load(Ordering::SeqCst) > 0
    }

    fn run(&self) -> MutexGuard<'_, Option<RunBeside>> {
        self.run.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs this text; the caller sees to it that nobody else does at the same time.
    async fn change(&self, text: String) -> Result<(), String> {
        let run = self.run().clone();
        match run {
            Some(run) => run(text).await,
            None => Err("no second configuration can run here, or not any more".to_owned()),
        }
    }
}

impl fmt::Debug for Beside {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Beside")
    }
}

/// A right to say what the second configuration is.
pub struct BesideHold {
    shared: Arc<Shared>,
}

impl BesideHold {
    /// Runs this text in place of what runs.
    ///
    /// # Errors
    /// All that is wrong with it; nothing has changed then.
    #[boxed]
    pub async fn run(&self, text: String) -> Result<(), String> {
        let shared = self.shared.clone();
        // Whoever does not wait for it any more must not leave a change half done.
        let changed = tokio::spawn(async move {
            let _changing = shared.changing.lock().await;
            shared.change(text).await
        });
        let failed = |error| Err(format!("running the configuration failed: {error}"));
        changed.await.unwrap_or_else(failed)
    }

    /// Whether nobody else holds it.
    pub fn is_last(&self) -> bool {
        self.shared.holders.load(Ordering::SeqCst) == 1
    }
}

impl Drop for BesideHold {
    fn drop(&mut self) {
        let was_last = self.shared.holders.fetch_sub(1, Ordering::SeqCst) == 1;
        // Outside of a runtime the process is ending, and all that runs with it.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        // Where a configuration is only checked, nobody runs a second one.
        if was_last && self.shared.run().is_some() {
            let shared = self.shared.clone();
            runtime.spawn(async move {
                let _changing = shared.changing.lock().await;
                if !shared.is_held() {
                    // Nothing is wrong with an empty text.
                    let _ = shared.change(String::new()).await;
                }
            });
        }
    }
}

impl fmt::Debug for BesideHold {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("BesideHold")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_ends_with_its_last_holder() {
        let beside = Beside::default();
        let runs: Arc<Mutex<Vec<String>>> = Arc::default();
        let seen = runs.clone();
        beside.run_by(Arc::new(move |text| {
            let seen = seen.clone();
            Box::pin(async move {
                seen.lock().unwrap().push(text);
                Ok(())
            })
        }));
        let first = beside.hold();
        first.run("a".to_owned()).await.unwrap();
        let second = beside.hold();
        assert!(!second.is_last());
        drop(first);
        assert!(second.is_last());
        tokio::task::yield_now().await;
        assert_eq!(*runs.lock().unwrap(), ["a"]);
        drop(second);
        while runs.lock().unwrap().len() < 2 {
            tokio::task::yield_now().await;
        }
        assert_eq!(*runs.lock().unwrap(), ["a", ""]);
        assert!(!beside.is_held());
        beside.close().await;
        assert!(beside.hold().run("b".to_owned()).await.is_err());
    }
}
