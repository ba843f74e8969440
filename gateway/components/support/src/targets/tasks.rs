//! Runs one future for each target of a changing set.

use std::collections::BTreeMap;

use engine::graph::ComponentError;
use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio_util::sync::CancellationToken;

type TaskFuture<'a, T> = BoxFuture<'a, Result<T, ComponentError>>;
type StartTask<'a, K, T> = dyn Fn(K, T, CancellationToken) -> TaskFuture<'a, ()> + Send + 'a;

/// The tasks of a component's targets, by key. Two tasks with the same key never overlap.
pub struct TargetTasks<'a, K, T> {
    start: Box<StartTask<'a, K, T>>,
    wanted: BTreeMap<K, T>,
    running: BTreeMap<K, CancellationToken>,
    tasks: FuturesUnordered<TaskFuture<'a, K>>,
}

impl<'a, K: Ord + Clone + Send + 'a, T: Clone + PartialEq> TargetTasks<'a, K, T> {
    /// `start` creates a target's task, which must end soon after its token is cancelled.
    pub fn new(start: impl Fn(K, T, CancellationToken) -> TaskFuture<'a, ()> + Send + 'a) -> Self {
        Self {
            start: Box::new(start),
            wanted: BTreeMap::new(),
            running: BTreeMap::new(),
            tasks: FuturesUnordered::new(),
        }
    }

    /// Stops the tasks of removed and changed targets, and starts those of new ones.
    pub fn set(&mut self, wanted: BTreeMap<K, T>) {
        for (key, stop) in &self.running {
            if wanted.get(key) != self.wanted.get(key) {
                stop.cancel();
            }
        }
        let added = wanted.keys().filter(|key| !self.running.contains_key(key));
        let added: Vec<K> = added.cloned().collect();
        self.wanted = wanted;
        for key in added {
            self.start_if_wanted(key);
        }
    }

    /// The keys of all tasks, including those that are stopping.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.running.keys()
    }

    /// Runs the tasks until one fails. Cancel safe.
    pub async fn run(&mut self) -> ComponentError {
        match self.run_until_empty().await {
            Ok(()) => std::future::pending().await,
            Err(error) => error,
        }
    }

    /// Stops all tasks and waits for them.
    ///
    /// # Errors
    /// Fails if a task fails.
    pub async fn stop(mut self) -> Result<(), ComponentError> {
        self.set(BTreeMap::new());
        self.run_until_empty().await
    }

    async fn run_until_empty(&mut self) -> Result<(), ComponentError> {
        while let Some(key) = self.tasks.next().await.transpose()? {
            self.running.remove(&key);
            self.start_if_wanted(key);
        }
        Ok(())
    }

    fn start_if_wanted(&mut self, key: K) {
        let Some(target) = self.wanted.get(&key) else {
            return;
        };
        let stop = CancellationToken::new();
        let task = (self.start)(key.clone(), target.clone(), stop.clone());
        self.running.insert(key.clone(), stop.clone());
        self.tasks.push(Box::pin(async move {
            task.await?;
            // A task that has finished its target must not start again.
            stop.cancelled().await;
            Ok(key)
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use parking_lot::Mutex;
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_changed_targets_restart_and_never_overlap() {
        let events = &Mutex::new(Vec::new());
        let mut tasks = TargetTasks::new(|key: char, version: u8, stop| {
            Box::pin(async move {
                events.lock().push(format!("+{key}{version}"));
                stop.cancelled().await;
                sleep(Duration::from_secs(1)).await;
                events.lock().push(format!("-{key}{version}"));
                Ok(())
            })
        });

        for (wanted, expected) in [
            (vec![('a', 1), ('b', 1)], "+a1 +b1"),
            (vec![('a', 1), ('b', 2), ('c', 1)], "+c1 -b1 +b2"),
            (vec![('a', 1), ('c', 1)], "-b2"),
            (vec![('a', 1)], "-c1"),
        ] {
            tasks.set(wanted.into_iter().collect());
            timeout(Duration::from_secs(5), tasks.run())
                .await
                .unwrap_err();
            assert_eq!(std::mem::take(&mut *events.lock()).join(" "), expected);
        }
        tasks.stop().await.unwrap();
        assert_eq!(*events.lock(), ["-a1"]);
    }
}
